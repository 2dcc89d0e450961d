// Queues: what waits in them, pause and resume, and the settings of one.

import * as act from "./actions.js";
import {
  all,
  alone,
  bar,
  button,
  can,
  col,
  dim,
  form,
  h,
  head,
  label,
  list,
  notice,
  number,
  plural,
  problem,
  repeat,
  seconds,
  show,
  state,
  sum,
  table,
  to,
  waiting,
  whole,
  word,
} from "./kit.js";
import { past } from "./history.js";

// [setting, title, what an empty field means]
const settings = [
  ["concurrency", "Running at a time", "no limit"],
  ["rate_limit", "Starts a second", "no limit"],
  ["weight", "Weight: its share of the starts", "1"],
  ["max_length", "Open tasks, then it refuses", "no limit"],
  ["max_bytes", "Bytes of open tasks, likewise", "no limit"],
  ["max_retries", "Retries, if a task names none", "3"],
  ["timeout", "Seconds a try, likewise", "300"],
];

function toggle({ name, settings: { paused } }, kind) {
  const verb = paused ? "Resume" : "Pause";
  return button(verb, () => act.pause(name, !paused), kind, `${verb} ${name}`);
}

const waits = ({ depth }) => depth.pending + depth.scheduled + depth.blocked;

// [state or reason, count, filter of the tasks] for what waits in these queues.
export const why = (queues) =>
  waiting(queues)?.map(([waiting, n]) => [waiting, n, { waiting }]) ??
    ["pending", "scheduled", "blocked"].map((status) => [status, sum(queues, (q) => q.depth[status]), { status }])
      .filter(([, n]) => n);

// `order(queues)` gets all that there are, and gives their usual order.
export function queueList(app, order, size, more) {
  let most;
  async function read(ask) {
    const queues = await all("queues", ask);
    most = [waits, (q) => q.depth.processing].map((f) => Math.max(...queues.map(f)));
    return order(queues);
  }
  const timed = (title, kind) =>
    col("num less", title, ({ recent }) => seconds(recent[kind].p95), null, ({ recent }) => recent[kind].p95);
  return list(app, {
    page: "queues",
    noun: "queue",
    source: whole(read, { size }),
    empty: () => h("h2", "No queue has had a task"),
    ...more,
    columns: [
      col(
        "first",
        "Queue",
        (
          { name, settings },
          query,
        ) => [to(["queues", name], label(name), query), settings.paused && h("span.badge", "paused")],
        null,
        (q) => q.name,
      ),
      col("num count", "Waiting", (queue) => bar("pending", waits(queue), most[0]), "waiting", waits),
      col("says", "Why", (queue) =>
        why([queue]).map((
          [reason, n, filter],
          i,
          all,
        ) => [
          i > 0 && ", ",
          to("tasks", `${all.length > 1 ? number(n) : ""} ${word(reason)}`, { queue: queue.name, ...filter }),
        ])),
      col("num", "Oldest wait", (queue) => seconds(queue.oldest_age_seconds), "oldest", (q) => q.oldest_age_seconds),
      col(
        "num count",
        "Running",
        ({ depth, settings: { concurrency } }) =>
          bar("processing", depth.processing, most[1], concurrency && dim(` of ${number(concurrency)}`)),
        "runs",
        (q) => q.depth.processing,
      ),
      col(
        "num wide",
        "Failed",
        ({ name, depth }) => depth.failed ? to("failed", number(depth.failed), { queue: name }) : "0",
        null,
        (q) => q.depth.failed,
      ),
      col(
        "num less",
        "In / out per second",
        ({ recent }) => `${recent.arrival_rate.toFixed(1)} / ${recent.completion_rate.toFixed(1)}`,
      ),
      timed("Wait, 95 %", "wait"),
      timed("Run, 95 %", "run"),
      col("acts", "", (queue) => toggle(queue, "small")),
    ],
  });
}

function panel(name) {
  const tool = h("span"),
    numbers = h("div.body"),
    holder = h("div.body"),
    plots = can("past") && past(["queues", name], { queue: name }, ["done", "waiting", "wait"]);
  repeat(1000, async (ask) => {
    const queue = await ask(["queues", name]),
      { depth, recent: { wait, run }, held_task_types: held, missing, settings: was } = queue;
    const tile = (page, n, status, query) => to(page, [h("b", number(n)), state(status)], { queue: name, ...query });
    show(tool, toggle(queue, was.paused ? "primary" : null));
    show(
      numbers,
      was.paused && notice("Paused: nothing of it starts until somebody resumes it."),
      held?.length > 0 && notice(`Waits for an open circuit breaker: ${held.join(", ")}`),
      missing.length > 0 && notice(`Without what ${missing.join(", ")} owns`),
      h(
        "div.depths",
        why([queue]).map(([reason, n, filter]) => tile("tasks", n, reason, filter)),
        tile("tasks", depth.processing, "processing", { status: "processing" }),
        tile("failed", depth.failed, "failed"),
      ),
      table(
        ["In the last minute", "half", "95 %", "99 %"],
        [["waited at most", wait], ["ran at most", run]].map((
          [title, q],
        ) => [title, ...[q.p50, q.p95, q.p99].map(seconds)]),
      ),
    );
    form(
      settings,
      { ...was, weight: was.weight === 1 ? null : was.weight },
      (changes) => act.set(["queues", name], changes, was, `has ${plural(Object.keys(changes).length, "new setting")}`),
    )(holder);
  }, (error) => show(numbers, problem(error)));
  return h(
    "aside.card.panel",
    { "aria-label": `Queue ${name}` },
    head(name, tool),
    numbers,
    plots && h("div.body", plots.bar, plots.element),
    holder,
  );
}

export default {
  name: "queues",
  title: "Queues",
  key: "q",
  open: (main, route, app) =>
    alone(main, "Queues", queueList(app, (queues) => queues, 100, { panel, fields: [["text", "Part of a name"]] })),
};
