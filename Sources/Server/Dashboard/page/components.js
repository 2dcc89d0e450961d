// Shared components: buttons, links, fields, tables, copyable values, dialogs and toasts.

import { fetchAll, homeURL, Problem } from "./api.js";
import { h, render } from "./dom.js";
import { capitalize, formatBytes, formatDateTime, formatNumber, statusIcon } from "./format.js";
import { editedJSON, indent, isEncoded } from "./json.js";
import { queueName } from "./names.js";
import { emit } from "./state.js";

export const mutedText = (...children) => h("span.second", children);
export const notice = (...children) => h("p.notice", children);

export const button = (label, click, kind, name) =>
  h("button", {
    class: kind,
    "aria-label": name,
    on: {
      async click({ currentTarget: self }) {
        if (self.ariaBusy) return;
        self.ariaBusy = "true";
        await runAction(() => click(self));
        self.ariaBusy = null;
      },
    },
  }, label);

// Runs a user action, shows any error in a toast, and then refreshes the data on screen.
export async function runAction(callback) {
  try {
    await callback();
  } catch (error) {
    toast(error.message);
  }
  emit("action");
}

// Returns the URL fragment of a view. `path` is a name or a list of segments. Empty query values are omitted.
export function routeURL(path, query = {}) {
  const search = new URLSearchParams([...query.entries?.() ?? Object.entries(query)].filter(([, value]) => value));
  return `#${[path].flat().map(encodeURIComponent).join("/")}${search.size ? `?${search}` : ""}`;
}

export const routeLink = (path, text, query) => h("a", { href: routeURL(path, query) }, text);

export const queueLink = (name) => routeLink(["queues", name], queueName(name));

export const linkButton = (path, text, query) => h("a.button.small", { href: routeURL(path, query) }, text);

// Returns the query with `changes` applied, and resets it to the first page.
export const withChanges = (query, changes) => ({ ...Object.fromEntries(query), cursor: null, skip: null, ...changes });

const suggestionSources = { queue: "queues", type: "task-types" };

// Creates a labeled input. A `kind` of "queue" or "type" suggests existing names, and a list of [value, text] creates a
// select.
export function field(title, props, kind) {
  const list = suggestionSources[kind] && h("datalist", { id: `list-${Math.random()}` });
  const suggest = () =>
    list &&
    fetchAll(suggestionSources[kind]).then(
      (all) => render(list, all.map(({ name, settings }) => h("option", { value: name }, settings?.sqs_name))),
      () => {},
    );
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

export const simpleTable = (heads, lines, name) =>
  h(
    "table.rows.plain",
    { "aria-label": name },
    h("thead", h("tr", heads.map((title) => h("th", { scope: "col" }, title)))),
    h("tbody", lines.map((line) => h("tr", line.map((cell) => h("td", cell))))),
  );

// Creates a form of numeric settings, given as [name, title, placeholder]. `save(changes)` receives the values that
// differ from `saved`. Returns a function that mounts the form in a container.
export function settingsForm(settings, saved, save) {
  // Text that is not a number is sent unchanged, so that the server reports the error.
  const read = (text) => text === "" ? null : Number.isNaN(Number(text)) ? text : Number(text);
  const changedValues = () =>
    Object.fromEntries(
      [...element.querySelectorAll("input")].map(({ name, value }) => [name, read(value.trim().replaceAll(",", ""))])
        .filter(([key, value]) => value !== (saved[key] ?? null)),
    );
  const submit = button("Save", () => save(changedValues()), "primary");
  // The key rebuilds the form only when a saved setting changes, so that a refresh does not discard the user's input.
  const element = h(
    "div.form.needs-admin",
    { key: JSON.stringify(saved), on: { input: () => submit.disabled = !Object.keys(changedValues()).length } },
    settings.map(([name, title, placeholder]) =>
      field(title, { name, inputmode: "decimal", placeholder, value: saved[name] })
    ),
    submit,
  );
  submit.disabled = true;
  return (container) => container.firstChild?.key === element.key || container.replaceChildren(element);
}

// The trimmed values of all named controls in `element`.
export const formValues = (element) =>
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

export const cardHeader = (title, ...more) => h("header", h("h2", title), more);
export const chip = ({ title, mark, count }, href, chosen) =>
  h(
    "a.button.chip",
    { key: title, href, "aria-current": chosen && "true" },
    mark && statusIcon(mark),
    capitalize(title),
    count > 0 && h("b", formatNumber(count)),
  );

export const definitionList = (lines) =>
  h("dl.facts", lines.filter(([, value]) => value).map(([title, value]) => h("div", h("dt", title), h("dd", value))));

// A bar on a timeline. `from` and `width` are percentages.
export const timelineTrack = (from, width, ...before) =>
  h("span.track", before, h("i.ran", { style: { left: `min(${from}%, 100% - 6px)`, width: `${width}%` } }));
export const timeAxis = (from, to) =>
  h("p.axis", h("span", formatDateTime(from)), h("span", to ? formatDateTime(to) : "now"));

// Uses `execCommand`, because `navigator.clipboard` requires HTTPS and most nodes serve plain HTTP.
export const copyButton = (text, what) =>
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
      announce("Copied");
      await new Promise((done) => setTimeout(done, 1500));
      self.textContent = "Copy";
    },
    "quiet small",
    `Copy ${what}`,
  );

