// Actions on tasks, dead letters and queues, with their confirmation dialogs and undo.

import {
  confirmDialog,
  definitionList,
  dialog,
  errorSummary,
  fetchQueues,
  field,
  filterBody,
  formatDuration,
  formatNumber,
  formatTimestamp,
  get,
  h,
  iso,
  notice,
  now,
  plural,
  queueName,
  render,
  send,
  sum,
  toast,
} from "./common.js";
import { isMessage, isWaiting } from "./status.js";

const describeTasks = (tasks) =>
  tasks.length !== 1
    ? plural(tasks.length, "task")
    : isMessage(tasks[0])
    ? "the SQS message"
    : `task ${tasks[0].task_type}`;

async function applyToEach(tasks, callback) {
  const results = await Promise.allSettled(tasks.map(callback)), problems = results.filter((r) => r.reason);
  if (problems.length === tasks.length) throw problems[0].reason;
  if (problems.length) toast(`The action failed for ${plural(problems.length, "task")}. ${problems[0].reason.message}`);
  return tasks.filter((_, i) => !results[i].reason);
}

const runningTaskWarning = "A running task is asked to stop, and may already have done part of its work.";
const requestCancellation = (tasks) => applyToEach(tasks, (task) => send("DELETE", ["tasks", task.id]));

export async function retry(tasks) {
  const done = await applyToEach(tasks, (task) => send("POST", ["tasks", task.id, "retry"]));
  toast(`Retrying ${describeTasks(done)}`, "Cancel retry", () => requestCancellation(done));
}

