// The timeline of a task's durable steps and sleeps.

import {
  errorSummary,
  formatDateTime,
  formatDuration,
  formatTimestamp,
  h,
  indent,
  notice,
  now,
  plural,
  statusIcon,
  sum,
  timeAxis,
  timelineTrack,
  visibleText,
} from "./common.js";
import { isUnfinished } from "./status.js";

const MAX_ROWS = 200, MAX_DEPTH = 4, PREVIEW_LENGTH = 48, MAX_RESULT_LENGTH = 2000;

// Lists each step before the steps inside it, and adds its `depth`.
function nest(steps) {
  const byName = new Map(steps.map((step) => [step.name, step])), placed = new Set(), children = new Map();
  // Places the ancestors first. A step that is its own ancestor ends up at the top level.
  function place(step) {
    if (placed.has(step)) return;
    placed.add(step);
    const parent = byName.get(step.parent);
    if (parent) place(parent);
    (children.get(parent) ?? roots).push(step);
    children.set(step, []);
  }
  const roots = [],
    flatten = (list, depth) => list.flatMap((step) => [{ ...step, depth }, ...flatten(children.get(step), depth + 1)]);
  steps.forEach(place);
  return flatten(roots, 0);
}

// Maps each start and end to a percentage. Periods in which no step ran are shortened, because a sleep of days would
// otherwise leave no width for the steps.
function timeScale(steps) {
  const times = [...new Set(steps.flatMap((step) => [step.start, step.end]))].sort((a, b) => a - b);
  const periods = times.map((end, i) => ({
    length: end - (times[i - 1] ?? end),
    isBusy: steps.some((step) => !step.isSleep && step.start < end && end <= step.end),
  }));
  const maxIdle = Math.max(1, sum(periods, (p) => p.isBusy * p.length) / 3);
  let total = 0;
  const offsets = periods.map((p) => total += p.isBusy ? p.length : Math.min(p.length, maxIdle));
  return new Map(times.map((time, i) => [time, offsets[i] / (total || 1) * 100]));
}

const excerpt = (text, length) => visibleText(text.length > length ? `${text.slice(0, length)}…` : text);

function outcome({ isSleep, end, error, result }, status) {
  if (isSleep) {
    return `${{ completed: "Slept", sleeping: "Sleeps" }[status] ?? "Would have slept"} until ${formatDateTime(end)}`;
  }
  if (error) return excerpt(errorSummary(error), MAX_RESULT_LENGTH);
  if (!result || result === "null") return;
  const preview = h("code", excerpt(result, PREVIEW_LENGTH));
  return result.length <= PREVIEW_LENGTH ? preview : h(
    "details.value",
    h("summary.cut", preview),
    h("pre", { tabindex: 0 }, excerpt(indent(result.slice(0, MAX_RESULT_LENGTH + 1)), MAX_RESULT_LENGTH)),
  );
}

function stepRow(task, step, scale) {
  const { name, start, end, isSleep, depth } = step, isAhead = isSleep && end > (Date.parse(task.finished_at) || now());
  const status = !isAhead ? step.status : isUnfinished(task) ? "sleeping" : "unfinished";
  return h(
    `div.attempt.${status}.${isSleep ? "sleep" : "step"}`,
    {
      key: name,
      style: { "--depth": Math.min(depth, MAX_DEPTH) },
      title: start && `Started ${formatTimestamp(start)}`,
    },
    h("span.step-name", statusIcon(status), h("span", excerpt(name, 200))),
    start ? timelineTrack(scale.get(start), scale.get(end) - scale.get(start)) : h("span"),
    h(
      "span",
      start > 0 && h("b", formatDuration((end - start) / 1000)),
      " ",
      isSleep ? "sleep" : status !== "completed" && status,
    ),
    h("div.attempt-error", outcome(step, status)),
  );
}

export function stepTimeline(task, { steps, problem }) {
  const ended = steps.filter((step) => step.status !== "unfinished"), hasTimes = ended.every((step) => step.start);
  // Without times, the order of saving is the best available.
  const ordered = hasTimes
    ? steps.toSorted((a, b) => (a.start ?? Infinity) - (b.start ?? Infinity) || a.end - b.end)
    : steps;
  const rows = nest(ordered.slice(-MAX_ROWS)),
    scale = timeScale(rows.filter((step) => step.start)),
    times = [...scale.keys()];
  const sleeps = sum(steps, (step) => Boolean(step.isSleep));
  return h(
    "section.timeline.steps",
    { key: "steps" },
    h(
      "header",
      h("h3", plural(steps.length - sleeps, "durable step"), sleeps > 0 && ` and ${plural(sleeps, "sleep")}`),
    ),
    problem && notice(`Earlier steps are not shown, because ${problem}.`),
    steps.length > MAX_ROWS && h("p.hint", `Showing the last ${MAX_ROWS}.`),
    rows.map((step) => stepRow(task, step, scale)),
    times.length > 0 && timeAxis(times[0], times.at(-1)),
    !hasTimes &&
      h(
        "p.hint",
        "The worker saved no times for some steps. Among those, a sleep may appear as a step whose result is its end in Unix milliseconds.",
      ),
  );
}
