// Errors by their cause, what came of a retry, and the dead letters of the error that is chosen.

import * as act from "./actions.js";
import {
  alone,
  away,
  button,
  can,
  cause,
  changed,
  col,
  dim,
  h,
  head,
  label,
  list,
  number,
  on,
  paged,
  plural,
  repeat,
  show,
  since,
  sum,
  time,
  timeRange,
  to,
  whole,
} from "./kit.js";
import { spark } from "./plot.js";
import { trace } from "./task.js";
import { again, named, ofTasks } from "./tasks.js";

function filter(query) {
  const { queue, type, error, group } = Object.fromEntries(query);
  return Object.fromEntries(
    Object.entries({ queue, task_type: type, error, group, ...timeRange(query) }).filter(([, value]) => value),
  );
}

const hasRange = (query) => query.has("since") || query.has("until");

// /api/errors has no time filter, so groups are selected by whether they were active during the range.
function activeIn({ since, until }) {
  return (error) => !(Date.parse(error.last) < Date.parse(since)) && !(Date.parse(error.first) >= Date.parse(until));
}

// An older node has groups of dead letters alone. The message of one, with its stars, chooses it.
async function groups(ask, query) {
  const { error: text, group, since, until, ...rest } = filter(query);
  if (can("errors")) {
    const { errors, missing } = await ask("/api/errors", { ...rest, text: !group && text });
    return {
      missing,
      items: errors.filter((e) => !group || e.id === group).filter(activeIn({ since, until })).map((e) => ({
        ...e,
        choice: { group: e.id },
      })),
    };
  }
  const { groups, missing } = await ask("/api/dead-letters/groups", filter(query));
  return {
    missing,
    items: groups.map((g) => ({
      id: g.error + g.message,
      type: g.error ?? "various",
      cause: g.message ?? "",
      task_type: g.task_types.join(", "),
      failed: g.count,
      first: g.oldest,
      last: g.newest,
      versions: [],
      choice: { error: g.message || g.error },
    })),
  };
}

function outcome(retry) {
  const {
    id,
    count,
    open = count,
    completed,
    failed,
    cancelled,
    unknown,
    filter: { task_type: type, since, until, ...rest },
  } = retry;
  const parts = [[completed, "completed"], [failed, "failed again"], [open, "unfinished"], [cancelled, "cancelled"], [
    unknown,
    "no longer tracked",
  ]].filter(([n]) => n).map(([n, words]) => `${number(n)} ${words}`);
  return h(
    "p.outcome",
    { key: id },
    h("span", h("b", `Retried ${plural(count, "task")}: `), parts.join(", ")),
    failed > 0 && away("errors", "View failures", { ...rest, type }),
    button(
      "×",
      () => {
        act.retries.splice(act.retries.indexOf(retry), 1);
      },
      "quiet small",
      "Dismiss",
    ),
  );
}

function letterAction(task) {
  if (task.gone) return dim("Removed");
  if (task.status === "failed") return button("Retry", () => act.retry([task]), "small needs-submit");
  return dim(task.status === "completed" ? "Completed" : "Retried");
}

