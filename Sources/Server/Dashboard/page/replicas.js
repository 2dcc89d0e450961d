// The replica diagram: one row per node, with its slots, the tasks it owns and the replicas it holds for other nodes.

import { h, live, minute, now, number, on, plural, running, seconds, show, to } from "./kit.js";
import { AGREED, calm, OWNED, SAFE, scene, SILENT } from "./failover.js";

const short = (name) => name.match(/\d+$/)?.[0] ?? name.slice(0, 2);
const hide = { "aria-hidden": "true" };

// The ledgers of a sample, held back to where the stories are: the picture is slower than the cluster.
function ledgers(sample, stories) {
  const shown = new Map(sample.ledgers.map((l) => [l.id, l]));
  for (const { node, before, takeovers, shown: phase } of stories) {
    for (const old of before.ledgers) {
      const own = old.primary === node,
        l = shown.get(old.id) ?? { ...old, open: 0 },
        to = own ? takeovers.get(old.id)?.to ?? l.primary : l.primary;
      if (!own && !old.backups.includes(node)) continue;
      if (phase < OWNED) shown.set(old.id, own ? old : { ...l, backups: old.backups });
      else {shown.set(old.id, {
          ...l,
          primary: to,
          was: own && node,
          backups: l.backups.filter((b) => b !== node && b !== to && (phase >= SAFE || old.backups.includes(b))),
        });}
    }
  }
  return [...shown.values()];
}

// What is on the disk of a node, one row for each node whose tasks they are. A row keeps its place and its element when the
// copy becomes the node's own: it wakes up where it is.
function disk(name, all, story) {
  const rows = new Map();
  const add = (of, kind, open, words) =>
    rows.set(of, { of, kind, words, open: (rows.get(of)?.open ?? 0) + (open ?? 0) });
  for (const { primary, backups, was, open } of all) {
    if (primary === name) add(was || name, was ? "own woke" : "own", open, was ? `taken over from ${was}` : "owned");
    else if (backups.includes(name)) {
      add(was || primary, "copy", open, `${was ? "newly " : ""}replicated from ${primary}`);
    }
  }
  if (story?.shown >= OWNED) {
    const to = [...new Set([...story.takeovers.values()].map((t) => t.to))].join(" and ");
    for (const l of story.before.ledgers) if (l.primary === name) add(name, "ghost", l.open, `moved to ${to}`);
  }
  return [...rows.values()].filter((r) => r.open || !/woke|ghost/.test(r.kind)).sort((a, b) =>
    (b.of === name) - (a.of === name) || a.of.localeCompare(b.of)
  );
}

const words = {
  alive: "Alive",
  still: "Not starting tasks",
  silent: "Not responding",
  gone: "Down",
  draining: "Draining",
};

function lanes({ sample, stories, again }) {
  const all = ledgers(sample, stories);
  return live.cluster.members.filter((m) => !["left", "absent"].includes(m.state)).map((member) => {
    const { name } = member, story = stories.find((s) => s.node === name), phase = story?.shown ?? 0;
    const node = (story && phase < AGREED ? story.before : sample).nodes[name],
      dead = !again && !story && member.state === "dead";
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
      disk: disk(name, all, story),
      flows: again ? [] : live.rates.flows,
    };
  }).sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

