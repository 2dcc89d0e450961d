// What can be done with tasks and dead letters: what is asked before, and how it is taken back.

import {
  all,
  cause,
  dialog,
  exact,
  facts,
  field,
  get,
  h,
  iso,
  notice,
  now,
  number,
  plural,
  seconds,
  send,
  show,
  sum,
  sure,
  toast,
} from "./kit.js";

export const waits = (task) => ["scheduled", "blocked", "pending"].includes(task.status);
export const open = (task) => waits(task) || task.status === "processing";
export const again = (task) => ["failed", "cancelled", "expired"].includes(task.status);

const named = (tasks) => tasks.length === 1 ? `task ${tasks[0].task_type}` : plural(tasks.length, "task");

async function each(tasks, f) {
  const results = await Promise.allSettled(tasks.map(f)), problems = results.filter((r) => r.reason);
  if (problems.length === tasks.length) throw problems[0].reason;
  if (problems.length) toast(`The action failed for ${plural(problems.length, "task")}. ${problems[0].reason.message}`);
  return tasks.filter((_, i) => !results[i].reason);
}

const partial = "A running task is asked to stop, and may already have done part of its work.";
const stop = (tasks) => each(tasks, (task) => send("DELETE", ["tasks", task.id]));

export async function retry(tasks) {
  const done = await each(tasks, (task) => send("POST", ["tasks", task.id, "retry"]));
  toast(`Retrying ${named(done)}`, "Cancel retry", () => stop(done));
}

export function cancel(tasks) {
  const running = !tasks.every(waits), one = tasks.length === 1;
  const run = async () => {
    toast(`${running ? "Cancelling" : "Cancelled"} ${named(await stop(tasks))}`);
  };
  return sure(
    `Cancel ${named(tasks)}?`,
    [
      running && notice(partial),
      h(
        "p",
        `You can retry ${
          one ? "the task" : "the tasks"
        } later, but dependent tasks may fail or be cancelled as a result.`,
      ),
    ],
    one ? "Cancel task" : "Cancel tasks",
    run,
  );
}

const filterTitles = {
  queue: "Queue",
  task_type: "Task type",
  error: "Error contains",
  group: "Error",
  text: "Contains",
  schedule: "Schedule",
  workflow: "Workflow",
  since: "Failed since",
  until: "Failed before",
  created_after: "Submitted since",
  created_before: "Submitted before",
};

// The filter of a bulk action, so that the user can check its scope before confirming.
const scope = (filter) =>
  facts(
    Object.entries(filter).filter(([name, text]) => text && (filterTitles[name] || name.startsWith("metadata."))).map((
      [name, text],
    ) => [filterTitles[name] ?? name, /^(since|until|created_)/.test(name) ? exact(text) : text]),
  );

// Cancels all unfinished tasks that match a filter. Each request handles one page of them.
export async function cancelAll(filter) {
  const bounded = { ...filter, created_before: iso(Math.min(now(), Date.parse(filter.created_before) || Infinity)) };
  const ask = (query) => send("DELETE", "/api/tasks", null, { ...bounded, ...query });
  const { cancelled, stopping } = await ask({ dry_run: true }), count = cancelled + stopping;
  return !count ? toast("No unfinished tasks match the filter") : sure(
    `Cancel ${plural(count, "task")}?`,
    [
      h("p", "This cancels all unfinished tasks that match the filter."),
      scope(bounded),
      stopping > 0 && notice(`This includes ${plural(stopping, "running task")}. `, partial),
    ],
    "Cancel all",
    async () => {
      let done = 0, cursor;
      do {
        const part = await ask({ cursor });
        done += part.cancelled + part.stopping;
        cursor = part.next_cursor;
      } while (cursor);
      toast(`Cancelled ${plural(done, "task")}`);
    },
    count > 100 && count,
  );
}

// `action` starts the confirmation, which ends with the tasks that were changed.
export async function change(tasks, changes, action) {
  const patch = (tasks, value) => each(tasks, (task) => send("PATCH", ["tasks", task.id], value(task))),
    done = await patch(tasks, () => changes);
  toast(
    `${action} ${named(done)}`,
    "Undo",
    () => patch(done, (task) => Object.fromEntries(Object.keys(changes).map((key) => [key, task[key]]))),
  );
}

// Changes settings of a queue or a type, and offers what they were before.
export async function set(path, changes, before, confirmation) {
  const change = (value) => send("PATCH", path, value);
  await change(changes);
  toast(confirmation, "Undo", () => change(Object.fromEntries(Object.keys(changes).map((key) => [key, before[key]]))));
}

