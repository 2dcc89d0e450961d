// The Alerts card: one row per alert, with its age, its likely cause and links for investigating it. Hidden without alerts.

import * as act from "./actions.js";
import {
  button,
  clientPagedSource,
  column,
  createList,
  h,
  linkButton,
  queueName,
  statusIcon,
  supports,
  timeWithAge,
  withQueueName,
} from "./common.js";

const causes = {
  code: "Application code",
  outside: "External service",
  setting: "Configuration",
  capacity: "Capacity",
  cluster: "Cluster",
};
const icons = {
  type_fails: "failed",
  breaker_open: "breaker",
  paused: "paused",
  at_limit: "limit",
  too_few_slots: "free",
  stalled_key: "blocked",
};

function investigationLinks({ name, task_type: type, queue, group, task_id: id, ordering_key: key }) {
  const errors =
      () => [linkButton("errors", "Errors", group ? { group } : { type }), linkButton(["types", type], "History")],
    workers = (state) => linkButton("workers", "Workers", { state });
  return {
    type_fails: errors,
    breaker_open: errors,
    stuck: () => workers("stuck"),
    workers_silent: () => workers("silent"),
    shared_worker_name: workers,
    paused: () => [
      linkButton("tasks", "Waiting tasks", { queue, waiting: "paused" }),
      button("Resume", () => act.setQueuePaused(queue, false), "small needs-admin", `Resume ${queueName(queue)}`),
    ],
    at_limit: () => linkButton(queue ? ["queues", queue] : ["types", type], "Limits"),
    too_few_slots: () => linkButton("tasks", "Running tasks", { status: "processing" }),
    unserved: () => [linkButton("tasks", "Waiting tasks", { type, queue, waiting: "unserved" }), workers()],
    stalled_key: () => linkButton(["tasks", id], "Blocking task", { text: key }),
  }[name]?.() ?? linkButton("nodes", "Nodes");
}

// Numbers in the text change from one response to the next, so they are not part of a row's identity.
const alertKey = (alert) =>
  [
    alert.name,
    alert.task_type,
    alert.queue,
    alert.ordering_key,
    !alert.task_type && !alert.queue && alert.text.replace(/(?<![\w-])\d+/g, ""),
  ].join();

export function alertsCard() {
  const element = h("div.alerts", { hidden: true });
  if (!supports("troubles")) return element;
  async function read(fetchJSON) {
    // Nodes of release 1.2 respond with `troubles`, whose cause is in `whose`.
    const { alerts, "troubles": legacyAlerts, missing } = await fetchJSON("/api/alerts");
    const items = [
      ...new Map((alerts ?? legacyAlerts).map((alert) => [alertKey(alert), { cause: alert.whose, ...alert }])).values(),
    ];
    element.hidden = !items.length;
    return { items, missing };
  }
  const alertList = createList({ keys() {} }, {
    page: "overview",
    noun: "alert",
    source: clientPagedSource(read),
    empty() {},
    id: alertKey,
    columns: [
      column(
        "main tall text",
        "Alerts",
        (alert) => [statusIcon(icons[alert.name] ?? "warning"), " ", withQueueName(alert.text, alert.queue)],
      ),
      column("", "Since", (alert) => timeWithAge(alert.since), "Since"),
      column(
        "",
        "Likely cause",
        (alert) => [causes[alert.cause], alert.version && `, version ${alert.version}`],
        "Likely cause:",
      ),
      column("row-links", "", investigationLinks),
    ],
  });
  element.append(alertList.element);
  alertList.update({ query: new URLSearchParams() });
  return element;
}
