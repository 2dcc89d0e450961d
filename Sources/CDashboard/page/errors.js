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
  repeat,
  show,
  since,
  sum,
  time,
  to,
  whole,
} from "./kit.js";
import { spark } from "./plot.js";
import { trace } from "./task.js";
import { again, named, ofTasks } from "./tasks.js";

function filter(query) {
  const { queue, type, error, group } = Object.fromEntries(query);
  return Object.fromEntries(Object.entries({ queue, task_type: type, error, group }).filter(([, value]) => value));
}

// An older node has groups of dead letters alone. The message of one, with its stars, chooses it.
async function groups(ask, query) {
  const { error: text, group, ...rest } = filter(query);
  if (can("errors")) {
    const { errors, missing } = await ask("/api/errors", { ...rest, text: !group && text });
    return {
      missing,
      items: errors.filter((e) => !group || e.id === group).map((e) => ({ ...e, choice: { group: e.id } })),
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
  const { id, count, open = count, completed, failed, cancelled, unknown, filter: { task_type: type, ...rest } } =
    retry;
  const parts = [[completed, "done"], [failed, "failed again"], [open, "still open"], [cancelled, "cancelled"], [
    unknown,
    "not known",
  ]].filter(([n]) => n).map(([n, words]) => `${number(n)} ${words}`);
  return h(
    "p.outcome",
    { key: id },
    h("span", h("b", `${number(count)} begun again: `), parts.join(", ")),
    failed > 0 && away("failed", "Show them", { ...rest, type }),
    button(
      "×",
      () => {
        act.retries.splice(act.retries.indexOf(retry), 1);
      },
      "quiet small",
      "Close",
    ),
  );
}

export default {
  name: "failed",
  also: ["errors"],
  title: "Errors",
  key: "ef",
  open(main, route, app) {
    const sweep = (verb, group) => () =>
      act.sweep(verb, { ...filter(errors.view.query), ...group?.choice }, group && cause(group));
    const failed = ({ items, count } = errors.view.state) =>
      items && items.length === count ? sum(items, (e) => e.failed) : null;
    const sweeps = () =>
      failed() !== 0 && [button("Retry all", sweep("retry")), button("Purge all", sweep("purge"), "quiet")];
    const letters = list(app, {
      ...ofTasks(app),
      page: "failed",
      noun: "dead letter",
      head: head("Failed for good"),
      keys: { r: (task) => act.retry([task]) },
      sweeps,
      total: () => failed(),
      source: paged("tasks", (ask, query, more) => ask("/api/dead-letters", { ...filter(query), ...more }), {
        again: again(),
        fits: (task) => task.status === "failed",
      }),
      tools: (tasks) => [["Retry", tasks.filter(act.again), act.retry], ["Purge", tasks.filter(act.again), act.purge]],
      empty: () => [
        h("h2", "Nothing has failed for good"),
        h("p", "What does is kept here for 30 days, with its payload and its history."),
      ],
      columns: [
        named("failed"),
        col("says", "Error", (task) => task.error && cause(task.error)),
        col("less", "Queue", (task) => label(task.queue)),
        col("num less", "Tries", (task) => task.attempt),
        col("", "Failed", (task) => time(task.finished_at)),
        col(
          "acts",
          "",
          (task) =>
            task.gone || task.status !== "failed"
              ? dim(task.gone ? "is gone" : task.status === "completed" ? "done now" : "runs again")
              : button("Retry", () => act.retry([task]), "small"),
        ),
      ],
    });
    const errors = list({ keys() {} }, {
      page: "failed",
      noun: "error",
      id: (e) => e.id,
      source: whole(groups, { words: null, size: 10 }),
      keys: { r: (e) => sweep("retry", e)() },
      sweeps,
      fields: [["error", "Part of an error"], ["queue", "Queue", "queue"], ["type", "Type", "type"]],
      empty: () => h("h2", "No attempt has failed lately"),
      columns: [
        col(
          "main tall",
          "Error",
          (
            e,
            query,
          ) => [
            to("failed", cause(e), changed(query, e.choice)),
            h("div.second.cut", e.task_type, e.place && `, ${e.place}`),
          ],
        ),
        col("num", "Failed", (e) => h("b", number(e.failed)), "failed", (e) => e.failed),
        col(
          "num",
          "Retrying",
          (e) =>
            e.retrying ? to("tasks", number(e.retrying), { group: e.id, waiting: "retrying" }) : number(e.retrying),
          "retrying",
          (e) => e.retrying,
        ),
        col("", "Since", (e) => since(e.first), "since", (e) => Date.parse(e.first)),
        col("less", "Last", (e) => time(e.last), null, (e) => Date.parse(e.last)),
        col("less", "Last hour", (e) => e.minutes && h("span.minutes", spark("failed", e.minutes))),
        col(
          "wide",
          "Version",
          (e) =>
            e.versions.length > 0 &&
            to(["types", e.task_type], label(e.versions.join(", ") + (e.versions.length > 1 ? "" : " only"))),
        ),
        col(
          "acts",
          "",
          (e) =>
            e.failed > 0 &&
            [
              button(`Retry ${number(e.failed)}`, sweep("retry", e), "small"),
              button("Purge", sweep("purge", e), "small quiet"),
            ],
        ),
      ],
    });
    const outcomes = h("div.stack"),
      sample = h("section.card.sample"),
      update = alone(main, "Errors", errors, outcomes);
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
      update(to);
      letters.update(to);
    };
  },
};
