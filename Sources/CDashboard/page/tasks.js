// The page of all tasks: a search, states and reasons with their numbers, and behind them the register of what has ended.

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
  iso,
  label,
  lasted,
  list,
  moment,
  now,
  paged,
  percent,
  plural,
  reasons,
  repeat,
  shell,
  state,
  sum,
  time,
  to,
  waiting,
  word,
} from "./kit.js";
import { taskPanel } from "./task.js";

const WAITS = "pending,scheduled,blocked", ENDS = ["completed", "failed", "cancelled", "expired"];
const spans = [["", "Any time"], ["300", "Last 5 min"], ["3600", "Last hour"], ["86400", "Last day"]];

export const created = ["since", "Created", spans];
// Whole seconds, so that equal pages ask the same.
export const after = (query) => query.get("since") && iso(Math.floor(now() / 1000 - query.get("since")) * 1000);

// What lists of tasks have in common. Rows of the register are `past`: they do not change, and nothing can be done with them.
export const ofTasks = (app) => ({ noun: "task", id: (task) => task.id, panel: (id) => taskPanel(app, id) });
export const again = () => can("search") && ((ask, ids) => ask("/api/tasks", { ids: String(ids), limit: 100 }));
export const named = (page) =>
  col(
    "main",
    "Type",
    (
      task,
      query,
    ) => [
      to([page, task.id], label(task.task_type), query),
      h("span.remark", Object.entries(task.metadata).map((pair) => pair.join("=")).join("  ")),
    ],
  );

function outcome(task) {
  const { status, error, progress, attempt, started_at: start, finished_at: end, run_at: due } = task,
    ran = start && lasted(start, end);
  if (status === "processing") {
    return `${ran ? `for ${ran}` : "begins"} at ${task.worker ?? "–"}${
      progress ? `, ${percent(progress.fraction)} ${progress.note ?? ""}` : ""
    }`;
  }
  if (status === "completed") {
    return `took ${ran ?? "no time"}${attempt > 1 ? `, try ${attempt}` : ""}${task.worker ? ` at ${task.worker}` : ""}`;
  }
  if (!act.waits(task)) return error ? cause(error) : "";
  return {
    paused: "its queue is paused",
    limit: "its queue or type is at a limit",
    breaker: "too many of its type have failed",
    unserved: "no worker runs its type",
    moving: "for some seconds",
  }[task.waiting] ??
    (status === "blocked"
      ? task.parents?.length
        ? `for ${plural(task.parents.filter((p) => !p.status).length, "task")}`
        : task.parents
        ? "for its turn"
        : ""
      : status === "pending"
      ? "for a free slot"
      : `${error ? `try ${attempt + 1}` : "starts"} ${due ? ago(due) : "later"}${error ? `, ${cause(error)}` : ""}`);
}

export const standing = col("", "State", (task) => task.gone ? dim("is gone") : state(task.waiting ?? task.status));
export const says = col(
  "says",
  "Why it waits, how it ended",
  (task) => h("span", { title: outcome(task) }, outcome(task)),
);
export const tools = (
  tasks,
) => [["Run again", tasks.filter(act.again), act.retry], ["Priority", tasks.filter(act.waits), act.priority], [
  "Cancel",
  tasks.filter(act.open),
  act.cancel,
]];
export const keys = { r: (task) => act.again(task) && act.retry([task]) };
export const fits = (task, query) =>
  (query.get("status")?.includes(task.status) ?? true) && (query.get("waiting") ?? task.waiting) === task.waiting;

function filter(query) {
  const { status, waiting, queue, type, schedule, workflow, group, text, meta = "" } = Object.fromEntries(query),
    [key, ...value] = meta.split("=");
  // Older nodes find whole names only.
  return {
    status,
    waiting,
    queue,
    schedule,
    workflow,
    group,
    created_after: after(query),
    [`metadata.${key}`]: value.join("="),
    ...can("search")
      ? { task_type: type, text, in: text && query.get("in") === "payload" && "payload" }
      : { task_type: type ?? text },
  };
}

const inRegister = (query) => query.get("in") === "register";

