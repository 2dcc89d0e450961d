// Parts that several pages use: buttons, links, fields, tables, values to copy, dialogs and short messages.

import { all, home, Problem } from "./api.js";
import { h, show } from "./dom.js";
import { bytes, capitalize, number, shape } from "./format.js";
import { editedJSON, indent } from "./json.js";
import { emit } from "./state.js";

export const dim = (...children) => h("span.second", children);
export const notice = (...children) => h("p.notice", children);

export const button = (label, click, kind, name) =>
  h("button", {
    class: kind,
    "aria-label": name,
    on: {
      async click({ currentTarget: self }) {
        if (self.ariaBusy) return;
        self.ariaBusy = "true";
        await attempt(() => click(self));
        self.ariaBusy = null;
      },
    },
  }, label);

// What goes wrong is told, and all that is shown is asked for again.
export async function attempt(f) {
  try {
    await f();
  } catch (error) {
    toast(error.message);
  }
  emit("acted");
}

// The address of a page: its path as a name or a list, and a query without what is empty.
export function link(path, query = {}) {
  const search = new URLSearchParams([...query.entries?.() ?? Object.entries(query)].filter(([, value]) => value));
  return `#${[path].flat().map(encodeURIComponent).join("/")}${search.size ? `?${search}` : ""}`;
}

export const to = (path, words, query) => h("a", { href: link(path, query) }, words);

export const away = (path, words, query) => h("a.button.small", { href: link(path, query) }, words);

// A query with other filters begins with its first page again.
export const changed = (query, changes) => ({ ...Object.fromEntries(query), cursor: null, skip: null, ...changes });

const known = { queue: "queues", type: "task-types" };

// `kind`: "queue" or "type" suggests the names that exist; a list of [value, text] makes a choice.
export function field(title, props, kind) {
  const list = known[kind] && h("datalist", { id: `list-${Math.random()}` });
  const suggest = () =>
    list && all(known[kind]).then((all) => show(list, all.map(({ name }) => h("option", { value: name }))), () => {});
  return h(
    "label.field",
    h("span", title),
    list,
    Array.isArray(kind)
      ? h(
        "select",
        props,
        kind.map(([value, text]) => h("option", { value, selected: value === String(props.value ?? "") }, text)),
      )
      : h("input", {
        type: "text",
        autocomplete: "off",
        spellcheck: "false",
        list: list?.id,
        placeholder: title,
        on: { focus: suggest },
        ...props,
      }),
  );
}

export const table = (heads, lines, name) =>
  h(
    "table.rows.plain",
    { "aria-label": name },
    h("thead", h("tr", heads.map((title) => h("th", { scope: "col" }, title)))),
    h("tbody", lines.map((line) => h("tr", line.map((cell) => h("td", cell))))),
  );

// Settings as fields of numbers: [name, title, what an empty one means]. `save(changes)` gets what differs from `was`.
export function form(settings, was, save) {
  // What is no number goes to the server as it is, which says what is wrong with it.
  const read = (text) => text === "" ? null : Number.isNaN(Number(text)) ? text : Number(text);
  const now = () =>
    Object.fromEntries(
      [...element.querySelectorAll("input")].map(({ name, value }) => [name, read(value.trim().replaceAll(",", ""))])
        .filter(([key, value]) => value !== (was[key] ?? null)),
    );
  const submit = button("Save", () => save(now()), "primary");
  // Its key has it made anew only if somebody has changed a setting: what is being typed stays.
  const element = h(
    "div.form.needs-admin",
    { key: JSON.stringify(was), on: { input: () => submit.disabled = !Object.keys(now()).length } },
    settings.map(([name, title, placeholder]) =>
      field(title, { name, inputmode: "decimal", placeholder, value: was[name] })
    ),
    submit,
  );
  submit.disabled = true;
  return (place) => place.firstChild?.key === element.key || place.replaceChildren(element);
}

// The trimmed values of all named controls in `element`.
export const values = (element) =>
  Object.fromEntries([...element.querySelectorAll("[name]")].map(({ name, value }) => [name, value.trim()]));

// An editor for the JSON text `original`. `read()` returns a RawJSON, or throws an error that names the field.
export function jsonField(title, original = "null", props = {}) {
  const text = indent(original), rows = Math.max(3, Math.min(12, text.split("\n").length + 1));
  const input = h("textarea", { rows, spellcheck: "false", ...props }, text);
  function read() {
    try {
      return editedJSON(input.value, original);
    } catch (error) {
      throw new Problem({ title: "Invalid JSON", detail: `${title}: ${error.message}` });
    }
  }
  return { element: h("label.field", h("span", `${title} (JSON)`), input), input, read };
}

export const head = (title, ...more) => h("header", h("h2", title), more);
export const chip = ({ title, mark, count }, href, chosen) =>
  h(
    "a.button.chip",
    { key: title, href, "aria-current": chosen && "true" },
    mark && shape(mark),
    capitalize(title),
    count > 0 && h("b", number(count)),
  );