export default {
  name: "errors",
  also: ["failed"],
  title: "Errors",
  key: "ef",
  open(main, route, app) {
    const sweep = (verb, group) => () =>
      act.sweep(verb, { ...filter(errors.view.query), ...group?.choice }, group && cause(group));
    const failed = ({ items, count } = errors.view.state) =>
      items && items.length === count && !hasRange(errors.view.query) ? sum(items, (e) => e.failed) : null;
    const sweeps = () =>
      failed() !== 0 && [button("Retry all", sweep("retry")), button("Purge all", sweep("purge"), "quiet")];
    const timed = can("time_range") && (() => "Failed");
    const letters = list(app, {
      ...ofTasks(app),
      page: "errors",
      noun: "dead letter",
      head: head("Dead letters"),
      keys: { r: (task) => act.retry([task]) },
      sweeps,
      total: () => failed(),
      timed,
      source: paged("tasks", (ask, query, more) => ask("/api/dead-letters", { ...filter(query), ...more }), {
        again: again(),
        fits: (task) => task.status === "failed",
      }),
      tools: (tasks) => [["Retry", tasks.filter(act.again), act.retry], [
        "Purge",
        tasks.filter(act.again),
        act.purge,
        "needs-admin",
      ]],
      empty: () => [
        h("h2", "No dead letters"),
        h("p", "Tasks that fail permanently are kept here for 30 days, with their payloads and events."),
      ],
      columns: [
        named("errors"),
        col("says", "Error", (task) => task.error && cause(task.error)),
        col("less", "Queue", (task) => label(task.queue)),
        col("num less", "Attempts", (task) => task.attempt),
        col("", "Failed", (task) => time(task.finished_at)),
        col("acts", "", letterAction),
      ],
    });
    const errors = list({ keys() {} }, {
      page: "errors",
      noun: "error",
      id: (e) => e.id,
      source: whole(groups, { words: null, size: 30 }),
      keys: { r: (e) => sweep("retry", e)() },
      sweeps,
      timed,
      fields: [["error", "Search errors"], ["queue", "Queue", "queue"], ["type", "Task type", "type"]],
      empty: () => h("h2", "No recent errors"),
      columns: [
        col(
          "main tall",
          "Error",
          (
            e,
            query,
          ) => [
            to("errors", cause(e), changed(query, e.choice)),
            h("div.second.cut", e.task_type, e.place && `, ${e.place}`),
          ],
        ),
        col("num", "Dead letters", (e) => h("b", number(e.failed)), "Dead letters", (e) => e.failed),
        col(
          "num",
          "Retrying",
          (e) =>
            e.retrying ? to("tasks", number(e.retrying), { group: e.id, waiting: "retrying" }) : number(e.retrying),
          "Retrying",
          (e) => e.retrying,
        ),
        col("", "First seen", (e) => since(e.first), "First seen", (e) => Date.parse(e.first)),
        col("less", "Last seen", (e) => time(e.last), null, (e) => Date.parse(e.last)),
        col("less", "Last hour", (e) => e.minutes && h("span.minutes", spark("failed", e.minutes))),
        col(
          "wide",
          "Version",
          (e) =>
            e.versions.length > 0 &&
            to(["types", e.task_type], label(e.versions.join(", ") + (e.versions.length > 1 ? "" : " only"))),
        ),
        col(
          "acts needs-admin",
          "",
          (e, query) =>
            e.failed > 0 &&
            [
              button(hasRange(query) ? "Retry" : `Retry ${number(e.failed)}`, sweep("retry", e), "small"),
              button("Purge", sweep("purge", e), "small quiet"),
            ],
        ),
      ],
    });
    const rangeNote = h(
      "p.second",
      "These errors were active during the time range, and their counts cover all time. The dead-letter list, Retry and Purge apply to the range only.",
    );
    const outcomes = h("div.stack"),
      sample = h("section.card.sample"),
      update = alone(main, "Errors", errors, outcomes, rangeNote);
    main.append(sample, letters.element);
    app.keys({ j: () => main.querySelector("tbody [tabindex='0']")?.focus() });
    repeat(1000, async (ask) => {
      show(outcomes, act.retries.map(outcome));
      for (const retry of act.retries) {
        if (retry.open !== 0) Object.assign(retry, await ask(["dead-letters", "retries", retry.id]));
      }
      show(outcomes, act.retries.map(outcome));
    });
    // The newest task with the chosen error shows where it happened.
    on(
      "route",
      repeat(5000, async (ask) => {
        const group = errors.view.query.get("group"),
          [task] = group ? (await ask("/api/tasks", { group, limit: 1 })).tasks : [];
        show(sample, task?.error?.trace && h("div.body", trace(task.error, true)));
      }),
    );
    return (to) => {
      rangeNote.hidden = !hasRange(to.query);
      update(to);
      letters.update(to);
    };
  },
};
