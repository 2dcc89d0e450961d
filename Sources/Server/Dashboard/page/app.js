// The frame of all pages: router, navigation, keys and settings.

import {
  all,
  button,
  can,
  clock,
  dialog,
  emit,
  enter,
  field,
  get,
  h,
  life,
  link,
  live,
  nodes as alive,
  number,
  on,
  pass,
  pause,
  renewTimes,
  say,
  server,
  setUTC,
  show,
  sum,
  svg,
} from "./kit.js";
import { start } from "./stream.js";
import { header } from "./header.js";
import { login } from "./login.js";
import { submit } from "./submit.js";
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

// All are loaded at the start: once their node is dead, nothing can be loaded from there.
const pages = [overview, tasks, errors, queues, types, workflows, workers, schedules, topics, nodes];

// Phones show these below.
const icons = {
  overview: "M3 12h4l2.5-7 5 14 2.5-7h4",
  tasks: "M4 6h.1M8 6h12M4 12h.1M8 12h12M4 18h.1M8 18h12",
  errors: "M5 5h14v14H5zM9 9l6 6M15 9l-6 6",
  queues: "M3 7h18M3 12h13M3 17h8",
  more: "M4 12h2M11 12h2M18 12h2",
};

const byID = (id) => document.getElementById(id), main = byID("main"), search = byID("find").elements[0];
let page = null, update = null, end = () => {}, keys = {}, prefix = -Infinity;

// What a page gets; `keys` are its own single letters. Its `open` gives a function that shows what the address names, or
// says false: then the page is opened anew.
const app = {
  go(hash) {
    location.hash = hash;
  },
  keys(own) {
    Object.assign(keys, own);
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

function parse() {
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

function route(event) {
  const to = parse(), next = pages.find((p) => p.name === to.name || p.also?.includes(to.name)) ?? overview;
  if (event) document.querySelector("dialog")?.close();
  if (page === next && update?.(to) !== false) return emit("route");
  end();
  keys = {};
  main.replaceChildren();
  main.className = `page-${next.name}`;
  page = next;
  [update, end] = life(() => page.open(main, to, app));
  update?.(to);
  document.title = page === overview ? "Apus" : `${page.title} – Apus`;
  navigation();
  if (!event) return;
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
  say(page.title);
}

function navigation() {
  const letters = sum(alive(), (node) => node.letters);
  const icon = (name) =>
    icons[name] && svg("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: icons[name] }));
  show(
    byID("pages"),
    pages.map((p) =>
      h(
        "a",
        { href: `#${p.name}`, class: !icons[p.name] && "other", "aria-current": p === page && "page" },
        icon(p.name),
        p.title,
        p === errors && letters > 0 && h("span.badge.bad", { title: "Dead letters" }, number(letters)),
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

function press(event) {
  if (pass.locked || event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if (event.target.closest("input:not([type=checkbox]), select, textarea")) {
    return event.key === "Escape" && (event.preventDefault(), event.target.blur());
  }
  // Single letters can be switched off, since speech input may type them by mistake.
  if (event.key.length === 1 && localStorage.getItem("letters") === "no") return;
  const goal = performance.now() - prefix < 1500 && pages.find((p) => p.key.includes(event.key));
  prefix = -Infinity;
  const act = goal ? () => app.go(goal.name) : keys[event.key] ?? {
    g: () => prefix = performance.now(),
    "/": () => search.focus(),
    n: () => byID("submit").offsetParent && submit(app),
    p: () => pause(!live.paused),
    "?": settings,
  }[event.key];
  if (!act) return;
  event.preventDefault();
  act(event);
}

function settings() {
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
          theme();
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
          on: { change: ({ target }) => pause(Boolean(target.value)) },
        }, onOff),
        choice("Single-key shortcuts", "letters", onOff),
      ),
      h(
        "dl.keys",
        rows.map(([key, words]) => h("div", h("dt", key.split(" ").map((k) => h("kbd", k))), h("dd", words))),
      ),
      h(
        "p.second",
        "Everything in the dashboard is also available through ",
        h("a", { href: `${server.base}/docs` }, "the HTTP API"),
        ".",
      ),
      pass.name && h("p", button(`Sign out ${pass.name}`, () => enter(""))),
    ],
  });
}

const theme = () => document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";

// What has a name is found without a search: [list of the API, what one is called, its address].
const lists = [
  ["task-types", "task type", (name) => link(["types", name])],
  ["queues", "queue", (name) => link(["queues", name])],
  ["workers", "worker", (text) => link("workers", { text })],
  ["schedules", "schedule", (text) => link("schedules", { text })],
  ["subscriptions", "subscription", (text) => link("topics", { text })],
];
const names = async () =>
  (await Promise.all(
    lists.map(async ([list, kind, address]) =>
      (await all(list).catch(() => [])).map(({ name }) => ({ name, kind, address }))
    ),
  )).flat();

async function find(event) {
  event.preventDefault();
  const text = search.value.trim(), id = /^[0-9a-f-]{36}$/i.test(text);
  if (!text) return;
  search.value = "";
  search.blur();
  const flow = id && await get(["workflows", text, ...can("workflows") ? ["graph"] : []]).catch(() => null);
  app.go(
    id
      ? link([flow?.id === text.toLowerCase() ? "workflows" : "tasks", text])
      : (await names()).find(({ name }) => name === text)?.address(text) ?? link("tasks", { text }),
  );
}

theme();
header(byID("health"));
byID("settings").onclick = settings;
byID("submit").onclick = () => submit(app);
byID("find").onsubmit = find;
search.onfocus = async () =>
  show(byID("found"), (await names()).map(({ name, kind }) => h("option", { value: name }, kind)));
addEventListener("hashchange", route);
addEventListener("keydown", press);
on("sample", navigation);
on("can", () => {
  page = null;
  route();
});
on("age", () => document.body.classList.toggle("old", live.heard > 0 && performance.now() - live.heard > 5000));
setInterval(() => {
  if (!live.paused) renewTimes();
}, 1000);
login();
start();
route();
