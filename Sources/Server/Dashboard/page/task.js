// The task panel: why the task waits, its steps and attempts, its payload and result, and its actions.

import * as act from "./actions.js";
import {
  button,
  capitalize,
  copyButton,
  definitionList,
  errorBox,
  errorSummary,
  formatDuration,
  formatPercent,
  get,
  h,
  isEncoded,
  jsonViewer,
  linkButton,
  mutedText,
  notice,
  parseOrNull,
  plural,
  poll,
  queueLink,
  queueName,
  relativeTime,
  render,
  routeLink,
  routeURL,
  shellCommand,
  shortID,
  statusLabel,
  supports,
  visibleText,
  withQueueName,
} from "./common.js";
import {
  awaitsApproval,
  describeStatus,
  hasEarlierError,
  hasHandler,
  isFile,
  isMessage,
  isMove,
  isRetryable,
  isSleeping,
  isUnfinished,
  isWaiting,
  isWorkflow,
  markPlaceholders,
  signalName,
  taskStatus,
  taskTitle,
} from "./status.js";
import { approvalButtons, signalButton } from "./approvals.js";
import { attemptLogs, attemptTimeline, countReturns, eventList } from "./attempts.js";
import { messageBody, messageFacts, messageNotice, moveFacts } from "./sqs.js";
import { stepTimeline } from "./steps.js";
import { stepReader } from "./stepstore.js";
import { openSubmitDialog } from "./submit.js";

const taskLink = (id) => routeLink(["tasks", id], shortID(id));
const searchLink = (text) => text && routeLink("tasks", text, { text });

const workflowLink = (id) => id && routeLink(["workflows", id], shortID(id));

function handlerFacts(task, events) {
  const isAtMostOnce = task.delivery === "at_most_once", returns = countReturns(events);
  // Nodes of release 1.3 do not report the retries.
  const retries = task.retries_used ?? events.filter((e) => e.event === "attempt_failed" && e.run === task.run).length;
  return {
    Priority: String(task.priority),
    Retries: !isAtMostOnce && (task.status !== "completed" || retries > 0) &&
      [
        `${retries} of ${task.max_retries}`,
        task.status === "failed" && task.error?.retryable === false && " (error is not retryable)",
      ],
    Interruptions: task.interruptions,
    "Returned to the queue": returns > 0 && `${plural(returns, "time")}, without a confirmed start`,
    Timeout: task.timeout !== 300 && formatDuration(task.timeout),
    Delivery: isAtMostOnce && "At most once, so never retried automatically",
  };
}

const keyFacts = ({ unique, ...task }) => ({
  "Ordering key": searchLink(task.ordering_key),
  "Fairness key": task.fairness_key,
  "Idempotency key": task.idempotency_key,
  "Deduplication key": unique && !signalName(task) &&
    [unique.key, unique.requests > 1 && ` (${plural(unique.requests, "submission")} merged)`],
  "Merged into": unique?.merged_into && taskLink(unique.merged_into),
});

function taskFacts(task, events) {
  const { callback, schedule, task_type: type } = task;
  return definitionList(
    Object.entries({
      "Task type": hasHandler(task) && !isMessage(task) && routeLink(["types", type], type),
      [task.metadata.subscription ? "Published message" : "Workflow"]: !isWorkflow(task) && workflowLink(task.workflow),
      "Nested workflow": type === "apus.workflow" &&
        workflowLink(task.awaited?.at(-1)?.id ?? parseOrNull(task.result)?.workflow),
      Queue: queueLink(task.queue),
      ...isMessage(task) ? messageFacts(task) : isMove(task) ? moveFacts(task) : keyFacts(task),
      // Only an Apus worker can fail a message, and retries then apply to it.
      ...hasHandler(task) && (!isMessage(task) || task.error) && handlerFacts(task, events),
      "Manual retries": task.run - 1,
      "Owner node": task.node ?? "Unreachable",
      "Stolen by": task.stolen && task.stolen_by,
      Submitted: relativeTime(task.created_at),
      [task.attempt ? "Wait times out" : "Earliest start"]: task.status === "blocked" && type !== "apus.workflow" &&
        task.run_at &&
        relativeTime(task.run_at),
      Expires: isUnfinished(task) && task.expires_at && relativeTime(task.expires_at),
      Finished: task.finished_at && relativeTime(task.finished_at),
      Schedule: schedule && routeLink("tasks", schedule, { schedule }),
      "Submitted by": task.submitted_by,
      "Depends on": task.depends_on.length && task.depends_on.map((id) => [taskLink(id), " "]),
      Webhook: callback &&
        [
          callback.url,
          callback.task_id &&
          h("div", taskLink(callback.task_id), " ", callback.status && statusLabel(callback.status)),
        ],
    }).concat(isMove(task) ? [] : metadataFacts(task)),
  );
}

