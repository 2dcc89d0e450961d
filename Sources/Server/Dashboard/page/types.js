// The Task types view: which types were slow or failing in a time span, and for one type its workers, charts, deploys,
// errors and limits.

import * as act from "./actions.js";
import {
  cardHeader,
  clientPagedSource,
  column,
  createList,
  definitionList,
  errorBox,
  fetchAll,
  formatDuration,
  formatNumber,
  formatPercent,
  formatShortDate,
  h,
  linkButton,
  mountListView,
  mutedText,
  nameLabel,
  notice,
  now,
  plural,
  poll,
  render,
  routeLink,
  settingsForm,
  simpleTable,
  sum,
  supports,
  timeWithAge,
  typeName,
} from "./common.js";
import { failureRate, fetchHistory, historyCharts, spanAround } from "./history.js";

const PLOTS = ["run", "failed", "done", "wait"], SLOWDOWN_THRESHOLD = 1.5, WEEK = 604800000;
const slowdown = (current, baseline) =>
  current > 0.02 && baseline > 0 && current / baseline >= SLOWDOWN_THRESHOLD ? current / baseline : 0;
const durationWithSlowdown = (
  current,
  baseline,
) => [
  slowdown(current, baseline) > 0 && h("span.badge.warn", `${slowdown(current, baseline).toFixed(1)}× slower`),
  " ",
  formatDuration(current),
];
const failureRateBadge = (share) => share >= 0.1 ? h("span.badge.bad", formatPercent(share)) : formatPercent(share);

// Lists the types that ran slower than their baseline first, and then the others by run time.
function openTypeList(main, app) {
  let totals = [], baseline = new Map(), baselineHour;
  const plots = supports("past") &&
    historyCharts("types", { by: "task_type" }, PLOTS, async (response, { from, until }, fetchJSON) => {
      // The baseline is the week before the span, or else the time after it.
      const hour = Math.floor(from / 3600000) * 3600000,
        sums = async (from, until) =>
          from < until ? (await fetchHistory(fetchJSON, { from, until, step: 3600 }, { by: "task_type" })).totals : [];
      if (baselineHour !== hour) {
        baseline = new Map(
          [...await sums(until, Math.min(now(), until + WEEK)), ...await sums(hour - WEEK, hour)].filter((t) =>
            t.run_p95
          )
            .map((t) => [t.name, t]),
        );
      }
      [totals, baselineHour] = [response.totals, hour];
      rows.refresh();
    });
  async function read(fetchJSON) {
    // Older nodes report only the last minute.
    const found = plots ? totals : (await fetchAll("task-types", fetchJSON)).map(({ name, recent }) => ({
      name,
      wait_p95: recent?.wait.p95,
      run_p95: recent?.run.p95,
    }));
    const runSlowdown = (t) => slowdown(t.run_p95, t.baseline?.run_p95);
    return found.map((t) => ({ ...t, baseline: baseline.get(t.name) })).sort((a, b) =>
      runSlowdown(b) - runSlowdown(a) || (b.run_p95 ?? -1) - (a.run_p95 ?? -1)
    );
  }
  const durationColumn = (title, key, short) =>
    column("num", title, (t) => durationWithSlowdown(t[key], t.baseline?.[key]), short, (t) => t[key]);
  const rows = createList(app, {
    page: "types",
    noun: "task type",
    source: clientPagedSource(read, { size: 20, searchText: (t) => [t.name, typeName(t.name)] }),
    fields: [["text", "Search task types"]],
    empty: () => h("h2", "No tasks ran in this time range"),
    columns: [
      column(
        "first",
        "Task type",
        (t, query) =>
          routeLink(["types", t.name], nameLabel(typeName(t.name)), {
            span: query.get("span"),
            until: query.get("until"),
          }),
        null,
        (t) => t.name,
      ),
      column("num", "Completed", (t) => formatNumber(t.completed), "Completed", (t) => t.completed),
      column("num", "Failure rate", (t) => failureRateBadge(failureRate(t)), "Failure rate", failureRate),
      durationColumn("p95 wait", "wait_p95", "p95 wait"),
      durationColumn("p95 run time", "run_p95", "p95 run time"),
      column("num", "Baseline p95", (t) => formatDuration(t.baseline?.run_p95), "Baseline"),
      column(
        "detail",
        "Slowest at",
        ({ name, worst_at: at }) => at && routeLink(["types", name], formatShortDate(at), spanAround(Date.parse(at))),
        "Slowest at",
      ),
    ],
  });
  const update = mountListView(main, "Task types", rows, plots ? plots.bar : "");
  if (plots) main.append(h("h2", "All task types"), plots.element);
  return update;
}

