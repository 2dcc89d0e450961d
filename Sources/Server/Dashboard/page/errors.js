// The Errors view: errors grouped by cause, the outcomes of bulk retries, and the dead letters of the selected error.

import * as act from "./actions.js";
import {
  button,
  cardHeader,
  clientPagedSource,
  column,
  commonFilter,
  createList,
  errorSummary,
  formatNumber,
  h,
  keyFields,
  linkButton,
  mountListView,
  mutedText,
  nameLabel,
  on,
  plural,
  poll,
  queueName,
  relativeTime,
  render,
  routeLink,
  serverPagedSource,
  sum,
  supports,
  timeRange,
  timeWithAge,
  typeName,
  withChanges,
} from "./common.js";
import { isRetryable } from "./status.js";
import { sparkline } from "./plot.js";
import { errorDetails } from "./task.js";
import { taskListOptions, taskLookup, taskTypeColumn } from "./tasks.js";

function deadLetterFilter(query) {
  const filter = { ...commonFilter(query, ["text", "since", "until"]), text: query.get("text"), ...timeRange(query) };
  return Object.fromEntries(Object.entries(filter).filter(([, value]) => value));
}

const hasRange = (query) => query.has("since") || query.has("until");

// /api/errors has no time filter, so groups are selected by whether they were active during the range.
function activeIn({ since, until }) {
  return (error) => !(Date.parse(error.last) < Date.parse(since)) && !(Date.parse(error.first) >= Date.parse(until));
}

// Fetches the error groups. /api/errors filters only by queue and type. For other filters, and on older nodes, only dead
// letters are grouped, and a group is selected by its message pattern.
async function fetchErrorGroups(fetchJSON, query) {
  const { error: text, group, since, until, ...rest } = deadLetterFilter(query);
  if (supports("errors") && Object.keys(rest).every((name) => ["queue", "task_type"].includes(name))) {
    const { errors, missing } = await fetchJSON("/api/errors", { ...rest, text: !group && text });
    return {
      missing,
      items: errors.filter((e) => !group || e.id === group).filter(activeIn({ since, until })).map((e) => ({
        ...e,
        selector: { group: e.id },
      })),
    };
  }
  const { groups, missing } = await fetchJSON("/api/dead-letters/groups", deadLetterFilter(query));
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
      selector: { error: g.message || g.error },
    })),
  };
}

function retryOutcome(retry) {
  const {
    id,
    count,
    open = count,
    completed,
    failed,
    cancelled,
    unknown,
    filter: { task_type: type, since, until, ...filter },
  } = retry;
  const rest = Object.fromEntries(
    Object.entries(filter).map(([name, value]) =>
      name.startsWith("metadata.") ? ["meta", `${name.slice("metadata.".length)}=${value}`] : [name, value]
    ),
  );
  const parts = [[completed, "completed"], [failed, "failed again"], [open, "unfinished"], [cancelled, "cancelled"], [
    unknown,
    "no longer tracked",
  ]].filter(([n]) => n).map(([n, text]) => `${formatNumber(n)} ${text}`);
  return h(
    "p.outcome",
    { key: id },
    h("span", h("b", `Retried ${plural(count, "task")}: `), parts.join(", ")),
    failed > 0 && linkButton("errors", "View failures", { ...rest, type }),
    button(
      "×",
      () => {
        act.bulkRetries.splice(act.bulkRetries.indexOf(retry), 1);
      },
      "quiet small",
      "Dismiss",
    ),
  );
}

function deadLetterAction(task) {
  if (task.gone) return mutedText("Removed");
  if (task.status === "failed") return button("Retry", () => act.retry([task]), "small needs-submit");
  return mutedText(task.status === "completed" ? "Completed" : "Retried");
}

