// What can be done with tasks and dead letters: what is asked before, and how it is taken back.

import {
  all,
  cause,
  dialog,
  field,
  get,
  h,
  hour,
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

const named = (tasks) => tasks.length === 1 ? tasks[0].task_type : plural(tasks.length, "task");

async function each(tasks, f) {
  const results = await Promise.allSettled(tasks.map(f)), problems = results.filter((r) => r.reason);
  if (problems.length === tasks.length) throw problems[0].reason;
  if (problems.length) toast(`Not done for ${plural(problems.length, "task")}: ${problems[0].reason.message}`);
  return tasks.filter((_, i) => !results[i].reason);
}

const partial = "What runs may have done part of its work.", later = "What comes from now on is not included.";
const stop = (tasks) => each(tasks, (task) => send("DELETE", ["tasks", task.id]));

export async function retry(tasks) {
  const done = await each(tasks, (task) => send("POST", ["tasks", task.id, "retry"]));
  toast(`Begun again: ${named(done)}`, "Cancel it", () => stop(done));
}

export async function cancel(tasks) {
  const all = tasks.every(waits),
    run = async () => {
      toast(`${all ? "Cancelled" : "Asked to stop"}: ${named(await stop(tasks))}`);
    };
  return all ? run() : sure(`Stop ${named(tasks)}?`, partial, "Stop", run);
}

// All open tasks that fit a filter. A node goes through a part of them at a time.
export async function recall(filter) {
  const bounded = { ...filter, created_before: iso(now()) },
    ask = (query) => send("DELETE", "/api/tasks", null, { ...bounded, ...query });
  const { cancelled, stopping } = await ask({ dry_run: true }), count = cancelled + stopping;
  return !count ? toast("No open task fits") : sure(
    `Cancel ${plural(count, "task")}?`,
    [stopping > 0 && notice(`${number(stopping)} run. `, partial), h("p", later)],
    "Cancel all",
    async () => {
      let done = 0, cursor;
      do {
        const part = await ask({ cursor });
        done += part.cancelled + part.stopping;
        cursor = part.next_cursor;
      } while (cursor);
      toast(`Cancelled: ${plural(done, "task")}`);
    },
    count > 100 && count,
  );
}

export async function change(tasks, changes, words) {
  const patch = (tasks, value) => each(tasks, (task) => send("PATCH", ["tasks", task.id], value(task))),
    done = await patch(tasks, () => changes);
  toast(
    `${named(done)} ${words}`,
    "Undo",
    () => patch(done, (task) => Object.fromEntries(Object.keys(changes).map((key) => [key, task[key]]))),
  );
}

// Changes settings of a queue or a type, and offers what they were before.
export async function set(path, changes, before, words) {
  const change = (value) => send("PATCH", path, value);
  await change(changes);
  toast(
    `${path[1]} ${words}`,
    "Undo",
    () => change(Object.fromEntries(Object.keys(changes).map((key) => [key, before[key]]))),
  );
}

export const pause = (queue, paused) =>
  set(["queues", queue], { paused }, { paused: !paused }, paused ? "is paused; what runs goes on" : "goes on");

export function priority(tasks) {
  const input = field("From 1, last, to 10, first", { type: "number", min: 1, max: 10, value: tasks[0].priority }),
    value = () => Number(input.lastChild.value);
  return dialog({
    title: `Priority of ${named(tasks)}`,
    body: input,
    actions: [{
      label: "Set",
      kind: "primary",
      run: () => change(tasks, { priority: value() }, `has priority ${value()}`),
    }],
  });
}

// Held back for as long as it can be undone: a page that is closed purges nothing.
export async function purge(tasks) {
  if (await toast(`Will be forgotten: ${named(tasks)}`, "Undo")) return;
  const { skipped } = await send("POST", "/api/dead-letters/purge", { ids: tasks.map((task) => task.id) });
  if (skipped.length) {
    toast(`Not forgotten: ${plural(skipped.length, "task")}, no dead letter any more or out of reach`);
  }
}

const filters = { queue: "queue", task_type: "type", error: "error contains", group: "error" };

// Retries of many tasks, the newest first: the page of errors tells what came of them.
export const retries = [];

// What a queue means for tasks that begin again: it may be paused, or slow by its settings.
async function pace(count, names) {
  const queues = (await all("queues")).filter((queue) => names.has(queue.name));
  return queues.map(({ name, settings: { paused, rate_limit: rate } }) =>
    paused ? `The queue ${name} is paused: they will wait there.` : rate && queues.length === 1 && count > 5 * rate &&
      `The queue ${name} starts ${rate} a second: this takes about ${seconds(count / rate)}.`
  );
}

// Retry or purge of all dead letters that fit a filter. `verb`: "retry" or "purge". `error`: what its `group` is called.
export async function sweep(verb, filter, error) {
  const seen = Date.now() - 1000, again = verb === "retry", word = again ? "Retry" : "Purge";
  // A node counts the age from when it is asked. The second before the preview is for the way there: nothing is met that fails later.
  const bounded = () => ({ ...filter, age: (Date.now() - seen) / 1000 });
  const [{ groups }, { tasks }] = await Promise.all([
    get("/api/dead-letters/groups", bounded()),
    get("/api/dead-letters", { ...bounded(), limit: 10 }),
  ]);
  const count = sum(groups, (group) => group.count), notes = h("div");
  if (!count) return toast("No dead letter fits any more");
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
      `${again ? "Begun again" : "Forgotten"}: ${plural(done, "task")}`,
      left ? `; ${number(left)} left, there is no room now` : "",
      missing.length ? `; ${missing.join(", ")} did not answer` : "",
    ]);
  }
  return dialog({
    title: `${word} ${plural(count, "task")}?`,
    wide: true,
    typed: !again && count > 100 && count,
    body: [
      h(
        "p",
        `Failed until ${hour(seen)}`,
        Object.entries(filter).map((
          [name, text],
        ) => [`, ${filters[name]} `, h("b", name === "group" && error || text)]),
        ". ",
        later,
      ),
      h(
        "ul.newest",
        tasks.slice(0, 5).map((task) => h("li", h("b", task.task_type), " ", task.error && cause(task.error))),
        count > 5 && h("li.second", `and ${number(count - 5)} more`),
      ),
      notes,
      !again && h("p", "Their payloads and histories are gone then. This cannot be undone."),
    ],
    actions: [
      ...again && count > 20
        ? [{ label: "Retry 10 first", run: () => run({ ids: tasks.map((task) => task.id) }) }]
        : [],
      { label: `${word} all ${number(count)}`, kind: again ? "primary" : "danger", run: () => run(bounded()) },
    ],
  });
}
