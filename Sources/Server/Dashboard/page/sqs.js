// The parts of the task and queue views that are specific to SQS: messages, dead-letter queues and message moves.

import {
  apusQueueName,
  button,
  deadLetterSources,
  definitionList,
  dialog,
  formatDateTime,
  formatDuration,
  formatNumber,
  h,
  jsonViewer,
  knownQueue,
  nameLabel,
  notice,
  parseOrNull,
  plural,
  queueLink,
  queueName,
  routeLink,
  send,
  simpleTable,
  toast,
  visibleText,
} from "./common.js";
import { describeReceives } from "./status.js";

const MESSAGE_FIELDS = ["body", "attributes", "trace_header", "deduplication_id", "origin"],
  MAX_ATTRIBUTES = 10,
  MAX_VALUE_LENGTH = 1000;

const text = (value) =>
  typeof value !== "string"
    ? ""
    : visibleText(value.slice(0, MAX_VALUE_LENGTH)) + (value.length > MAX_VALUE_LENGTH ? "…" : "");
const sqsQueueLink = (name) => text(name) && queueLink(apusQueueName(text(name)));
const messageCount = ({ depth }) => depth.pending + depth.scheduled + depth.blocked + depth.processing;

// A task that was submitted through the Apus API can have any payload, which consumers then receive as the body.
function messageContent({ payload }) {
  const content = parseOrNull(payload);
  return typeof content?.body === "string" && Object.keys(content).every((key) => MESSAGE_FIELDS.includes(key))
    ? content
    : { body: payload };
}

export function messageNotice(task) {
  if (task.cancel_requested) return;
  const { max_receive_count: max, dead_letter_queue: target } = knownQueue(task.queue).sqs ?? {};
  const move = knownQueue(target)?.sqs && task.attempt >= max &&
    [" The next receive moves it to ", queueLink(target), "."];
  return task.visible_at
    ? notice(
      `In flight. Unless the consumer deletes the message, it becomes visible again at ${
        formatDateTime(task.visible_at)
      }.`,
      move,
    )
    : task.status === "pending" && move && notice("The message has reached the receive limit.", move);
}

export function messageFacts(task) {
  const { origin, deduplication_id: id, trace_header: trace } = messageContent(task),
    earlier = Number(text(origin?.receives));
  return {
    Received: earlier
      ? `${plural(earlier + task.attempt, "time")} (${describeReceives(task)} in this queue)`
      : describeReceives(task),
    "Moved here from": sqsQueueLink(origin?.queue),
    "Message ID": text(origin?.id),
    "Message group": task.fairness_key,
    "Deduplication ID": text(id),
    "Trace header": text(trace),
  };
}

export function messageBody(task) {
  const { body, attributes } = messageContent(task);
  const rows = Object.entries(attributes ?? {}).slice(0, MAX_ATTRIBUTES).map(([name, a]) =>
    [name, a?.DataType, a?.StringValue ?? a?.BinaryValue].map(text)
  );
  return [
    jsonViewer("Body", parseOrNull(body) instanceof Object ? body : JSON.stringify(body), new Blob([body]).size),
    rows.length > 0 && h("div.attributes", simpleTable(["Attribute", "Type", "Value"], rows, "Message attributes")),
  ];
}

export function moveFacts(task) {
  const { source, destination } = parseOrNull(task.payload) ?? {};
  return {
    "Moves from": sqsQueueLink(source),
    "Moves to": sqsQueueLink(destination) || "Each message's source queue",
    Moved: plural((parseOrNull(task.result) ?? parseOrNull(task.checkpoint))?.moved ?? 0, "message"),
  };
}

export const deadLetterCount = ({ sqs }) =>
  knownQueue(sqs?.dead_letter_queue) ? messageCount(knownQueue(sqs.dead_letter_queue)) : 0;

// A link to the queue's dead-letter queue, with the number of messages in that queue.
export function deadLetterLink({ sqs }) {
  if (!sqs?.dead_letter_sqs_name) return null;
  const target = knownQueue(sqs.dead_letter_queue), name = nameLabel(sqs.dead_letter_sqs_name);
  return target?.sqs
    ? routeLink(["queues", target.name], [`${formatNumber(messageCount(target))} in `, name])
    : [name, " (deleted)"];
}

function confirmMove(name) {
  async function run() {
    const { id } = await send("POST", ["queues", name, "redrive"]);
    toast([`Moving the messages of ${queueName(name)} back. `, routeLink(["tasks", id], "View progress")]);
  }
  dialog({
    title: `Move the messages of ${queueName(name)} back?`,
    body: h(
      "p",
      "Each message returns to the queue that it came from, with a new ID and receive count. Messages that a consumer holds stay here.",
    ),
    actions: [{ label: "Move messages", kind: "primary", run }],
  });
}

export function sqsQueueDetails(queue) {
  const { name, sqs } = queue, sources = deadLetterSources(name);
  return sqs && [
    definitionList(Object.entries({
      "Queue type": sqs.fifo ? "FIFO" : "Standard",
      "Visibility timeout": formatDuration(sqs.visibility_timeout),
      Retention: formatDuration(sqs.retention_seconds),
      "Dead letters": deadLetterLink(queue),
      "Receive limit": sqs.max_receive_count,
      "Dead-letter queue of": sources.length && sources.map((source) => h("div", queueLink(source.name))),
      "Apus name": name !== sqs.name && name,
    })),
    sources.length > 0 && messageCount(queue) > 0 &&
    h("p.needs-admin", button("Move messages back", () => confirmMove(name), "primary")),
  ];
}
