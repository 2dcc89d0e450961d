// The dialog for submitting a task, with the equivalent curl command.

import {
  apusQueueName,
  clock,
  curlCommand,
  dialog,
  field,
  formValues,
  fromInput,
  h,
  homeURL,
  indent,
  jsonField,
  render,
  routeLink,
  send,
  shellCommand,
  stringify,
  toast,
} from "./common.js";

const examples = {
  sleep: { seconds: 2 },
  echo: { order: 7 },
  fail: { message: "no such account" },
  http: { url: `${homeURL}/health` },
};
const priorities = Array.from(
  { length: 10 },
  (_, i) => [String(10 - i), `${10 - i}${{ 0: " (highest)", 5: " (normal)", 9: " (lowest)" }[i] ?? ""}`],
);
const times = [["", "Now"], ["60", "In 1 minute"], ["3600", "In 1 hour"], ["at", "At a specific time"]];

// `task` provides the initial values. Its payload is JSON text.
export function openSubmitDialog(app, task = {}, title = task.task_type ? "Duplicate task" : "New task") {
  let hasOwnPayload = Boolean(task.task_type);
  const payload = jsonField("Payload", hasOwnPayload ? task.payload : stringify(examples.sleep), {
    name: "payload",
    rows: 7,
  });
  const line = h("div"),
    at = field(clock.utc ? "Start time (UTC)" : "Start time (local)", { type: "datetime-local", name: "at", step: 1 });
  const form = h(
    "div.submit",
    { on: { input: draw } },
    field("Task type", { name: "type", value: task.task_type ?? "sleep" }, "type"),
    payload.element,
    h(
      "div.fields",
      field("Queue", { name: "queue", value: task.queue ?? "default" }, "queue"),
      field("Priority", { name: "priority", value: task.priority ?? 5 }, priorities),
      field("Start", { name: "when" }, times),
    ),
    at,
    line,
  );

  function body() {
    const { type, queue, priority, when, at } = formValues(form), json = payload.read();
    return {
      task_type: type,
      ...(json.text === "null" ? {} : { payload: json }),
      ...(queue && queue !== "default" ? { queue: apusQueueName(queue) } : {}),
      ...(priority === "5" ? {} : { priority: Number(priority) }),
      ...(when === "at" ? at && { run_at: fromInput(at) } : when && { delay: Number(when) }),
      ...(task.delivery === "at_most_once" ? { delivery: task.delivery } : {}),
      ...(Object.keys(task.metadata ?? {}).length ? { metadata: task.metadata } : {}),
    };
  }

  function draw(event) {
    const name = event?.target.name;
    hasOwnPayload ||= name === "payload";
    if (name === "type" && !hasOwnPayload && Object.hasOwn(examples, event.target.value)) {
      payload.input.value = indent(stringify(examples[event.target.value]));
    }
    at.hidden = formValues(form).when !== "at";
    try {
      render(line, shellCommand(curlCommand(stringify(body()))));
    } catch (error) {
      render(line, h("p.alarm", error.message));
    }
  }
  draw();

  return dialog({
    title,
    body: form,
    wide: true,
    actions: [{
      label: "Submit",
      kind: "primary",
      run: async () => {
        const { id, node, task_type: type } = await send("POST", "/api/tasks", body());
        toast([`Submitted task ${type} to ${node}. `, routeLink(["tasks", id], "View task")]);
      },
    }],
  });
}
