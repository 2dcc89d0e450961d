// What kind of task a record is, and how its state is described in lists and in the task panel.

import {
  errorSummary,
  formatElapsed,
  formatNumber,
  formatPercent,
  formatRelative,
  knownQueue,
  plural,
  sqsName,
  statusLabel,
  statusText,
  supports,
} from "./common.js";

export const isWaiting = (task) => ["scheduled", "blocked", "pending"].includes(task.status);
export const isUnfinished = (task) => isWaiting(task) || task.status === "processing";
export const isRetryable = (task) => ["failed", "cancelled", "expired"].includes(task.status);

export const isMessage = (task) => task.task_type === `sqs.${task.queue}` && Boolean(sqsName(task.queue));
export const isMove = (task) => task.task_type === "apus.move_messages";
export const isWorkflow = (task) => Boolean(task.id) && task.workflow === task.id;
// Approvals, signals, files and placeholder steps, which a client completes.
export const isExternal = (task) => task.task_type === "apus.wait";
export const hasHandler = (task) => !isExternal(task) && !isWorkflow(task);
export const isFile = (task) => isExternal(task) && task.queue === "files" && !task.workflow;
export const signalName = (task) => isExternal(task) && task.queue === "signals" && task.metadata.signal;
export const taskTitle = (task) => isMessage(task) ? "SQS message" : isFile(task) ? "File" : task.task_type;

// Nodes lease the tasks of HTTP endpoints under a random name.
export const workerName = (name) => /^push-(?=.*\d)[\da-z]{11,13}$/.test(name) ? "HTTP endpoint" : name;

// An approval accepts no decision until its dependencies have finished.
export const awaitsApproval = (task) =>
  isExternal(task) && task.status === "blocked" && !signalName(task) && !isFile(task) && !task.isPlaceholder &&
  (task.parents ?? []).every((parent) => parent.status);

// A suspension clears the error of an earlier attempt.
export const isSleeping = (task) => task.status === "scheduled" && task.attempt > 0 && !task.error;

// Whether the task's error belongs to an earlier attempt, instead of being its outcome.
export const hasEarlierError = (task) => task.attempt > 0 && !["failed", "completed"].includes(task.status);

// Marks the steps that keep a workflow open until its last part arrives. Their fields equal those of an approval, but
// the approval filter omits them.
export async function markPlaceholders(fetchJSON, tasks) {
  const candidates = tasks.filter((t) =>
    awaitsApproval(t) && t.workflow && t.queue === "default" && !t.depends_on.length
  );
  if (!candidates.length || !supports("approvals")) return;
  const { tasks: approvals, missing } = await fetchJSON("/api/tasks", {
    ids: String(candidates.map((task) => task.id)),
    awaiting_approval: true,
    queue: "default",
    task_type: "apus.wait",
    limit: 100,
  });
  for (const task of candidates) task.isPlaceholder = !missing.length && !approvals.some(({ id }) => id === task.id);
}

const awaitedSignal = (task) => signalName(task) || task.awaited?.findLast((one) => !one.status)?.signal;

function statusReason(task) {
  if (task.cancel_requested && isUnfinished(task)) return "cancelling";
  if (task.visible_at) return "in_flight";
  if (awaitsApproval(task)) return "approval";
  if (task.status === "blocked" && signalName(task)) return "signal";
  if (task.status === "blocked" && isWorkflow(task)) return "steps";
  if (isSleeping(task)) return "sleeping";
  return task.status === "scheduled" && task.error ? "retrying" : task.waiting;
}

// The name of the task's state, followed by the reason if that adds information.
export function taskStatus(task) {
  const reason = statusReason(task) ?? task.status, name = statusText(task.status);
  return statusLabel(reason, statusText(reason) === name ? name : `${name} (${statusText(reason)})`);
}

// The receives in the message's current queue, which are those that its redrive policy counts.
export function describeReceives({ attempt, queue }) {
  const max = knownQueue(queue)?.sqs?.max_receive_count;
  return max ? `${formatNumber(attempt)} of ${plural(max, "time")}` : plural(attempt, "time");
}

const describeMerge = ({ unique }) => `Merged into another task with deduplication key ${unique.key}`;

