// The workers: programs of users that ask the nodes for tasks.

import { all, alone, col, dim, h, label, lasted, list, seconds, shell, to, whole } from "./kit.js";

const lamps = { alive: "completed", stopping: "pending", silent: "failed" };
const ill = (w) => w.state === "silent" || w.stuck > 0 || w.shared_name;

function heard({ state, shared_name: shared, last_heard_age_seconds: silence }) {
  const words = state === "silent"
    ? silence === null ? "Offline" : `Offline for ${seconds(Math.round(silence))}`
    : shared
    ? "Duplicate name"
    : state === "stopping"
    ? "Shutting down"
    : "Online";
  return h("span.state", h(`i.lamp.${shared ? "failed" : lamps[state]}`), words);
}

const runs = (
  { running, busy },
) => [
  running.slice(0, 2).map((r, i) => [i > 0 && ", ", to(["tasks", r.task_id], r.task_type), " ", dim(lasted(r.since))]),
  busy > Math.min(2, running.length) && dim(`, ${busy - Math.min(2, running.length)} more`),
];

const states = {
  busy: (w) => w.busy > 0,
  idle: (w) => !w.busy && w.state === "alive",
  stuck: (w) => w.stuck > 0,
  silent: (w) => w.state === "silent",
};

export default {
  name: "workers",
  title: "Workers",
  key: "o",
  open(main, route, app) {
    let known = [];
    async function read(ask, query) {
      const { type, host, version, state } = Object.fromEntries(query);
      known = (await all("workers", ask)).filter((w) =>
        (!type || w.task_types.includes(type)) && (!host || w.host === host) && (!version || w.app === version)
      );
      return known.filter(states[state] ?? Boolean).sort((a, b) => ill(b) - ill(a) || a.name.localeCompare(b.name));
    }
    return alone(
      main,
      "Workers",
      list(app, {
        page: "workers",
        noun: "worker",
        source: whole(read, { words: (w) => [w.name, w.host, w.app, w.task_types] }),
        fields: [["text", "Search by name, host or version"], ["type", "Task type", "type"]],
        chips: () => [
          { title: "all", set: { state: null }, count: known.length },
          ...Object.entries(states).map(([state, fits]) => ({
            title: state.replace("silent", "offline"),
            set: { state },
            count: known.filter(fits).length,
          })),
        ],
        empty: () => [
          h("h2", "No workers connected"),
          h("p", "Nodes run the built-in task types. Start a worker to run your own:"),
          shell("python3 -m apus worker tasks"),
        ],
        columns: [
          col("first", "Worker", (w) => h("b", { title: w.pid && `PID ${w.pid}` }, label(w.name)), null, (w) => w.name),
          col("", "Status", heard),
          col("less", "Host", (w) => w.host && to("workers", label(w.host), { host: w.host }), null, (w) => w.host),
          col(
            "",
            "Version",
            (w) => [
              w.app && to("workers", label(w.app), { version: w.app }),
              w.library && h("span.remark.less", w.library),
            ],
            null,
            (w) => w.app,
          ),
          col("says", "Task types", (w) => w.task_types.map((type, i) => [i > 0 && ", ", to(["types", type], type)])),
          col(
            "num",
            "Busy slots",
            (w) => [`${w.busy} of ${w.slots ?? "–"} `, w.stuck > 0 && h("span.badge.bad", `${w.stuck} stuck`)],
            "Busy slots",
            (w) => w.busy,
          ),
          col("says", "Running tasks", runs),
        ],
      }),
    );
  },
};
