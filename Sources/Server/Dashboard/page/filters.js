// The filters that the task and dead-letter lists share with their bulk actions. Invalid input is an error, because
// dropping it would widen such an action.

import { Problem } from "./api.js";

// The filter inputs besides the search box, the queue and the type, as `createList` takes them.
export const keyFields = [
  ["fairness_key", "Fairness key"],
  ["ordering_key", "Ordering key"],
  ["meta", "Metadata key=value"],
];

// The URL parameters that position a list, and select nothing.
export const POSITION = ["cursor", "skip", "sort", "span"];
const COMMON = ["queue", "type", "fairness_key", "ordering_key", "meta", "schedule", "workflow", "group", "error"];

// Returns the common filters of a URL query by their names in the API. `others` names the parameters that the caller handles.
export function commonFilter(query, others) {
  const unknown = [...query.keys()].find((name) => ![...COMMON, ...POSITION, ...others].includes(name));
  if (unknown) throw new Problem({ title: "Unknown filter", detail: `this list has no filter "${unknown}"` });
  const { type, meta, ...rest } = Object.fromEntries([...query].filter(([name]) => COMMON.includes(name)));
  const [, key, value] = meta?.match(/^([^=]+)=(.+)$/s) ?? [];
  if (meta && !key) {
    throw new Problem({ title: "Invalid metadata filter", detail: "write it as key=value, such as customer=7" });
  }
  return { ...rest, task_type: type, ...key && { [`metadata.${key}`]: value } };
}

// Converts query parameters to the body of a bulk retry or purge.
export function filterBody(filter) {
  const body = {};
  for (const [name, value] of Object.entries(filter)) {
    if (name.startsWith("metadata.")) body.metadata = { ...body.metadata, [name.slice("metadata.".length)]: value };
    else body[name] = value;
  }
  return body;
}
