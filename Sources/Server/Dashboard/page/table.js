// An interactive table with a single tab stop. Arrow keys move between rows and their controls, and x selects a row.

import { h, render } from "./dom.js";
import { formatNumber } from "./format.js";
import { runAction } from "./components.js";
import { onCleanup, withCleanupScope } from "./state.js";

const controls = "a[href], button, input";

// Defines a column: its CSS class, title, cell renderer, label for narrow screens (which have no header row), and sort
// key.
export const column = (name, title, cell, label, by) => ({ name, title, cell, label, by });

// Renders a number above a bar that shows its size relative to `max`.
export const countBar = (
  status,
  n,
  max,
  ...more
) => [h(`i.share.${status}`, { style: { width: `${n / Math.max(1, max) * 100}%` } }), h("b", formatNumber(n)), more];

// Creates a table. Clicking a row follows its first link.
// - `select(items)`: receives the selected rows.
// - `keys`: maps a key to a function that receives the focused row's item.
// - `kind(item)`: returns a CSS class for the row.
// - `empty()`: returns the content to show when there are no rows.
// - `sort(column)`: handles a click on a column header.
export function dataTable({ label, columns, id, select, keys = {}, kind = () => "", empty, sort }) {
  let items = null, currentID, lastToggled = null, lastFocused = null;
  const selected = new Set(), emptyState = h("div.empty");
  const selectAll = select &&
    h("input", {
      type: "checkbox",
      "aria-label": "Select all rows on this page",
      on: { change: () => setSelected(items, selectAll.checked) },
    });
  const body = h("tbody", { on: { keydown: handleKey, click: handleClick } });
  const table = h(
    "table.rows",
    { "aria-label": label },
    h(
      "thead",
      h(
        "tr",
        select && h("th.pick.needs-submit", selectAll),
        columns.map((c) =>
          h("th", {
            class: c.name + (c.by ? " sorts" : ""),
            scope: "col",
            item: c,
            on: c.by && { click: () => sort(c) },
          }, c.title || h("span.hidden", "Actions"))
        ),
      ),
    ),
    body,
  );
  table.hidden = true;
  body.addEventListener("focusin", (event) => {
    lastFocused = event.target;
    updateTabStop();
  });

  // Puts the tab stop on the most recently focused control, or on the first row, and returns that control.
  function updateTabStop() {
    const tabStop = body.contains(lastFocused)
      ? lastFocused
      : body.querySelector("a[href]") ?? body.querySelector(controls);
    for (const control of body.querySelectorAll(controls)) control.tabIndex = control === tabStop ? 0 : -1;
    return tabStop;
  }

  function draw() {
    if (!items) return;
    const at = [...body.rows].findIndex((row) => row.contains(document.activeElement));
    render(
      body,
      items.map((item) =>
        h(
          "tr",
          {
            key: id(item),
            item,
            class: `${kind(item)}${item.gone ? " gone" : ""}${selected.has(id(item)) ? " chosen" : ""}`,
            "aria-current": id(item) === currentID && "true",
          },
          select && h("td.pick.needs-submit", h("input", { type: "checkbox", "aria-label": `Select ${id(item)}` })),
          columns.map((c) => h("td", { class: c.name, "data-label": c.label }, c.cell(item))),
        )
      ),
    );
    table.hidden = !items.length;
    render(emptyState, !items.length && empty());
    updateTabStop();
    // If the focused row was removed, focus the row that took its position.
    if (at >= 0 && !body.contains(document.activeElement)) {
      body.rows[Math.min(at, body.rows.length - 1)]?.querySelector(controls).focus();
    }
    if (!select) return;
    const selectedItems = items.filter((item) => selected.has(id(item)));
    for (const row of body.rows) row.querySelector("input").checked = selected.has(row.key);
    selectAll.checked = selectedItems.length > 0 && selectedItems.length === items.length;
    selectAll.indeterminate = selectedItems.length > 0 && !selectAll.checked;
    select(selectedItems);
  }

  function setSelected(subset, isSelected) {
    for (const item of subset) isSelected ? selected.add(id(item)) : selected.delete(id(item));
    draw();
  }

  function toggleRow(row, range) {
    const from = range && lastToggled?.isConnected ? lastToggled.sectionRowIndex : row.sectionRowIndex,
      [a, b] = [from, row.sectionRowIndex].sort((x, y) => x - y);
    lastToggled = row;
    setSelected(items.slice(a, b + 1), !selected.has(row.key));
  }

  function handleClick({ target, shiftKey }) {
    const row = target.closest("tr");
    if (target.closest(".pick")) toggleRow(row, shiftKey);
    else if (!target.closest("a, button") && !String(getSelection())) row.querySelector("a[href]")?.click();
  }

  function handleKey(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const row = event.target.closest("tr"), at = [...row.querySelectorAll(controls)].indexOf(event.target);
    const focusIn = (other, i = at) => () => {
      const list = [...other?.querySelectorAll(controls) ?? []];
      (list[Math.max(0, i)] ?? list.at(-1))?.focus();
    };
    const { nextElementSibling: next, previousElementSibling: previous } = row;
    const action = {
      ArrowDown: focusIn(next),
      j: focusIn(next),
      ArrowUp: focusIn(previous),
      k: focusIn(previous),
      ArrowRight: focusIn(row, at + 1),
      ArrowLeft: focusIn(row, at - 1),
      Home: focusIn(body.firstChild),
      End: focusIn(body.lastChild),
      x: select && (() => toggleRow(row)),
    }[event.key] ?? (keys[event.key] && (() => runAction(() => keys[event.key](row.item))));
    if (!action) return;
    event.preventDefault();
    event.stopPropagation();
    action();
  }

  return {
    element: h("div.grid", table, emptyState),
    selected,
    isHeld: () => selected.size > 0 || body.matches(":hover, :focus-within"),
    render(newItems, sorted) {
      for (const head of table.rows[0].cells) head.ariaSort = sorted && head.item === sorted ? "other" : null;
      items = newItems;
      const ids = new Set(items.map(id));
      for (const k of [...selected]) if (!ids.has(k)) selected.delete(k);
      draw();
    },
    clear: () => setSelected(items ?? [], false),
    mark(k) {
      currentID = k;
      draw();
    },
    focus: () => updateTabStop()?.focus(),
  };
}

// Manages the side panel of a list. `createPanel(id)` builds its element. Returns a function that takes the selected ID
// and the URL that closes the panel.
export function sidePanel(split, table, createPanel) {
  let id, closeURL, panel, disposePanel = () => {}, top = null;
  onCleanup(() => disposePanel());
  split.onkeydown = (event) => {
    if (event.key === "Escape" && id) location.hash = closeURL;
  };
  return (nextID, from) => {
    closeURL = from;
    if (nextID !== id) {
      const hadFocus = panel?.contains(document.activeElement), y = scrollY;
      disposePanel();
      panel?.remove();
      [panel, disposePanel] = withCleanupScope(() => nextID && createPanel(nextID));
      id = nextID;
      split.classList.toggle("split", Boolean(id));
      if (panel) {
        panel.querySelector("header").append(h("a.button.quiet", { "aria-label": "Close" }, "×"));
        split.append(panel);
        // In narrow windows, the panel replaces the list.
        if (!split.firstChild.offsetParent) {
          top ??= y;
          panel.tabIndex = -1;
          panel.focus();
          scrollTo(0, 0);
        }
      } else {
        if (top !== null) scrollTo(0, top);
        top = null;
        if (hadFocus) table.focus?.();
      }
    }
    panel?.querySelector("header > a").setAttribute("href", closeURL);
    table.mark(id);
  };
}
