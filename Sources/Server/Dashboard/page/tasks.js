// The Tasks view: search and filters over current tasks and the task archive.

import * as act from "./actions.js";
import {
  button,
  column,
  createList,
  curlCommand,
  errorSummary,
  fetchAll,
  formatElapsed,
  formatNumber,
  formatPercent,
  formatRelative,
  formatShortDate,
  h,
  mountListView,
  mutedText,
  nameLabel,
  poll,
  relativeTime,
  routeLink,
  serverPagedSource,
  shellCommand,
  statusLabel,
  statusText,
  sum,
  supports,
  timeRange,
  waitingByReason,
  waitReasons,
  withChanges,
} from "./common.js";
import { awaitsApproval, displayStatus, signalButton, signalName } from "./approvals.js";
import { taskPanel } from "./task.js";

const WAITING_STATUSES = "pending,scheduled,blocked", FINAL_STATUSES = ["completed", "failed", "cancelled", "expired"];

// The time filter as a range of submission times, under the parameter names that every release accepts.
export function submissionRange(query) {
  const { since, until } = timeRange(query);
  return { created_after: since, created_before: until };
}

// Options that all task lists share. Rows from the task archive are marked `isArchived`; they never change and have no
// actions.
export const taskListOptions = (app) => ({ noun: "task", id: (task) => task.id, panel: (id) => taskPanel(app, id) });
export const taskLookup = () =>
  supports("search") && ((fetchJSON, ids) => fetchJSON("/api/tasks", { ids: String(ids), limit: 100 }));
export const taskTypeColumn = (page) =>
  column(
    "main",
    "Task type",
    (
      task,
      query,
    ) => [
      routeLink([page, task.id], nameLabel(task.task_type), query),
      h("span.remark", Object.entries(task.metadata).map((pair) => pair.join("=")).join("  ")),
    ],
  );

function blockedDetails(task) {
  const dependencies = task.parents?.filter((parent) => !parent.status).length;
  if (signalName(task)) return `Waiting for signal ${signalName(task)}`;
  if (awaitsApproval(task)) return "Waiting to be approved or rejected";
  if (dependencies) {
    return `Waiting for ${formatNumber(dependencies)} ${dependencies === 1 ? "dependency" : "dependencies"}`;
  }
  if (task.after_group) return `Waiting for group ${task.after_group}`;
  return task.ordering_key
    ? `Waiting for an earlier task with ordering key ${task.ordering_key}`
    : "Waiting for another task or a signal";
}

const waitDetails = {
  paused: "Queue is paused",
  limit: "Rate or concurrency limit reached",
  breaker: "Too many tasks of this type failed in a row",
  unserved: "No worker serves this task type and queue",
  moving: "Being transferred to another node",
};

function describeStatus(task) {
  const { status, error, progress, attempt, started_at: start, finished_at: end, run_at: due } = task,
    ran = start && formatElapsed(start, end);
  const worker = task.worker ? ` on ${task.worker}` : "";
  if (status === "processing") {
    return `${ran ? `Running for ${ran}` : "Starting"}${worker}${
      progress ? `, ${formatPercent(progress.fraction)} ${progress.note ?? ""}` : ""
    }`;
  }
  if (status === "completed") return ran ? `Took ${ran}${worker}${attempt > 1 ? ` (attempt ${attempt})` : ""}` : "";
  if (!act.isWaiting(task)) return error ? errorSummary(error) : "";
  if (waitDetails[task.waiting]) return waitDetails[task.waiting];
  if (status === "blocked") return blockedDetails(task);
  if (status === "pending") return "Waiting for a free slot";
  const when = due ? formatRelative(due) : "later";
  return error ? `Attempt ${attempt + 1} ${when}, after ${errorSummary(error)}` : `Starts ${when}`;
}

export const statusColumn = column(
  "",
  "Status",
  (task) => task.gone ? mutedText("Removed") : statusLabel(displayStatus(task)),
);
export const detailsColumn = column(
  "detail",
  "Details",
  (task) => h("span", { title: describeStatus(task) }, describeStatus(task)),
);
export const selectionActions = (tasks) => [
  ["Retry", tasks.filter(act.isRetryable), act.retry],
  ["Change priority", tasks.filter(act.isWaiting), act.changePriority],
  ["Cancel", tasks.filter(act.isUnfinished), act.cancel],
];
export const taskShortcuts = { r: (task) => act.isRetryable(task) && act.retry([task]) };
export const matchesFilter = (task, query) =>
  (query.get("status")?.includes(task.status) ?? true) && (query.get("waiting") ?? task.waiting) === task.waiting &&
  (!query.has("awaiting_approval") || awaitsApproval(task));

function taskFilter(query) {
  const { status, waiting, awaiting_approval, queue, type, schedule, workflow, group, text, meta = "" } = Object
      .fromEntries(query),
    [key, ...value] = meta.split("=");
  // Older nodes only match complete task type names.
  return {
    status,
    waiting,
    awaiting_approval,
    queue,
    schedule,
    workflow,
    group,
    ...submissionRange(query),
    [`metadata.${key}`]: value.join("="),
    ...supports("search")
      ? { task_type: type, text, in: text && query.get("in") === "payload" && "payload" }
      : { task_type: type ?? text },
  };
}

const inArchive = (query) => query.get("in") === "archive";

async function searchArchive(fetchJSON, query, more) {
  const { waiting, awaiting_approval, schedule, workflow, group, created_after, created_before, in: scope, ...rest } =
    taskFilter(query);
  const response = await fetchJSON("/api/archive", { ...rest, ...timeRange(query), ...more });
  return { ...response, tasks: response.tasks.map((task) => ({ ...task, isArchived: true })) };
}