const metadataFacts = (task) =>
  Object.entries(task.metadata).map(([key, text]) =>
    task.task_type === "apus.callback" && key === "callback_of"
      ? ["Webhook of task", taskLink(text)]
      : [key, routeLink("tasks", text, { meta: `${key}=${text}` })]
  );

// The cause of an error, followed by its collapsible stack trace.
export function errorDetails(error, open, caption) {
  const { place: offset, version, group, message = "" } = error,
    rest = error.trace ?? (!error.cause && message.includes("\n") && message);
  return h(
    "div.alarm",
    caption && h("p.small", caption),
    h("b", errorSummary(error)),
    offset && h("p", h("code", offset), version && `, ${version}`),
    rest && h("details", { open }, h("summary", "Stack trace"), h("pre", visibleText(rest))),
    group && !open && h("p", routeLink("errors", "View all tasks with this error", { group })),
  );
}

const archivedTaskDetails = (task) => [
  notice("This task is only in the task archive, which keeps no payloads or results."),
  task.error && errorDetails(task.error),
  definitionList([
    ["Queue", queueName(task.queue)],
    ["Workflow", task.workflow],
    ["Worker", task.worker],
    ["Submitted", relativeTime(task.created_at)],
    ["Started", relativeTime(task.started_at)],
    ["Finished", relativeTime(task.finished_at)],
    ["Ordering key", task.ordering_key],
    ["Idempotency key", task.idempotency_key],
    ...metadataFacts(task),
  ]),
];

const limits = {
  rate_limit: "Rate limit",
  concurrency: "Concurrency limit",
  queue_paused: "Paused queue",
  type_limit: "Concurrency limit",
  breaker_open: "Open circuit breaker",
};

// One entry of `blockers` in the response of /why.
function blockerItem({ kind, id, name, task_type: type, queue, status, error, run_at: next }) {
  if (kind === "signal") return h("li", h("p", h("span", "Signal ", h("code", name)), signalButton(name, "small")));
  if (kind === "limit") {
    return h(
      "li",
      h(
        "p",
        h(
          "span",
          `${limits[name] ?? name}: `,
          queue ? queueLink(queue) : type && routeLink(["types", type], type),
        ),
      ),
    );
  }
  if (!id) return h("li.second", "A task that your API token is not allowed to read");
  if (type === "workflow") return h("li", routeLink(["workflows", id], `Workflow ${shortID(id)}`));
  const retrying = status === "scheduled" && error;
  return h(
    "li",
    h(
      "p",
      h(
        "a",
        { href: routeURL(["tasks", id]) },
        name ?? taskTitle({ task_type: type, queue }) ?? "Task",
        " ",
        h("code", shortID(id)),
      ),
      status && taskStatus({ status, error }),
    ),
    error && h("p.cause", errorSummary(error)),
    status === "scheduled" && next &&
      h("p.second", h("span", retrying ? "Next retry " : "Starts ", relativeTime(next))),
  );
}

// Replaces the server's text where that suggests CLI commands, or lacks the terms of SQS or the name of the sleep.
function waitSentence(task, sleep) {
  if (awaitsApproval(task)) return "Waiting for approval.";
  if (signalName(task) || isFile(task) || isMessage(task) && task.status !== "pending") {
    return `${describeStatus(task)}.`;
  }
  if (task.status !== "scheduled" || !task.run_at) return;
  if (!isSleeping(task)) return [task.error ? "Next retry " : "Scheduled to start ", relativeTime(task.run_at), "."];
  if (isMove(task)) return "Moving messages, one batch per second.";
  return [
    sleep ? `Sleeping in "${visibleText(sleep.name)}"` : "Sleeping",
    ". Resumes ",
    relativeTime(sleep?.end ?? task.run_at),
    ".",
  ];
}

function waitExplanation(task, why, sleep) {
  // Nodes of release 1.2 report only the IDs of dependencies.
  const blockers = why.blockers ?? why.waits_for?.slice(0, 10).map((id) => ({ kind: "task", id })) ?? [];
  const others = blockers.filter(({ id }) => id !== task.id);
  const detail = others.reduce((text, { id }) => id ? text.replace(id, shortID(id)) : text, capitalize(why.detail));
  return [
    notice(waitSentence(task, sleep) ?? withQueueName(detail, task.queue)),
    others.length > 0 &&
    h(
      "section.blockers",
      h("h3", task.status === "blocked" ? "Blocked by" : "Waiting because of"),
      h("ul", others.map(blockerItem)),
    ),
  ];
}

