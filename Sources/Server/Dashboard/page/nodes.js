// The Nodes view: replicas and failovers, the list of members, and recovery after a loss of quorum.

import {
  button,
  bytes,
  col,
  dim,
  facts,
  get,
  h,
  head,
  label,
  lasted,
  list as listed,
  live,
  number,
  on,
  plural,
  problem,
  repeat,
  running,
  seconds,
  send,
  show,
  sure,
  table,
  time,
  to,
  toast,
  whole,
} from "./kit.js";
import { activity } from "./activity.js";
import { replicas } from "./replicas.js";

const words = {
  alive: "Alive",
  suspect: "Not responding",
  dead: "Down",
  left: "Left",
  joining: "Joining",
  absent: "Absent",
};
const lamps = { alive: "completed", suspect: "pending", dead: "failed" };
const list = (names) => names.length ? [...new Set(names)].map((name, i) => [i > 0 && ", ", label(name)]) : "None";
const state = (m) =>
  h("span.state", h(`i.lamp.${lamps[m.state]}`), m.load?.draining ? "Draining" : words[m.state] ?? m.state);

async function command(name, verb, confirmation) {
  await send("POST", ["nodes", name, verb]);
  toast(confirmation);
}

const drain = (name) =>
  sure(
    `Drain ${name}?`,
    "The node finishes or hands over its tasks, and accepts no new work until it is restarted.",
    "Drain",
    () => command(name, "drain", `Draining ${name}`),
  );
const leave = (name) =>
  sure(
    `Remove ${name} from the cluster?`,
    "The node finishes or hands over its tasks, leaves the cluster, and exits.",
    "Remove node",
    () => command(name, "leave", `${name} is leaving the cluster`),
    name,
  );

// The last sample from each node, since a node that is down reports nothing.
const last = new Map();
on("sample", ({ nodes, at }) => {
  for (const [name, node] of Object.entries(nodes)) if (node) last.set(name, { ...node, at });
});

function gone(m) {
  const taken = live.cluster.takeovers.filter((t) =>
      t.from === m.name && Date.parse(t.at) > Date.parse(m.since) - 60000
    ),
    was = last.get(m.name);
  return [
    facts([["Status", state(m)], ["Status changed", time(m.since)], ["HTTP address", h("code", m.http)], [
      "Last known tasks",
      was && `${number(was.open)} unfinished, ${running(was)} running`,
    ], ["Since startup", was && `${number(was.done)} completed, ${number(was.failed)} failed`]]),
    taken.length > 0 &&
    table(
      ["New owner", "Recovered", "Interrupted", "Unfinished"],
      taken.map((t) => [to(["nodes", t.to], t.to), ...[t.recovered, t.was_running, t.left].map(number)]),
      "Failovers",
    ),
  ];
}

function details(m, worker) {
  const { ledgers, takeovers } = live.cluster, before = takeovers.findLast((t) => t.from === m.name);
  if (["dead", "left"].includes(m.state)) return gone(m);
  return [
    facts([
      ["Status", state(m)],
      ["Status changed", time(m.since)],
      ["HTTP address", h("code", m.http)],
      ["Peer address", h("code", m.peer)],
      ["Tasks", `${number(m.load.open)} unfinished, ${number(m.load.ready)} ready`],
      [
        "Since startup",
        `${number(m.completed)} completed, ${number(m.failed)} failed, ${number(m.stolen)} stolen from other nodes`,
      ],
      ["Last failover", before && [`${before.to} took over ${plural(before.recovered, "task")} `, time(before.at)]],
      ["Replicates to", list(ledgers.filter((l) => l.primary === m.name).flatMap((l) => l.backups))],
      ["Holds replicas for", list(ledgers.filter((l) => l.backups.includes(m.name)).map((l) => l.primary))],
      ["Journal size", m.disk && `${bytes(m.disk.journal_bytes)}${m.disk.full ? " (disk full)" : ""}`],
      ["Slowest disk sync", m.disk && seconds(m.disk.worst_sync_seconds)],
      ["Max event loop lag", m.turns && seconds(m.turns.longest_seconds)],
    ]),
    worker?.reachable && dim(`Built-in task types: ${worker.task_types.join(", ")}`),
    worker?.reachable &&
    table(
      ["Slot", "Task", "Queue", "Owner", "Duration"],
      worker.slots.map((
        s,
        i,
      ) => [
        i + 1,
        s.busy ? to(["tasks", s.task_id], s.task_type) : dim("Idle"),
        s.queue && label(s.queue),
        s.owner,
        s.since && lasted(s.since),
      ]),
      "Slots",
    ),
  ];
}