function describeBlocked(task) {
  const dependencies = task.parents?.filter((parent) => !parent.status).length;
  if (task.unique?.merged_into) return describeMerge(task);
  if (task.task_type === "apus.workflow" && task.attempt) return "Waiting for its nested workflow";
  if (awaitedSignal(task)) return `Waiting for signal ${awaitedSignal(task)}`;
  if (task.awaited?.some((one) => !one.status)) return "Suspended until another task finishes";
  if (awaitsApproval(task)) return "Waiting to be approved or rejected";
  if (task.isPlaceholder) return "Waiting for the last part of the workflow";
  if (isWorkflow(task)) return "Waiting for its steps";
  if (isFile(task)) return "Waiting for the upload to finish";
  if (dependencies) {
    return `Waiting for ${formatNumber(dependencies)} ${dependencies === 1 ? "dependency" : "dependencies"}`;
  }
  // A task's document does not say which of the two it waits for.
  const key = task.ordering_key ?? task.unique?.key, orKey = key ? `, or for key ${key}` : "";
  if (task.after_group) return `Waiting for group ${task.after_group}${orKey}`;
  if (task.schedule) return `Waiting for the previous run of schedule ${task.schedule}${orKey}`;
  if (task.unique) return `Waiting for an earlier task with deduplication key ${task.unique.key}`;
  if (!task.ordering_key) return "Waiting for another task or a signal";
  return `Waiting for an earlier ${
    isMessage(task) ? "message in group" : "task with ordering key"
  } ${task.ordering_key}`;
}

const waitDetails = {
  paused: "Queue is paused",
  limit: "Rate or concurrency limit reached",
  breaker: "Too many tasks of this type failed in a row",
  unserved: "No worker serves this task type and queue",
  moving: "Being transferred to another node",
};

function describeWait(task) {
  const { status, error, attempt, run_at: due } = task, when = due ? formatRelative(due) : "later";
  if (task.waiting === "limit" && task.fairness_key && knownQueue(task.queue)?.per_key) {
    return `Subject to the limits of fairness key ${task.fairness_key}`;
  }
  if (waitDetails[task.waiting]) return waitDetails[task.waiting];
  if (status === "blocked") return describeBlocked(task);
  if (status === "pending") {
    if (!isMessage(task)) return "Waiting for a free slot";
    return `Waiting for a consumer${attempt ? `, received ${describeReceives(task)}` : ""}`;
  }
  if (error) return `Attempt ${attempt + 1} ${when}, after ${errorSummary(error)}`;
  return `${isSleeping(task) ? "Resumes" : isMessage(task) ? "Visible" : "Starts"} ${when}`;
}

export function describeStatus(task) {
  const { status, error, progress, attempt, started_at: start, finished_at: end } = task;
  const ran = start && formatElapsed(start, end), worker = task.worker ? ` on ${workerName(task.worker)}` : "";
  if (isWaiting(task)) return describeWait(task);
  if (task.visible_at && !task.cancel_requested) {
    return `Received ${describeReceives(task)}, visible again ${formatRelative(task.visible_at)}`;
  }
  if (status === "processing") {
    const done = progress ? `, ${formatPercent(progress.fraction)} ${progress.note ?? ""}` : "";
    return `${ran ? `Running for ${ran}` : "Starting"}${worker}${done}`;
  }
  if (status === "expired" && !error) return `Expired while waiting${attempt || isExternal(task) ? "" : " to start"}`;
  if (status !== "completed") {
    return error ? `${hasEarlierError(task) ? "Last error: " : ""}${errorSummary(error)}` : "";
  }
  if (task.unique?.merged_into) return describeMerge(task);
  if (isMessage(task)) return "Deleted or moved to another queue";
  if (isExternal(task)) {
    return isFile(task) ? "Uploaded" : signalName(task) ? "Signal was sent" : "Completed by a client";
  }
  // The last attempt of these tasks does little of their work.
  if (isMove(task) || isWorkflow(task) || task.task_type === "apus.workflow") {
    return `Finished ${formatElapsed(task.created_at, end)} after submission`;
  }
  return ran ? `${attempt > 1 ? `Attempt ${attempt} took` : "Took"} ${ran}${worker}` : "";
}
