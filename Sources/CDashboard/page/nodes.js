// The nodes: who they are, what their slots run, what their disks keep; and what to do without a majority.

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

const words = {
  alive: "alive",
  suspect: "does not answer",
  dead: "gone",
  left: "has left",
  joining: "joins",
  absent: "absent",
};
const lamps = { alive: "completed", suspect: "pending", dead: "failed" };
const list = (names) => [...new Set(names)].join(", ") || "nobody";
const state = (m) =>
  h("span.state", h(`i.lamp.${lamps[m.state]}`), m.load?.draining ? "takes no new work" : words[m.state] ?? m.state);

async function tell(name, verb, words) {
  await send("POST", ["nodes", name, verb]);
  toast(`${name} ${words}`);
}

const drain = (name) =>
  sure(
    `Drain ${name}`,
    "It takes no new work until it is started again, and finishes or hands over what it has.",
    "Drain",
    () => tell(name, "drain", "takes no new work"),
  );
const leave = (name) =>
  sure(
    `Let ${name} leave`,
    "It finishes or hands over what it has, then its process ends.",
    "Let it leave",
    () => tell(name, "leave", "hands over its tasks, and leaves"),
    name,
  );

// What this page last knew of each node: one that is gone tells nothing any more.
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
    facts([["State", [state(m), " since ", time(m.since)]], ["For clients", h("code", m.http)], [
      "It last had",
      was && `${number(was.open)} open, ${running(was)} running`,
    ], ["Since its start", was && `${number(was.done)} done, ${number(was.failed)} failed`]]),
    taken.length > 0 &&
    table(
      ["Its tasks are at", "Taken over", "Were running", "Still open"],
      taken.map((t) => [to(["nodes", t.to], t.to), ...[t.recovered, t.was_running, t.left].map(number)]),
    ),
  ];
}

function details(m, worker) {
  const { ledgers, takeovers } = live.cluster, before = takeovers.findLast((t) => t.from === m.name);
  if (["dead", "left"].includes(m.state)) return gone(m);
  return [
    facts([
      ["State", [state(m), " since ", time(m.since)]],
      ["For clients", h("code", m.http)],
      ["For nodes", h("code", m.peer)],
      ["Tasks", `${number(m.load.open)} open, ${number(m.load.ready)} of them ready`],
      [
        "Since its start",
        `${number(m.completed)} done, ${number(m.failed)} failed, ${number(m.stolen)} taken from others`,
      ],
      ["Is back", before && [`${before.to} took over its ${plural(before.recovered, "task")} `, time(before.at)]],
      ["Its copies are at", list(ledgers.filter((l) => l.primary === m.name).flatMap((l) => l.backups))],
      ["It keeps copies of", list(ledgers.filter((l) => l.backups.includes(m.name)).map((l) => l.primary))],
      [
        "Journal",
        m.disk &&
        `${bytes(m.disk.journal_bytes)}${m.disk.full ? ", and the disk is full" : ""}; the slowest sync took ${
          seconds(m.disk.worst_sync_seconds)
        }`,
      ],
      ["Loop", m.turns && `late by up to ${seconds(m.turns.longest_seconds)}`],
    ]),
    worker?.reachable && dim(`Runs ${worker.task_types.join(", ")}`),
    worker?.reachable &&
    table(
      ["Slot", "Runs", "Queue", "Owner", "For"],
      worker.slots.map((
        s,
        i,
      ) => [
        i + 1,
        s.busy ? to(["tasks", s.task_id], s.task_type) : dim("free"),
        s.queue && label(s.queue),
        s.owner,
        s.since && lasted(s.since),
      ]),
    ),
  ];
}

function panel(name) {
  const tools = h("span"), body = h("div.body");
  const renew = repeat(1000, async (ask) => {
    const workers = await ask("/api/workers").catch(() => null), m = live.cluster?.members.find((m) => m.name === name);
    if (!m) return;
    show(
      tools,
      ["alive", "suspect"].includes(m.state) &&
        [button("Drain", () => drain(name), "small"), " ", button("Let it leave", () => leave(name), "small")],
    );
    show(body, details(m, workers?.nodes.find((n) => n.node === name)));
  });
  on("cluster", renew);
  return h("aside.card.panel", { "aria-label": `Node ${name}` }, head(name, tools), body);
}

function nodes(main, route, app) {
  const summary = h("p.second"),
    losses = h("div"),
    sample = (m, f) => live.sample?.nodes[m.name] ? f(live.sample.nodes[m.name]) : "–";
  async function read(ask) {
    const { members: all, losses: lost, view: { voters, copies } } = live.cluster ?? await ask("/api/cluster");
    show(summary, `${voters.length} vote, ${Math.floor(voters.length / 2) + 1} suffice; ${copies} copies of each task`);
    show(
      losses,
      lost.map((l) =>
        h(
          "p.alarm",
          `${
            l.tasks === null ? "An unknown number of" : number(l.tasks)
          } tasks of ${l.primary} are lost: no disk with a copy is left`,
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
      col("", "State", state),
      col("less", "Votes", (m) => m.voter ? "yes" : "no"),
      col("num less", "Journal", (m) => bytes(m.disk?.journal_bytes)),
      col("num less", "Done", (m) => sample(m, (n) => number(n.done))),
      col("num", "Running", (m) => sample(m, (n) => `${running(n)} of ${n.slots}`), "runs"),
      col("num", "Open", (m) => sample(m, (n) => number(n.open)), "open"),
    ],
  });
  main.append(members.element);
  on("cluster", members.renew);
  return (to) => !to.query.has("missing") && members.update(to);
}

const ledgers = (title, items) =>
  items.length > 0 &&
  h(
    "section",
    h("h2", title),
    table(["Tasks of", "Copies are at", "There now"], items.map((l) => [l.founder, list(l.replicas), list(l.living)])),
  );

async function recovery(place) {
  const r = await get("/api/cluster/recovery"),
    names = r.missing_voters.map((v) => v.name),
    missing = names.join(" and "),
    lost = r.lost_ledgers.length > 0;
  const recover = () =>
    sure(
      "Go on without them",
      `Only if ${missing || "the missing nodes"} will not come back. ${
        lost ? "Tasks whose copies are all missing are given up." : "Every task has a copy here."
      }`,
      "Go on without them",
      async () => {
        await send("POST", "/api/cluster/recover", null, r.needed ? null : { give_up: true });
        toast("The cluster goes on");
      },
      live.cluster.name,
    );
  show(
    place,
    r.needed
      ? h(
        "p.alarm",
        `The cluster stands still: ${
          r.voters - names.length
        } of ${r.voters} voters are there, and ${r.majority} have to be. Missing: ${missing}.`,
      )
      : h(
        "p",
        missing
          ? `Missing: ${missing}. But a majority is there, so the cluster decides by itself.`
          : "Nobody is missing: there is nothing to do.",
      ),
    names.length > 0 &&
      h("p", "Start the missing nodes again, with the disks that they had: then all goes on, and nothing is lost."),
    ledgers("Would be given up", r.lost_ledgers),
    ledgers("Is kept", r.kept_ledgers),
    (r.needed || lost) && h("p", button("They will not come back …", recover, "danger")),
  );
}

export default {
  name: "nodes",
  title: "Nodes",
  key: "c",
  open(main, route, app) {
    if (!route.query.has("missing")) return nodes(main, route, app);
    const place = h("div.body.recovery");
    main.append(h("section.card", h("header", h("h1", "When nodes are missing")), place));
    repeat(3000, () => recovery(place), (error) => show(place, problem(error)));
    return (to) => to.query.has("missing");
  },
};