function panel(name) {
  const tools = h("div.tools.needs-admin"), body = h("div.body");
  const renew = repeat(1000, async (ask) => {
    const workers = await ask("/api/workers").catch(() => null), m = live.cluster?.members.find((m) => m.name === name);
    if (!m) return;
    show(
      tools,
      ["alive", "suspect"].includes(m.state) &&
        [button("Drain", () => drain(name)), button("Remove from cluster", () => leave(name))],
    );
    show(body, details(m, workers?.nodes.find((n) => n.node === name)));
  });
  on("cluster", renew);
  return h("aside.card.panel", { "aria-label": `Node ${name}` }, head(name), tools, body);
}

function nodes(main, route, app) {
  const summary = h("p.second"),
    losses = h("div"),
    sample = (m, f) => live.sample?.nodes[m.name] ? f(live.sample.nodes[m.name]) : "–";
  async function read(ask) {
    const { members: all, losses: lost, view: { voters, copies } } = live.cluster ?? await ask("/api/cluster");
    show(
      summary,
      `Quorum: ${Math.floor(voters.length / 2) + 1} of ${
        plural(voters.length, "voting node")
      }. Replicas per task: ${copies}.`,
    );
    show(
      losses,
      lost.map((l) =>
        h(
          "p.alarm",
          `Lost ${
            l.tasks === null ? "an unknown number of tasks" : plural(l.tasks, "task")
          } owned by ${l.primary}, because no replica remained.`,
        )
      ),
    );
    return all.filter((m) => m.state !== "absent");
  }
  const members = listed(app, {
    page: "nodes",
    noun: "node",
    head: [h("header", h("h1", "Nodes"), summary), losses],
    source: whole(read),
    panel,
    columns: [
      col("main", "Node", (m) => to(["nodes", m.name], label(m.name))),
      col("", "Status", state),
      col("less", "Voting", (m) => m.voter ? "Yes" : "No"),
      col("num less", "Journal size", (m) => bytes(m.disk?.journal_bytes)),
      col("num less", "Completed", (m) => sample(m, (n) => number(n.done))),
      col("num", "Busy slots", (m) => sample(m, (n) => `${running(n)} of ${n.slots}`), "Busy slots"),
      col("num", "Unfinished tasks", (m) => sample(m, (n) => number(n.open)), "Unfinished"),
    ],
  });
  const diagram = h("div.scene", replicas(), activity());
  main.append(diagram, members.element);
  on("cluster", members.renew);
  return (to) => {
    // The diagram would push the panel of a selected node out of view.
    diagram.hidden = to.path.length > 0;
    return !to.query.has("missing") && members.update(to);
  };
}

const ledgers = (title, items) =>
  items.length > 0 &&
  h(
    "section",
    h("h2", title),
    table(
      ["Original owner", "Replicas on", "Reachable replicas"],
      items.map((l) => [l.founder, list(l.replicas), list(l.living)]),
      title,
    ),
  );

async function recovery(place) {
  const r = await get("/api/cluster/recovery"),
    names = r.missing_voters.map((v) => v.name),
    missing = names.join(" and "),
    lost = r.lost_ledgers.length > 0;
  const recover = () =>
    sure(
      "Recover without the missing nodes?",
      `Continue only if ${missing || "the missing nodes"} will never return. ${
        lost ? "Tasks that have no reachable replica will be lost." : "Every task has a reachable replica."
      }`,
      "Recover cluster",
      async () => {
        await send("POST", "/api/cluster/recover", null, r.needed ? null : { give_up: true });
        toast("Cluster recovered");
      },
      live.cluster.name,
    );
  show(
    place,
    r.needed
      ? h(
        "p.alarm",
        `The cluster has lost quorum: it needs ${r.majority} of ${r.voters} voting nodes, and has ${
          r.voters - names.length
        }. Missing: ${missing}.`,
      )
      : h(
        "p",
        missing
          ? `Missing: ${missing}. The cluster still has quorum, so failover is automatic.`
          : "All voting nodes are reachable.",
      ),
    names.length > 0 &&
      h(
        "p",
        "Restart the missing nodes with their original data directories. The cluster then resumes without data loss.",
      ),
    ledgers("Tasks that recovery would lose", r.lost_ledgers),
    ledgers("Tasks that recovery would keep", r.kept_ledgers),
    (r.needed || lost) && h("p", button("Recover without the missing nodes…", recover, "danger needs-admin")),
  );
}

export default {
  name: "nodes",
  title: "Nodes",
  key: "c",
  open(main, route, app) {
    if (!route.query.has("missing")) return nodes(main, route, app);
    const place = h("div.body.recovery");
    main.append(h("section.card", h("header", h("h1", "Cluster recovery")), place));
    repeat(3000, () => recovery(place), (error) => show(place, problem(error)));
    return (to) => to.query.has("missing");
  },
};
