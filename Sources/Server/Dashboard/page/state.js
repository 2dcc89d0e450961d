// The dashboard's view of the cluster, built from the event stream, and helpers for subscriptions and polling.

import { clock, isMissing, now, sum } from "./format.js";
import { get, server, supports, timings } from "./api.js";

// `at` is the time of the newest sample, by the cluster's clock. `lastEventAt` is the `performance.now()` of the last
// event.
export const live = {
  members: [],
  cluster: null,
  sample: null,
  warnings: [],
  notices: [],
  at: null,
  lastEventAt: 0,
  paused: false,
  rates: { flows: [] },
};

let cleanups = [];

export const onCleanup = (callback) => {
  cleanups.push(callback);
};

// Calls `create`, and returns its result with a function that cancels the subscriptions and polling that it started.
export function withCleanupScope(create) {
  const outer = cleanups, scoped = cleanups = [];
  try {
    return [create(), () => {
      for (const cleanup of scoped.splice(0)) cleanup();
    }];
  } finally {
    cleanups = outer;
  }
}

const listeners = {};

// Subscribes to a stream event by its type, or to one of these:
// - "change": any event arrived (at most once per frame).
// - "moved": the dashboard connected to another node.
// - "pause": live updates were paused or resumed.
// - "tick": fires four times per second.
// - "action": the user performed an action.
// - "capabilities": the connected node's capabilities changed.
// - "route": the URL changed within the current view.
// - "incident": a failover's animation advanced.
export function on(name, callback) {
  (listeners[name] ??= new Set()).add(callback);
  onCleanup(() => listeners[name].delete(callback));
}

export function emit(name, value) {
  for (const callback of [...listeners[name] ?? []]) {
    try {
      callback(value);
    } catch (error) {
      console.error(error);
    }
  }
}

// Calls `callback(fetchJSON)` now, after each user action, and periodically unless the page is hidden or paused. The
// delay is `ms`, or 20 times the server's processing time if that is longer, up to `maxDelay`. `fetchJSON` is like
// `get`, but throws if a newer run has started.
// Returns a function that refreshes immediately. Its `at` property is the time at which the oldest response of the last
// complete run was current.
export function poll(ms, callback, failed = () => {}, maxDelay = 4000) {
  let timer, runCount = 0;
  async function run(isForced) {
    const runNumber = ++runCount;
    let work = 0, at = performance.now();
    async function fetchJSON(path, query) {
      const response = await get(path, { ...query, max_age: supports("max_age") && (isForced ? "0" : 0.5) }),
        timing = timings.get(response);
      if (runNumber !== runCount) throw new Error("superseded");
      work += timing.work;
      at = Math.min(at, timing.at);
      return response;
    }
    clearTimeout(timer);
    if (isForced || !document.hidden && !live.paused) {
      await callback(fetchJSON).then(() => refresh.at = at, (error) => {
        if (runNumber !== runCount) return;
        if (!error.title) console.error(error);
        failed(error);
      });
    }
    if (runNumber === runCount) timer = setTimeout(run, Math.max(ms, Math.min(maxDelay, 20 * work)));
  }
  const refresh = () => run(true);
  on("action", refresh);
  onCleanup(() => {
    runCount++;
    clearTimeout(timer);
  });
  // Defer the first run until the caller has finished its setup.
  queueMicrotask(() => runCount || refresh());
  return refresh;
}

let frame = 0;
function scheduleChangeEvent() {
  if (!live.paused) {
    frame ||= requestAnimationFrame(() => {
      frame = 0;
      emit("change", live);
    });
  }
}

export function setPaused(paused) {
  live.paused = paused;
  emit("pause", paused);
  scheduleChangeEvent();
}

export function handleEvent(event) {
  live.lastEventAt = performance.now();
  handlers[event.type]?.(event);
  emit(event.type, event);
  scheduleChangeEvent();
}

let skews = [];

// Network delay makes the cluster's clock appear to be behind, so use the recent event with the least delay.
function updateClockSkew(time) {
  skews = [...skews.slice(-240), Date.parse(time) - Date.now()];
  clock.skew = Math.max(...skews);
}