// Renders one table row per version, covering the history from its deploy to the next. A history row that contains a
// deploy counts toward the new version.
function deployTable({ rows, marks, step }) {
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
      cardHeader("Deploys"),
      simpleTable(
        ["Version", "Deployed", "Completed", "Failure rate", "p95 run time"],
        spans.map((
          s,
          i,
        ) => [
          s.version ? h("b", nameLabel(s.version)) : mutedText("Earlier"),
          s.at && formatShortDate(s.at),
          formatNumber(s.completed),
          failureRateBadge(failureRate(s)),
          durationWithSlowdown(s.run, spans[i - 1]?.run),
        ]).reverse().slice(0, 10),
        "Deploys",
      ),
    );
}

function openTypeDetails(main, name) {
  const top = h("div.body"), below = h("div.plots"), limits = h("div.body");
  const plots = supports("past") && historyCharts(["types", name], { task_type: name }, PLOTS, (response) => {
    render(
      below,
      deployTable(response),
      response.errors.length > 0 &&
        h(
          "section.card",
          cardHeader("Errors"),
          simpleTable(
            ["Error", "Attempts", "First seen"],
            response.errors.slice(0, 10).map(
              (e) => [routeLink("errors", e.cause, { group: e.group }), formatNumber(e.count), timeWithAge(e.first)],
            ),
            "Errors",
          ),
        ),
    );
  });
  poll(2000, async (fetchJSON) => {
    const [known, workers] = await Promise.all([fetchAll("task-types", fetchJSON), fetchAll("workers", fetchJSON)]),
      { settings, breakers = [], running, nodes = [], recent } = known.find((t) => t.name === name) ?? {};
    const serving = Object.entries(
      Object.groupBy(workers.filter((w) => w.state !== "silent" && w.task_types.includes(name)), (w) => w.app ?? ""),
    );
    const by = [
      ...serving.map(([version, some]) =>
        routeLink("workers", `${plural(some.length, "worker")}${version && ` (${version})`}`, { type: name, version })
      ),
      nodes.length > 0 && plural(nodes.length, "node"),
      settings?.endpoint,
      typeName(name) !== name && "SQS consumers",
    ];
    render(
      top,
      h(
        "header.about",
        h("h1", typeName(name)),
        h(
          "span.chips",
          [["Waiting tasks", "tasks", "pending,scheduled,blocked"], ["All tasks", "tasks"], ["Errors", "errors"]].map((
            [title, page, status],
          ) => linkButton(page, title, { type: name, status })),
        ),
      ),
      !by.some(Boolean) && notice("No worker is serving this task type."),
      definitionList([["Served by", by.some(Boolean) && by.filter(Boolean).map((one) => h("div", one))], [
        "Running",
        formatNumber(running),
      ], [
        "Attempts in the last minute",
        recent &&
        `${formatNumber(recent.completion_rate * recent.seconds)} completed, ${
          formatNumber(recent.failure_rate * recent.seconds)
        } failed`,
      ], [
        "Circuit breaker",
        breakers.length ? `Open on ${breakers.map((b) => b.node).join(", ")}` : settings?.breaker && "Closed",
      ]]),
    );
    const saved = { concurrency_per_node: null, breaker: null, ...settings },
      flat = { concurrency_per_node: saved.concurrency_per_node, ...saved.breaker };
    settingsForm(
      [["concurrency_per_node", "Concurrency limit per owner node", "No limit"], [
        "failures",
        "Circuit breaker: consecutive failures",
        "Disabled",
      ], ["rest", "Circuit breaker: cooldown (seconds)", "30"]],
      flat,
      (changes) => {
        const { concurrency_per_node = null, failures, rest } = { ...flat, ...changes };
        return act.updateSettings(
          ["task-types", name],
          { concurrency_per_node, breaker: failures ? { failures, ...rest && { rest } } : null },
          saved,
          `Saved the limits of task type ${name}`,
        );
      },
    )(limits);
  }, (error) => render(top, h("h1", typeName(name)), errorBox(error)));
  main.append(
    h("section.card", top),
    ...plots ? [plots.bar, below, plots.element] : [],
    h("section.card.needs-admin", cardHeader("Limits"), limits),
  );
}

export default {
  name: "types",
  title: "Task types",
  key: "y",
  open(main, { path: [name] }, app) {
    const update = name ? openTypeDetails(main, name) : openTypeList(main, app);
    return (to) => to.path[0] === name && update?.(to);
  },
};
