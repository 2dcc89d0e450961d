// The Nodes view: replicas and failovers, the list of members, and recovery after a loss of quorum.

import {
  button,
  cardHeader,
  clientPagedSource,
  column,
  confirmDialog,
  createList,
  definitionList,
  errorBox,
  formatBytes,
  formatDuration,
  formatElapsed,
  formatNumber,
  get,
  h,
  live,
  mutedText,
  nameLabel,
  on,
  plural,
  poll,
  queueName,
  relativeTime,
  render,
  routeLink,
  runningCount,
  send,
  simpleTable,
  toast,
} from "./common.js";
import { activityCard } from "./activity.js";
import { replicaDiagram } from "./replicas.js";

const stateLabels = {
  alive: "Alive",
  suspect: "Not responding",
  dead: "Down",
  left: "Left",
  joining: "Joining",
  absent: "Absent",
};
const lamps = { alive: "completed", suspect: "pending", dead: "failed" };
const nameList = (names) =>
  names.length ? [...new Set(names)].map((name, i) => [i > 0 && ", ", nameLabel(name)]) : "None";
const memberStatus = (m) =>
  m.impaired && m.state === "alive"
    ? h("span.state", h("i.lamp.failed"), "Impaired")
    : h("span.state", h(`i.lamp.${lamps[m.state]}`), m.load?.draining ? "Draining" : stateLabels[m.state] ?? m.state);

async function sendNodeCommand(name, command, confirmation) {
  await send("POST", ["nodes", name, command]);
  toast(confirmation);
}

const confirmDrain = (name) =>
  confirmDialog(
    `Drain ${name}?`,
    "The node finishes or hands over its tasks, and accepts no new work until it is restarted.",
    "Drain",
    () => sendNodeCommand(name, "drain", `Draining ${name}`),
  );
const confirmRemoval = (name) =>
  confirmDialog(
    `Remove ${name} from the cluster?`,
    "The node finishes or hands over its tasks, leaves the cluster, and exits.",
    "Remove node",
    () => sendNodeCommand(name, "leave", `${name} is leaving the cluster`),
    name,
  );

// The last sample from each node, since a node that is down reports nothing.
const lastSamples = new Map();
on("sample", ({ nodes, at }) => {
  for (const [name, node] of Object.entries(nodes)) if (node) lastSamples.set(name, { ...node, at });
});

function downNodeDetails(m) {
  const failovers = live.cluster["takeovers"].filter((t) =>
      t.from === m.name && Date.parse(t.at) > Date.parse(m.since) - 60000
    ),
    lastSample = lastSamples.get(m.name);
  return [
    definitionList([["Status", memberStatus(m)], ["Status changed", relativeTime(m.since)], [
      "HTTP address",
      h("code", m.http),
    ], [
      "Last known tasks",
      lastSample && `${formatNumber(lastSample.open)} unfinished, ${runningCount(lastSample)} running`,
    ], [
      "Owned since startup",
      lastSample && `${formatNumber(lastSample.done)} completed, ${formatNumber(lastSample.failed)} failed`,
    ]]),
    failovers.length > 0 &&
    simpleTable(
      ["New owner", "Recovered", "Interrupted", "Unfinished"],
      failovers.map((
        t,
      ) => [routeLink(["nodes", t.to], t.to), ...[t.recovered, t.was_running, t.left].map(formatNumber)]),
      "Failovers",
    ),
  ];
}

function nodeDetails(m, worker) {
  const { ledgers, "takeovers": failovers } = live.cluster, lastFailover = failovers.findLast((t) => t.from === m.name);
  if (["dead", "left"].includes(m.state)) return downNodeDetails(m);
  return [
    definitionList([
      ["Status", memberStatus(m)],
      ["Status changed", relativeTime(m.since)],
      ["HTTP address", h("code", m.http)],
      ["Peer address", h("code", m.peer)],
      ["Tasks", `${formatNumber(m.load.open)} unfinished, ${formatNumber(m.load.ready)} ready`],
      [
        "Ran since startup",
        `${formatNumber(m.ran)} completed in its slots, ${formatNumber(m.stolen)} stolen from other nodes`,
      ],
      ["Owned since startup", `${formatNumber(m.completed)} completed, ${formatNumber(m.failed)} failed`],
      [
        "Last failover",
        lastFailover &&
        [`${lastFailover.to} took over ${plural(lastFailover.recovered, "task")} `, relativeTime(lastFailover.at)],
      ],
      ["Replicates to", nameList(ledgers.filter((l) => l.primary === m.name).flatMap((l) => l.backups))],
      ["Holds replicas for", nameList(ledgers.filter((l) => l.backups.includes(m.name)).map((l) => l.primary))],
      ["Journal size", m.disk && `${formatBytes(m.disk.journal_bytes)}${m.disk.full ? " (disk full)" : ""}`],
      ["Slowest disk sync", m.disk && formatDuration(m.disk.worst_sync_seconds)],
      ["Max event loop lag", m.turns && formatDuration(m.turns.longest_seconds)],
    ]),
    worker?.reachable && mutedText(`Built-in task types: ${worker.task_types.join(", ")}`),
    worker?.reachable &&
    simpleTable(
      ["Slot", "Task", "Queue", "Owner", "Duration"],
      worker.slots.map((
        s,
        i,
      ) => [
        i + 1,
        s.busy ? routeLink(["tasks", s.task_id], s.task_type) : mutedText("Idle"),
        s.queue && nameLabel(queueName(s.queue)),
        s.owner,
        s.since && formatElapsed(s.since),
      ]),
      "Slots",
    ),
  ];
}