export default {
  name: "errors",
  aliases: ["failed"],
  title: "Errors",
  key: "ef",
  open(main, _route, app) {
    const bulkAction = (action, group) => () =>
      act.confirmDeadLetterAction(
        action,
        { ...deadLetterFilter(errors.view.query), ...group?.selector },
        group && errorSummary(group),
      );
    const failed = ({ items, count } = errors.view.state) =>
      items && items.length === count && !hasRange(errors.view.query) ? sum(items, (e) => e.failed) : null;
    const bulkActions = () =>
      failed() !== 0 && [button("Retry all", bulkAction("retry")), button("Purge all", bulkAction("purge"), "quiet")];
    const timed = supports("time_range") && (() => "Failed");
    const deadLetters = createList(app, {
      ...taskListOptions(app),
      page: "errors",
      noun: "dead letter",
      head: cardHeader("Dead letters"),
      keys: { r: (task) => act.retry([task]) },
      bulkActions,
      total: () => failed(),
      timed,
      source: serverPagedSource(
        "tasks",
        (fetchJSON, query, more) => fetchJSON("/api/dead-letters", { ...deadLetterFilter(query), ...more }),
        {
          lookUp: taskLookup(),
          matches: (task) => task.status === "failed",
        },
      ),
      tools: (tasks) => [["Retry", tasks.filter(isRetryable), act.retry], [
        "Purge",
        tasks.filter(isRetryable),
        act.purge,
        "needs-admin",
      ]],
      empty: () => [
        h("h2", "No dead letters"),
        h("p", "Tasks that fail permanently are kept here for 30 days, with their payloads and events."),
      ],
      columns: [
        taskTypeColumn("errors"),
        column("detail", "Error", (task) => task.error && errorSummary(task.error)),
        column("less", "Queue", (task) => nameLabel(queueName(task.queue))),
        column("num less", "Attempts", (task) => task.attempt),
        column("", "Failed", (task) => relativeTime(task.finished_at)),
        column("row-actions", "", deadLetterAction),
      ],
    });
    const errors = createList({ keys() {} }, {
      page: "errors",
      noun: "error",
      id: (e) => e.id,
      source: clientPagedSource(fetchErrorGroups, { searchText: null, size: 30 }),
      keys: { r: (e) => bulkAction("retry", e)() },
      bulkActions,
      timed,
      fields: [["error", "Search errors"], ["queue", "Queue", "queue"], ["type", "Task type", "type"], ...keyFields],
      empty: () => h("h2", "No recent errors"),
      columns: [
        column(
          "main tall",
          "Error",
          (
            e,
            query,
          ) => [
            routeLink("errors", errorSummary(e), withChanges(query, e.selector)),
            h("div.second.cut", typeName(e.task_type), e.place && `, ${e.place}`),
          ],
        ),
        column("num", "Dead letters", (e) => h("b", formatNumber(e.failed)), "Dead letters", (e) => e.failed),
        column(
          "num",
          "Retrying",
          (e) =>
            e.retrying
              ? routeLink("tasks", formatNumber(e.retrying), { group: e.id, waiting: "retrying" })
              : formatNumber(e.retrying),
          "Retrying",
          (e) => e.retrying,
        ),
        column("", "First seen", (e) => timeWithAge(e.first), "First seen", (e) => Date.parse(e.first)),
        column("less", "Last seen", (e) => relativeTime(e.last), null, (e) => Date.parse(e.last)),
        column("less", "Last hour", (e) => e.minutes && h("span.minutes", sparkline("failed", e.minutes))),
        column(
          "wide",
          "Version",
          (e) =>
            e.versions.length > 0 &&
            routeLink(
              ["types", e.task_type],
              nameLabel(e.versions.join(", ") + (e.versions.length > 1 ? "" : " only")),
            ),
        ),
        column(
          "row-actions needs-admin",
          "",
          (e, query) =>
            e.failed > 0 &&
            [
              button(hasRange(query) ? "Retry" : `Retry ${formatNumber(e.failed)}`, bulkAction("retry", e), "small"),
              button("Purge", bulkAction("purge", e), "small quiet"),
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
      update = mountListView(main, "Errors", errors, outcomes, rangeNote);
    main.append(sample, deadLetters.element);
    app.keys({ j: () => main.querySelector("tbody [tabindex='0']")?.focus() });
    poll(1000, async (fetchJSON) => {
      render(outcomes, act.bulkRetries.map(retryOutcome));
      for (const retry of act.bulkRetries) {
        if (retry.open !== 0) Object.assign(retry, await fetchJSON(["dead-letters", "retries", retry.id]));
      }
      render(outcomes, act.bulkRetries.map(retryOutcome));
    });
    // Shows the stack trace of the newest task with the selected error.
    on(
      "route",
      poll(5000, async (fetchJSON) => {
        const group = errors.view.query.get("group"),
          [task] = group ? (await fetchJSON("/api/tasks", { group, limit: 1 })).tasks : [];
        render(sample, task?.error?.trace && h("div.body", errorDetails(task.error, true)));
      }),
    );
    return (to) => {
      rangeNote.hidden = !hasRange(to.query);
      update(to);
      deadLetters.update(to);
    };
  },
};
