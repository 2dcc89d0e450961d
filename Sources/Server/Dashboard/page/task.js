// The task panel: why the task waits, a timeline of its attempts, its payload and result, and its actions.

import * as act from "./actions.js";
import {
  button,
  capitalize,
  copyButton,
  definitionList,
  errorBox,
  errorSummary,
  formatDuration,
  formatNumber,
  formatPercent,
  formatTimestamp,
  formatTimeWithSeconds,
  get,
  h,
  jsonViewer,
  mutedText,
  notice,
  now,
  plural,
  poll,
  relativeTime,
  render,
  routeLink,
  routeURL,
  shortID,
  statusLabel,
  sum,
  supports,
} from "./common.js";
import { approvalButtons, awaitsApproval, displayStatus, signalButton, signalName } from "./approvals.js";
import { openSubmitDialog } from "./submit.js";

const eventLabels = {
  accepted: "submitted",
  leased: "assigned",
  attempt_failed: "failed",
  cancel_requested: "cancellation requested",
};
const attemptEndEvents = ["attempt_failed", "interrupted", "released", "completed", "failed", "cancelled", "expired"];

export const timelineTrack = (from, width, ...before) =>
  h("span.track", before, h("i.ran", { style: { left: `min(${from}%, 100% - 6px)`, width: `${width}%` } }));

function attemptsFromEvents(events) {
  const list = [];
  let waitingSince, last;
  for (const { at: stamp, event, node, error } of events) {
    const at = Date.parse(stamp);
    if (event === "accepted" || event === "retried") waitingSince = at;
    else if (event === "leased") list.push(last = { node, since: waitingSince ?? at, from: at });
    else if (event === "started" && last) last.from = at;
    else if (attemptEndEvents.includes(event) && last) {
      Object.assign(last, { to: at, end: event, message: error && errorSummary(error) });
      [waitingSince, last] = [at];
    }
  }
  return list.map((a) => ({ ...a, ran: Math.max(0, (a.to ?? now()) - a.from), waited: a.from - a.since }));
}

// Draws the attempts to scale, except that waits much longer than the run time are shortened and dotted.
function attemptTimeline(events, lastShownError) {
  const all = attemptsFromEvents(events), spans = all.slice(-12), last = spans.at(-1), ran = sum(spans, (a) => a.ran);
  const maxWait = Math.max(1000, ran * .6 / spans.length ** .5),
    drawn = (a) => Math.min(a.waited, maxWait),
    percent = 100 / Math.max(1, ran + sum(spans, drawn));
  let offset = 0;
  return last &&
    h(
      "section.timeline",
      h(
        "header",
        h("h3", plural(all.length, "attempt")),
        mutedText(
          `waited ${formatDuration(sum(all, (a) => a.waited) / 1000)}, ran ${
            formatDuration(sum(all, (a) => a.ran) / 1000)
          }`,
        ),
      ),
      spans.map((a) => {
        const { end = "running", message } = a,
          wait = drawn(a) * percent,
          width = a.ran * percent,
          from = offset,
          newError = message !== lastShownError && message;
        offset += wait + width;
        lastShownError = message ?? lastShownError;
        return h(
          `div.attempt.${end === "completed" ? end : end === "running" ? "processing" : "failed"}.${end}`,
          h("span.cut", { title: a.node }, a.node ?? "–"),
          timelineTrack(
            from + wait,
            width,
            h("i", {
              class: a.waited > maxWait ? "waited long" : "waited",
              style: { left: `${from}%`, width: `${wait}%` },
            }),
          ),
          h("span", h("b", formatDuration(a.ran / 1000)), ` ${eventLabels[end] ?? end}`),
          newError && h("span.attempt-error", newError),
        );
      }),
      h(
        "p.axis",
        h("span", formatTimeWithSeconds(spans[0].since)),
        h("span", last.to ? formatTimeWithSeconds(last.to) : "now"),
      ),
    );
}

