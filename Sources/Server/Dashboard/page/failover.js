// Tracks failovers from the event stream, and paces their animation.

import { emit, get, handleEvent, isMissing, live, now, on, sum } from "./common.js";

// The phases of a failover, in order. The first four take about 0.1 s in the cluster, so the animation is slowed down.
export const SILENT = 1, AGREED = 2, OWNED = 3, STARTED = 4, SAFE = 5, ENDED = 6;
const PHASE_MS = 750, LEAD_IN_SAMPLES = 4, MAX_RECORDED_SAMPLES = 160, DAY_MS = 86400000;

export const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");
export const incidents = []; // Newest first.
export const eventLog = []; // Cluster events, as {at, text}.
const recentSamples = []; // The latest samples, so that a replay can start before the failure.
const memberStates = new Map(); // The last known state of each member.
let replayed = null; // The incident that is being replayed.
let timer = 0, isPolling = false, openedAt = 0;

export function logEvent(text, at = now()) {
  eventLog.unshift({ at: new Date(at).getTime(), text });
  eventLog.length = Math.min(eventLog.length, 50);
}

// Returns the statistics of an incident. Times are seconds since the new owner's last contact with the node, by the new
// owner's clock.
export function incidentStats({ node, ledgerFailovers, safe, losses }) {
  const all = [...ledgerFailovers.values()],
    lost = (live.cluster?.losses ?? []).slice(losses).filter((l) => l.primary === node);
  const time = (key) => {
    const times = all.filter((t) => t.last_heard && t[key]).map((t) =>
      (Date.parse(t[key]) - Date.parse(t.last_heard)) / 1000
    );
    return times.length ? Math.max(...times) : null;
  };
  return {
    agreed: time("decided_at"),
    owned: time("at"),
    started: time("first_start"),
    safe,
    owners: [...new Set(all.map((t) => t.to))],
    recovered: sum(all, (t) => t.recovered),
    left: all.some((t) => isMissing(t.left)) ? null : sum(all, (t) => t.left),
    restarted: sum(all, (t) => t.was_running ?? 0),
    lost: lost.some((l) => l.tasks === null) ? null : sum(lost, (l) => l.tasks),
  };
}

function actualPhase(incident) {
  if (incident === replayed) return ENDED;
  if (!incident.ledgerFailovers.size) return incident.agreed ? AGREED : SILENT;
  const { recovered, started, left } = incidentStats(incident);
  return recovered && started === null && left ? OWNED : incident.safe === null ? STARTED : left ? SAFE : ENDED;
}

function advanceAnimation() {
  clearTimeout(timer);
  timer = 0;
  const time = performance.now();
  for (const incident of incidents.filter((s) => !s.over || s === replayed)) {
    const target = actualPhase(incident), previous = incident.shown;
    if (reducedMotion.matches) incident.shown = target;
    else if (incident.shown < target && time - incident.last >= PHASE_MS) {
      Object.assign(incident, { shown: incident.shown + 1, last: time });
    }
    if (incident.shown < target) timer ||= setTimeout(advanceAnimation, 50);
    else if (target === ENDED) incident.over = true;
    if (incident.shown !== previous || replayed) emit("incident");
  }
  if (replayed && time - replayed.replayStartedAt > PHASE_MS * 9) replayed = null;
  else if (replayed) timer ||= setTimeout(advanceAnimation, 50);
}

export function replay(incident) {
  if (replayed) replayed.shown = ENDED;
  replayed = Object.assign(incident, { replayStartedAt: performance.now(), last: performance.now(), shown: 0 });
  advanceAnimation();
}

export function currentScene() {
  if (!replayed) return { sample: live.sample, incidents: incidents.filter((s) => !s.over) };
  const { recording, shown, replayStartedAt, ledgerFailovers, node } = replayed,
    time = performance.now() - replayStartedAt - PHASE_MS * (OWNED + 1);
  const failoverIndex = Math.max(
    0,
    recording.findIndex((f) => f.ledgers.some((l) => ledgerFailovers.has(l.id) && l.primary !== node)),
  );
  const index = shown < OWNED
    ? 0
    : failoverIndex + Math.max(0, time) / PHASE_MS / 5 * (recording.length - failoverIndex);
  return {
    sample: recording[Math.min(Math.round(index), recording.length - 1)],
    incidents: [replayed],
    isReplay: true,
  };
}

