// The Workers view: the external processes that lease tasks from the nodes.

import {
  clientPagedSource,
  column,
  createList,
  fetchAll,
  formatDuration,
  formatElapsed,
  h,
  mountListView,
  mutedText,
  nameLabel,
  routeLink,
  shellCommand,
  typeName,
} from "./common.js";

const lamps = { alive: "completed", stopping: "pending", silent: "failed" };
const needsAttention = (w) => w.state === "silent" || w.stuck > 0 || w.shared_name;

function workerStatus({ state, shared_name: shared, last_heard_age_seconds: silence }) {
  const text = state === "silent"
    ? silence === null ? "Offline" : `Offline for ${formatDuration(Math.round(silence))}`
    : shared
    ? "Duplicate name"
    : state === "stopping"
    ? "Shutting down"
    : "Online";
  return h("span.state", h(`i.lamp.${shared ? "failed" : lamps[state]}`), text);
}

const runningTasks = (
  { running, busy },
) => [
  running.slice(0, 2).map((
    r,
    i,
  ) => [i > 0 && ", ", routeLink(["tasks", r.task_id], typeName(r.task_type)), " ", mutedText(formatElapsed(r.since))]),
  busy > Math.min(2, running.length) && mutedText(`, ${busy - Math.min(2, running.length)} more`),
];

const stateFilters = {
  busy: (w) => w.busy > 0,
  idle: (w) => !w.busy && w.state === "alive",
  stuck: (w) => w.stuck > 0,
  silent: (w) => w.state === "silent",
};

export default {
  name: "workers",
  title: "Workers",
  key: "o",
  open(main, _route, app) {
    let known = [];
    async function read(fetchJSON, query) {
      const { type, host, version, state } = Object.fromEntries(query);
      known = (await fetchAll("workers", fetchJSON)).filter((w) =>
        (!type || w.task_types.includes(type)) && (!host || w.host === host) && (!version || w.app === version)
      );
      return known.filter(stateFilters[state] ?? Boolean).sort((a, b) =>
        needsAttention(b) - needsAttention(a) || a.name.localeCompare(b.name)
      );
    }
    return mountListView(
      main,
      "Workers",
      createList(app, {
        page: "workers",
        noun: "worker",
        source: clientPagedSource(read, { searchText: (w) => [w.name, w.host, w.app, w.task_types] }),
        fields: [["text", "Search by name, host or version"], ["type", "Task type", "type"]],
        chips: () => [
          { title: "all", set: { state: null }, count: known.length },
          ...Object.entries(stateFilters).map(([state, matches]) => ({
            title: state.replace("silent", "offline"),
            set: { state },
            count: known.filter(matches).length,
          })),
        ],
        empty: () => [
          h("h2", "No workers connected"),
          h("p", "Nodes run the built-in task types. Start a worker to run your own:"),
          shellCommand("python3 -m apus worker tasks"),
        ],
        columns: [
          column(
            "first",
            "Worker",
            (w) => h("b", { title: w.pid && `PID ${w.pid}` }, nameLabel(w.name)),
            null,
            (w) => w.name,
          ),
          column("", "Status", workerStatus),
          column(
            "less",
            "Host",
            (w) => w.host && routeLink("workers", nameLabel(w.host), { host: w.host }),
            null,
            (w) => w.host,
          ),
          column(
            "",
            "Version",
            (w) => [
              w.app && routeLink("workers", nameLabel(w.app), { version: w.app }),
              w.library && h("span.remark.less", w.library),
            ],
            null,
            (w) => w.app,
          ),
          column(
            "detail",
            "Task types",
            (w) => w.task_types.map((type, i) => [i > 0 && ", ", routeLink(["types", type], typeName(type))]),
          ),
          column(
            "num",
            "Busy slots",
            (w) => [`${w.busy} of ${w.slots ?? "–"} `, w.stuck > 0 && h("span.badge.bad", `${w.stuck} stuck`)],
            "Busy slots",
            (w) => w.busy,
          ),
          column("detail", "Running tasks", runningTasks),
        ],
      }),
    );
  },
};
