// HTTP requests to the connected node. Reads fail over to other nodes.

import { parseResponse, stringify } from "./json.js";

// The URL that the page was loaded from, including a proxy's path prefix.
export const homeURL = location.origin + location.pathname.replace(/\/[^/]*$/, "");

// The connected node. `disconnect` aborts pending reads when the dashboard switches nodes. `capabilities` comes from
// the node's `hello` event; until that arrives, all capabilities are assumed.
export const server = {
  base: homeURL,
  name: null,
  members: [],
  disconnect: new AbortController(),
  capabilities:
    "alerts,approvals,archive,errors,max_age,past,paused_workflows,search,time_range,troubles,waiting,workflows",
};
export const supports = (name) => server.capabilities.includes(name);

// Maps each response to `work`, the server's processing time in ms, and `at`, the `performance.now()` at which its data
// was current.
export const timings = new WeakMap();

// A browser can contact a member directly only with the page's own scheme, and not at another machine's loopback
// address.
const loopback = /localhost|\/127|::1/;
export const isReachable = (http) =>
  http.startsWith(location.protocol) && (loopback.test(homeURL) || !loopback.test(http));

// Stores the token for this tab and reloads the page. An empty token signs out. A cookie is not used, because all ports
// of a host would share it.
export function setToken(token) {
  sessionStorage.setItem("token", token);
  location.reload();
}

// Returns the token of a sign-in link, and removes it from the address bar and the history. The token is in the URL
// fragment, which browsers do not send to servers.
function takeLinkToken() {
  const [, token] = location.hash.match(/^#token=([\w.-]+)$/) ?? [];
  if (token) history.replaceState(null, "", "#overview");
  return token;
}

// Authentication state. `onRejected(reason)` is called when a node rejects the token. While `locked`, no requests are
// sent.
export const auth = {
  token: takeLinkToken() ?? sessionStorage.getItem("token"),
  name: null,
  caller: null,
  locked: false,
  onRejected() {},
};
sessionStorage.setItem("token", auth.token ?? "");
addEventListener("hashchange", () => {
  const token = takeLinkToken();
  if (token) setToken(token);
});

export const authHeaders = (token = auth.token) => token ? { Authorization: `Bearer ${token}` } : {};

export class Problem extends Error {
  constructor(problem) {
    super(`${problem.title}: ${problem.detail}`);
    Object.assign(this, problem);
  }
}

// Nodes of release 1.2 serve these routes only under their former paths.
const formerPaths = { "/api/alerts": "/api/troubles", "/api/archive": "/api/tasks/ended" };

async function request(base, method, path, query, body, signals, token) {
  if (auth.locked && !token) {
    throw new Problem({ title: "Not signed in", detail: "this cluster requires an API token" });
  }
  const parameters = Object.entries(query ?? {}).filter(([, value]) => value || value === 0);
  const search = String(new URLSearchParams(parameters)).replaceAll("+", "%20");
  const started = performance.now(),
    response = await fetch((isReachable(base) ? base : homeURL) + apiPath(path) + (search && `?${search}`), {
      method,
      signal: AbortSignal.any(signals),
      headers: authHeaders(token),
      ...(body ?? null) !== null &&
        { body: stringify(body), headers: { "Content-Type": "application/json", ...authHeaders() } },
    });
  const text = await response.text(),
    parsed = response.headers.get("Content-Type")?.includes("json") ? parseResponse(text) : text;
  const serverTiming = (name) => response.headers.get("Server-Timing")?.match(`${name};dur=([\\d.]+)`)?.[1];
  if (typeof parsed === "object") {
    timings.set(parsed, {
      work: Number(serverTiming("work") ?? performance.now() - started),
      at: started - (serverTiming("age") ?? 0),
    });
  }
  if (response.ok) return parsed;
  if (response.status === 404 && formerPaths[path]) {
    return request(base, method, formerPaths[path], query, body, signals, token);
  }
  // Behind a load balancer, any request may reach an older node that rejects `max_age`.
  if (query?.max_age && JSON.stringify(parsed).includes("?max_age")) {
    return request(base, method, path, { ...query, max_age: null }, body, signals, token);
  }
  if (parsed.type === "/docs#unauthorized") auth.onRejected(parsed.detail);
  throw new Problem(
    parsed.title ? parsed : { title: `Error ${response.status}`, detail: String(parsed).slice(0, 200) },
  );
}

function apiPath(path) {
  if (!Array.isArray(path)) return path;
  // A proxy may decode escaped dots and slashes, which would let a crafted link reach another route.
  if (path.join("/").split("/").includes("..")) throw new Problem({ title: "Invalid name", detail: path[1] });
  return `/api/${path.map(encodeURIComponent).join("/")}`;
}

export async function get(path, query, token) {
  const tried = new Set();
  for (;;) {
    const base = [server.base, ...server.members.filter((m) => m.ready).map((m) => m.http)].find((base) =>
      !tried.has(base)
    );
    if (base === undefined) {
      throw new Problem({ title: "No response", detail: "no node is reachable from this browser" });
    }
    tried.add(base);
    try {
      return await request(
        base,
        "GET",
        path,
        query,
        null,
        [AbortSignal.timeout(5000), server.disconnect.signal],
        token,
      );
    } catch (error) {
      if (error instanceof Problem) throw error;
    }
  }
}

// Returns a stored file as a Blob, or null if it exceeds `maxBytes`.
export async function download(id, maxBytes) {
  const response = await fetch(server.base + apiPath(["files", id]), {
    headers: authHeaders(),
    signal: AbortSignal.timeout(5000),
  });
  if (!response.ok) throw new Problem(await response.json());
  const reader = response.body.getReader(), chunks = [];
  for (let size = 0, chunk; !(chunk = await reader.read()).done; chunks.push(chunk.value)) {
    size += chunk.value.length;
    if (size > maxBytes) return reader.cancel().then(() => null);
  }
  return new Blob(chunks);
}

export const fetchAll = async (name, read = get) => (await read([name]))[name.replace("-", "_")] ?? [];

// Sends a write request without retrying, because a request whose response is lost may have been applied.
export async function send(method, path, body, query, { http = server.base, name = server.name } = {}) {
  try {
    return await request(http, method, path, query, body, [AbortSignal.timeout(70000)]);
  } catch (error) {
    if (error instanceof Problem) throw error;
    throw new Problem({
      title: "No response",
      detail: `${name ?? "the node"} did not respond; check whether the change was applied before you try again`,
    });
  }
}
