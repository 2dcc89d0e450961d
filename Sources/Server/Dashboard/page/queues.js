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
  ["concurrency", "Concurrency limit", "No limit"],
  ["rate_limit", "Rate limit (tasks/s)", "No limit"],
  ["weight", "Scheduling weight", "1"],
  ["max_length", "Max unfinished tasks", "No limit"],
  ["max_bytes", "Max size (bytes)", "No limit"],
  ["max_retries", "Default max retries", "3"],
  ["timeout", "Default timeout (seconds)", "300"],
];

function toggle({ name, settings: { paused } }, kind) {
  const verb = paused ? "Resume" : "Pause";
  return button(verb, () => act.pause(name, !paused), `needs-admin ${kind ?? ""}`, `${verb} ${name}`);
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
    empty: () => [h("h2", "No queues yet"), h("p", "A queue is created when a task is first submitted to it.")],
    ...more,
    columns: [
      col(
        "first",
        "Queue",
        (
          { name, settings },
          query,
        ) => [to(["queues", name], label(name), query), settings.paused && h("span.badge", "Paused")],
        null,
        (q) => q.name,
      ),
      col("num count", "Waiting", (queue) => bar("pending", waits(queue), most[0]), "Waiting", waits),
      col("says", "Waiting by reason", (queue) =>
        why([queue]).map((
          [reason, n, filter],
          i,
        ) => [
          i > 0 && ", ",
          to("tasks", reason === "unserved" ? `${number(n)} without a worker` : `${number(n)} ${word(reason)}`, {
            queue: queue.name,
            ...filter,
          }),
        ])),
      col("num", "Oldest wait", (queue) => seconds(queue.oldest_age_seconds), "Oldest", (q) => q.oldest_age_seconds),
      col(
        "num count",
        "Running",
        ({ depth, settings: { concurrency } }) =>
          bar("processing", depth.processing, most[1], concurrency && dim(` of ${number(concurrency)}`)),
        "Running",
        (q) => q.depth.processing,
      ),
      col(
        "num wide",
        "Dead letters",
        ({ name, depth }) => depth.failed ? to("errors", number(depth.failed), { queue: name }) : "0",
        null,
        (q) => q.depth.failed,
      ),
      col(
        "num less",
        "In / out per second",
        ({ recent }) => `${recent.arrival_rate.toFixed(1)} / ${recent.completion_rate.toFixed(1)}`,
      ),
      timed("p95 wait", "wait"),
      timed("p95 run time", "run"),
      col("acts needs-admin", "", (queue) => toggle(queue, "small")),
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
      was.paused && notice("This queue is paused. Its tasks will not start until it is resumed."),
      held?.length > 0 && notice(`The circuit breaker is open for these task types: ${held.join(", ")}`),
      missing.length > 0 && notice(`These numbers are incomplete because ${missing.join(", ")} did not respond.`),
      h(
        "div.depths",
        why([queue]).map(([reason, n, filter]) => tile("tasks", n, reason, filter)),
        tile("tasks", depth.processing, "processing", { status: "processing" }),
        tile("errors", depth.failed, "failed"),
      ),
      table(
        ["Last minute", "p50", "p95", "p99"],
        [["Wait time", wait], ["Run time", run]].map(([title, q]) => [title, ...[q.p50, q.p95, q.p99].map(seconds)]),
        "Latency",
      ),
    );
    form(
      settings,
      { ...was, weight: was.weight === 1 ? null : was.weight },
      (changes) => act.set(["queues", name], changes, was, `Saved the settings of queue ${name}`),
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
    alone(main, "Queues", queueList(app, (queues) => queues, 100, { panel, fields: [["text", "Search queues"]] })),
};
