// The parts of the task panel that come from a task's events: its attempts, their log lines and the event list.

import {
  capitalize,
  copyButton,
  errorSummary,
  formatDuration,
  formatNumber,
  formatTimestamp,
  formatTimeWithSeconds,
  h,
  mutedText,
  notice,
  now,
  plural,
  sum,
  timeAxis,
  timelineTrack,
  visibleText,
} from "./common.js";
import { isMessage, workerName } from "./status.js";

const MAX_DRAWN_ATTEMPTS = 12;
const eventLabels = {
  accepted: "submitted",
  leased: "assigned",
  attempt_failed: "failed",
  cancel_requested: "cancellation requested",
  released: "unblocked",
  retried: "retried manually",
};
const messageLabels = {
  ...eventLabels,
  accepted: "sent",
  started: "received",
  running: "in flight",
  interrupted: "not deleted",
  completed: "deleted",
};
const eventLabel = (task, event) => (isMessage(task) ? messageLabels : eventLabels)[event] ?? event;
const attemptEndEvents = ["attempt_failed", "interrupted", "suspended", "completed", "failed", "cancelled", "expired"];

// A lease that ended before its start was confirmed, such as that of a prefetched task, is not an attempt.
const withReturns = (events) =>
  events.map((e, i) =>
    e.event === "interrupted" && !e.counts && events[i - 1]?.event === "leased" ? { ...e, event: "returned" } : e
  );

export const countReturns = (events) => sum(withReturns(events), (e) => e.event === "returned");

function attemptsFromEvents({ events, cut }) {
  const list = [];
  let waitingSince, last;
  for (const { at: stamp, event, node, error, run } of withReturns(events)) {
    const at = Date.parse(stamp);
    if (event === "accepted" && !cut || event === "retried") waitingSince = at;
    else if (event === "leased") list.push(last = { node, run, since: waitingSince ?? at, from: at, end: "leased" });
    else if (event === "started" && last) Object.assign(last, { from: at, end: "running" });
    else if (event === "returned") {
      list.pop();
      last = null;
    } else if (attemptEndEvents.includes(event) && last) {
      Object.assign(last, { to: at, end: event, message: error && errorSummary(error) });
      [waitingSince, last] = [at];
    }
  }
  return list.map((a) => ({ ...a, ran: Math.max(0, (a.to ?? now()) - a.from), waited: Math.max(0, a.from - a.since) }));
}

// Draws the attempts to scale, except that waits much longer than the run time are shortened and dotted.
export function attemptTimeline(task, history) {
  const all = attemptsFromEvents(history), spans = all.slice(-MAX_DRAWN_ATTEMPTS), ran = sum(spans, (a) => a.ran);
  const maxWait = Math.max(1000, ran * .6 / spans.length ** .5),
    drawn = (a) => Math.min(a.waited, maxWait),
    percent = 100 / Math.max(1, ran + sum(spans, drawn));
  const total = (key) => formatDuration(sum(all, (a) => key === "ran" && a.end === "leased" ? 0 : a[key]) / 1000),
    [noun, verb] = isMessage(task) ? ["receive", "in flight"] : ["attempt", "ran"];
  let offset = 0, lastShownError = task.error && errorSummary(task.error);
  function attemptRow(a, i) {
    const { end, message } = a,
      wait = drawn(a) * percent,
      width = a.ran * percent,
      from = offset,
      newError = message !== lastShownError && message;
    offset += wait + width;
    lastShownError = message ?? lastShownError;
    return [
      i > 0 && a.run !== spans[i - 1].run && h("p.hint", "Retried manually"),
      h(
        `div.attempt.${{ running: "processing", attempt_failed: "failed" }[end] ?? end}`,
        h("span.cut", { title: a.node }, workerName(a.node) ?? "–"),
        timelineTrack(
          from + wait,
          width,
          h("i", {
            class: a.waited > maxWait ? "waited long" : "waited",
            style: { left: `${from}%`, width: `${wait}%` },
          }),
        ),
        h("span", h("b", formatDuration(a.ran / 1000)), ` ${eventLabel(task, end)}`),
        newError && h("span.attempt-error", newError),
      ),
    ];
  }
  return all.length > 0 && h(
    "section.timeline.attempts",
    { key: "attempts" },
    h(
      "header",
      h("h3", history.cut > 0 && "Last ", plural(all.length, noun)),
      mutedText(`waited ${total("waited")}, ${verb} ${total("ran")}`),
    ),
    all.length > spans.length && h("p.hint", `${plural(all.length - spans.length, `earlier ${noun}`)} not drawn`),
    spans.map(attemptRow),
    timeAxis(spans[0].since, spans.at(-1).to),
  );
}

function logLines(logs) {
  if (!Array.isArray(logs)) {
    return notice("These log lines are encoded. Only a client with the worker's codec can read them.");
  }
  const lines = logs.map(visibleText);
  return [
    h("pre", { tabindex: 0, "aria-label": "Log lines" }, h("span", lines.map((line) => h("div", line)))),
    copyButton(lines.join("\n"), "log lines"),
  ];
}

// The log lines of the failed attempts, newest first.
export function attemptLogs(task, { events }) {
  const failures = events.filter((e) => e.error?.logs).reverse();
  // A restored task can have an error without the event of its attempt.
  if (!failures.length && task.error?.logs) failures.push({ ...task, node: task.worker });
  return failures.length > 0 && h(
    "section.value.logs",
    { key: "logs" },
    h("h3", "Log lines of failed attempts"),
    failures.map(({ attempt, run, node, error }, i) =>
      h(
        "details",
        { key: `${run}.${attempt}`, open: i === 0 },
        h("summary", "Attempt ", attempt, task.run > 1 && ` of run ${run}`, node && ` on ${node}`),
        logLines(error.logs),
      )
    ),
  );
}

export const eventList = (task, { events, cut }) =>
  h(
    "details",
    { key: "events" },
    h("summary", plural(events.length, "event"), cut > 0 && ` (${formatNumber(cut)} older not retained)`),
    // Nodes list a cancellation request before the attempt that it stopped.
    withReturns(events).sort((a, b) => Date.parse(a.at) - Date.parse(b.at)).map((e) =>
      h(
        "div.event",
        h("span.second", { title: formatTimestamp(e.at) }, formatTimeWithSeconds(e.at), e.at.slice(19, 23)),
        h("span", capitalize(eventLabel(task, e.event)), e.priority && ` start time or priority (now ${e.priority})`),
        mutedText(
          [e.node, e.attempt && `attempt ${e.attempt}`, e.run > 1 && `run ${e.run}`].filter(Boolean).join(", "),
        ),
      )
    ),
  );