function nodePanel(name) {
  const tools = h("div.tools.needs-admin"), body = h("div.body");
  const refresh = poll(1000, async (fetchJSON) => {
    const workers = await fetchJSON("/api/workers").catch(() => null),
      m = live.cluster?.members.find((m) => m.name === name);
    if (!m) return;
    render(
      tools,
      ["alive", "suspect"].includes(m.state) &&
        [button("Drain", () => confirmDrain(name)), button("Remove from cluster", () => confirmRemoval(name))],
    );
    render(body, nodeDetails(m, workers?.nodes.find((n) => n.node === name)));
  });
  on("cluster", refresh);
  return h("aside.card.panel", { "aria-label": `Node ${name}` }, cardHeader(name), tools, body);
}

function openNodeList(main, app) {
  const summary = h("p.second"),
    losses = h("div"),
    sample = (m, f) => live.sample?.nodes[m.name] ? f(live.sample.nodes[m.name]) : "–";
  async function read(fetchJSON) {
    const { members: all, losses: lost, zones, view: { voters, copies } } = live.cluster ??
      await fetchJSON("/api/cluster");
    render(
      summary,
      `Quorum: ${Math.floor(voters.length / 2) + 1} of ${
        plural(voters.length, "voting node")
      }. Replicas per task: ${copies}.`,
      zones &&
        (zones.survives_zone_loss
          ? " The loss of any one zone is survivable."
          : ` The loss of a zone may not be survivable: ${zones.risks.join("; ")}.`),
    );
    render(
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
  const members = createList(app, {
    page: "nodes",
    noun: "node",
    head: [h("header", h("h1", "Nodes"), summary), losses],
    source: clientPagedSource(read),
    panel: nodePanel,
    columns: [
      column(
        "main",
        "Node",
        (m) => [routeLink(["nodes", m.name], nameLabel(m.name)), m.zone && [" ", mutedText(m.zone)]],
      ),
      column("", "Status", memberStatus),
      column("less", "Voting", (m) => m.voter ? "Yes" : "No"),
      column("num less", "Journal size", (m) => formatBytes(m.disk?.journal_bytes)),
      column(
        "num",
        "Ran",
        (m) => h("span", { title: "Tasks completed in this node's slots since it started" }, formatNumber(m.ran)),
        "Ran",
      ),
      column("num", "Busy slots", (m) => sample(m, (n) => `${runningCount(n)} of ${n.slots}`), "Busy slots"),
      column("num", "Unfinished tasks", (m) => sample(m, (n) => formatNumber(n.open)), "Unfinished"),
    ],
  });
  const diagram = h("div.scene", replicaDiagram(), activityCard());
  main.append(diagram, members.element);
  on("cluster", members.refresh);
  return (to) => {
    // The diagram would push the panel of a selected node out of view.
    diagram.hidden = to.path.length > 0;
    return !to.query.has("missing") && members.update(to);
  };
}

const ledgerTable = (title, items) =>
  items.length > 0 &&
  h(
    "section",
    h("h2", title),
    simpleTable(
      ["Original owner", "Replicas on", "Reachable replicas"],
      items.map((l) => [l.founder, nameList(l.replicas), nameList(l.living)]),
      title,
    ),
  );

async function renderRecovery(container) {
  const r = await get("/api/cluster/recovery"),
    names = r.missing_voters.map((v) => v.name),
    missing = names.join(" and "),
    waiting = r.waiting_ledgers ?? [],
    lost = r.lost_ledgers.length + waiting.length > 0;
  const recover = () =>
    confirmDialog(
      "Recover without the missing nodes?",
      `Continue only if ${missing || "the missing nodes"} will never return. ${
        lost ? "Tasks and changes that exist only on those nodes will be lost." : "Every task has a reachable replica."
      }`,
      "Recover cluster",
      async () => {
        await send("POST", "/api/cluster/recover", null, r.needed ? null : { give_up: true });
        toast("Cluster recovered");
      },
      live.cluster.name,
    );
  render(
    container,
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
    ledgerTable("Tasks that recovery would lose", r.lost_ledgers),
    ledgerTable("Tasks that wait for an absent replica", waiting),
    ledgerTable("Tasks that recovery would keep", r.kept_ledgers),
    (r.needed || lost) && h("p", button("Recover without the missing nodes…", recover, "danger needs-admin")),
  );
}

export default {
  name: "nodes",
  title: "Nodes",
  key: "c",
  open(main, route, app) {
    if (!route.query.has("missing")) return openNodeList(main, app);
    const container = h("div.body.recovery");
    main.append(h("section.card", h("header", h("h1", "Cluster recovery")), container));
    poll(3000, () => renderRecovery(container), (error) => render(container, errorBox(error)));
    return (to) => to.query.has("missing");
  },
};
