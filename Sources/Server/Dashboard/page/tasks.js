// The Tasks view: search and filters over current tasks and the task archive.

import * as act from "./actions.js";
import {
  button,
  column,
  commonFilter,
  createList,
  curlCommand,
  fetchQueues,
  formatShortDate,
  h,
  keyFields,
  mountListView,
  mutedText,
  nameLabel,
  poll,
  queueName,
  relativeTime,
  routeLink,
  serverPagedSource,
  shellCommand,
  statusText,
  sum,
  supports,
  timeRange,
  waitingByReason,
  waitReasons,
  withChanges,
} from "./common.js";
import {
  awaitsApproval,
  describeStatus,
  hasHandler,
  isRetryable,
  isUnfinished,
  isWaiting,
  markPlaceholders,
  taskStatus,
  taskTitle,
} from "./status.js";
import { signalButton } from "./approvals.js";
import { taskPanel } from "./task.js";

const WAITING_STATUSES = "pending,scheduled,blocked", FINAL_STATUSES = ["completed", "failed", "cancelled", "expired"];

// The time filter as a range of submission times, under the parameter names that every release accepts.
export function submissionRange(query) {
  const { since, until } = timeRange(query);
  return { created_after: since, created_before: until };
}

export async function fetchTasks(fetchJSON, query) {
  const response = await fetchJSON("/api/tasks", query);
  await markPlaceholders(fetchJSON, response.tasks);
  return response;
}

// Options that all task lists share. Rows from the task archive are marked `isArchived`; they never change and have no
// actions.
export const taskListOptions = (app) => ({ noun: "task", id: (task) => task.id, panel: (id) => taskPanel(app, id) });
export const taskLookup = () =>
  supports("search") && ((fetchJSON, ids) => fetchTasks(fetchJSON, { ids: String(ids), limit: 100 }));
export const taskTypeColumn = (page) =>
  column(
    "main",
    "Task type",
    (
      task,
      query,
    ) => [
      routeLink([page, task.id], nameLabel(taskTitle(task)), query),
      h(
        "span.remark",
        [task.fairness_key, ...Object.entries(task.metadata).map((pair) => pair.join("="))].filter(Boolean).join("  "),
      ),
    ],
  );

export const statusColumn = column(
  "",
  "Status",
  (task) => task.gone ? mutedText("Removed") : taskStatus(task),
);
export const detailsColumn = column(
  "detail",
  "Details",
  (task) => h("span", { title: describeStatus(task) }, describeStatus(task)),
);
export const selectionActions = (tasks) => [
  ["Retry", tasks.filter(isRetryable), act.retry],
  ["Change priority", tasks.filter(isWaiting).filter(hasHandler), act.changePriority],
  ["Cancel", tasks.filter(isUnfinished), act.cancel],
];
export const taskShortcuts = { r: (task) => isRetryable(task) && act.retry([task]) };
export const matchesFilter = (task, query) =>
  (query.get("status")?.includes(task.status) ?? true) && (query.get("waiting") ?? task.waiting) === task.waiting &&
  (!query.has("awaiting_approval") || awaitsApproval(task));

function taskFilter(query) {
  const { status, waiting, awaiting_approval, text } = Object.fromEntries(query),
    common = commonFilter(query, ["status", "waiting", "awaiting_approval", "text", "in", "since", "until"]);
  return {
    status,
    waiting,
    awaiting_approval,
    ...common,
    ...submissionRange(query),
    // Older nodes only match complete task type names.
    ...supports("search")
      ? { text, in: text && query.get("in") === "payload" && "payload" }
      : { task_type: common.task_type ?? text },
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
        column("", "Queue", (task) => nameLabel(queueName(task.queue))),
        column("wide", "Submitted", (task) => relativeTime(task.created_at)),
        detailsColumn,
      ],
      source: serverPagedSource(
        "tasks",
        (fetchJSON, query, more) =>
          inArchive(query)
            ? searchArchive(fetchJSON, query, more)
            : fetchTasks(fetchJSON, { ...taskFilter(query), ...more }),
        { lookUp: taskLookup(), matches: matchesFilter, afterSearch: appendArchivedMatches, isStatic: inArchive },
      ),
      fields: [
        ["text", supports("search") ? "Search by ID, key or any text" : "Exact task type"],
        ["queue", "Queue", "queue"],
        ["type", "Task type", "type"],
        ...keyFields,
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
        canCancelAll(query) && tasks.view.state.items.some(isUnfinished) &&
        button("Cancel all", () => act.cancelAll(taskFilter(query))),
      empty: () => [
        h("h2", "No tasks yet"),
        h("p", "Submit a task from the command line:"),
        shellCommand(curlCommand('{"task_type": "echo"}')),
      ],
    });
    poll(2000, async (fetchJSON) => {
      queues = await fetchQueues(fetchJSON);
      tasks.draw();
    });
    return mountListView(main, "Tasks", tasks);
  },
};