// The end of a durable sleep is in the checkpoint, so a task that starts early only suspends itself again. An encoded
// checkpoint may hold such a sleep.
const canRunNow = (task, store) =>
  task.status === "scheduled" && !(isSleeping(task) && (store?.maySleep || isEncoded(task.checkpoint) || isMove(task)));

// Clients cannot submit most reserved types, and a copy of a message would lack its group and retention period.
const canDuplicate = (task) => hasHandler(task) && !isMessage(task) && !/^apus\.(?!workflow$)/.test(task.task_type);

function taskButtons(app, task, why, store) {
  if (isWorkflow(task)) return linkButton(["workflows", task.id], "View workflow");
  const tool = (label, action, kind = "") => button(label, () => action([task]), `needs-submit ${kind}`),
    waits = isWaiting(task);
  return [
    awaitsApproval(task) && approvalButtons(task),
    waits && signalName(task) && signalButton(signalName(task), "primary"),
    isRetryable(task) && tool("Retry", act.retry, "primary"),
    canRunNow(task, store) && tool("Run now", (tasks) => act.updateTasks(tasks, { run_at: null }, "Starting")),
    why?.reason === "queue_paused" &&
    button("Resume queue", () => act.setQueuePaused(task.queue, false), "primary needs-admin"),
    waits && hasHandler(task) && tool("Change priority", act.changePriority),
    isUnfinished(task) && !task.cancel_requested && tool("Cancel task", act.cancel),
    canDuplicate(task) && tool("Duplicate", () => openSubmitDialog(app, task)),
    task.status === "failed" && button("Purge", () => act.purge([task]), "quiet needs-admin"),
  ];
}

function resultViewer(task) {
  const { result, result_bytes: size } = task;
  if (size === null || task.error) return;
  if (result === "null" && size > 4) {
    return notice("The result is unavailable because no node that stores it is reachable.");
  }
  return isFile(task) && result.includes('"base64"')
    ? [h("p", "This task stores a file. To download it:"), shellCommand(`apus download ${task.id} FILE`)]
    : jsonViewer("Result", result, size);
}

function taskDetails(task, history, why, store) {
  const { error, progress, payload, checkpoint } = task;
  return [
    why && waitExplanation(task, why, store?.sleep),
    isMessage(task) && messageNotice(task),
    error && errorDetails(error, false, hasEarlierError(task) && "Last error"),
    progress && isUnfinished(task) &&
    h(
      "label.task-progress",
      h("progress", { value: progress.fraction }),
      `${formatPercent(progress.fraction)} ${progress.note ?? ""}`,
    ),
    attemptLogs(task, history),
    store && stepTimeline(task, store),
    attemptTimeline(task, history),
    taskFacts(task, history.events),
    isMessage(task) ? messageBody(task) : payload !== "null" && jsonViewer("Payload", payload),
    resultViewer(task),
    isEncoded(checkpoint) && mutedText("The checkpoint is encoded, so any durable steps in it cannot be shown."),
    checkpoint !== "null" &&
    (store
      ? h("details", { key: "checkpoint" }, h("summary", "Raw checkpoint"), jsonViewer("Checkpoint", checkpoint))
      : jsonViewer("Checkpoint", checkpoint)),
    eventList(task, history),
  ];
}

export function taskPanel(app, id) {
  const title = h("h2"), tools = h("div.tools"), body = h("div.body"), readSteps = stepReader();
  let archiveLookup;
  async function handleError(error) {
    const [task] =
      await (archiveLookup ??= supports("past") && [404, 410].includes(error.status)
        ? get("/api/archive", { text: id, limit: 1 }).then((found) => found.tasks, () => [])
        : null) ?? [];
    if (task) render(title, taskTitle(task), statusLabel(task.status));
    render(tools);
    render(body, task ? archivedTaskDetails(task) : errorBox(error));
  }
  poll(1000, async (fetchJSON) => {
    const [task, history] = await Promise.all([fetchJSON(["tasks", id]), fetchJSON(["tasks", id, "events"])]);
    const [why, store] = await Promise.all([
      isWaiting(task) && fetchJSON(["tasks", id, "why"]),
      readSteps(task),
      markPlaceholders(fetchJSON, [task]),
    ]);
    render(title, taskTitle(task), taskStatus({ ...task, waiting: why?.waiting }));
    render(tools, taskButtons(app, task, why, store));
    render(body, taskDetails(task, history, why, store));
  }, handleError);

  return h(
    "aside.card.panel",
    { "aria-label": "Task details" },
    h("header", title),
    h("p.id", h("code", id), copyButton(id, "task ID")),
    tools,
    body,
  );
}
