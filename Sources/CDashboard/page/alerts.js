// What needs somebody: a line for each trouble, with since when, whose it is, and what to press. No trouble: no card.

import * as act from "./actions.js";
import { away, button, can, col, h, list, shape, since, whole } from "./kit.js";

const whose = {
  code: "your code",
  outside: "something outside",
  setting: "a setting",
  capacity: "capacity",
  cluster: "the cluster",
};
const marks = {
  type_fails: "failed",
  breaker_open: "breaker",
  paused: "paused",
  at_limit: "limit",
  too_few_slots: "free",
};

function remedies({ name, task_type: type, queue, group }) {
  const errors = () => [away("failed", "Errors", group ? { group } : { type }), away(["types", type], "Its history")],
    workers = (state) => away("workers", "Workers", { state });
  return {
    type_fails: errors,
    breaker_open: errors,
    stuck: () => workers("stuck"),
    workers_silent: () => workers("silent"),
    paused: () => [
      away("tasks", "What waits", { queue, waiting: "paused" }),
      h("span.tools", button("Resume", () => act.pause(queue, false), "small", `Resume ${queue}`)),
    ],
    at_limit: () => away(queue ? ["queues", queue] : ["types", type], "Its limits"),
    too_few_slots: () => away("tasks", "What runs", { status: "processing" }),
    unserved: () => [away("tasks", "What waits", { type, waiting: "unserved" }), workers()],
  }[name]?.() ?? away("nodes", "Nodes");
}

export function troubles() {
  const element = h("div.troubles", { hidden: true });
  if (!can("troubles")) return element;
  async function read(ask) {
    const { troubles: items, missing } = await ask("/api/troubles");
    element.hidden = !items.length;
    return { items, missing };
  }
  const lines = list({ keys() {} }, {
    page: "now",
    noun: "trouble",
    source: whole(read),
    empty() {},
    id: (t) => [t.name, t.task_type, t.queue, !t.task_type && !t.queue && t.text.replace(/\d+/g, "")].join(),
    columns: [
      col("main tall text", "Needs somebody", (t) => [shape(marks[t.name] ?? "trouble"), " ", t.text]),
      col("", "Since", (t) => since(t.since), "since"),
      col("", "Whose", (t) => [whose[t.whose], t.version && `, version ${t.version}`]),
      col("ways", "", remedies),
    ],
  });
  element.append(lines.element);
  lines.update({ query: new URLSearchParams() });
  return element;
}