// Matches that exist only in the archive are listed after the others.
async function appendArchivedMatches(fetchJSON, query, items) {
  const { text, meta, status = "failed", ...rest } = Object.fromEntries(query);
  if (
    !supports("past") || !text && !meta || !status.split(",").every((s) => FINAL_STATUSES.includes(s)) ||
    Object.keys(rest).some((name) => !["queue", "type"].includes(name))
  ) return;
  return searchArchive(fetchJSON, query, { limit: 100 }).then(
    ({ tasks, known_since: known, searched_until: until, next_cursor: next }) => {
      const archived = tasks.filter((task) => !items.some(({ id }) => id === task.id)), reached = until ?? known;
      return {
        items: [...items, ...archived],
        note: [
          `, ${archived.length || "none"} from the task archive`,
          reached && ` (searched back to ${formatShortDate(reached)})`,
          next && [". ", routeLink("tasks", "Search the archive", withChanges(query, { in: "archive" }))],
        ],
      };
    },
    (error) => {
      if (!error.title) throw error;
      return { note: `. The task archive could not be searched. ${error.message}` };
    },
  );
}

export default {
  name: "tasks",
  title: "Tasks",
  key: "t",
  open(main, _route, app) {
    let queues = [];
    const selectedQueues = (query) => queues.filter((queue) => (query.get("queue") ?? queue.name) === queue.name);
    // Counts come from queue statistics, so they are only valid while the list is filtered by nothing but queue and status.
    const hasOtherFilters = (query) =>
      [...query.keys()].some((name) => !["status", "waiting", "awaiting_approval", "queue", "cursor"].includes(name));
    const count = (query, states) =>
      hasOtherFilters(query)
        ? null
        : sum(selectedQueues(query), ({ depth }) => sum(states.split(","), (status) => depth[status]));
    const reasonCounts = (query) => new Map(waitingByReason(selectedQueues(query)));
    const exclusive = (set) => ({ status: null, waiting: null, awaiting_approval: null, ...set });
    const statusChip = (query, status, title = statusText(status), mark = status) => ({
      title,
      mark,
      set: exclusive({ status }),
      count: ["completed", "cancelled", "expired"].includes(status) ? 0 : count(query, status),
    });
    const reasonChips = (query) =>
      waitReasons.filter((r) => reasonCounts(query).has(r) || r === query.get("waiting")).map((waiting) => ({
        title: statusText(waiting),
        mark: waiting,
        set: exclusive({ waiting }),
        count: !hasOtherFilters(query) && reasonCounts(query).get(waiting),
      }));
    const canCancelAll = (query) =>
      Object.values(taskFilter(query)).some(Boolean) && !inArchive(query) && !query.has("awaiting_approval") &&
      !FINAL_STATUSES.some((status) => query.get("status")?.includes(status));
    const tasks = createList(app, {
      ...taskListOptions(app),
      page: "tasks",
      keys: taskShortcuts,
      tools: selectionActions,
      timed: (query) => inArchive(query) ? "Finished" : "Submitted",
      commands: signalButton(),
      columns: [
        statusColumn,
        taskTypeColumn("tasks"),
        column("", "Queue", (task) => nameLabel(task.queue)),
        column("wide", "Submitted", (task) => relativeTime(task.created_at)),
        detailsColumn,
      ],
      source: serverPagedSource(
        "tasks",
        (fetchJSON, query, more) =>
          inArchive(query)
            ? searchArchive(fetchJSON, query, more)
            : fetchJSON("/api/tasks", { ...taskFilter(query), ...more }),
        { lookUp: taskLookup(), matches: matchesFilter, afterSearch: appendArchivedMatches, isStatic: inArchive },
      ),
      fields: [
        ["text", supports("search") ? "Search by ID, key or any text" : "Exact task type"],
        ["queue", "Queue", "queue"],
        ["type", "Task type", "type"],
        ["meta", "Metadata key=value"],
        ...supports("past")
          ? [["in", "Search scope", [["", "Exclude payloads"], ["payload", "Include payloads"], [
            "archive",
            "Task archive",
          ]]]]
          : [],
      ],
      chips: (query) => [
        statusChip(query, "", "all", null),
        ...supports("waiting")
          ? [statusChip(query, WAITING_STATUSES, "waiting", null), ...reasonChips(query)]
          : WAITING_STATUSES.split(",").map((status) => statusChip(query, status)),
        ...supports("approvals") && !inArchive(query)
          ? [{ title: statusText("approval"), mark: "approval", set: exclusive({ awaiting_approval: "true" }) }]
          : [],
        ...["processing", ...FINAL_STATUSES].map((status) => statusChip(query, status)),
      ],
      total: (query) =>
        hasOtherFilters(query) || query.has("awaiting_approval")
          ? null
          : query.get("waiting")
          ? reasonCounts(query).get(query.get("waiting"))
          : count(query, query.get("status") ?? `${WAITING_STATUSES},processing,${FINAL_STATUSES}`),
      bulkActions: (query) =>
        canCancelAll(query) && tasks.view.state.items.some(act.isUnfinished) &&
        button("Cancel all", () => act.cancelAll(taskFilter(query))),
      empty: () => [
        h("h2", "No tasks yet"),
        h("p", "Submit a task from the command line:"),
        shellCommand(curlCommand('{"task_type": "echo"}')),
      ],
    });
    poll(2000, async (fetchJSON) => {
      queues = await fetchAll("queues", fetchJSON);
      tasks.draw();
    });
    return mountListView(main, "Tasks", tasks);
  },
};
