// What the page knows of the cluster, made from the events of the stream.

import { clock, missing, now, sum } from "./format.js";
import { can, get, server, timings } from "./api.js";

// `at`: when the newest sample was taken, by the cluster's clock. `heard`: when anything came, by this browser's.
export const live = {
  members: [],
  cluster: null,
  sample: null,
  warnings: [],
  notices: [],
  at: null,
  heard: 0,
  paused: false,
  rates: { flows: [] },
};

let ends = [];

export const atEnd = (f) => {
  ends.push(f);
};

// Gives what `make` gives, and a function that ends what it has begun to listen to and to repeat.
export function life(make) {
  const outer = ends, mine = ends = [];
  try {
    return [make(), () => {
      for (const end of mine.splice(0)) end();
    }];
  } finally {
    ends = outer;
  }
}

const listeners = {};

// Names: those of the events, "change" (once a frame, after anything), "moved" (to another node), "pause", "age" (often),
// "acted" (somebody has done something here), "can" (this node offers other things), "route".
export function on(name, f) {
  (listeners[name] ??= new Set()).add(f);
  atEnd(() => listeners[name].delete(f));
}

export function emit(name, value) {
  for (const f of [...listeners[name] ?? []]) {
    try {
      f(value);
    } catch (error) {
      console.error(error);
    }
  }
}

// Runs `f(ask)` at once, after each action, and again after a rest: `ms`, or 20 times what the nodes worked, up to `most`. Not by itself
// while the page is hidden or paused. `ask` is `get`, but ends a turn that a newer one has overtaken.
// Gives a function that does it now; its `at` is when the oldest answer of the last whole turn was true.
export function repeat(ms, f, failed = () => {}, most = 4000) {
  let timer, turns = 0;
  async function turn(asked) {
    const mine = ++turns;
    let work = 0, at = performance.now();
    async function ask(path, query) {
      const answer = await get(path, { ...query, max_age: can("max_age") && (asked ? "0" : 0.5) }),
        timing = timings.get(answer);
      if (mine !== turns) throw new Error("overtaken");
      work += timing.work;
      at = Math.min(at, timing.at);
      return answer;
    }
    clearTimeout(timer);
    if (asked || !document.hidden && !live.paused) {
      await f(ask).then(() => renew.at = at, (error) => {
        if (mine !== turns) return;
        if (!error.title) console.error(error);
        failed(error);
      });
    }
    if (mine === turns) timer = setTimeout(turn, Math.max(ms, Math.min(most, 20 * work)));
  }
  const renew = () => turn(true);
  on("acted", renew);
  atEnd(() => {
    turns++;
    clearTimeout(timer);
  });
  // The caller may have more to set up.
  queueMicrotask(() => turns || renew());
  return renew;
}

let frame = 0;
function changed() {
  if (!live.paused) {
    frame ||= requestAnimationFrame(() => {
      frame = 0;
      emit("change", live);
    });
  }
}

export function pause(paused) {
  live.paused = paused;
  emit("pause", paused);
  changed();
}

export function receive(event) {
  live.heard = performance.now();
  handlers[event.type]?.(event);
  emit(event.type, event);
  changed();
}

let skews = [];

// An event that was long on its way makes the cluster's clock seem behind: so the quickest of the last ones counts.
function setClock(time) {
  skews = [...skews.slice(-240), Date.parse(time) - Date.now()];
  clock.skew = Math.max(...skews);
}

const handlers = {
  hello(event) {
    const before = server.can;
    skews = [];
    setClock(event.now);
    server.can = String(event.can?.sort() ?? "");
    if (before !== server.can) emit("can");
    live.members = server.members = event.members;
    document.body.classList.toggle("reader", event.read_only);
  },
  cluster({ cluster }) {
    live.cluster = cluster;
    live.warnings = cluster.warnings;
    live.notices = cluster.notices ?? [];
    for (const { name, state, http } of cluster.members) note(name, state, http);
  },
  member({ name, state, at }) {
    note(name, state);
    const member = live.cluster?.members.find((m) => m.name === name);
    if (member) Object.assign(member, { state, since: at });
  },
  warning({ warnings }) {
    live.warnings = warnings;
  },
  sample(event) {
    live.sample = event;
    live.at = Date.parse(event.at);
    setClock(event.at);
    measure(event);
    record(event);
  },
};

function note(name, state, http) {
  let member = live.members.find((m) => m.name === name);
  if (!member && http) live.members.push(member = { name, http: `http://${http}` });
  if (member) member.ready = state === "alive";
}

export const nodes = (sample = live.sample) => Object.values(sample?.nodes ?? {}).filter(Boolean);
export const running = (node) => sum(Object.values(node.running));

// How much a counter has grown from one sample to another. A process that began anew counts from zero, and is left out.
const grown = (kind, from, to) =>
  sum(Object.entries(to.nodes), ([name, node]) => Math.max(0, node?.[kind] - from.nodes[name]?.[kind] || 0));

let recent = [];

// Rates are means over two seconds: long enough for slow tasks, short enough to see a change.
function measure(event) {
  recent = [...recent.filter((s) => s.node === event.node && live.at - Date.parse(s.at) <= 2000), event];
  const first = recent[0],
    time = (live.at - Date.parse(first.at)) / 1000,
    before = new Map(first.flows.map(([from, to, n]) => [`${from}>${to}`, n]));
  live.rates = time < 0.2 ? { flows: [] } : {
    ...Object.fromEntries(["done", "failed", "accepted"].map((kind) => [kind, grown(kind, first, event) / time])),
    flows: event.flows.map(([from, to, n]) => ({
      from,
      to,
      rate: Math.max(0, n - (before.get(`${from}>${to}`) ?? 0)) / time,
    })),
  };
}

// The queue with the longest wait, and how long that is. What is paused waits on purpose.
export const oldest = (queues) =>
  Object.entries(queues).reduce(
    ([name, most], [other, q]) => !q.paused && q.oldest > most ? [other, q.oldest] : [name, most],
    ["", 0],
  );

const history = new Map(), SECONDS = 600; // second -> numbers of all nodes together
let recorded = 0;

function record(event) {
  const second = Math.floor(live.at / 1000), { done, failed } = live.rates;
  // A sample that is late by a second or two leaves no gap.
  for (let i = second - recorded < 5 ? recorded + 1 : second; i <= second; i++) {
    history.set(i, { done, failed, oldest: oldest(event.queues)[1], running: sum(nodes(event), running) });
    history.delete(i - SECONDS);
  }
  recorded = second;
}

// Fills what this page has not seen itself from the memory of a node.
export function remember({ from, nodes }) {
  const first = Math.round(Date.parse(from) / 1000), all = Object.values(nodes);
  for (const kind of ["done", "failed", "running", "oldest"]) {
    for (let i = 0; i < SECONDS; i++) {
      const values = all.map((node) => node[kind][i]).filter((v) => !missing(v)), row = history.get(first + i) ?? {};
      if (values.length) row[kind] ??= kind === "oldest" ? Math.max(...values) : sum(values);
      history.set(first + i, row);
    }
  }
  changed();
}

// All nodes together for the last `length` seconds. Undefined: nothing is known.
export function total(kind, length = SECONDS) {
  const first = Math.floor((live.at ?? now()) / 1000) - length + 1;
  return Array.from({ length }, (_, i) => history.get(first + i)?.[kind]);
}
