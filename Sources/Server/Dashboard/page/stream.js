// The event stream connection to one node, with failover to the other nodes.

import { auth, authHeaders, get, homeURL, isReachable, server } from "./api.js";
import { backfillHistory, emit, handleEvent, live } from "./state.js";

const STAGGER_MS = 150,
  SILENCE_TIMEOUT_MS = 2500,
  HIDDEN_TIMEOUT_MS = 30000,
  INITIAL_BACKOFF_MS = 250,
  MAX_BACKOFF_MS = 4000;

let current = null; // The active connection.
let connecting = []; // Connections that have not received `hello` yet.
let candidates = null; // The URLs left to try, or null if not reconnecting.
let allowedURLs = new Set(); // The initial members. The content security policy allows no other hosts.
let originNode = null; // The name of the node that served the page.
let lastEventID = null,
  interval = 0,
  webSocketFailures = 0,
  timer = 0,
  backoff = INITIAL_BACKOFF_MS,
  lastCheckAt = 0,
  awakeSince = 0,
  nextReturnAt = 0,
  returnDelay = 2000,
  hiddenTimer = 0;

// Reads server-sent events with `fetch`, because `EventSource` cannot send an Authorization header.
function openEventStream(address) {
  const controller = new AbortController(), connection = { close: () => controller.abort() };
  (async () => {
    const response = await fetch(address, { headers: authHeaders(), signal: controller.signal });
    if (!response.ok) return;
    const texts = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", piece; !(piece = await texts.read()).done;) {
      const lines = (rest + piece.value).split("\n");
      rest = lines.pop();
      for (const line of lines) if (line.startsWith("data:")) connection.onmessage({ data: line.slice(5) });
    }
  })().catch(() => {}).then(() => controller.signal.aborted || connection.onclose());
  return connection;
}

// Opens a connection to the node at `base`. The first connection to receive `hello` becomes the active one.
function connect(base) {
  if (auth.locked) return;
  const address = new URL(`${base}/api/events`), usesEventStream = webSocketFailures > 1;
  if (lastEventID) address.searchParams.set("after", lastEventID);
  // WebSockets are preferred, because browsers allow only six event streams per host. A proxy may reject them, though.
  if (!usesEventStream) address.protocol = address.protocol.replace("http", "ws");
  // A WebSocket cannot send headers either, so the token is passed as a subprotocol.
  const connection = usesEventStream
    ? openEventStream(address)
    : new WebSocket(address, auth.token ? ["apus", `apus.token.${auth.token}`] : []);
  connection.onmessage = ({ data }) => {
    const event = JSON.parse(data);
    if (event.type === "hello" && connecting.includes(connection)) activate(connection, base, event);
    if (connection !== current) return;
    lastEventID = event.id;
    handleEvent(event);
    if (event.type === "bye") reconnect(event.try);
    else if (candidates) stopConnecting();
  };
  connection.onclose = connection.onerror = () => handleClose(connection, base);
  connecting.push(connection);
}

function activate(connection, base, hello) {
  const previousNode = server.name, before = current;
  current = connection;
  connecting.splice(connecting.indexOf(connection), 1);
  stopConnecting();
  before?.close();
  interval = hello.interval * 1000;
  originNode ??= hello.node;
  if (!allowedURLs.size) allowedURLs = new Set(hello.members.map((m) => m.http).filter(isReachable));
  Object.assign(server, { base, name: hello.node });
  if (previousNode && previousNode !== hello.node) {
    server.disconnect.abort();
    server.disconnect = new AbortController();
    nextReturnAt = Math.max(nextReturnAt, performance.now() + returnDelay);
    emit("moved", { from: previousNode, to: hello.node, gone: base !== homeURL, at: performance.now() });
  }
  if (!hello.resumed) get("/api/history").then(backfillHistory, () => {});
}

async function handleClose(connection, base) {
  const wasConnecting = connecting.includes(connection);
  connecting = connecting.filter((other) => other !== connection);
  connection.close();
  if (connection === current) {
    current = null;
    reconnect();
  } else if (wasConnecting) {
    if (candidates?.length) tryNextCandidate();
    // Neither transport exposes why a connection was rejected.
    const response = await fetch(`${base}/health`, { headers: authHeaders() }).catch(() => {});
    if (response?.status === 401) return get("/api/whoami").catch(() => {});
    // Fall back to server-sent events after two WebSocket failures on a node that responds to HTTP.
    if (response && webSocketFailures < 2 && ++webSocketFailures === 2) tryNextCandidate();
  }
}

// Starts connecting to other nodes. The page's own address comes first, because a load balancer may have another node
// behind it. If the active connection is open but silent, that address comes last.
function reconnect(first = []) {
  if (candidates) return;
  const others = live.members.map((m) => ({ http: m.http, order: Math.random() + (m.ready ? 0 : 1) })).sort((a, b) =>
    a.order - b.order
  );
  const all = [...first, ...current ? [] : [homeURL], ...others.map((m) => m.http), homeURL];
  candidates = [...new Set(all)].filter((http) => http === homeURL || allowedURLs.has(http));
  tryNextCandidate();
}

function tryNextCandidate() {
  clearTimeout(timer);
  if (candidates?.length) {
    connect(candidates.shift());
    timer = setTimeout(tryNextCandidate, STAGGER_MS);
    return;
  }
  timer = setTimeout(() => {
    // The content security policy blocks members that joined later, so navigate to such a member instead.
    const newMember = !current && allowedURLs.size && live.members.find((m) => m.ready && !allowedURLs.has(m.http));
    if (newMember) return location.assign(`${newMember.http}/${location.hash}`);
    for (const connection of connecting.splice(0, connecting.length - 8)) connection.close();
    candidates = null;
    reconnect();
  }, backoff * (0.5 + Math.random()));
  backoff = Math.min(2 * backoff, MAX_BACKOFF_MS);
}

function stopConnecting() {
  clearTimeout(timer);
  for (const connection of connecting.splice(0)) connection.close();
  [candidates, backoff] = [null, INITIAL_BACKOFF_MS];
}

// Fails over from a silent node, unless the page itself was suspended. Returns to the original node once that has
// recovered.
function checkConnection() {
  const time = performance.now();
  if (time - lastCheckAt > 1000) awakeSince = time;
  lastCheckAt = time;
  if (current && time - Math.max(live.lastEventAt, awakeSince) > Math.max(SILENCE_TIMEOUT_MS, 4 * interval)) {
    reconnect();
  } else if (
    current && server.base !== homeURL && !candidates && time > nextReturnAt &&
    live.members.find((m) => m.name === originNode)?.ready
  ) {
    nextReturnAt = time + (returnDelay *= 2);
    connect(homeURL);
  }
  emit("tick");
}

export function startEventStream() {
  reconnect();
  setInterval(checkConnection, 250);
  // A hidden page releases its connection.
  document.addEventListener("visibilitychange", () => {
    clearTimeout(hiddenTimer);
    if (document.hidden) {
      hiddenTimer = setTimeout(() => {
        const connection = current;
        current = null;
        connection?.close();
        stopConnecting();
      }, HIDDEN_TIMEOUT_MS);
    } else if (!current) reconnect();
  });
}
