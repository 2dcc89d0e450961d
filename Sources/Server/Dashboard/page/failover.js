// Tracks failovers from the event stream, and paces their animation.

import { emit, get, live, missing, now, on, receive, sum } from "./kit.js";

// The phases, in their order. The cluster takes a tenth of a second for the first four, so the picture is slower.
export const SILENT = 1, AGREED = 2, OWNED = 3, STARTED = 4, SAFE = 5, ENDED = 6;
const STEP = 750, BEFORE = 4, FILM = 160, DAY = 86400000;

export const calm = matchMedia("(prefers-reduced-motion: reduce)");
export const stories = []; // the newest first
export const log = []; // lines of the day: {at, words}
const reel = []; // the newest samples, so that a story can show how it was before
const states = new Map(); // of the members, as this page knew them last
let again = null; // the story that is shown once more
let timer = 0, asking = false, opened = 0;

export function note(words, at = now()) {
  log.unshift({ at: new Date(at).getTime(), words });
  log.length = Math.min(log.length, 50);
}

// Numbers of a story. Times count from when the new owner last heard of the node, by the new owner's clock.
export function figures({ node, takeovers, safe, losses }) {
  const all = [...takeovers.values()],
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
    left: all.some((t) => missing(t.left)) ? null : sum(all, (t) => t.left),
    again: sum(all, (t) => t.was_running ?? 0),
    lost: lost.some((l) => l.tasks === null) ? null : sum(lost, (l) => l.tasks),
  };
}

function reached(story) {
  if (story === again) return ENDED;
  if (!story.takeovers.size) return story.agreed ? AGREED : SILENT;
  const { recovered, started, left } = figures(story);
  return recovered && started === null && left ? OWNED : story.safe === null ? STARTED : left ? SAFE : ENDED;
}

function step() {
  clearTimeout(timer);
  timer = 0;
  const time = performance.now();
  for (const story of stories.filter((s) => !s.over || s === again)) {
    const goal = reached(story), was = story.shown;
    if (calm.matches) story.shown = goal;
    else if (story.shown < goal && time - story.last >= STEP) {
      Object.assign(story, { shown: story.shown + 1, last: time });
    }
    if (story.shown < goal) timer ||= setTimeout(step, 50);
    else if (goal === ENDED) story.over = true;
    if (story.shown !== was || again) emit("story");
  }
  if (again && time - again.begun > STEP * 9) again = null;
  else if (again) timer ||= setTimeout(step, 50);
}

export function replay(story) {
  if (again) again.shown = ENDED;
  again = Object.assign(story, { begun: performance.now(), last: performance.now(), shown: 0 });
  step();
}

export function scene() {
  if (!again) return { sample: live.sample, stories: stories.filter((s) => !s.over) };
  const { film, shown, begun, takeovers, node } = again, time = performance.now() - begun - STEP * (OWNED + 1);
  const taken = Math.max(0, film.findIndex((f) => f.ledgers.some((l) => takeovers.has(l.id) && l.primary !== node)));
  const index = shown < OWNED ? 0 : taken + Math.max(0, time) / STEP / 5 * (film.length - taken);
  return { sample: film[Math.min(Math.round(index), film.length - 1)], stories: [again], again: true };
}

// `old`: it was over before this page was opened, so there is no film of it.
function begin(node, at, old) {
  const time = Date.parse(at),
    open = stories.find((s) => s.node === node && (old ? Math.abs(s.at - time) < 5000 : !s.over));
  if (open) return open;
  const story = {
    node,
    at: time,
    arrived: performance.now(),
    before: reel.findLast((s) => s.nodes[node]) ?? live.sample,
    film: old ? [] : [...reel],
    takeovers: new Map(),
    shown: old ? ENDED : 0,
    last: 0,
    over: old,
    safe: null,
    losses: old ? 0 : live.cluster?.losses.length,
  };
  stories.push(story);
  stories.sort((a, b) => b.at - a.at).length = Math.min(stories.length, 20);
  if (stories[5]) stories[5].film = [];
  return story;
}

function member({ name, state, at }) {
  const was = states.get(name), story = stories.find((s) => s.node === name && !s.over);
  states.set(name, state);
  if (!was || was === state) return;
  if (state === "suspect" || state === "dead" && was !== "left") begin(name, at, false);
  else if (state === "left") note(`${name} handed over its tasks and left the cluster`, at);
  else if (state === "alive") {
    if (story && !story.takeovers.size) stories.splice(stories.indexOf(story), 1);
    else if (story) Object.assign(story, { over: true, shown: ENDED });
    note(was === "suspect" ? `${name} is responding again` : `${name} joined the cluster`, at);
  }
}

// Also one that this page has missed, since it listened to the node that ended, or was opened later.
function taken(event, old) {
  if (states.get(event.from) === "left") return;
  const story = stories.find((s) => s.takeovers.get(event.ledger)?.term === event.term) ??
    begin(event.from, event.at, old);
  story.owned ??= performance.now();
  story.takeovers.set(event.ledger, { ...story.takeovers.get(event.ledger), ...event });
}

on("member", member);
on("takeover", (event) => taken(event, false));
on("recovery", ({ ledger, term, first_start, left }) => {
  const takeover = stories.map((s) => s.takeovers.get(ledger)).find((t) => t?.term === term);
  if (takeover) Object.assign(takeover, { first_start, left });
});
on("view", ({ members }) => {
  for (const story of stories) story.agreed ||= !members.includes(story.node);
});
on("sample", (event) => {
  for (const story of stories) if (!story.over && story.film.length < FILM) story.film.push(event);
  reel.push(event);
  if (reel.length > BEFORE) reel.shift();
  if (!timer) step();
  // That copies are complete again is no event, so it is asked for.
  if (asking || !stories.some((s) => !s.over && s.safe === null && performance.now() - s.owned < 30000)) return;
  asking = true;
  get("/api/cluster").then((cluster) => receive({ type: "cluster", cluster }), () => {}).finally(() => asking = false);
});
on("cluster", ({ cluster: { members, takeovers, ledgers } }) => {
  opened ||= now();
  for (const m of members) member({ ...m, at: m.since });
  for (const t of takeovers) if (now() - Date.parse(t.at) < DAY) taken(t, Date.parse(t.at) < opened - 1000);
  if (!ledgers.every((l) => l.available && l.fully_replicated)) return;
  for (const story of stories) {
    if (
      story.over || story.safe !== null || !story.takeovers.size ||
      ledgers.some((l) => [l.primary, ...l.backups].includes(story.node))
    ) continue;
    // The clocks of two nodes differ, so the rest is measured here, from the takeover on.
    story.safe = (figures(story).owned ?? 0) + (performance.now() - story.owned) / 1000;
  }
});