const eventLog = ({ events, cut }) =>
  h(
    "details",
    h("summary", plural(events.length, "event"), cut > 0 && ` (${formatNumber(cut)} older not retained)`),
    events.map((e) =>
      h(
        "div.event",
        h("span.second", { title: formatTimestamp(e.at) }, formatTimeWithSeconds(e.at), e.at.slice(19, 23)),
        h("span", capitalize(eventLabels[e.event] ?? e.event), e.priority && ` to priority ${e.priority}`),
        mutedText(
          [e.node, e.attempt && `attempt ${e.attempt}`, e.run > 1 && `run ${e.run}`].filter(Boolean).join(", "),
        ),
      )
    ),
  );

const taskLink = (id) => routeLink(["tasks", id], shortID(id));
const searchLink = (text) => text && routeLink("tasks", text, { text });

function taskFacts(task) {
  const others = (ids) => ids.map((id) => [taskLink(id), " "]), { callback, schedule } = task;
  return definitionList(
    Object.entries({
      "Task type": routeLink(["types", task.task_type], task.task_type),
      Workflow: task.workflow && routeLink(["workflows", task.workflow], shortID(task.workflow)),
      Queue: routeLink(["queues", task.queue], task.queue),
      Priority: String(task.priority),
      "Owner node": task.node ?? "Unreachable",
      Submitted: relativeTime(task.created_at),
      "Next run": act.isWaiting(task) && task.run_at && relativeTime(task.run_at),
      Expires: task.expires_at && relativeTime(task.expires_at),
      Retries: (act.isUnfinished(task) || task.attempt > 1) && task.task_type !== "apus.wait" &&
        `${Math.max(0, task.attempt - 1 - task.interruptions)} of ${task.max_retries}`,
      Timeout: task.timeout !== 300 && formatDuration(task.timeout),
      Delivery: task.delivery === "at_most_once" && "At most once",
      Schedule: schedule && routeLink("tasks", schedule, { schedule }),
      "Submitted by": task.submitted_by,
      "Ordering key": searchLink(task.ordering_key),
      "Fairness key": task.fairness_key,
      "Idempotency key": task.idempotency_key,
      "Depends on": task.depends_on.length > 0 && others(task.depends_on),
      Webhook: callback && [callback.url, " ", callback.task_id && others([callback.task_id])],
    }).concat(metadataFacts(task)),
  );
}

const metadataFacts = (task) =>
  Object.entries(task.metadata).map(([key, text]) => [key, routeLink("tasks", text, { meta: `${key}=${text}` })]);

// The cause of an error, followed by its collapsible stack trace.
export function errorDetails(error, open) {
  const { place: offset, version, group, message = "" } = error,
    rest = error.trace ?? (!error.cause && message.includes("\n") && message);
  return h(
    "div.alarm",
    h("b", errorSummary(error)),
    offset && h("p", h("code", offset), version && `, ${version}`),
    rest && h("details", { open }, h("summary", "Stack trace"), h("pre", rest)),
    group && !open && h("p", routeLink("errors", "View all tasks with this error", { group })),
  );
}

