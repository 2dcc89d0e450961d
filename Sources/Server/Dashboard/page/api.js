// Requests to the node that is listened to. Reads go on at another one if it is gone.

import { parseResponse, stringify } from "./json.js";

// Where the page came from, with the path of a proxy.
export const home = location.origin + location.pathname.replace(/\/[^/]*$/, "");

// `left` ends reads from a node that is left. `can`: what its `hello` names; until then all.
export const server = {
  base: home,
  name: null,
  members: [],
  left: new AbortController(),
  can: "alerts,approvals,archive,errors,max_age,past,paused_workflows,search,time_range,troubles,waiting,workflows",
};
export const can = (name) => server.can.includes(name);

// For each answer: how long the nodes worked for it, and when it was true, by `performance.now()`.
export const timings = new WeakMap();

// Whether this browser may ask a member itself: not by another scheme, nor another machine's loopback.
const local = /localhost|\/127|::1/;
export const near = (http) => http.startsWith(location.protocol) && (local.test(home) || !local.test(http));

// Keeps a token for this tab, or forgets it, and begins anew. No cookie: all ports of a host would share it.
export function enter(token) {
  sessionStorage.setItem("token", token);
  location.reload();
}

// A link has its token behind the #, which no server sees. It leaves the address bar and the history at once.
function takeLink() {
  const [, token] = location.hash.match(/^#token=([\w.-]+)$/) ?? [];
  if (token) history.replaceState(null, "", "#overview");
  return token;
}

// `refused` is told why a node wants another token; once `locked`, nothing is asked any more.
export const pass = {
  token: takeLink() ?? sessionStorage.getItem("token"),
  name: null,
  caller: null,
  locked: false,
  refused() {},
};
sessionStorage.setItem("token", pass.token ?? "");
addEventListener("hashchange", () => {
  const token = takeLink();
  if (token) enter(token);
});

export const bearer = (token = pass.token) => token ? { Authorization: `Bearer ${token}` } : {};

export class Problem extends Error {
  constructor(problem) {
    super(`${problem.title}: ${problem.detail}`);
    Object.assign(this, problem);
  }
}

// Nodes of release 1.2 serve these routes only under their former paths.
const formerPaths = { "/api/alerts": "/api/troubles", "/api/archive": "/api/tasks/ended" };

async function ask(base, method, path, query, body, signals, token) {
  if (pass.locked && !token) {
    throw new Problem({ title: "Not signed in", detail: "this cluster requires an API token" });
  }
  const given = Object.entries(query ?? {}).filter(([, value]) => value || value === 0);
  const search = String(new URLSearchParams(given)).replaceAll("+", "%20");
  const begin = performance.now(),
    response = await fetch((near(base) ? base : home) + address(path) + (search && `?${search}`), {
      method,
      signal: AbortSignal.any(signals),
      headers: bearer(token),
      ...(body ?? null) !== null &&
        { body: stringify(body), headers: { "Content-Type": "application/json", ...bearer() } },
    });
  const text = await response.text(),
    answer = response.headers.get("Content-Type")?.includes("json") ? parseResponse(text) : text;
  const told = (name) => response.headers.get("Server-Timing")?.match(`${name};dur=([\\d.]+)`)?.[1];
  if (typeof answer === "object") {
    timings.set(answer, { work: Number(told("work") ?? performance.now() - begin), at: begin - (told("age") ?? 0) });
  }
  if (response.ok) return answer;
  if (response.status === 404 && formerPaths[path]) {
    return ask(base, method, formerPaths[path], query, body, signals, token);
  }
  // Behind a load balancer any request may meet an older node.
  if (query?.max_age && JSON.stringify(answer).includes("?max_age")) {
    return ask(base, method, path, { ...query, max_age: null }, body, signals, token);
  }
  if (answer.type === "/docs#unauthorized") pass.refused(answer.detail);
  throw new Problem(
    answer.title ? answer : { title: `Error ${response.status}`, detail: String(answer).slice(0, 200) },
  );
}

function address(path) {
  if (!Array.isArray(path)) return path;
  // A proxy may unescape the dots of a link.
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
      return await ask(base, "GET", path, query, null, [AbortSignal.timeout(5000), server.left.signal], token);
    } catch (error) {
      if (error instanceof Problem) throw error;
    }
  }
}

export const all = async (name, read = get) => (await read([name]))[name.replace("-", "_")] ?? [];

// Sent once: after a lost answer nobody knows whether it was done.
export async function send(method, path, body, query, { http = server.base, name = server.name } = {}) {
  try {
    return await ask(http, method, path, query, body, [AbortSignal.timeout(70000)]);
  } catch (error) {
    if (error instanceof Problem) throw error;
    throw new Problem({
      title: "No response",
      detail: `${name ?? "the node"} did not respond; check whether the change was applied before you try again`,
    });
  }
}