export const facts = (lines) =>
  h("dl.facts", lines.filter(([, value]) => value).map(([title, value]) => h("div", h("dt", title), h("dd", value))));

// `navigator.clipboard` is there for secure addresses only, and most nodes have plain ones.
export const copy = (text, what) =>
  button(
    "Copy",
    async (self) => {
      const area = h("textarea", text);
      self.after(area);
      area.select();
      document.execCommand("copy");
      area.remove();
      self.focus();
      self.textContent = "Copied";
      say("Copied");
      await new Promise((done) => setTimeout(done, 1500));
      self.textContent = "Copy";
    },
    "quiet small",
    `Copy ${what}`,
  );

const LIMIT = 65536;

// Shows JSON text, or the content of a JSON string. Only the first 64 KiB are rendered, since more would slow the page down.
export function value(title, json, size) {
  const text = json.startsWith('"') ? JSON.parse(json) : json.length > 16 * LIMIT ? json : indent(json);
  return h(
    "section.value",
    h("header", h("h3", title), dim(bytes(size ?? json.length)), copy(text, title.toLowerCase())),
    h("pre", { tabindex: 0, "aria-label": title }, text.slice(0, LIMIT)),
    text.length > LIMIT && dim(`Showing the first ${bytes(LIMIT)}. Copy includes the full value.`),
  );
}

export const shell = (line) => h("div.shell", h("code", line), copy(line, "command"));

// The line that submits a task.
export function curl(body) {
  const quote = (text) => /^[\w./:=,-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
  return `curl -s --json ${quote(body)} ${quote(`${home}/api/tasks`)}`;
}

export function say(words) {
  const region = document.getElementById("status");
  region.textContent = "";
  setTimeout(() => region.textContent = words, 50);
}

export const problem = (error) =>
  h(
    "div.alarm",
    { role: "alert" },
    h("b", error.title ?? "Error", ":"),
    " ",
    error.detail ?? error.message,
    error.errors?.length > 0 && h("ul", error.errors.map((e) => h("li", e.pointer && `${e.pointer}: `, e.detail))),
  );

// Ends when it is closed. `actions`: {label, kind, run}; the last one is done by Enter if it is "primary". Its error is shown, and
// the dialog stays. `typed`: what has to be typed before a "danger".
export function dialog({ title, body, actions = [], wide, cancel = "Cancel", typed }) {
  const errors = h("div"), check = typed && field(["Type ", h("code", typed), " to confirm"], { placeholder: "" });
  const away = h("button", { on: { click: () => element.close() } }, actions.length ? cancel : "Close");
  const buttons = actions.map(({ label, kind, run }) =>
    h("button", {
      class: kind,
      type: kind === "primary" ? "submit" : "button",
      on: {
        async click(event) {
          event.preventDefault();
          if (check && kind === "danger" && check.lastChild.value.trim() !== String(typed)) {
            return check.lastChild.focus();
          }
          element.inert = true;
          const wrong = await (async () => run())().then(() => element.close(), problem);
          element.inert = false;
          show(errors, wrong);
          if (wrong) event.target.focus();
          emit("acted");
        },
      },
    }, label)
  );
  const element = h(
    "dialog",
    { class: wide && "wide", "aria-labelledby": "dialog-title" },
    h("form", h("h2", { id: "dialog-title" }, title), h("div.body", body, check), errors, h("footer", away, buttons)),
  );
  document.body.append(element);
  element.showModal();
  // Enter alone must not do what cannot be taken back.
  const first = element.querySelector("input, select, textarea") ??
    buttons.findLast((b) => b.className === "primary") ?? away;
  first.focus();
  // A multi-line payload is not selected, since one keystroke would replace it.
  if (!first.value.includes("\n")) first.select?.();
  return new Promise((resolve) =>
    element.onclose = () => {
      element.remove();
      resolve();
    }
  );
}

export const sure = (title, body, label, run, typed) =>
  dialog({ title, body, typed, cancel: "Go back", actions: [{ label, kind: "danger", run }] });

// A line that goes after 8 s, but not under the pointer or with the focus. `label`: a button that does `f`; then the answer is true.
export function toast(words, label, f = () => {}) {
  return new Promise((resolve) => {
    let left = 8;
    const end = (pressed) => {
      clearInterval(timer);
      element.remove();
      resolve(pressed);
    };
    const element = h(
      "div.toast",
      h("span", words),
      label && h("button", {
        on: {
          click() {
            end(true);
            attempt(f);
          },
        },
      }, label),
      h("button.quiet", { "aria-label": "Close", on: { click: () => end(false) } }, "×"),
    );
    const timer = setInterval(() => {
      if (!element.matches(":hover, :focus-within") && --left <= 0) end(false);
    }, 1000);
    document.getElementById("toasts").append(element);
    say(element.firstChild.textContent);
  });
}
