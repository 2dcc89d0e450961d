// A dialog that submits a task, and shows the line for a shell that does the same.

import { clock, curl, dialog, field, h, home, parse, send, shell, show, to, toast } from "./kit.js";

const examples = {
  sleep: { seconds: 2 },
  echo: { order: 7 },
  fail: { message: "no such account" },
  http: { url: `${home}/health` },
};
const priorities = Array.from(
  { length: 10 },
  (_, i) => [String(10 - i), `${10 - i}${{ 0: ", first", 5: ", normal", 9: ", last" }[i] ?? ""}`],
);
const times = [["", "at once"], ["60", "in a minute"], ["3600", "in an hour"], ["at", "at a time"]];

export function submit(app, task = {}) {
  const text = (json) => JSON.stringify(json ?? null, null, 2);
  let own = Boolean(task.task_type);
  const payload = h(
    "textarea",
    { name: "payload", rows: 7, spellcheck: "false" },
    text(own ? task.payload : examples.sleep),
  );
  const line = h("div"),
    at = field(clock.utc ? "Time, in UTC" : "Time, in your time zone", { type: "datetime-local", name: "at", step: 1 });
  const form = h(
    "div.submit",
    { on: { input: draw } },
    field("Type", { name: "type", value: task.task_type ?? "sleep" }, "type"),
    h("label.field", h("span", "Payload, any JSON"), payload),
    h(
      "div.form",
      field("Queue", { name: "queue", value: task.queue ?? "default" }, "queue"),
      field("Priority", { name: "priority", value: task.priority ?? 5 }, priorities),
      field("Start", { name: "when" }, times),
    ),
    at,
    line,
  );

  function body() {
    const { type, queue, priority, when, at, payload } = Object.fromEntries(
      [...form.querySelectorAll("[name]")].map((input) => [input.name, input.value.trim()]),
    );
    return {
      task_type: type,
      ...(payload && payload !== "null" ? { payload: parse(payload) } : {}),
      ...(queue && queue !== "default" ? { queue } : {}),
      ...(priority === "5" ? {} : { priority: Number(priority) }),
      ...(when === "at"
        ? at && { run_at: new Date(at + (clock.utc ? "Z" : "")).toISOString() }
        : when && { delay: Number(when) }),
      ...(Object.keys(task.metadata ?? {}).length ? { metadata: task.metadata } : {}),
    };
  }

  function draw(event) {
    const name = event?.target.name;
    own ||= name === "payload";
    if (name === "type" && !own && examples[event.target.value]) payload.value = text(examples[event.target.value]);
    at.hidden = form.querySelector("[name=when]").value !== "at";
    try {
      show(line, shell(curl(JSON.stringify(body()))));
    } catch (error) {
      show(line, h("p.alarm", `This is no JSON: ${error.message}`));
    }
  }
  draw();

  return dialog({
    title: own ? "Submit a copy" : "Submit a task",
    body: form,
    wide: true,
    actions: [{
      label: "Submit",
      kind: "primary",
      run: async () => {
        const { id, node, task_type: type } = await send("POST", "/api/tasks", body());
        toast([`${type} accepted at ${node}. `, to(["tasks", id], "Show it")]);
      },
    }],
  });
}