async function ended(ask, query, more) {
  const { waiting, schedule, workflow, group, created_after, in: place, ...rest } = filter(query),
    answer = await ask("/api/tasks/ended", { ...rest, ...more });
  return { ...answer, tasks: answer.tasks.map((task) => ({ ...task, past: true })) };
}

// What a search finds only in the register stands below the other rows.
async function behind(ask, query, items) {
  const { text, meta, status = "failed", ...rest } = Object.fromEntries(query);
  if (
    !can("past") || !text && !meta || !status.split(",").every((s) => ENDS.includes(s)) ||
    Object.keys(rest).some((name) => !["queue", "type"].includes(name))
  ) return;
  return ended(ask, query, { limit: 100 }).then(
    ({ tasks, known_since: known, searched_until: until, next_cursor: next }) => {
      const past = tasks.filter((task) => !items.some(({ id }) => id === task.id)), reached = until ?? known;
      return {
        items: [...items, ...past],
        note: [
          `; ${past.length || "none"} ended earlier`,
          reached && `, back to ${moment(reached)}. `,
          next && to("tasks", "Search the register", changed(query, { in: "register" })),
        ],
      };
    },
    (error) => {
      if (!error.title) throw error;
      return { note: `; the register: ${error.message}` };
    },
  );
}

export default {
  name: "tasks",
  title: "Tasks",
  key: "t",
  open(main, route, app) {
    let queues = [];
    const mine = (query) => queues.filter((queue) => (query.get("queue") ?? queue.name) === queue.name),
      narrow = (query) => [...query.keys()].some((name) => !["status", "waiting", "queue", "cursor"].includes(name));
    const count = (query, states) =>
      narrow(query) ? null : sum(mine(query), ({ depth }) => sum(states.split(","), (status) => depth[status]));
    const why = (query) => new Map(waiting(mine(query)));
    const chip = (query, status, title = word(status), mark = status) => ({
      title,
      mark,
      set: { status, waiting: null },
      count: ["completed", "cancelled", "expired"].includes(status) ? 0 : count(query, status),
    });
    const tasks = list(app, {
      ...ofTasks(app),
      page: "tasks",
      keys,
      tools,
      columns: [
        standing,
        named("tasks"),
        col("", "Queue", (task) => label(task.queue)),
        col("wide", "Created", (task) => time(task.created_at)),
        says,
      ],
      source: paged(
        "tasks",
        (ask, query, more) =>
          inRegister(query) ? ended(ask, query, more) : ask("/api/tasks", { ...filter(query), ...more }),
        { again: again(), fits, behind, fixed: inRegister },
      ),
      fields: [
        ["text", can("search") ? "Part of an id, type, error, metadata" : "A whole type"],
        ["queue", "Queue", "queue"],
        ["type", "Type", "type"],
        ["meta", "Key=value"],
        created,
        ...can("past")
          ? [["in", "Search in", [["", "Without payloads"], ["payload", "In payloads, too"], [
            "register",
            "All that has ended",
          ]]]]
          : [],
      ],
      chips: (query) => [
        chip(query, "", "all", null),
        ...can("waiting")
          ? [
            chip(query, WAITS, "waiting", null),
            ...reasons.filter((r) => why(query).has(r) || r === query.get("waiting")).map((waiting) => ({
              title: word(waiting),
              mark: waiting,
              set: { waiting, status: null },
              count: !narrow(query) && why(query).get(waiting),
            })),
          ]
          : WAITS.split(",").map((status) => chip(query, status)),
        ...["processing", ...ENDS].map((status) => chip(query, status)),
      ],
      total: (query) =>
        narrow(query)
          ? null
          : query.get("waiting")
          ? why(query).get(query.get("waiting"))
          : count(query, query.get("status") ?? `${WAITS},processing,${ENDS}`),
      sweeps: (query) =>
        Object.values(filter(query)).some(Boolean) && !inRegister(query) && !ENDS.some((status) =>
          query.get("status")?.includes(status)
        ) && tasks.view.state.items.some(act.open) &&
        button("Cancel all", () => act.recall(filter(query)), "quiet"),
      empty: () => [
        h("h2", "Nothing to do"),
        h("p", "Submit a task with the button above, or from a shell:"),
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