const handlers = {
  hello(event) {
    const before = server.capabilities;
    skews = [];
    updateClockSkew(event.now);
    server.capabilities = String(event.can?.sort() ?? "");
    if (before !== server.capabilities) emit("capabilities");
    live.members = server.members = event.members;
    document.body.classList.toggle("read-only", event.read_only);
  },
  cluster({ cluster }) {
    live.cluster = cluster;
    live.warnings = cluster.warnings;
    live.notices = cluster.notices ?? [];
    for (const { name, state, http } of cluster.members) updateMember(name, state, http);
  },
  member({ name, state, at }) {
    updateMember(name, state);
    const member = live.cluster?.members.find((m) => m.name === name);
    if (member) Object.assign(member, { state, since: at });
  },
  warning({ warnings }) {
    live.warnings = warnings;
  },
  sample(event) {
    live.sample = event;
    live.at = Date.parse(event.at);
    updateClockSkew(event.at);
    updateRates(event);
    recordSample(event);
  },
};

function updateMember(name, state, http) {
  let member = live.members.find((m) => m.name === name);
  if (!member && http) live.members.push(member = { name, http: `http://${http}` });
  if (member) member.ready = state === "alive";
}

export const liveNodes = (sample = live.sample) => Object.values(sample?.nodes ?? {}).filter(Boolean);
export const runningCount = (node) => sum(Object.values(node.running));

// Returns the increase of a counter between two samples. A restarted node counts from zero, and contributes nothing.
const counterIncrease = (kind, from, to) =>
  sum(Object.entries(to.nodes), ([name, node]) => Math.max(0, node?.[kind] - from.nodes[name]?.[kind] || 0));

let recent = [];

// Rates are averaged over two seconds: long enough for slow tasks, and short enough to show a change.
function updateRates(event) {
  recent = [...recent.filter((s) => s.node === event.node && live.at - Date.parse(s.at) <= 2000), event];
  const first = recent[0],
    time = (live.at - Date.parse(first.at)) / 1000,
    before = new Map(first.flows.map(([from, to, n]) => [`${from}>${to}`, n]));
  live.rates = time < 0.2 ? { flows: [] } : {
    ...Object.fromEntries(
      ["done", "failed", "accepted"].map((kind) => [kind, counterIncrease(kind, first, event) / time]),
    ),
    flows: event.flows.map(([from, to, n]) => ({
      from,
      to,
      rate: Math.max(0, n - (before.get(`${from}>${to}`) ?? 0)) / time,
    })),
  };
}

// Returns [queue name, seconds] for the longest wait. Paused queues are ignored, because they wait on purpose.
export const longestWaitingQueue = (queues) =>
  Object.entries(queues).reduce(
    ([name, longest], [other, q]) => !q.paused && q.oldest > longest ? [other, q.oldest] : [name, longest],
    ["", 0],
  );

const history = new Map(), HISTORY_SECONDS = 600; // Maps a second to the cluster-wide statistics.
let recorded = 0;

function recordSample(event) {
  const second = Math.floor(live.at / 1000), { done, failed } = live.rates;
  // A sample that is late by a second or two leaves no gap.
  for (let i = second - recorded < 5 ? recorded + 1 : second; i <= second; i++) {
    history.set(i, {
      done,
      failed,
      oldest: longestWaitingQueue(event.queues)[1],
      running: sum(liveNodes(event), runningCount),
    });
    history.delete(i - HISTORY_SECONDS);
  }
  recorded = second;
}

// Fills the seconds that the dashboard has not observed from a node's recent history.
export function backfillHistory({ from, nodes }) {
  const first = Math.round(Date.parse(from) / 1000), all = Object.values(nodes);
  for (const kind of ["done", "failed", "running", "oldest"]) {
    for (let i = 0; i < HISTORY_SECONDS; i++) {
      const values = all.map((node) => node[kind][i]).filter((v) => !isMissing(v)), row = history.get(first + i) ?? {};
      if (values.length) row[kind] ??= kind === "oldest" ? Math.max(...values) : sum(values);
      history.set(first + i, row);
    }
  }
  scheduleChangeEvent();
}

// Returns a cluster-wide statistic for each of the last `length` seconds, with undefined for missing data.
export function recentSeries(kind, length = HISTORY_SECONDS) {
  const first = Math.floor((live.at ?? now()) / 1000) - length + 1;
  return Array.from({ length }, (_, i) => history.get(first + i)?.[kind]);
}
