// The replica diagram: one row per node, with its slots, the tasks it owns and the replicas it holds for other nodes.

import {
  formatDuration,
  formatNumber,
  formatTime,
  h,
  live,
  now,
  on,
  plural,
  render,
  routeLink,
  runningCount,
} from "./common.js";
import { AGREED, currentScene, OWNED, reducedMotion, SAFE, SILENT } from "./failover.js";

const shortName = (name) => name.match(/\d+$/)?.[0] ?? name.slice(0, 2);
const ariaHidden = { "aria-hidden": "true" };

// Returns the sample's ledgers as of each incident's animation phase, which lags behind the cluster.
function animatedLedgers(sample, incidents) {
  const shown = new Map(sample.ledgers.map((l) => [l.id, l]));
  for (const { node, before, ledgerFailovers, shown: phase } of incidents) {
    for (const old of before.ledgers) {
      const own = old.primary === node,
        l = shown.get(old.id) ?? { ...old, open: 0 },
        to = own ? ledgerFailovers.get(old.id)?.to ?? l.primary : l.primary;
      if (!own && !old.backups.includes(node)) continue;
      if (phase < OWNED) shown.set(old.id, own ? old : { ...l, backups: old.backups });
      else {shown.set(old.id, {
          ...l,
          primary: to,
          formerOwner: own && node,
          backups: l.backups.filter((b) => b !== node && b !== to && (phase >= SAFE || old.backups.includes(b))),
        });}
    }
  }
  return [...shown.values()];
}

// Returns the tasks on a node's disk, with one row per original owner. When a replica is promoted, its row keeps its
// position and its element, so that the change is animated in place.
function diskRows(name, all, incident) {
  const rows = new Map();
  const add = (owner, kind, open, text) =>
    rows.set(owner, { owner, kind, text, open: (rows.get(owner)?.open ?? 0) + (open ?? 0) });
  for (const { primary, backups, formerOwner, open } of all) {
    if (primary === name) {
      add(
        formerOwner || name,
        formerOwner ? "own promoted" : "own",
        open,
        formerOwner ? `taken over from ${formerOwner}` : "owned",
      );
    } else if (backups.includes(name)) {
      add(formerOwner || primary, "copy", open, `${formerOwner ? "newly " : ""}replicated from ${primary}`);
    }
  }
  if (incident?.shown >= OWNED) {
    const to = [...new Set([...incident.ledgerFailovers.values()].map((t) => t.to))].join(" and ");
    for (const l of incident.before.ledgers) if (l.primary === name) add(name, "ghost", l.open, `moved to ${to}`);
  }
  return [...rows.values()].filter((r) => r.open || !/promoted|ghost/.test(r.kind)).sort((a, b) =>
    (b.owner === name) - (a.owner === name) || a.owner.localeCompare(b.owner)
  );
}

const stateLabels = {
  alive: "Alive",
  still: "Not starting tasks",
  silent: "Not responding",
  gone: "Down",
  draining: "Draining",
};

