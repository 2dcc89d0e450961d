// The Tasks view: search and filters over current tasks and the task archive.

import * as act from "./actions.js";
import {
  ago,
  all,
  alone,
  button,
  can,
  cause,
  changed,
  col,
  curl,
  dim,
  h,
  label,
  lasted,
  list,
  moment,
  number,
  paged,
  percent,
  reasons,
  repeat,
  shell,
  state,
  sum,
  time,
  timeRange,
  to,
  waiting,
  word,
} from "./kit.js";
import { awaitsApproval, displayStatus, signalButton, signalName } from "./approvals.js";
import { taskPanel } from "./task.js";

const WAITS = "pending,scheduled,blocked", ENDS = ["completed", "failed", "cancelled", "expired"];

// The time filter as a range of submission times, under the parameter names that every release accepts.
export function submitted(query) {
  const { since, until } = timeRange(query);
  return { created_after: since, created_before: until };
}

// What lists of tasks have in common. Rows of the register are `past`: they do not change, and nothing can be done with them.
export const ofTasks = (app) => ({ noun: "task", id: (task) => task.id, panel: (id) => taskPanel(app, id) });
export const again = () => can("search") && ((ask, ids) => ask("/api/tasks", { ids: String(ids), limit: 100 }));
export const named = (page) =>
  col(
    "main",
    "Task type",
    (
      task,
      query,
    ) => [
      to([page, task.id], label(task.task_type), query),
      h("span.remark", Object.entries(task.metadata).map((pair) => pair.join("=")).join("  ")),
    ],
  );

function blockedDetails(task) {
  const dependencies = task.parents?.filter((parent) => !parent.status).length;
  if (signalName(task)) return `Waiting for signal ${signalName(task)}`;
  if (awaitsApproval(task)) return "Waiting to be approved or rejected";
  if (dependencies) return `Waiting for ${number(dependencies)} ${dependencies === 1 ? "dependency" : "dependencies"}`;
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

function details(task) {
  const { status, error, progress, attempt, started_at: start, finished_at: end, run_at: due } = task,
    ran = start && lasted(start, end);
  const worker = task.worker ? ` on ${task.worker}` : "";
  if (status === "processing") {
    return `${ran ? `Running for ${ran}` : "Starting"}${worker}${
      progress ? `, ${percent(progress.fraction)} ${progress.note ?? ""}` : ""
    }`;
  }
  if (status === "completed") return ran ? `Took ${ran}${worker}${attempt > 1 ? ` (attempt ${attempt})` : ""}` : "";
  if (!act.waits(task)) return error ? cause(error) : "";
  if (waitDetails[task.waiting]) return waitDetails[task.waiting];
  if (status === "blocked") return blockedDetails(task);
  if (status === "pending") return "Waiting for a free slot";
  const when = due ? ago(due) : "later";
  return error ? `Attempt ${attempt + 1} ${when}, after ${cause(error)}` : `Starts ${when}`;
}

export const standing = col("", "Status", (task) => task.gone ? dim("Removed") : state(displayStatus(task)));
export const says = col("says", "Details", (task) => h("span", { title: details(task) }, details(task)));
export const tools = (tasks) => [
  ["Retry", tasks.filter(act.again), act.retry],
  ["Change priority", tasks.filter(act.waits), act.priority],
  ["Cancel", tasks.filter(act.open), act.cancel],
];
export const keys = { r: (task) => act.again(task) && act.retry([task]) };
export const fits = (task, query) =>
  (query.get("status")?.includes(task.status) ?? true) && (query.get("waiting") ?? task.waiting) === task.waiting &&
  (!query.has("awaiting_approval") || awaitsApproval(task));

function filter(query) {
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
    ...submitted(query),
    [`metadata.${key}`]: value.join("="),
    ...can("search")
      ? { task_type: type, text, in: text && query.get("in") === "payload" && "payload" }
      : { task_type: type ?? text },
  };
}

const inArchive = (query) => query.get("in") === "archive";

async function searchArchive(ask, query, more) {
  const { waiting, awaiting_approval, schedule, workflow, group, created_after, created_before, in: place, ...rest } =
    filter(query);
  const answer = await ask("/api/archive", { ...rest, ...timeRange(query), ...more });
  return { ...answer, tasks: answer.tasks.map((task) => ({ ...task, past: true })) };
}

