// The connection to one node, and the way to another when that one is gone.

import { bearer, get, home, near, pass, server } from "./api.js";
import { emit, live, receive, remember } from "./state.js";

const NEXT = 150, SILENCE = 2500, HIDDEN = 30000, FIRST_PAUSE = 250, LONGEST_PAUSE = 4000;

let current = null; // the connection that is listened to
let tries = []; // those that have not said hello
let places = null; // what is still to be tried; null: nobody is looked for
let known = new Set(); // the first members: the page's policy allows no others
let origin = null; // the name of the page's own node
let last = null,
  interval = 0,
  blocked = 0,
  timer = 0,
  pause = FIRST_PAUSE,
  watched = 0,
  awake = 0,
  back = 0,
  patience = 2000,
  hidden = 0;

// An event stream with a token: `EventSource` sends no header.
function reader(address) {
  const end = new AbortController(), link = { close: () => end.abort() };
  (async () => {
    const response = await fetch(address, { headers: bearer(), signal: end.signal });
    if (!response.ok) return;
    const texts = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", piece; !(piece = await texts.read()).done;) {
      const lines = (rest + piece.value).split("\n");
      rest = lines.pop();
      for (const line of lines) if (line.startsWith("data:")) link.onmessage({ data: line.slice(5) });
    }
  })().catch(() => {}).then(() => end.signal.aborted || link.onclose());
  return link;
}

// Tries the node at `base`. The first one to say hello is listened to.
function attempt(base) {
  if (pass.locked) return;
  const address = new URL(`${base}/api/events`), streams = blocked > 1;
  if (last) address.searchParams.set("after", last);
  // Browsers allow six event streams to a host, and many WebSockets, which a proxy may refuse.
  if (!streams) address.protocol = address.protocol.replace("http", "ws");
  // A WebSocket takes no header either, but a list of protocols.
  const link = streams
    ? reader(address)
    : new WebSocket(address, pass.token ? ["apus", `apus.token.${pass.token}`] : []);
  link.onmessage = ({ data }) => {
    const event = JSON.parse(data);
    if (event.type === "hello" && tries.includes(link)) choose(link, base, event);
    if (link !== current) return;
    last = event.id;
    receive(event);
    if (event.type === "bye") seek(event.try);
    else if (places) stop();
  };
  link.onclose = link.onerror = () => ended(link, base);
  tries.push(link);
}

function choose(link, base, hello) {
  const was = server.name, before = current;
  current = link;
  tries.splice(tries.indexOf(link), 1);
  stop();
  before?.close();
  interval = hello.interval * 1000;
  origin ??= hello.node;
  if (!known.size) known = new Set(hello.members.map((m) => m.http).filter(near));
  Object.assign(server, { base, name: hello.node });
  if (was && was !== hello.node) {
    server.left.abort();
    server.left = new AbortController();
    back = Math.max(back, performance.now() + patience);
    emit("moved", { from: was, to: hello.node, gone: base !== home, at: performance.now() });
  }
  if (!hello.resumed) get("/api/history").then(remember, () => {});
}

async function ended(link, base) {
  const early = tries.includes(link);
  tries = tries.filter((other) => other !== link);
  link.close();
  if (link === current) {
    current = null;
    seek();
  } else if (early) {
    if (places?.length) next();
    // Neither kind of stream tells why it was refused.
    const answer = await fetch(`${base}/health`, { headers: bearer() }).catch(() => {});
    if (answer?.status === 401) return get("/api/whoami").catch(() => {});
    // Twice no WebSocket, though the node answers: event streams then.
    if (answer && blocked < 2 && ++blocked === 2) next();
  }
}

// The page's own address comes first: a load balancer has another node there. If silent, it comes last.
function seek(first = []) {
  if (places) return;
  const others = live.members.map((m) => ({ http: m.http, order: Math.random() + (m.ready ? 0 : 1) })).sort((a, b) =>
    a.order - b.order
  );
  const all = [...first, ...current ? [] : [home], ...others.map((m) => m.http), home];
  places = [...new Set(all)].filter((http) => http === home || known.has(http));
  next();
}

function next() {
  clearTimeout(timer);
  if (places?.length) {
    attempt(places.shift());
    timer = setTimeout(next, NEXT);
    return;
  }
  timer = setTimeout(() => {
    // A member that came later cannot be asked from here, but gone to.
    const late = !current && known.size && live.members.find((m) => m.ready && !known.has(m.http));
    if (late) return location.assign(`${late.http}/${location.hash}`);
    for (const link of tries.splice(0, tries.length - 8)) link.close();
    places = null;
    seek();
  }, pause * (0.5 + Math.random()));
  pause = Math.min(2 * pause, LONGEST_PAUSE);
}

function stop() {
  clearTimeout(timer);
  for (const link of tries.splice(0)) link.close();
  [places, pause] = [null, FIRST_PAUSE];
}

// Leaves a silent node, unless the page itself slept, and goes home once its own node is back.
function watch() {
  const time = performance.now();
  if (time - watched > 1000) awake = time;
  watched = time;
  if (current && time - Math.max(live.heard, awake) > Math.max(SILENCE, 4 * interval)) seek();
  else if (
    current && server.base !== home && !places && time > back && live.members.find((m) => m.name === origin)?.ready
  ) {
    back = time + (patience *= 2);
    attempt(home);
  }
  emit("age");
}

export function start() {
  seek();
  setInterval(watch, 250);
  // A page that nobody sees gives its connection back.
  document.addEventListener("visibilitychange", () => {
    clearTimeout(hidden);
    if (document.hidden) {
      hidden = setTimeout(() => {
        const link = current;
        current = null;
        link?.close();
        stop();
      }, HIDDEN);
    } else if (!current) seek();
  });
}