const MAX_DISPLAYED_LENGTH = 65536;

// Shows JSON text, or the content of a JSON string. Only the first 64 KiB are rendered, since more would slow the page down.
export function jsonViewer(title, json, size) {
  const text = json.startsWith('"') ? JSON.parse(json) : json.length > 16 * MAX_DISPLAYED_LENGTH ? json : indent(json);
  return h(
    "section.value",
    h(
      "header",
      h("h3", title),
      mutedText(formatBytes(size ?? json.length), isEncoded(json) && ", encoded"),
      copyButton(text, title.toLowerCase()),
    ),
    h("pre", { tabindex: 0, "aria-label": title }, text.slice(0, MAX_DISPLAYED_LENGTH)),
    text.length > MAX_DISPLAYED_LENGTH &&
      mutedText(`Showing the first ${formatBytes(MAX_DISPLAYED_LENGTH)}. Copy includes the full value.`),
  );
}

export const shellCommand = (line) => h("div.shell", h("code", line), copyButton(line, "command"));

// Returns the curl command that submits a task.
export function curlCommand(body) {
  const quote = (text) => /^[\w./:=,-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
  return `curl -s --json ${quote(body)} ${quote(`${homeURL}/api/tasks`)}`;
}

export function announce(text) {
  const region = document.getElementById("status");
  region.textContent = "";
  setTimeout(() => region.textContent = text, 50);
}

export const errorBox = (error) =>
  h(
    "div.alarm",
    { role: "alert" },
    h("b", error.title ?? "Error", ":"),
    " ",
    error.detail ?? error.message,
    error.errors?.length > 0 && h("ul", error.errors.map((e) => h("li", e.pointer && `${e.pointer}: `, e.detail))),
  );

// Opens a modal dialog, and resolves when it closes. Each action is {label, kind, run}, and Enter triggers the
// "primary" one. If an action throws, the dialog stays open and shows the error. `confirmText` must be typed before a
// "danger" action runs.
export function dialog({ title, body, actions = [], wide, cancel = "Cancel", confirmText }) {
  const errors = h("div"),
    check = confirmText && field(["Type ", h("code", confirmText), " to confirm"], { placeholder: "" });
  const closeButton = h("button", { on: { click: () => element.close() } }, actions.length ? cancel : "Close");
  const buttons = actions.map(({ label, kind, run }) =>
    h("button", {
      class: kind,
      type: kind === "primary" ? "submit" : "button",
      on: {
        async click(event) {
          event.preventDefault();
          if (check && kind === "danger" && check.lastChild.value.trim() !== String(confirmText)) {
            return check.lastChild.focus();
          }
          element.inert = true;
          const failure = await (async () => run())().then(() => element.close(), errorBox);
          element.inert = false;
          render(errors, failure);
          if (failure) event.target.focus();
          emit("action");
        },
      },
    }, label)
  );
  const element = h(
    "dialog",
    { class: wide && "wide", "aria-labelledby": "dialog-title" },
    h(
      "form",
      h("h2", { id: "dialog-title" }, title),
      h("div.body", body, check),
      errors,
      h("footer", closeButton, buttons),
    ),
  );
  document.body.append(element);
  element.showModal();
  // Never focus a destructive button, so that pressing Enter cannot trigger it by accident.
  const first = element.querySelector("input, select, textarea") ??
    buttons.findLast((b) => b.className === "primary") ?? closeButton;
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

export const confirmDialog = (title, body, label, run, confirmText) =>
  dialog({ title, body, confirmText, cancel: "Go back", actions: [{ label, kind: "danger", run }] });

// Shows a message for 8 s, not counting time while it is hovered or focused. With `label`, it has a button that runs
// `callback`. Resolves to whether that button was pressed.
export function toast(text, label, callback = () => {}) {
  return new Promise((resolve) => {
    let secondsLeft = 8;
    const dismiss = (pressed) => {
      clearInterval(timer);
      element.remove();
      resolve(pressed);
    };
    const element = h(
      "div.toast",
      h("span", text),
      label && h("button", {
        on: {
          click() {
            dismiss(true);
            runAction(callback);
          },
        },
      }, label),
      h("button.quiet", { "aria-label": "Close", on: { click: () => dismiss(false) } }, "×"),
    );
    const timer = setInterval(() => {
      if (!element.matches(":hover, :focus-within") && --secondsLeft <= 0) dismiss(false);
    }, 1000);
    document.getElementById("toasts").append(element);
    announce(element.firstChild.textContent);
  });
}
