// Types of tasks: which were slow or failed in a span, and for one its workers, its plots, its deploys, its errors and its limits.

import * as act from "./actions.js";
import {
  all,
  alone,
  away,
  can,
  col,
  dim,
  facts,
  form,
  h,
  head,
  label,
  list,
  moment,
  notice,
  now,
  number,
  percent,
  plural,
  problem,
  repeat,
  seconds,
  show,
  since,
  sum,
  table,
  to,
  whole,
} from "./kit.js";
import { around, failures, history, past } from "./history.js";

const PLOTS = ["run", "failed", "done", "wait"], SLOWER = 1.5, WEEK = 604800000;
const slower = (now, usual) => now > 0.02 && usual > 0 && now / usual >= SLOWER ? now / usual : 0;
const compared = (
  now,
  usual,
) => [slower(now, usual) > 0 && h("span.badge.warn", `${slower(now, usual).toFixed(1)}× slower`), " ", seconds(now)];
const failing = (share) => share >= 0.1 ? h("span.badge.bad", percent(share)) : percent(share);

// Those that ran longer than usual come first, then those that ran longest.
function types(main, app) {
  let totals = [], usual = new Map(), asked;
  const plots = can("past") && past("types", { by: "task_type" }, PLOTS, async (answer, { from, until }, ask) => {
    // What is usual: the week before, or else the time since.
    const hour = Math.floor(from / 3600000) * 3600000,
      sums = async (from, until) =>
        from < until ? (await history(ask, { from, until, step: 3600 }, { by: "task_type" })).totals : [];
    if (asked !== hour) {
      usual = new Map(
        [...await sums(until, Math.min(now(), until + WEEK)), ...await sums(hour - WEEK, hour)].filter((t) => t.run_p95)
          .map((t) => [t.name, t]),
      );
    }
    [totals, asked] = [answer.totals, hour];
    rows.renew();
  });
  async function read(ask) {
    // An older node knows the last minute alone.
    const found = plots ? totals : (await all("task-types", ask)).map(({ name, recent }) => ({
      name,
      wait_p95: recent?.wait.p95,
      run_p95: recent?.run.p95,
    }));
    const worse = (t) => slower(t.run_p95, t.usual?.run_p95);
    return found.map((t) => ({ ...t, usual: usual.get(t.name) })).sort((a, b) =>
      worse(b) - worse(a) || (b.run_p95 ?? -1) - (a.run_p95 ?? -1)
    );
  }
  const timed = (title, key, short) => col("num", title, (t) => compared(t[key], t.usual?.[key]), short, (t) => t[key]);
  const rows = list(app, {
    page: "types",
    noun: "task type",
    source: whole(read, { size: 20 }),
    fields: [["text", "Search task types"]],
    empty: () => h("h2", "No tasks ran in this time range"),
    columns: [
      col(
        "first",
        "Task type",
        (t, query) => to(["types", t.name], label(t.name), { span: query.get("span"), until: query.get("until") }),
        null,
        (t) => t.name,
      ),
      col("num", "Completed", (t) => number(t.completed), "Completed", (t) => t.completed),
      col("num", "Failure rate", (t) => failing(failures(t)), "Failure rate", failures),
      timed("p95 wait", "wait_p95", "p95 wait"),
      timed("p95 run time", "run_p95", "p95 run time"),
      col("num", "Baseline p95", (t) => seconds(t.usual?.run_p95), "Baseline"),
      col(
        "says",
        "Slowest at",
        ({ name, worst_at: at }) => at && to(["types", name], moment(at), around(Date.parse(at))),
        "Slowest at",
      ),
    ],
  });
  const update = alone(main, "Task types", rows, plots ? plots.bar : "");
  if (plots) main.append(h("h2", "All task types"), plots.element);
  return update;
}