// Returns the node's matching incident, or creates one. `isHistorical`: it ended before the page was opened, so it has
// no recording.
function findOrCreateIncident(node, at, isHistorical) {
  const time = Date.parse(at),
    open = incidents.find((s) => s.node === node && (isHistorical ? Math.abs(s.at - time) < 5000 : !s.over));
  if (open) return open;
  const incident = {
    node,
    at: time,
    arrived: performance.now(),
    before: recentSamples.findLast((s) => s.nodes[node]) ?? live.sample,
    recording: isHistorical ? [] : [...recentSamples],
    ledgerFailovers: new Map(),
    shown: isHistorical ? ENDED : 0,
    last: 0,
    over: isHistorical,
    safe: null,
    losses: isHistorical ? 0 : live.cluster?.losses.length,
  };
  incidents.push(incident);
  incidents.sort((a, b) => b.at - a.at).length = Math.min(incidents.length, 20);
  if (incidents[5]) incidents[5].recording = [];
  return incident;
}

function handleMemberChange({ name, state, at }) {
  const previous = memberStates.get(name), incident = incidents.find((s) => s.node === name && !s.over);
  memberStates.set(name, state);
  if (!previous || previous === state) return;
  if (state === "suspect" || state === "dead" && previous !== "left") findOrCreateIncident(name, at, false);
  else if (state === "left") logEvent(`${name} handed over its tasks and left the cluster`, at);
  else if (state === "alive") {
    if (incident && !incident.ledgerFailovers.size) incidents.splice(incidents.indexOf(incident), 1);
    else if (incident) Object.assign(incident, { over: true, shown: ENDED });
    logEvent(previous === "suspect" ? `${name} is responding again` : `${name} joined the cluster`, at);
  }
}

// Records a ledger's failover. This includes failovers that the dashboard missed because it was connected to the failed
// node, or was opened later.
function recordFailover(event, isHistorical) {
  if (memberStates.get(event.from) === "left") return;
  const incident = incidents.find((s) => s.ledgerFailovers.get(event.ledger)?.term === event.term) ??
    findOrCreateIncident(event.from, event.at, isHistorical);
  incident.owned ??= performance.now();
  incident.ledgerFailovers.set(event.ledger, { ...incident.ledgerFailovers.get(event.ledger), ...event });
}

on("member", handleMemberChange);
on("takeover", (event) => recordFailover(event, false));
on("recovery", ({ ledger, term, first_start, left }) => {
  const failover = incidents.map((s) => s.ledgerFailovers.get(ledger)).find((t) => t?.term === term);
  if (failover) Object.assign(failover, { first_start, left });
});
on("view", ({ members }) => {
  for (const incident of incidents) incident.agreed ||= !members.includes(incident.node);
});
on("sample", (event) => {
  for (const incident of incidents) {
    if (!incident.over && incident.recording.length < MAX_RECORDED_SAMPLES) incident.recording.push(event);
  }
  recentSamples.push(event);
  if (recentSamples.length > LEAD_IN_SAMPLES) recentSamples.shift();
  if (!timer) advanceAnimation();
  // No event reports that replication is restored, so poll for it.
  if (isPolling || !incidents.some((s) => !s.over && s.safe === null && performance.now() - s.owned < 30000)) return;
  isPolling = true;
  get("/api/cluster").then((cluster) => handleEvent({ type: "cluster", cluster }), () => {}).finally(() =>
    isPolling = false
  );
});
on("cluster", ({ cluster: { members, "takeovers": reported, ledgers } }) => {
  openedAt ||= now();
  for (const m of members) handleMemberChange({ ...m, at: m.since });
  for (const t of reported) {
    if (now() - Date.parse(t.at) < DAY_MS) recordFailover(t, Date.parse(t.at) < openedAt - 1000);
  }
  if (!ledgers.every((l) => l.available && l.fully_replicated)) return;
  for (const incident of incidents) {
    if (
      incident.over || incident.safe !== null || !incident.ledgerFailovers.size ||
      ledgers.some((l) => [l.primary, ...l.backups].includes(incident.node))
    ) continue;
    // Node clocks differ, so the time since the failover is measured in the browser.
    incident.safe = (incidentStats(incident).owned ?? 0) + (performance.now() - incident.owned) / 1000;
  }
});