export function cancel(tasks) {
  const running = !tasks.every(isWaiting), one = tasks.length === 1;
  const run = async () => {
    toast(`${running ? "Cancelling" : "Cancelled"} ${describeTasks(await requestCancellation(tasks))}`);
  };
  return confirmDialog(
    `Cancel ${describeTasks(tasks)}?`,
    [
      running && notice(runningTaskWarning),
      tasks.some(isMessage) && notice("Cancelling an SQS message deletes it. This cannot be undone."),
      !tasks.every(isMessage) && h(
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
  fairness_key: "Fairness key",
  ordering_key: "Ordering key",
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
const filterSummary = (filter) =>
  definitionList(
    Object.entries(filter).filter(([name, text]) => text && (filterTitles[name] || name.startsWith("metadata."))).map((
      [name, text],
    ) => [
      filterTitles[name] ?? name,
      /^(since|until|created_)/.test(name) ? formatTimestamp(text) : name === "queue" ? queueName(text) : text,
    ]),
  );

// Cancels all unfinished tasks that match a filter. Each request handles one page of them.
export async function cancelAll(filter) {
  const bounded = { ...filter, created_before: iso(Math.min(now(), Date.parse(filter.created_before) || Infinity)) };
  const requestCancel = (query) => send("DELETE", "/api/tasks", null, { ...bounded, ...query });
  const { cancelled, stopping } = await requestCancel({ dry_run: true }), count = cancelled + stopping;
  return !count ? toast("No unfinished tasks match the filter") : confirmDialog(
    `Cancel ${plural(count, "task")}?`,
    [
      h("p", "This cancels all unfinished tasks that match the filter."),
      filterSummary(bounded),
      stopping > 0 && notice(`This includes ${plural(stopping, "running task")}. `, runningTaskWarning),
    ],
    "Cancel all",
    async () => {
      let done = 0, cursor;
      do {
        const part = await requestCancel({ cursor });
        done += part.cancelled + part.stopping;
        cursor = part.next_cursor;
      } while (cursor);
      toast(`Cancelled ${plural(done, "task")}`);
    },
    count > 100 && count,
  );
}

// Updates tasks and offers to undo the change. `action` starts the confirmation message, and the task names follow it.
export async function updateTasks(tasks, changes, action) {
  const patch = (tasks, value) => applyToEach(tasks, (task) => send("PATCH", ["tasks", task.id], value(task))),
    done = await patch(tasks, () => changes);
  toast(
    `${action} ${describeTasks(done)}`,
    "Undo",
    () => patch(done, (task) => Object.fromEntries(Object.keys(changes).map((key) => [key, task[key]]))),
  );
}

// Updates the settings of a queue or task type, and offers to restore the values in `before`.
export async function updateSettings(path, changes, before, confirmation) {
  const patch = (value) => send("PATCH", path, value);
  await patch(changes);
  toast(confirmation, "Undo", () => patch(Object.fromEntries(Object.keys(changes).map((key) => [key, before[key]]))));
}

export const setQueuePaused = (queue, paused) =>
  updateSettings(
    ["queues", queue],
    { paused },
    { paused: !paused },
    paused ? `Paused queue ${queueName(queue)}. Running tasks will finish.` : `Resumed queue ${queueName(queue)}`,
  );

export function changePriority(tasks) {
  const input = field("Priority, from 1 (lowest) to 10 (highest)", {
      type: "number",
      min: 1,
      max: 10,
      value: tasks[0].priority,
      placeholder: "",
    }),
    value = () => Number(input.lastChild.value);
  return dialog({
    title: `Change the priority of ${describeTasks(tasks)}`,
    body: input,
    actions: [{
      label: "Save",
      kind: "primary",
      run: () => updateTasks(tasks, { priority: value() }, `Set priority ${value()} for`),
    }],
  });
}

// Sends the request only after the Undo toast expires, so closing the page before then purges nothing.
export async function purge(tasks) {
  if (await toast(`Purging ${describeTasks(tasks)} in a few seconds`, "Undo")) return;
  const { skipped } = await send("POST", "/api/dead-letters/purge", { ids: tasks.map((task) => task.id) });
  if (skipped.length) {
    toast(`Could not purge ${plural(skipped.length, "task")}: no longer a dead letter, or its node is unreachable`);
  }
}

// The most recent bulk retries, newest first. The Errors view shows their outcomes.
export const bulkRetries = [];

// Returns a warning for each queue that would delay the retried tasks because it is paused or rate-limited.
async function queueWarnings(count, names) {
  const queues = (await fetchQueues()).filter((queue) => names.has(queue.name));
  return queues.map(({ name, settings: { paused, rate_limit: rate } }) =>
    paused
      ? `Queue ${queueName(name)} is paused, so the tasks will wait until it is resumed.`
      : rate && queues.length === 1 && count > 5 * rate &&
        `Queue ${queueName(name)} is limited to ${plural(rate, "task")} per second, so the retry will take about ${
          formatDuration(count / rate)
        }.`
  );
}

const skippedNodes = (names) =>
  names.length ? `. Skipped ${names.join(", ")}: no response, or too old for this filter` : "";

// Confirms and runs a bulk action on the dead letters that match `filter`. `action` is "retry" or "purge", and `error`
// is the display name of the filter's error group.
export async function confirmDeadLetterAction(action, filter, error) {
  const cutoff = Date.now() - 1000, isRetry = action === "retry", label = isRetry ? "Retry" : "Purge";
  // Nodes measure `age` from when the request arrives. The one-second margin covers network delay, so that tasks that
  // fail after the preview are not included.
  const bounded = () => ({ ...filter, age: (Date.now() - cutoff) / 1000 });
  const [{ groups, missing = [] }, { tasks }] = await Promise.all([
    get("/api/dead-letters/groups", bounded()),
    get("/api/dead-letters", { ...bounded(), limit: 10 }),
  ]);
  const count = sum(groups, (group) => group.count), notes = h("div");
  if (!count) return toast(`No dead letters match the filter${skippedNodes(missing)}`);
  if (isRetry) {
    queueWarnings(count, new Set(groups.flatMap((g) => g.queues))).then(
      (lines) => render(notes, lines.map((line) => line && notice(line))),
      () => {},
    );
  }

  async function run(body) {
    const { id, count: done, left, missing } = await send("POST", `/api/dead-letters/${action}`, filterBody(body));
    if (id && done) bulkRetries.unshift({ id, count: done, filter });
    bulkRetries.splice(3);
    toast([
      `${isRetry ? "Retrying" : "Purged"} ${plural(done, "task")}`,
      left ? `. Skipped ${formatNumber(left)} because the cluster is full or busy. Repeat the action` : "",
      skippedNodes(missing),
    ]);
  }
  const until = iso(Math.min(now() - 1000, Date.parse(filter.until) || Infinity));
  return dialog({
    title: `${label} ${plural(count, "task")}?`,
    wide: true,
    confirmText: !isRetry && count > 100 && count,
    body: [
      filterSummary({ ...filter, until, group: filter.group && (error ?? filter.group) }),
      h(
        "ul.newest",
        tasks.slice(0, 5).map((task) => h("li", h("b", task.task_type), " ", task.error && errorSummary(task.error))),
        count > 5 && h("li.second", `and ${formatNumber(count - 5)} more`),
      ),
      notes,
      !isRetry && h("p", "Their payloads and event histories will be deleted. This cannot be undone."),
    ],
    actions: [
      ...isRetry && count > 20
        ? [{ label: "Retry 10 first", run: () => run({ ids: tasks.map((task) => task.id) }) }]
        : [],
      { label: `${label} all ${formatNumber(count)}`, kind: isRetry ? "primary" : "danger", run: () => run(bounded()) },
    ],
  });
}