// Matches that exist only in the archive are listed after the others.
async function behind(ask, query, items) {
  const { text, meta, status = "failed", ...rest } = Object.fromEntries(query);
  if (
    !can("past") || !text && !meta || !status.split(",").every((s) => ENDS.includes(s)) ||
    Object.keys(rest).some((name) => !["queue", "type"].includes(name))
  ) return;
  return searchArchive(ask, query, { limit: 100 }).then(
    ({ tasks, known_since: known, searched_until: until, next_cursor: next }) => {
      const past = tasks.filter((task) => !items.some(({ id }) => id === task.id)), reached = until ?? known;
      return {
        items: [...items, ...past],
        note: [
          `, ${past.length || "none"} from the task archive`,
          reached && ` (searched back to ${moment(reached)})`,
          next && [". ", to("tasks", "Search the archive", changed(query, { in: "archive" }))],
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
  open(main, route, app) {
    let queues = [];
    const mine = (query) => queues.filter((queue) => (query.get("queue") ?? queue.name) === queue.name);
    // Counts come from queue statistics, so they are only valid while the list is filtered by nothing but queue and status.
    const narrow = (query) =>
      [...query.keys()].some((name) => !["status", "waiting", "awaiting_approval", "queue", "cursor"].includes(name));
    const count = (query, states) =>
      narrow(query) ? null : sum(mine(query), ({ depth }) => sum(states.split(","), (status) => depth[status]));
    const why = (query) => new Map(waiting(mine(query)));
    const only = (set) => ({ status: null, waiting: null, awaiting_approval: null, ...set });
    const chip = (query, status, title = word(status), mark = status) => ({
      title,
      mark,
      set: only({ status }),
      count: ["completed", "cancelled", "expired"].includes(status) ? 0 : count(query, status),
    });
    const reasonChips = (query) =>
      reasons.filter((r) => why(query).has(r) || r === query.get("waiting")).map((waiting) => ({
        title: word(waiting),
        mark: waiting,
        set: only({ waiting }),
        count: !narrow(query) && why(query).get(waiting),
      }));
    const canCancelAll = (query) =>
      Object.values(filter(query)).some(Boolean) && !inArchive(query) && !query.has("awaiting_approval") &&
      !ENDS.some((status) => query.get("status")?.includes(status));
    const tasks = list(app, {
      ...ofTasks(app),
      page: "tasks",
      keys,
      tools,
      timed: (query) => inArchive(query) ? "Finished" : "Submitted",
      commands: signalButton(),
      columns: [
        standing,
        named("tasks"),
        col("", "Queue", (task) => label(task.queue)),
        col("wide", "Submitted", (task) => time(task.created_at)),
        says,
      ],
      source: paged(
        "tasks",
        (ask, query, more) =>
          inArchive(query) ? searchArchive(ask, query, more) : ask("/api/tasks", { ...filter(query), ...more }),
        { again: again(), fits, behind, fixed: inArchive },
      ),
      fields: [
        ["text", can("search") ? "Search by ID, key or any text" : "Exact task type"],
        ["queue", "Queue", "queue"],
        ["type", "Task type", "type"],
        ["meta", "Metadata key=value"],
        ...can("past")
          ? [["in", "Search scope", [["", "Exclude payloads"], ["payload", "Include payloads"], [
            "archive",
            "Task archive",
          ]]]]
          : [],
      ],
      chips: (query) => [
        chip(query, "", "all", null),
        ...can("waiting")
          ? [chip(query, WAITS, "waiting", null), ...reasonChips(query)]
          : WAITS.split(",").map((status) => chip(query, status)),
        ...can("approvals") && !inArchive(query)
          ? [{ title: word("approval"), mark: "approval", set: only({ awaiting_approval: "true" }) }]
          : [],
        ...["processing", ...ENDS].map((status) => chip(query, status)),
      ],
      total: (query) =>
        narrow(query) || query.has("awaiting_approval")
          ? null
          : query.get("waiting")
          ? why(query).get(query.get("waiting"))
          : count(query, query.get("status") ?? `${WAITS},processing,${ENDS}`),
      sweeps: (query) =>
        canCancelAll(query) && tasks.view.state.items.some(act.open) &&
        button("Cancel all", () => act.cancelAll(filter(query))),
      empty: () => [
        h("h2", "No tasks yet"),
        h("p", "Submit a task from the command line:"),
        shell(curl('{"task_type": "echo"}')),
      ],
    });
    repeat(2000, async (ask) => {
      queues = await all("queues", ask);
      tasks.draw();
    });
    return alone(main, "Tasks", tasks);
  },
};