function laneModels({ sample, incidents, isReplay }) {
  const all = animatedLedgers(sample, incidents);
  return live.cluster.members.filter((m) => !["left", "absent"].includes(m.state)).map((member) => {
    const { name } = member, incident = incidents.find((s) => s.node === name), phase = incident?.shown ?? 0;
    const node = (incident && phase < AGREED ? incident.before : sample).nodes[name],
      dead = !isReplay && !incident && member.state === "dead";
    const state = dead || phase >= AGREED
      ? "gone"
      : phase === SILENT || !node
      ? "silent"
      : member.may_start === false
      ? "still"
      : node.draining
      ? "draining"
      : "alive";
    return {
      name,
      member,
      state,
      node: state === "gone" ? null : node,
      disk: diskRows(name, all, incident),
      flows: isReplay ? [] : live.rates.flows,
    };
  }).sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

function laneRow({ name, member, state, node, disk, flows }, scale) {
  const since = state === "gone" && member.state === "dead" &&
    ` for ${formatDuration(Math.max(0, Math.floor((now() - Date.parse(member.since)) / 1000)))}`;
  const count = node?.slots ?? member.slots ?? 0,
    owners = Object.entries(node?.running ?? {}).sort(([a], [b]) => (b === name) - (a === name)),
    many = count > 16;
  const tasks = owners.flatMap(([owner, n]) => Array(Math.min(n, 16)).fill(owner)),
    others = owners.filter(([owner]) => owner !== name).map(([owner, n]) => `, ${n} stolen from ${owner}`);
  const inflows = flows.filter((f) => f.to === name && f.from !== name && f.rate >= 0.5).sort((a, b) => b.rate - a.rate)
    .slice(0, 2);
  return h(
    `div.lane.${state}`,
    { key: name, role: "row" },
    h(
      "div.node-name",
      { role: "rowheader" },
      routeLink(["nodes", name], name),
      h(
        "div.node-status",
        h("i.lamp", ariaHidden),
        h("span", stateLabels[state], since),
        h("span.place", !since && member.http.replace(/^.*:/, ":")),
      ),
    ),
    h(
      "div",
      { role: "cell" },
      h(
        "span.hidden",
        node ? [`${runningCount(node)} of ${plural(count, "slot")} busy`, others] : "Slot usage unknown",
      ),
      h(
        many ? "div.squares.many" : "div.squares",
        { ...ariaHidden, style: many ? { "--busy": `${node ? runningCount(node) / count * 100 : 0}%` } : {} },
        !many &&
          Array.from(
            { length: count },
            (_, i) => h(`i.slot.${tasks[i] ? "busy" : "free"}`, tasks[i] && tasks[i] !== name && shortName(tasks[i])),
          ),
      ),
      h("div.flow", inflows.map((f) => `+${formatNumber(f.rate)}/s from ${f.from}`).join(", ")),
    ),
    h(
      "div.ledgers",
      { role: "cell" },
      disk.map((r) =>
        h(
          "div",
          { key: r.owner, class: `ledger ${r.kind}` },
          r.open > 0 && h("i.bar", { ...ariaHidden, style: { "--part": r.open / scale } }),
          h("span.label", h("b", r.kind !== "ghost" && formatNumber(r.open)), " ", h("span", r.text)),
        )
      ),
    ),
  );
}

// Returns the common scale of all bars. It grows immediately, and shrinks only when less than a fifth of it is used.
function barScale(items, scale) {
  const max = Math.max(10, ...items.flatMap((i) => i.disk.map((d) => d.open))),
    power = 10 ** Math.floor(Math.log10(max));
  return max <= scale && max > scale / 5
    ? scale
    : [1, 1.5, 2, 3, 4, 5, 6, 8, 10].map((n) => n * power).find((n) => n >= max);
}

// With more than 40 nodes, shows only the unhealthy nodes and the ten with the most tasks.
function visibleLanes(items) {
  const busy = items.length > 40
    ? items.toSorted((a, b) => (b.node?.open ?? 0) - (a.node?.open ?? 0)).slice(0, 10)
    : items;
  return items.filter((i) => busy.includes(i) || i.state !== "alive");
}

export function replicaDiagram() {
  const body = h("div.lanes", { role: "rowgroup" }),
    flight = h("div.flight", ariaHidden),
    title = h("span"),
    rest = h("span");
  const legendItem = (kind, mark, text) => h("span", h(`i.${kind}`, ariaHidden, mark), text);
  const element = h(
    "section.card.stage",
    h(
      "div",
      { role: "table", "aria-label": "Slots and replicas" },
      h(
        "div.lane.heads",
        { role: "row" },
        ["Node", "Slots", title].map((t) => h("div", { role: "columnheader" }, t)),
      ),
      body,
    ),
    flight,
    h(
      "p.legend",
      legendItem("slot.busy", "", "Busy slot"),
      legendItem("slot.busy", "2", "Running a task stolen from node 2"),
      legendItem("bar.own", "", "Owned tasks"),
      legendItem("bar", "", "Replicas of other nodes' tasks"),
      rest,
    ),
  );
  let scale = 10;
  function draw() {
    if (!live.sample || !live.cluster) return;
    const scene = currentScene(), all = laneModels(scene), items = visibleLanes(all);
    scale = barScale(items, scale);
    render(
      title,
      scene.isReplay
        ? `Unfinished tasks on disk (replay of ${formatTime(scene.sample.at)})`
        : "Unfinished tasks on disk",
    );
    render(rest, all.length > items.length && `${plural(all.length - items.length, "healthy node")} not shown`);
    element.classList.toggle("compact", items.length > 12);
    render(body, items.map((item) => laneRow(item, scale)));
  }
  on("change", draw);
  on("incident", draw);
  on("sample", (event) => {
    if (!currentScene().isReplay) animateFlows(body, flight, event);
  });
  draw();
  return element;
}

let previousFlows = new Map();

// Animates dots from the owner of tasks to the node that runs them: one per pair of nodes and sample, and at most 12
// per second.
function animateFlows(body, layer, { flows }) {
  const last = previousFlows,
    base = layer.getBoundingClientRect(),
    lane = (name) => [...body.children].find((l) => l.key === name);
  previousFlows = new Map(flows.map(([from, to, n]) => [`${from}>${to}`, n]));
  if (reducedMotion.matches || live.paused || document.hidden) return;
  for (
    const [from, to] of flows.filter(([from, to, n]) =>
      from !== to && n > last.get(`${from}>${to}`) && lane(from) && lane(to)
    ).slice(0, 3)
  ) {
    const a = lane(from).lastChild.getBoundingClientRect(),
      b = lane(to).querySelector(".squares").getBoundingClientRect(),
      dot = h("i");
    const x = a.left - base.left,
      y = a.top - base.top + 11,
      u = b.right - base.left + 4,
      v = (b.top + b.bottom) / 2 - base.top,
      middle = (x + u) / 2;
    dot.style.setProperty("offset-path", `path("M${x} ${y}C${middle - 12} ${y} ${middle + 12} ${v} ${u} ${v}")`);
    layer.append(dot);
    dot.animate({ offsetDistance: ["0%", "100%"], opacity: [0, 1, 1, 0.2] }, { duration: 600, easing: "ease-in-out" })
      .onfinish = () => dot.remove();
  }
}
