// Display names of queues and task types. The API identifies an SQS queue by its Apus name, which may end with a hash.

import { fetchAll } from "./api.js";
import { h } from "./dom.js";
import { nameLabel } from "./format.js";

const LOOKUP_INTERVAL_MS = 5000;
let known = new Map(), requestedAt = -Infinity;

export async function fetchQueues(fetchJSON) {
  requestedAt = performance.now();
  const queues = await fetchAll("queues", fetchJSON);
  known = new Map(queues.map((queue) => [queue.name, queue]));
  return queues;
}

// Returns the queue as it was last fetched. An unknown name starts a lookup, whose result the next redraw uses.
export function knownQueue(name) {
  if (name && !known.has(name) && performance.now() - requestedAt > LOOKUP_INTERVAL_MS) fetchQueues().catch(() => {});
  return known.get(name);
}

export const sqsName = (name) => knownQueue(name)?.settings.sqs_name;
export const queueName = (name) => sqsName(name) ?? name;
export const queueLabel = (
  name,
) => [
  nameLabel(queueName(name)),
  sqsName(name) && [" ", h("span.badge", deadLetterSources(name).length ? "SQS dead letters" : "SQS")],
];
// The inverse of `queueName`.
export const apusQueueName = (text) =>
  known.has(text) ? text : [...known.keys()].find((name) => sqsName(name) === text) ?? text;
// Replaces a queue's name in a sentence from the server.
export const withQueueName = (text, name) => name ? text.replace(name, queueName(name)) : text;
export const deadLetterSources = (name) => [...known.values()].filter(({ sqs }) => sqs?.dead_letter_queue === name);

export function typeName(type) {
  const queue = type?.startsWith("sqs.") && sqsName(type.slice(4));
  return queue ? `SQS messages in ${queue}` : type;
}