// A line for each version: the rows from its deploy to the next one. A row with a deploy in it counts for the new version.
function deploys({ rows, marks, step }) {
  const starts = marks.filter((mark) => mark.kind === "deploy"), ended = (row) => Date.parse(row.at) + step * 1000;
  const spans = [{}, ...starts].map((mark, i) => {
    const part = rows.filter((row) =>
        !(ended(row) <= Date.parse(mark.at)) && !(ended(row) > Date.parse(starts[i]?.at))
      ),
      runs = part.map((row) => row.run_p95).filter(Boolean).sort((a, b) => a - b);
    return {
      ...mark,
      completed: sum(part, (row) => row.completed),
      failed_attempts: sum(part, (row) => row.failed_attempts),
      run: runs[runs.length >> 1],
    };
  });
  return starts.length > 0 &&
    h(
      "section.card",
      head("Deploys"),
      table(
        ["Version", "Deployed", "Completed", "Failure rate", "p95 run time"],
        spans.map((
          s,
          i,
        ) => [
          s.version ? h("b", label(s.version)) : dim("Earlier"),
          s.at && moment(s.at),
          number(s.completed),
          failing(failures(s)),
          compared(s.run, spans[i - 1]?.run),
        ]).reverse().slice(0, 10),
        "Deploys",
      ),
    );
}

function type(main, name) {
  const top = h("div.body"), below = h("div.plots"), limits = h("div.body");
  const plots = can("past") && past(["types", name], { task_type: name }, PLOTS, (answer) => {
    show(
      below,
      deploys(answer),
      answer.errors.length > 0 &&
        h(
          "section.card",
          head("Errors"),
          table(
            ["Error", "Attempts", "First seen"],
            answer.errors.slice(0, 10).map(
              (e) => [to("errors", e.cause, { group: e.group }), number(e.count), since(e.first)],
            ),
            "Errors",
          ),
        ),
    );
  });
  repeat(2000, async (ask) => {
    const [known, workers] = await Promise.all([all("task-types", ask), all("workers", ask)]),
      { settings, breakers = [], running, nodes = [], recent } = known.find((t) => t.name === name) ?? {};
    const serving = Object.entries(
      Object.groupBy(workers.filter((w) => w.state !== "silent" && w.task_types.includes(name)), (w) => w.app ?? ""),
    );
    const by = [
      ...serving.map(([version, some]) =>
        to("workers", `${plural(some.length, "worker")}${version && ` (${version})`}`, { type: name, version })
      ),
      nodes.length > 0 && plural(nodes.length, "node"),
      settings?.endpoint,
    ];
    show(
      top,
      h(
        "header.about",
        h("h1", name),
        h(
          "span.chips",
          [["Waiting tasks", "tasks", "pending,scheduled,blocked"], ["All tasks", "tasks"], ["Errors", "errors"]].map((
            [title, page, status],
          ) => away(page, title, { type: name, status })),
        ),
      ),
      !by.some(Boolean) && notice("No worker is serving this task type."),
      facts([["Served by", by.some(Boolean) && by.filter(Boolean).map((one) => h("div", one))], [
        "Running",
        number(running),
      ], [
        "Attempts in the last minute",
        recent &&
        `${number(recent.completion_rate * recent.seconds)} completed, ${
          number(recent.failure_rate * recent.seconds)
        } failed`,
      ], [
        "Circuit breaker",
        breakers.length ? `Open on ${breakers.map((b) => b.node).join(", ")}` : settings?.breaker && "Closed",
      ]]),
    );
    const was = { concurrency_per_node: null, breaker: null, ...settings },
      flat = { concurrency_per_node: was.concurrency_per_node, ...was.breaker };
    form(
      [["concurrency_per_node", "Concurrency limit per owner node", "No limit"], [
        "failures",
        "Circuit breaker: consecutive failures",
        "Disabled",
      ], ["rest", "Circuit breaker: cooldown (seconds)", "30"]],
      flat,
      (changes) => {
        const { concurrency_per_node = null, failures, rest } = { ...flat, ...changes };
        return act.set(
          ["task-types", name],
          { concurrency_per_node, breaker: failures ? { failures, ...rest && { rest } } : null },
          was,
          `Saved the limits of task type ${name}`,
        );
      },
    )(limits);
  }, (error) => show(top, h("h1", name), problem(error)));
  main.append(
    h("section.card", top),
    ...plots ? [plots.bar, below, plots.element] : [],
    h("section.card.needs-admin", head("Limits"), limits),
  );
}

export default {
  name: "types",
  title: "Task types",
  key: "y",
  open(main, { path: [name] }, app) {
    const update = name ? type(main, name) : types(main, app);
    return (to) => to.path[0] === name && update?.(to);
  },
};
