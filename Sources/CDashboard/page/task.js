// One task beside a list: why it waits, its attempts on a time line, its payload and result, and what can be done.

import * as act from "./actions.js";
import {
  button,
  can,
  cause,
  copy,
  dim,
  exact,
  facts,
  get,
  h,
  hour,
  notice,
  now,
  plural,
  problem,
  repeat,
  seconds,
  show,
  state,
  sum,
  time,
  to,
  value,
} from "./kit.js";
import { submit } from "./submit.js";

const words = {
  leased: "given to a node",
  attempt_failed: "failed",
  interrupted: "cut off",
  released: "given back",
  cancel_requested: "asked to stop",
  retried: "run again",
  completed: "done",
  cancelled: "stopped",
};
const ends = ["attempt_failed", "interrupted", "released", "completed", "failed", "cancelled", "expired"];

export const track = (from, width, ...before) =>
  h("span.track", before, h("i.ran", { style: { left: `min(${from}%, 100% - 6px)`, width: `${width}%` } }));

function attempts(events) {
  const list = [];
  let free, last;
  for (const { at: stamp, event, node, error } of events) {
    const at = Date.parse(stamp);
    if (event === "accepted" || event === "retried") free = at;
    else if (event === "leased") list.push(last = { node, since: free ?? at, from: at });
    else if (event === "started" && last) last.from = at;
    else if (ends.includes(event) && last) {
      Object.assign(last, { to: at, end: event, message: error && cause(error) });
      [free, last] = [at];
    }
  }
  return list.map((a) => ({ ...a, ran: Math.max(0, (a.to ?? now()) - a.from), waited: a.from - a.since }));
}

// Its scale is true, but for waits that are far longer than the work: these are drawn shorter, as a dotted line.
function timeline(events, told) {
  const all = attempts(events), spans = all.slice(-12), last = spans.at(-1), ran = sum(spans, (a) => a.ran);
  const most = Math.max(1000, ran * .6 / spans.length ** .5),
    drawn = (a) => Math.min(a.waited, most),
    percent = 100 / Math.max(1, ran + sum(spans, drawn));
  let place = 0;
  return last &&
    h(
      "section.timeline",
      h(
        "header",
        h("h3", plural(all.length, "attempt")),
        dim(`waited ${seconds(sum(all, (a) => a.waited) / 1000)}, ran ${seconds(sum(all, (a) => a.ran) / 1000)}`),
      ),
      spans.map((a) => {
        const { end = "running", message } = a,
          wait = drawn(a) * percent,
          width = a.ran * percent,
          from = place,
          news = message !== told && message;
        place += wait + width;
        told = message ?? told;
        return h(
          `div.attempt.${end === "completed" ? end : end === "running" ? "processing" : "failed"}.${end}`,
          h("span.cut", { title: a.node }, a.node ?? "–"),
          track(
            from + wait,
            width,
            h("i", {
              class: a.waited > most ? "waited long" : "waited",
              style: { left: `${from}%`, width: `${wait}%` },
            }),
          ),
          h("span", h("b", seconds(a.ran / 1000)), ` ${words[end] ?? end}`),
          news && h("span.said", news),
        );
      }),
      h("p.axis", h("span", hour(spans[0].since)), h("span", last.to ? hour(last.to) : "now")),
    );
}

const story = ({ events, cut }) =>
  h(
    "details",
    h("summary", plural(events.length, "event"), cut > 0 && `, ${cut} earlier ones are not kept`),
    events.map((e) =>
      h(
        "div.event",
        h("span.second", { title: exact(e.at) }, hour(e.at), e.at.slice(19, 23)),
        h("span", words[e.event] ?? e.event, e.priority && ` to priority ${e.priority}`),
        dim([e.node, e.attempt && `try ${e.attempt}`, e.run > 1 && `run ${e.run}`].filter(Boolean).join(", ")),
      )
    ),
  );

