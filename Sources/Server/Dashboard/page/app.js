// The application shell: routing, navigation, keyboard shortcuts, search and settings.

import {
  announce,
  auth,
  button,
  clock,
  dialog,
  emit,
  fetchAll,
  field,
  formatNumber,
  get,
  h,
  live,
  liveNodes,
  on,
  refreshTimes,
  render,
  routeURL,
  server,
  setPaused,
  setToken,
  setUTC,
  sum,
  supports,
  svg,
  withCleanupScope,
} from "./common.js";
import { startEventStream } from "./stream.js";
import { mountStatusBar } from "./header.js";
import { setUpLogin } from "./login.js";
import { openSubmitDialog } from "./submit.js";
import overview from "./overview.js";
import tasks from "./tasks.js";
import errors from "./errors.js";
import queues from "./queues.js";
import types from "./types.js";
import workflows from "./workflows.js";
import workers from "./workers.js";
import schedules from "./schedules.js";
import topics from "./topics.js";
import nodes from "./nodes.js";

// All views are loaded up front, because the node that serves the files may fail later.
const pages = [overview, tasks, errors, queues, types, workflows, workers, schedules, topics, nodes];

// Icons for the bottom navigation bar on phones.
const icons = {
  overview: "M3 12h4l2.5-7 5 14 2.5-7h4",
  tasks: "M4 6h.1M8 6h12M4 12h.1M8 12h12M4 18h.1M8 18h12",
  errors: "M5 5h14v14H5zM9 9l6 6M15 9l-6 6",
  queues: "M3 7h18M3 12h13M3 17h8",
  more: "M4 12h2M11 12h2M18 12h2",
};

const byID = (id) => document.getElementById(id), main = byID("main"), search = byID("find").elements[0];
let page = null, update = null, closePage = () => {}, keys = {}, prefixPressedAt = -Infinity;

// The interface that views receive. `keys` registers a view's single-key shortcuts.
// A view's `open` returns an update function, which renders a route, or returns false to have the view reopened.
const app = {
  go(hash) {
    location.hash = hash;
  },
  keys(shortcuts) {
    Object.assign(keys, shortcuts);
  },
};

// Bookmarks and shared links may contain the former names of views, columns and search scopes.
const formerSorts = new Map(Object.entries({
  "since": "first-seen",
  "last": "last-seen",
  "failed": "dead-letters",
  "done": "completed",
  "next": "next-run",
  "slots": "busy-slots",
  "attempts-that-fail": "failure-rate",
  "wait-95": "p95-wait",
  "run-95": "p95-run-time",
}));

function parseRoute() {
  const [place, search] = (location.hash || "#overview").slice(1).split(/\?(.*)/s);
  const [name, ...path] = place.split("/").filter(Boolean).map((part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  });
  const query = new URLSearchParams(search);
  if (formerSorts.has(query.get("sort"))) query.set("sort", formerSorts.get(query.get("sort")));
  if (query.get("in") === "register") query.set("in", "archive");
  return { name, path, query };
}

function handleRoute(event) {
  const to = parseRoute(), next = pages.find((p) => p.name === to.name || p.aliases?.includes(to.name)) ?? overview;
  if (event) document.querySelector("dialog")?.close();
  if (page === next && update?.(to) !== false) return emit("route");
  closePage();
  keys = {};
  main.replaceChildren();
  main.className = `page-${next.name}`;
  page = next;
  [update, closePage] = withCleanupScope(() => page.open(main, to, app));
  update?.(to);
  document.title = page === overview ? "Apus" : `${page.title} – Apus`;
  renderNavigation();
  if (!event) return;
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
  announce(page.title);
}