function lane({ name, member, state, node, disk, flows }, scale) {
  const since = state === "gone" && member.state === "dead" &&
    ` for ${seconds(Math.max(0, Math.floor((now() - Date.parse(member.since)) / 1000)))}`;
  const count = node?.slots ?? member.slots ?? 0,
    owners = Object.entries(node?.running ?? {}).sort(([a], [b]) => (b === name) - (a === name)),
    many = count > 16;
  const tasks = owners.flatMap(([owner, n]) => Array(Math.min(n, 16)).fill(owner)),
    others = owners.filter(([owner]) => owner !== name).map(([owner, n]) => `, ${n} stolen from ${owner}`);
  const given = flows.filter((f) => f.to === name && f.from !== name && f.rate >= 0.5).sort((a, b) => b.rate - a.rate)
    .slice(0, 2);
  return h(
    `div.lane.${state}`,
    { key: name, role: "row" },
    h(
      "div.who",
      { role: "rowheader" },
      to(["nodes", name], name),
      h(
        "div.how",
        h("i.lamp", hide),
        h("span", words[state], since),
        h("span.place", !since && member.http.replace(/^.*:/, ":")),
      ),
    ),
    h(
      "div",
      { role: "cell" },
      h("span.hidden", node ? [`${running(node)} of ${plural(count, "slot")} busy`, others] : "Slot usage unknown"),
      h(
        many ? "div.squares.many" : "div.squares",
        { ...hide, style: many ? { "--busy": `${node ? running(node) / count * 100 : 0}%` } : {} },
        !many &&
          Array.from(
            { length: count },
            (_, i) => h(`i.slot.${tasks[i] ? "busy" : "free"}`, tasks[i] && tasks[i] !== name && short(tasks[i])),
          ),
      ),
      h("div.flow", given.map((f) => `+${number(f.rate)}/s from ${f.from}`).join(", ")),
    ),
    h(
      "div.ledgers",
      { role: "cell" },
      disk.map((r) =>
        h(
          "div",
          { key: r.of, class: `ledger ${r.kind}` },
          r.open > 0 && h("i.bar", { ...hide, style: { "--part": r.open / scale } }),
          h("span.label", h("b", r.kind !== "ghost" && number(r.open)), " ", h("span", r.words)),
        )
      ),
    ),
  );
}

// One length for all bars: it grows at once, and shrinks only when little of it is used.
function measure(items, scale) {
  const most = Math.max(10, ...items.flatMap((i) => i.disk.map((d) => d.open))),
    power = 10 ** Math.floor(Math.log10(most));
  return most <= scale && most > scale / 5
    ? scale
    : [1, 1.5, 2, 3, 4, 5, 6, 8, 10].map((n) => n * power).find((n) => n >= most);
}

// Of more than 40 nodes, those with trouble and the ten with most tasks are shown.
function chosen(items) {
  const busy = items.length > 40
    ? items.toSorted((a, b) => (b.node?.open ?? 0) - (a.node?.open ?? 0)).slice(0, 10)
    : items;
  return items.filter((i) => busy.includes(i) || i.state !== "alive");
}

export function replicas() {
  const body = h("div.lanes", { role: "rowgroup" }),
    flight = h("div.flight", hide),
    title = h("span"),
    rest = h("span");
  const sign = (kind, mark, words) => h("span", h(`i.${kind}`, hide, mark), words);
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
      sign("slot.busy", "", "Busy slot"),
      sign("slot.busy", "2", "Running a task stolen from node 2"),
      sign("bar.own", "", "Owned tasks"),
      sign("bar", "", "Replicas of other nodes' tasks"),
      rest,
    ),
  );
  let scale = 10;
  function draw() {
    if (!live.sample || !live.cluster) return;
    const now = scene(), all = lanes(now), items = chosen(all);
    scale = measure(items, scale);
    show(
      title,
      now.again ? `Unfinished tasks on disk (replay of ${minute(now.sample.at)})` : "Unfinished tasks on disk",
    );
    show(rest, all.length > items.length && `${plural(all.length - items.length, "healthy node")} not shown`);
    element.classList.toggle("compact", items.length > 12);
    show(body, items.map((item) => lane(item, scale)));
  }
  on("change", draw);
  on("story", draw);
  on("sample", (event) => {
    if (!scene().again) dots(body, flight, event);
  });
  draw();
  return element;
}

let before = new Map();

// Dots go from the owner of tasks to the node that runs them: one for each pair and sample, 12 a second in all.
function dots(body, layer, { flows }) {
  const last = before,
    base = layer.getBoundingClientRect(),
    lane = (name) => [...body.children].find((l) => l.key === name);
  before = new Map(flows.map(([from, to, n]) => [`${from}>${to}`, n]));
  if (calm.matches || live.paused || document.hidden) return;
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