const archivedTaskDetails = (task) => [
  notice("This task is only in the task archive, which keeps no payloads or results."),
  task.error && errorDetails(task.error),
  definitionList([
    ["Queue", task.queue],
    ["Workflow", task.workflow],
    ["Worker", task.worker],
    ["Submitted", relativeTime(task.created_at)],
    ["Started", relativeTime(task.started_at)],
    ["Finished", relativeTime(task.finished_at)],
    ["Ordering key", task.ordering_key],
    ["Idempotency key", task.idempotency_key],
    ...metadataFacts(task),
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
function blockerItem({ kind, id, name, task_type: type, queue, status, error, run_at: next }) {
  if (kind === "signal") return h("li", h("p", h("span", "Signal ", h("code", name)), signalButton(name, "small")));
  if (kind === "limit") {
    return h(
      "li",
      h(
        "p",
        h(
          "span",
          `${limits[name] ?? name}: `,
          queue ? routeLink(["queues", queue], queue) : type && routeLink(["types", type], type),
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
      h("a", { href: routeURL(["tasks", id]) }, name ?? type ?? "Task", " ", h("code", shortID(id))),
      status && statusLabel(retrying ? "retrying" : status),
    ),
    error && h("p.cause", errorSummary(error)),
    status === "scheduled" && next &&
      h("p.second", h("span", retrying ? "Next retry " : "Starts ", relativeTime(next))),
  );
}

function waitExplanation(task, why) {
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
      why.until && [" (", relativeTime(why.until), ")"],
    ),
    others.length > 0 && h("section.blockers", h("h3", "Blocked by"), h("ul", others.map(blockerItem))),
  ];
}

function taskButtons(app, task, why) {
  const tool = (label, action, kind = "") => button(label, () => action([task]), `needs-submit ${kind}`),
    waits = act.isWaiting(task),
    external = task.task_type === "apus.wait";
  return [
    awaitsApproval(task) && approvalButtons(task),
    waits && signalName(task) && signalButton(signalName(task), "primary"),
    act.isRetryable(task) && tool("Retry", act.retry, "primary"),
    task.status === "scheduled" && tool("Run now", (tasks) => act.updateTasks(tasks, { run_at: null }, "Starting")),
    why?.reason === "queue_paused" &&
    button("Resume queue", () => act.setQueuePaused(task.queue, false), "primary needs-admin"),
    waits && !external && tool("Change priority", act.changePriority),
    act.isUnfinished(task) && tool("Cancel task", act.cancel),
    !external && tool("Duplicate", () => openSubmitDialog(app, task)),
    task.status === "failed" && button("Purge", () => act.purge([task]), "quiet needs-admin"),
  ];
}

export function taskPanel(app, id) {
  const title = h("h2"), tools = h("div.tools"), body = h("div.body");
  let archiveLookup;
  async function handleError(error) {
    const [task] =
      await (archiveLookup ??= supports("past") && [404, 410].includes(error.status)
        ? get("/api/archive", { text: id, limit: 1 }).then((found) => found.tasks, () => [])
        : null) ?? [];
    if (task) render(title, task.task_type, statusLabel(task.status));
    render(tools);
    render(body, task ? archivedTaskDetails(task) : errorBox(error));
  }
  poll(1000, async (fetchJSON) => {
    const [task, events] = await Promise.all([fetchJSON(["tasks", id]), fetchJSON(["tasks", id, "events"])]),
      { status, error, progress, payload, result, result_bytes: size, checkpoint } = task;
    const why = act.isWaiting(task) && await fetchJSON(["tasks", id, "why"]);
    render(title, task.task_type, statusLabel(displayStatus(task, why?.waiting)));
    render(tools, taskButtons(app, task, why));
    render(
      body,
      why && waitExplanation(task, why),
      error && status !== "completed" && errorDetails(error),
      progress && act.isUnfinished(task) &&
        h(
          "label.task-progress",
          h("progress", { value: progress.fraction }),
          `${formatPercent(progress.fraction)} ${progress.note ?? ""}`,
        ),
      attemptTimeline(events.events, error && errorSummary(error)),
      taskFacts(task),
      payload !== "null" && jsonViewer("Payload", payload),
      size !== null &&
        (result === "null" && size > 4
          ? notice("The result is unavailable because no node that stores it is reachable.")
          : jsonViewer("Result", result, size)),
      checkpoint !== "null" && jsonViewer("Checkpoint", checkpoint),
      eventLog(events),
    );
  }, handleError);

  return h(
    "aside.card.panel",
    { "aria-label": "Task details" },
    h("header", title),
    h("p.id", h("code", id), copyButton(id, "task ID")),
    tools,
    body,
  );
}