export const pause = (queue, paused) =>
  set(
    ["queues", queue],
    { paused },
    { paused: !paused },
    paused ? `Paused queue ${queue}. Running tasks will finish.` : `Resumed queue ${queue}`,
  );

export function priority(tasks) {
  const input = field("Priority, from 1 (lowest) to 10 (highest)", {
      type: "number",
      min: 1,
      max: 10,
      value: tasks[0].priority,
      placeholder: "",
    }),
    value = () => Number(input.lastChild.value);
  return dialog({
    title: `Change the priority of ${named(tasks)}`,
    body: input,
    actions: [{
      label: "Save",
      kind: "primary",
      run: () => change(tasks, { priority: value() }, `Set priority ${value()} for`),
    }],
  });
}

// Held back for as long as it can be undone: a page that is closed purges nothing.
export async function purge(tasks) {
  if (await toast(`Purging ${named(tasks)} in a few seconds`, "Undo")) return;
  const { skipped } = await send("POST", "/api/dead-letters/purge", { ids: tasks.map((task) => task.id) });
  if (skipped.length) {
    toast(`Could not purge ${plural(skipped.length, "task")}: no longer a dead letter, or its node is unreachable`);
  }
}

// Retries of many tasks, the newest first: the page of errors tells what came of them.
export const retries = [];

// What a queue means for tasks that begin again: it may be paused, or slow by its settings.
async function pace(count, names) {
  const queues = (await all("queues")).filter((queue) => names.has(queue.name));
  return queues.map(({ name, settings: { paused, rate_limit: rate } }) =>
    paused
      ? `Queue ${name} is paused, so the tasks will wait until it is resumed.`
      : rate && queues.length === 1 && count > 5 * rate &&
        `Queue ${name} is limited to ${plural(rate, "task")} per second, so the retry will take about ${
          seconds(count / rate)
        }.`
  );
}

const skippedNodes = (names) =>
  names.length ? `. Skipped ${names.join(", ")}: no response, or too old for this filter` : "";

// Retry or purge of all dead letters that fit a filter. `verb`: "retry" or "purge". `error`: what its `group` is called.
export async function sweep(verb, filter, error) {
  const seen = Date.now() - 1000, again = verb === "retry", word = again ? "Retry" : "Purge";
  // A node counts the age from when it is asked. The second before the preview is for the way there: nothing is met that fails later.
  const bounded = () => ({ ...filter, age: (Date.now() - seen) / 1000 });
  const [{ groups, missing = [] }, { tasks }] = await Promise.all([
    get("/api/dead-letters/groups", bounded()),
    get("/api/dead-letters", { ...bounded(), limit: 10 }),
  ]);
  const count = sum(groups, (group) => group.count), notes = h("div");
  if (!count) return toast(`No dead letters match the filter${skippedNodes(missing)}`);
  if (again) {
    pace(count, new Set(groups.flatMap((g) => g.queues))).then(
      (lines) => show(notes, lines.map((line) => line && notice(line))),
      () => {},
    );
  }

  async function run(body) {
    const { id, count: done, left, missing } = await send("POST", `/api/dead-letters/${verb}`, body);
    if (id && done) retries.unshift({ id, count: done, filter });
    retries.splice(3);
    toast([
      `${again ? "Retrying" : "Purged"} ${plural(done, "task")}`,
      left ? `. Skipped ${number(left)} because the cluster or queue is full` : "",
      skippedNodes(missing),
    ]);
  }
  const until = iso(Math.min(now() - 1000, Date.parse(filter.until) || Infinity));
  return dialog({
    title: `${word} ${plural(count, "task")}?`,
    wide: true,
    typed: !again && count > 100 && count,
    body: [
      scope({ ...filter, until, group: filter.group && (error ?? filter.group) }),
      h(
        "ul.newest",
        tasks.slice(0, 5).map((task) => h("li", h("b", task.task_type), " ", task.error && cause(task.error))),
        count > 5 && h("li.second", `and ${number(count - 5)} more`),
      ),
      notes,
      !again && h("p", "Their payloads and event histories will be deleted. This cannot be undone."),
    ],
    actions: [
      ...again && count > 20
        ? [{ label: "Retry 10 first", run: () => run({ ids: tasks.map((task) => task.id) }) }]
        : [],
      { label: `${word} all ${number(count)}`, kind: again ? "primary" : "danger", run: () => run(bounded()) },
    ],
  });
}