function renderNavigation() {
  const deadLetters = sum(liveNodes(), (node) => node.letters);
  const icon = (name) =>
    icons[name] && svg("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: icons[name] }));
  render(
    byID("pages"),
    pages.map((p) =>
      h(
        "a",
        { href: `#${p.name}`, class: !icons[p.name] && "other", "aria-current": p === page && "page" },
        icon(p.name),
        p.title,
        p === errors && deadLetters > 0 && h("span.badge.bad", { title: "Dead letters" }, formatNumber(deadLetters)),
      )
    ),
    h(
      "a.rest",
      {
        href: "#",
        "aria-current": !icons[page.name] && "true",
        on: {
          click(event) {
            event.preventDefault();
            dialog({
              title: "More",
              body: pages.filter((p) => !icons[p.name]).map((p) =>
                h("a.button", {
                  href: `#${p.name}`,
                  on: { click: ({ target }) => target.closest("dialog").close() },
                }, p.title)
              ),
            });
          },
        },
      },
      icon("more"),
      "More",
    ),
  );
}

function handleKey(event) {
  if (auth.locked || event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if (event.target.closest("input:not([type=checkbox]), select, textarea")) {
    return event.key === "Escape" && (event.preventDefault(), event.target.blur());
  }
  // Single letters can be switched off, since speech input may type them by mistake.
  if (event.key.length === 1 && localStorage.getItem("letters") === "no") return;
  const target = performance.now() - prefixPressedAt < 1500 && pages.find((p) => p.key.includes(event.key));
  prefixPressedAt = -Infinity;
  const action = target ? () => app.go(target.name) : keys[event.key] ?? {
    g: () => prefixPressedAt = performance.now(),
    "/": () => search.focus(),
    n: () => byID("submit").offsetParent && openSubmitDialog(app),
    p: () => setPaused(!live.paused),
    "?": openSettings,
  }[event.key];
  if (!action) return;
  event.preventDefault();
  action(event);
}

function openSettings() {
  const rows = [
    ...pages.map((p) => [`g ${p.key[0]}`, p.title]),
    ["/", "Search"],
    ["n", "New task"],
    ["p", "Pause updates"],
    ["j k", "Next or previous row"],
    ["[ ]", "Previous or next page"],
    ["Enter", "Open row"],
    ["x", "Select row"],
    ["r", "Retry"],
    ["Esc", "Close panel"],
  ];
  const choice = (title, name, options) =>
    field(title, {
      value: localStorage.getItem(name) ?? "",
      on: {
        change({ target }) {
          localStorage.setItem(name, target.value);
          applyTheme();
        },
      },
    }, options);
  const onOff = [["", "On"], ["no", "Off"]];
  dialog({
    title: "Settings and shortcuts",
    body: [
      h(
        "div.fields",
        choice("Theme", "theme", [["", "System"], ["light", "Light"], ["dark", "Dark"]]),
        field("Time zone", {
          value: clock.utc ? "utc" : "",
          on: { change: ({ target }) => setUTC(Boolean(target.value)) },
        }, [["", "Local time"], ["utc", "UTC"]]),
        field("Live updates", {
          value: live.paused ? "no" : "",
          on: { change: ({ target }) => setPaused(Boolean(target.value)) },
        }, onOff),
        choice("Single-key shortcuts", "letters", onOff),
      ),
      h(
        "dl.keys",
        rows.map(([key, text]) => h("div", h("dt", key.split(" ").map((k) => h("kbd", k))), h("dd", text))),
      ),
      h(
        "p.second",
        "Everything in the dashboard is also available through ",
        h("a", { href: `${server.base}/docs` }, "the HTTP API"),
        ".",
      ),
      auth.name && h("p", button(`Sign out ${auth.name}`, () => setToken(""))),
    ],
  });
}

const applyTheme = () => document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";

// Resources that the search box opens directly by name, as [API collection, display name, link builder].
const namedResources = [
  ["task-types", "task type", (name) => routeURL(["types", name])],
  ["queues", "queue", (name) => routeURL(["queues", name])],
  ["workers", "worker", (text) => routeURL("workers", { text })],
  ["schedules", "schedule", (text) => routeURL("schedules", { text })],
  ["subscriptions", "subscription", (text) => routeURL("topics", { text })],
];
const fetchResourceNames = async () =>
  (await Promise.all(
    namedResources.map(async ([list, kind, address]) =>
      (await fetchAll(list).catch(() => [])).flatMap(({ name, settings }) =>
        [...new Set([settings?.sqs_name ?? name, name])].map((shown) => ({ name: shown, kind, url: address(name) }))
      )
    ),
  )).flat();

async function handleSearch(event) {
  event.preventDefault();
  const text = search.value.trim(), id = /^[0-9a-f-]{36}$/i.test(text);
  if (!text) return;
  search.value = "";
  search.blur();
  const workflow = id && await get(["workflows", text, ...supports("workflows") ? ["graph"] : []]).catch(() => null);
  app.go(
    id
      ? routeURL([workflow?.id === text.toLowerCase() ? "workflows" : "tasks", text])
      : (await fetchResourceNames()).find(({ name }) => name === text)?.url ?? routeURL("tasks", { text }),
  );
}

applyTheme();
mountStatusBar(byID("health"));
byID("settings").onclick = openSettings;
byID("submit").onclick = () => openSubmitDialog(app);
byID("find").onsubmit = handleSearch;
search.onfocus = async () =>
  render(byID("found"), (await fetchResourceNames()).map(({ name, kind }) => h("option", { value: name }, kind)));
addEventListener("hashchange", handleRoute);
addEventListener("keydown", handleKey);
on("sample", renderNavigation);
on("capabilities", () => {
  page = null;
  handleRoute();
});
on(
  "tick",
  () => document.body.classList.toggle("old", live.lastEventAt > 0 && performance.now() - live.lastEventAt > 5000),
);
setInterval(() => {
  if (!live.paused) refreshTimes();
}, 1000);
setUpLogin();
startEventStream();
handleRoute();
