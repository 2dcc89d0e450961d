// One task beside a list: why it waits, its attempts on a time line, its payload and result, and what can be done.

import * as act from "./actions.js";
import {
  button,
  can,
  capitalize,
  cause,
  copy,
  dim,
  exact,
  facts,
  get,
  h,
  hour,
  link,
  notice,
  now,
  number,
  percent,
  plural,
  problem,
  repeat,
  seconds,
  shortID,
  show,
  state,
  sum,
  time,
  to,
  value,
} from "./kit.js";
import { approvalButtons, awaitsApproval, displayStatus, signalButton, signalName } from "./approvals.js";
import { submit } from "./submit.js";

const words = {
  accepted: "submitted",
  leased: "assigned",
  attempt_failed: "failed",
  cancel_requested: "cancellation requested",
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

const eventLog = ({ events, cut }) =>
  h(
    "details",
    h("summary", plural(events.length, "event"), cut > 0 && ` (${number(cut)} older not retained)`),
    events.map((e) =>
      h(
        "div.event",
        h("span.second", { title: exact(e.at) }, hour(e.at), e.at.slice(19, 23)),
        h("span", capitalize(words[e.event] ?? e.event), e.priority && ` to priority ${e.priority}`),
        dim([e.node, e.attempt && `attempt ${e.attempt}`, e.run > 1 && `run ${e.run}`].filter(Boolean).join(", ")),
      )
    ),
  );

const taskLink = (id) => to(["tasks", id], shortID(id));
const searchLink = (text) => text && to("tasks", text, { text });

function about(task) {
  const others = (ids) => ids.map((id) => [taskLink(id), " "]), { callback, schedule } = task;
  return facts(
    Object.entries({
      "Task type": to(["types", task.task_type], task.task_type),
      Workflow: task.workflow && to(["workflows", task.workflow], shortID(task.workflow)),
      Queue: to(["queues", task.queue], task.queue),
      Priority: String(task.priority),
      "Owner node": task.node ?? "Unreachable",
      Submitted: time(task.created_at),
      "Next run": act.waits(task) && task.run_at && time(task.run_at),
      Expires: task.expires_at && time(task.expires_at),
      Retries: (act.open(task) || task.attempt > 1) && task.task_type !== "apus.wait" &&
        `${Math.max(0, task.attempt - 1 - task.interruptions)} of ${task.max_retries}`,
      Timeout: task.timeout !== 300 && seconds(task.timeout),
      Delivery: task.delivery === "at_most_once" && "At most once",
      Schedule: schedule && to("tasks", schedule, { schedule }),
      "Submitted by": task.submitted_by,
      "Ordering key": searchLink(task.ordering_key),
      "Fairness key": task.fairness_key,
      "Idempotency key": task.idempotency_key,
      "Depends on": task.depends_on.length > 0 && others(task.depends_on),
      Webhook: callback && [callback.url, " ", callback.task_id && others([callback.task_id])],
    }).concat(labels(task)),
  );
}

const labels = (task) =>
  Object.entries(task.metadata).map(([key, text]) => [key, to("tasks", text, { meta: `${key}=${text}` })]);

// The cause of an error, followed by its collapsible stack trace.
export function trace(error, open) {
  const { place, version, group, message = "" } = error,
    rest = error.trace ?? (!error.cause && message.includes("\n") && message);
  return h(
    "div.alarm",
    h("b", cause(error)),
    place && h("p", h("code", place), version && `, ${version}`),
    rest && h("details", { open }, h("summary", "Stack trace"), h("pre", rest)),
    group && !open && h("p", to("errors", "View all tasks with this error", { group })),
  );
}

const archived = (task) => [
  notice("This task is only in the task archive, which keeps no payloads or results."),
  task.error && trace(task.error),
  facts([
    ["Queue", task.queue],
    ["Workflow", task.workflow],
    ["Worker", task.worker],
    ["Submitted", time(task.created_at)],
    ["Started", time(task.started_at)],
    ["Finished", time(task.finished_at)],
    ["Ordering key", task.ordering_key],
    ["Idempotency key", task.idempotency_key],
    ...labels(task),
  ]),
];

const limits = {
  rate_limit: "Rate limit",
  concurrency: "Concurrency limit",
  queue_paused: "Paused queue",
  type_limit: "Concurrency limit",
  breaker_open: "Open circuit breaker",
};

// One entry of `blockers` in the response of /why.
function blocker({ kind, id, name, task_type: type, queue, status, error, run_at: next }) {
  if (kind === "signal") return h("li", h("p", h("span", "Signal ", h("code", name)), signalButton(name, "small")));
  if (kind === "limit") {
    return h(
      "li",
      h(
        "p",
        h(
          "span",
          `${limits[name] ?? name}: `,
          queue ? to(["queues", queue], queue) : type && to(["types", type], type),
        ),
      ),
    );
  }
  if (!id) return h("li.second", "A task that your API token is not allowed to read");
  const retrying = status === "scheduled" && error;
  return h(
    "li",
    h(
      "p",
      h("a", { href: link(["tasks", id]) }, name ?? type ?? "Task", " ", h("code", shortID(id))),
      status && state(retrying ? "retrying" : status),
    ),
    error && h("p.cause", cause(error)),
    status === "scheduled" && next && h("p.second", h("span", retrying ? "Next retry " : "Starts ", time(next))),
  );
}

function explanation(task, why) {
  // Nodes of release 1.2 report only the IDs of dependencies.
  const blockers = why.blockers ?? why.waits_for?.slice(0, 10).map((id) => ({ kind: "task", id })) ?? [];
  const others = blockers.filter(({ id }) => id !== task.id);
  // For approvals and signals, the server's text suggests CLI commands where this view has buttons.
  const detail = awaitsApproval(task)
    ? "Waiting for approval."
    : signalName(task)
    ? `Waiting for signal ${signalName(task)}.`
    : capitalize(why.detail);
  return [
    notice(
      others.reduce((text, { id }) => id ? text.replace(id, shortID(id)) : text, detail),
      why.until && [" (", time(why.until), ")"],
    ),
    others.length > 0 && h("section.blockers", h("h3", "Blocked by"), h("ul", others.map(blocker))),
  ];
}

function taskButtons(app, task, why) {
  const tool = (label, f, kind = "") => button(label, () => f([task]), `needs-submit ${kind}`),
    waits = act.waits(task),
    external = task.task_type === "apus.wait";
  return [
    awaitsApproval(task) && approvalButtons(task),
    waits && signalName(task) && signalButton(signalName(task), "primary"),
    act.again(task) && tool("Retry", act.retry, "primary"),
    task.status === "scheduled" && tool("Run now", (tasks) => act.change(tasks, { run_at: null }, "Starting")),
    why?.reason === "queue_paused" && button("Resume queue", () => act.pause(task.queue, false), "primary needs-admin"),
    waits && !external && tool("Change priority", act.priority),
    act.open(task) && tool("Cancel task", act.cancel),
    !external && tool("Duplicate", () => submit(app, task)),
    task.status === "failed" && button("Purge", () => act.purge([task]), "quiet needs-admin"),
  ];
}

export function taskPanel(app, id) {
  const title = h("h2"), tools = h("div.tools"), body = h("div.body");
  let past;
  async function failed(error) {
    const [task] =
      await (past ??= can("past") && [404, 410].includes(error.status)
        ? get("/api/archive", { text: id, limit: 1 }).then((found) => found.tasks, () => [])
        : null) ?? [];
    if (task) show(title, task.task_type, state(task.status));
    show(tools);
    show(body, task ? archived(task) : problem(error));
  }
  repeat(1000, async (ask) => {
    const [task, events] = await Promise.all([ask(["tasks", id]), ask(["tasks", id, "events"])]),
      { status, error, progress, payload, result, result_bytes: size, checkpoint } = task;
    const why = act.waits(task) && await ask(["tasks", id, "why"]);
    show(title, task.task_type, state(displayStatus(task, why?.waiting)));
    show(tools, taskButtons(app, task, why));
    show(
      body,
      why && explanation(task, why),
      error && status !== "completed" && trace(error),
      progress && act.open(task) &&
        h(
          "label.far",
          h("progress", { value: progress.fraction }),
          `${percent(progress.fraction)} ${progress.note ?? ""}`,
        ),
      timeline(events.events, error && cause(error)),
      about(task),
      payload !== "null" && value("Payload", payload),
      size !== null &&
        (result === "null" && size > 4
          ? notice("The result is unavailable because no node that stores it is reachable.")
          : value("Result", result, size)),
      checkpoint !== "null" && value("Checkpoint", checkpoint),
      eventLog(events),
    );
  }, failed);

  return h(
    "aside.card.panel",
    { "aria-label": "Task details" },
    h("header", title),
    h("p.id", h("code", id), copy(id, "task ID")),
    tools,
    body,
  );
}