function about(task) {
  const others = (ids) => ids.map((id) => [to(["tasks", id], id.slice(-8)), " "]), { callback, schedule } = task;
  return facts(
    Object.entries({
      Type: to(["types", task.task_type], task.task_type),
      Workflow: task.workflow && to(["workflows", task.workflow], task.workflow.slice(-8)),
      Queue: to(["queues", task.queue], task.queue),
      Priority: String(task.priority),
      Owner: task.node ?? "cannot be reached",
      Created: time(task.created_at),
      Starts: act.waits(task) && task.run_at && time(task.run_at),
      Expires: task.expires_at && time(task.expires_at),
      Retries: (act.open(task) || task.attempt > 1) &&
        `${Math.max(0, task.attempt - 1 - task.interruptions)} of ${task.max_retries}`,
      Timeout: task.timeout !== 300 && seconds(task.timeout),
      Delivery: task.delivery === "at_most_once" && "at most once",
      Schedule: schedule && to("tasks", schedule, { schedule }),
      "Submitted by": task.submitted_by,
      "Ordering key": task.ordering_key,
      "Fairness key": task.fairness_key,
      "Idempotency key": task.idempotency_key,
      "Depends on": task.depends_on.length > 0 && others(task.depends_on),
      Callback: callback && [callback.url, " ", callback.task_id && others([callback.task_id])],
    }).concat(labels(task)),
  );
}

const labels = (task) =>
  Object.entries(task.metadata).map(([key, text]) => [key, to("tasks", text, { meta: `${key}=${text}` })]);

// The cause first, and the rest of an error's text in a fold.
export function trace(error, open) {
  const { place, version, group, message = "" } = error,
    rest = error.trace ?? (!error.cause && message.includes("\n") && message);
  return h(
    "div.alarm",
    h("b", cause(error)),
    place && h("p", h("code", place), version && `, ${version}`),
    rest && h("details", { open }, h("summary", "Traceback"), h("pre", rest)),
    group && !open && h("p", to("failed", "All with this error", { group })),
  );
}

// Of a task that no ledger has any more, the register has a line.
const remembered = (task) => [
  notice("Only the register remembers this task: its payload and its result are gone."),
  task.error && trace(task.error),
  facts([
    ["Queue", task.queue],
    ["Workflow", task.workflow],
    ["Worker", task.worker],
    ["Created", time(task.created_at)],
    ["Started", time(task.started_at)],
    ["Ended", time(task.finished_at)],
    ["Ordering key", task.ordering_key],
    ["Idempotency key", task.idempotency_key],
    ...labels(task),
  ]),
];

const sentence = (
  { error, status },
  why,
) => [
  why && notice(why.detail[0].toUpperCase(), why.detail.slice(1), why.until && [" (", time(why.until), ")"]),
  error && status !== "completed" && trace(error),
];

export function taskPanel(app, id) {
  const title = h("h2"), tools = h("div.tools"), body = h("div.body");
  let past;
  async function failed(error) {
    const [task] =
      await (past ??= can("past") && [404, 410].includes(error.status)
        ? get("/api/tasks/ended", { text: id, limit: 1 }).then((found) => found.tasks, () => [])
        : null) ?? [];
    if (task) show(title, task.task_type, state(task.status));
    show(tools);
    show(body, task ? remembered(task) : problem(error));
  }
  repeat(1000, async (ask) => {
    const [task, events] = await Promise.all([ask(["tasks", id]), ask(["tasks", id, "events"])]),
      { status, progress, payload, result, result_bytes: size, checkpoint } = task;
    const waits = act.waits(task),
      why = waits && await ask(["tasks", id, "why"]),
      tool = (label, f, kind) => button(label, () => f([task]), kind);
    show(title, task.task_type, state(why?.waiting ?? status));
    show(
      tools,
      act.again(task) && tool("Run again", act.retry, "primary"),
      status === "scheduled" && tool("Run now", (tasks) => act.change(tasks, { run_at: null }, "starts now")),
      waits && tool("Priority", act.priority),
      act.open(task) && tool(waits ? "Cancel" : "Stop", act.cancel),
      why?.reason === "queue_paused" && button("Resume its queue", () => act.pause(task.queue, false), "primary"),
      tool("Submit a copy", () => submit(app, task)),
      status === "failed" && tool("Purge", act.purge, "quiet"),
    );
    show(
      body,
      sentence(task, why),
      progress && act.open(task) &&
        h(
          "label.far",
          h("progress", { value: progress.fraction }),
          `${Math.round(progress.fraction * 100)} % ${progress.note ?? ""}`,
        ),
      timeline(events.events, task.error && cause(task.error)),
      about(task),
      payload !== null && value("Payload", payload),
      size !== null &&
        (result === null && size > 4
          ? notice("The result cannot be read: no node that keeps it answers.")
          : value("Result", result, size)),
      checkpoint !== null && value("Left for the next attempt", checkpoint),
      story(events),
    );
  }, failed);

  return h(
    "aside.card.panel",
    { "aria-label": "Task" },
    h("header", title),
    h("p.id", h("code", id), copy(id, "the id")),
    tools,
    body,
  );
}
