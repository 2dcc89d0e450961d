// A table with one tab stop: arrows go through rows and the controls in them, x selects, rows keep their place.

import { h, show } from "./dom.js";
import { number } from "./format.js";
import { attempt } from "./parts.js";
import { atEnd, life } from "./state.js";

const controls = "a[href], button, input";

// A column: its class, its title, what is in a cell, a label for phones, where there is no head, and what it is sorted by.
export const col = (name, title, cell, label, by) => ({ name, title, cell, label, by });

// A number with its share of the largest one as a line below it.
export const bar = (
  status,
  n,
  most,
  ...more
) => [h(`i.share.${status}`, { style: { width: `${n / Math.max(1, most) * 100}%` } }), h("b", number(n)), more];

// The first link of a row opens it. `select(items)` is told of chosen rows. `keys`: letter -> f(item), for the row that has
// the focus. `kind(item)`: a class for its row. `empty()`: what stands there if there are no rows. `sort(column)` follows a click on its head.
export function rows({ label, columns, id, select, keys = {}, kind = () => "", empty, sort }) {
  let items = null, marked, last = null, place = null;
  const chosen = new Set(), nothing = h("div.empty");
  const all = select &&
    h("input", {
      type: "checkbox",
      "aria-label": "Select all rows on this page",
      on: { change: () => choose(items, all.checked) },
    });
  const body = h("tbody", { on: { keydown: key, click } });
  const table = h(
    "table.rows",
    { "aria-label": label },
    h(
      "thead",
      h(
        "tr",
        select && h("th.pick.needs-submit", all),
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
    place = event.target;
    stop();
  });

  // The tab stop is where the focus was last, or else in the first row.
  function stop() {
    const now = body.contains(place) ? place : body.querySelector("a[href]") ?? body.querySelector(controls);
    for (const control of body.querySelectorAll(controls)) control.tabIndex = control === now ? 0 : -1;
    return now;
  }

  function draw() {
    if (!items) return;
    const at = [...body.rows].findIndex((row) => row.contains(document.activeElement));
    show(
      body,
      items.map((item) =>
        h(
          "tr",
          {
            key: id(item),
            item,
            class: `${kind(item)}${item.gone ? " gone" : ""}${chosen.has(id(item)) ? " chosen" : ""}`,
            "aria-current": id(item) === marked && "true",
          },
          select && h("td.pick.needs-submit", h("input", { type: "checkbox", "aria-label": `Select ${id(item)}` })),
          columns.map((c) => h("td", { class: c.name, "data-label": c.label }, c.cell(item))),
        )
      ),
    );
    table.hidden = !items.length;
    show(nothing, !items.length && empty());
    stop();
    // A row that went with the focus leaves it to the next one.
    if (at >= 0 && !body.contains(document.activeElement)) {
      body.rows[Math.min(at, body.rows.length - 1)]?.querySelector(controls).focus();
    }
    if (!select) return;
    const now = items.filter((item) => chosen.has(id(item)));
    for (const row of body.rows) row.querySelector("input").checked = chosen.has(row.key);
    all.checked = now.length > 0 && now.length === items.length;
    all.indeterminate = now.length > 0 && !all.checked;
    select(now);
  }

  function choose(some, on) {
    for (const item of some) on ? chosen.add(id(item)) : chosen.delete(id(item));
    draw();
  }

  function toggle(row, range) {
    const from = range && last?.isConnected ? last.sectionRowIndex : row.sectionRowIndex,
      [a, b] = [from, row.sectionRowIndex].sort((x, y) => x - y);
    last = row;
    choose(items.slice(a, b + 1), !chosen.has(row.key));
  }

  function click({ target, shiftKey }) {
    const row = target.closest("tr");
    if (target.closest(".pick")) toggle(row, shiftKey);
    else if (!target.closest("a, button") && !String(getSelection())) row.querySelector("a[href]")?.click();
  }

  function key(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const row = event.target.closest("tr"), at = [...row.querySelectorAll(controls)].indexOf(event.target);
    const go = (other, i = at) => () => {
      const list = [...other?.querySelectorAll(controls) ?? []];
      (list[Math.max(0, i)] ?? list.at(-1))?.focus();
    };
    const { nextElementSibling: next, previousElementSibling: previous } = row;
    const f = {
      ArrowDown: go(next),
      j: go(next),
      ArrowUp: go(previous),
      k: go(previous),
      ArrowRight: go(row, at + 1),
      ArrowLeft: go(row, at - 1),
      Home: go(body.firstChild),
      End: go(body.lastChild),
      x: select && (() => toggle(row)),
    }[event.key] ?? (keys[event.key] && (() => attempt(() => keys[event.key](row.item))));
    if (!f) return;
    event.preventDefault();
    event.stopPropagation();
    f();
  }

  return {
    element: h("div.grid", table, nothing),
    chosen,
    held: () => chosen.size > 0 || body.matches(":hover, :focus-within"),
    show(now, sorted) {
      for (const head of table.rows[0].cells) head.ariaSort = sorted && head.item === sorted ? "other" : null;
      items = now;
      const ids = new Set(items.map(id));
      for (const k of [...chosen]) if (!ids.has(k)) chosen.delete(k);
      draw();
    },
    clear: () => choose(items ?? [], false),
    mark(k) {
      marked = k;
      draw();
    },
    focus: () => stop()?.focus(),
  };
}

// Shows what the address names beside a list. `make(id)` gives its element; `back` is the address without it.
export function beside(split, table, make) {
  let id, back, panel, end = () => {}, top = null;
  atEnd(() => end());
  split.onkeydown = (event) => {
    if (event.key === "Escape" && id) location.hash = back;
  };
  return (now, from) => {
    back = from;
    if (now !== id) {
      const left = panel?.contains(document.activeElement), y = scrollY;
      end();
      panel?.remove();
      [panel, end] = life(() => now && make(now));
      id = now;
      split.classList.toggle("split", Boolean(id));
      if (panel) {
        panel.querySelector("header").append(h("a.button.quiet", { "aria-label": "Close" }, "×"));
        split.append(panel);
        // In narrow windows it takes the place of the list.
        if (!split.firstChild.offsetParent) {
          top ??= y;
          panel.tabIndex = -1;
          panel.focus();
          scrollTo(0, 0);
        }
      } else {
        if (top !== null) scrollTo(0, top);
        top = null;
        if (left) table.focus?.();
      }
    }
    panel?.querySelector("header > a").setAttribute("href", back);
    table.mark(id);
  };
}
