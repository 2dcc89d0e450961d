// The Alerts card: one row per alert, with its age, its likely cause and links for investigating it. Hidden without alerts.

import * as act from "./actions.js";
import { away, button, can, col, h, list, shape, since, whole } from "./kit.js";

const causes = {
  code: "Application code",
  outside: "External service",
  setting: "Configuration",
  capacity: "Capacity",
  cluster: "Cluster",
};
const marks = {
  type_fails: "failed",
  breaker_open: "breaker",
  paused: "paused",
  at_limit: "limit",
  too_few_slots: "free",
  stalled_key: "blocked",
};

function links({ name, task_type: type, queue, group, task_id: id, ordering_key: key }) {
  const errors = () => [away("errors", "Errors", group ? { group } : { type }), away(["types", type], "History")],
    workers = (state) => away("workers", "Workers", { state });
  return {
    type_fails: errors,
    breaker_open: errors,
    stuck: () => workers("stuck"),
    workers_silent: () => workers("silent"),
    shared_worker_name: workers,
    paused: () => [
      away("tasks", "Waiting tasks", { queue, waiting: "paused" }),
      button("Resume", () => act.pause(queue, false), "small needs-admin", `Resume ${queue}`),
    ],
    at_limit: () => away(queue ? ["queues", queue] : ["types", type], "Limits"),
    too_few_slots: () => away("tasks", "Running tasks", { status: "processing" }),
    unserved: () => [away("tasks", "Waiting tasks", { type, queue, waiting: "unserved" }), workers()],
    stalled_key: () => away(["tasks", id], "Blocking task", { text: key }),
  }[name]?.() ?? away("nodes", "Nodes");
}

// Numbers in the text change from one response to the next, so they are not part of a row's identity.
const identity = (alert) =>
  [
    alert.name,
    alert.task_type,
    alert.queue,
    alert.ordering_key,
    !alert.task_type && !alert.queue && alert.text.replace(/(?<![\w-])\d+/g, ""),
  ].join();

export function alerts() {
  const element = h("div.alerts", { hidden: true });
  if (!can("troubles")) return element;
  async function read(ask) {
    // Nodes of release 1.2 respond with `troubles`, whose cause is in `whose`.
    const { alerts, troubles, missing } = await ask("/api/alerts");
    const items = [
      ...new Map((alerts ?? troubles).map((alert) => [identity(alert), { cause: alert.whose, ...alert }])).values(),
    ];
    element.hidden = !items.length;
    return { items, missing };
  }
  const lines = list({ keys() {} }, {
    page: "overview",
    noun: "alert",
    source: whole(read),
    empty() {},
    id: identity,
    columns: [
      col("main tall text", "Alerts", (alert) => [shape(marks[alert.name] ?? "warning"), " ", alert.text]),
      col("", "Since", (alert) => since(alert.since), "Since"),
      col(
        "",
        "Likely cause",
        (alert) => [causes[alert.cause], alert.version && `, version ${alert.version}`],
        "Likely cause:",
      ),
      col("ways", "", links),
    ],
  });
  element.append(lines.element);
  lines.update({ query: new URLSearchParams() });
  return element;
}
