// The list component that all views share. Filters, sort order and cursor are kept in the URL. Rows keep their position
// while they update, and the selected row opens in a side panel.

import { h, render } from "./dom.js";
import { POSITION } from "./filters.js";
import { capitalize, formatDuration, formatNumber, formatShortDate, plural } from "./format.js";
import { button, chip, errorBox, field, linkButton, mutedText, routeURL, withChanges } from "./components.js";
import { apusQueueName, queueName } from "./names.js";
import { dataTable, sidePanel } from "./table.js";
import { live, on, onCleanup } from "./state.js";
import { timeFilter } from "./timerange.js";

const RANGE = ["since", "until"];
const slug = (column) => column.title.toLowerCase().replace(/\W+/g, "-").replace(/-$/, "");
const filterName = (name) =>
  ({
    meta: "metadata",
    fairness_key: "fairness key",
    ordering_key: "ordering key",
    group: "error",
    text: "search",
    since: "start time",
    until: "end time",
    waiting: "reason",
    in: "search scope",
    awaiting_approval: "approval",
  })[name] ?? name;

// Creates a list. Cell functions receive the item and the query. Options not listed here are passed to `dataTable`.
// - `page`: the view's URL path.
// - `noun`: the name of one row.
// - `source`: the data source; see sources.js.
// - `fields`: filter inputs, as [URL parameter, title, kind]. The first is the search box.
// - `chips(query)`: mutually exclusive filters, as [{title, set, mark, count}].
// - `tools(items)`: actions on a selection, as [label, applicable items, callback].
// - `bulkActions(query)`: buttons that act on all matching items.
// - `total(query)`: the number of matching items.
// - `head`: content above the table.
// - `panel(id)`: the side panel of an item.
// - `empty()`: content for an empty, unfiltered list.
// - `timed(query)`: enables the time filter, and names the time that it applies to.
// - `commands`: buttons that are always shown.
export function createList(
  app,
  {
    page,
    noun,
    source,
    fields = [],
    chips,
    tools,
    bulkActions,
    total,
    panel,
    empty,
    head,
    timed,
    commands,
    id = (item) => item.name,
    ...options
  },
) {
  let debounceTimer, failure;
  const sorted = options.columns.filter((c) => c.by),
    columns = options.columns.map((c) => ({ ...c, cell: (item) => c.cell(item, view.query) }));
  const table = dataTable({
    ...options,
    label: capitalize(`${noun}s`),
    id,
    columns,
    select: tools && renderSelectionBar,
    empty: emptyState,
    sort: (c) => navigate({ sort: slug(c) }),
  });
  const [top, foot, bottom, choices, extraFilters, actions] = ["", "", "", ".chips", ".chips", ".tools.needs-admin"]
    .map(
      (kind) => h(`div${kind}`),
    );
  const age = h("span.age"),
    filterToggle = h("button.opener", {
      on: { click: () => filterToggle.ariaExpanded = bar.classList.toggle("open") },
    });
  if (sorted.length) {
    fields = [...fields, ["sort", "Sort order", [
      ["", "Default order"],
      ...sorted.map((c) => [slug(c), `Sort by ${c.title.toLowerCase()}`]),
    ]]];
  }
  const inputs = fields.map(([name, title, kind], i) => field(title, { name, ...!i && { type: "search" } }, kind));
  const range = timed ? timeFilter(timed, (changes) => navigate(changes)) : null;
  const bar = h(
    "div.toolbar",
    { on: { change: handleFilterInput, input: handleFilterInput } },
    inputs[0],
    inputs.length + Boolean(chips) > 1 && filterToggle,
    h("div.filters", inputs.slice(1), range?.element),
    extraFilters,
    actions,
    commands && h("div.commands", commands),
    age,
    choices,
  );
  const card = h("section.card.list", head, top, table.element, foot, bottom),
    element = h("div", card),
    updatePanel = panel && sidePanel(element, table, panel);
  const navigate = (changes) => location.hash = routeURL(page, withChanges(view.query, changes));
  // Without a time filter, `until` positions the charts of the view.
  const filters = () => [...view.query].filter(([name]) => !POSITION.includes(name) && (range || name !== "until"));

  // The interface for the source, which sets these fields of `state`:
  // - `items`: the rows to show.
  // - `newCount`, `changes`: the number of rows that were added, and that no longer match.
  // - `pages`: paging links, as [title, query changes, shortcut key].
  // - `count`: the total number of matches.
  // - `until`: how far back the search has reached. `busy`: whether it is still running.
  // - `missing`: the nodes that did not respond. `note`: extra text for the footer.
  const view = {
    query: null,
    state: {},
    id,
    isHeld: table.isHeld,
    order: () => columns.find((c) => c.by && slug(c) === view.query.get("sort")),
    set(state) {
      failure = null;
      Object.assign(view.state, state);
      draw();
    },
    failed(error) {
      failure = error;
      draw();
    },
  };
  const { refresh, at } = source(view);

  // Applies a filter input. Searching is debounced, and refining a search adds no browser history entries.
  function handleFilterInput({ type, target: { name, value } }) {
    if (!name) return;
    if (name === "queue") value = apusQueueName(value.trim());
    clearTimeout(debounceTimer);
    const run = () => {
      const hash = routeURL(page, withChanges(view.query, { [name]: value.trim() }));
      debounceTimer = null;
      if (value.trim() !== (view.query.get(name) ?? "")) {
        name === fields[0][0] && view.query.get(name) ? location.replace(hash) : location.hash = hash;
      }
    };
    if (type === "change") run();
    else if (name === fields[0][0]) debounceTimer = setTimeout(run, 400);
  }

  function renderSelectionBar(items) {
    const all = total?.(view.query),
      rest = items.length === view.state.items?.length && view.state.pages?.length > 0 && bulkActions?.(view.query);
    render(
      bottom,
      items.length > 0 && h(
        "div.bulk",
        h("b", `${items.length} selected`),
        tools(items.filter((item) => !item.gone && !item.isArchived)).filter(([, applicable]) => applicable.length).map(
          (
            [label, applicable, callback, kind],
          ) =>
            button(
              applicable.length < items.length ? `${label} (${applicable.length})` : label,
              () => callback(applicable).then(table.clear),
              kind,
            ),
        ),
        button("Clear selection", table.clear, "quiet"),
        rest &&
          h("span.tools.needs-admin", mutedText(`All ${all ? `${formatNumber(all)} ` : ""}matching ${noun}s:`), rest),
      ),
    );
  }

  function emptyState() {
    const { busy, until } = view.state, [, key, value] = view.query.get("text")?.match(/^([\w.-]+):? (\S+)$/) ?? [];
    return busy ? h("h2", "Searching…") : !filters().length && !view.query.has("cursor") ? empty() : [
      h("h2", `No matching ${noun}s${until ? ` since ${formatShortDate(until)}` : ""}`),
      h(
        "div.chips",
        key && linkButton(page, `Search for ${key}=${value}`, withChanges(view.query, { text: `${key}=${value}` })),
        filters().map(([name]) =>
          linkButton(page, `Clear ${filterName(name)} filter`, withChanges(view.query, { [name]: null }))
        ),
      ),
    ];
  }

  function draw() {
    const {
        query,
        state: { items, newCount, changes, pages = [], count = total?.(query), until, busy, missing, note },
      } = view,
      all = chips?.(query) ?? [];
    const isActive = ({ set }) =>
        Object.entries(set).every(([name, value]) => (query.get(name) ?? "") === (value ?? "")),
      chosen = all.find(isActive);
    render(choices, all.map((one) => chip(one, routeURL(page, withChanges(query, one.set)), one === chosen)));
    render(
      extraFilters,
      filters().filter(([name]) =>
        !fields.some(([known]) => known === name) && !chosen?.set[name] && !(range && RANGE.includes(name))
      ).map(([name, value]) =>
        chip(
          { title: `${filterName(name)}: ${value.length > 24 ? `…${value.slice(-8)}` : value} ×` },
          routeURL(page, withChanges(query, { [name]: null })),
          true,
        )
      ),
    );
    const queueInput = bar.querySelector("[name=queue]");
    if (queueInput && queueInput.value === query.get("queue")) queueInput.value = queueName(queueInput.value);
    const set = filters().filter(([name]) => name !== fields[0]?.[0]).length;
    render(filterToggle, set ? `Filters (${set})` : "Filters");
    render(actions, items?.length > 0 && bulkActions?.(query));
    render(
      top,
      !items && failure ? errorBox(failure) : (newCount || changes) > 0 && button(
        newCount
          ? `Show ${newCount >= 50 ? `the newest ${noun}s` : plural(newCount, `new ${noun}`)}`
          : `Refresh (${plural(changes, noun)} changed)`,
        () => {
          view.state = {};
        },
        "quiet more",
      ),
    );
    card.ariaBusy = !items && !failure || null;
    if (items || failure) table.render(items ?? [], view.order());
    table.element.hidden = !items && Boolean(failure);
    render(
      foot,
      items && Boolean(items.length || pages.length || until || note || missing?.length) &&
        h(
          "footer.foot",
          mutedText(
            count > items.length ? `${items.length} of ${plural(count, noun)}` : plural(items.length, noun),
            until && `, ${busy ? "searching" : "searched"} back to ${formatShortDate(until)}`,
            missing?.length > 0 && `; incomplete because ${missing.join(", ")} did not respond`,
            note,
          ),
          pages.map(([title, changes, key]) =>
            h("a.button", { href: routeURL(page, withChanges(query, changes)), "data-key": key }, title)
          ),
        ),
    );
  }

  on("tick", () => {
    const ageSeconds = (performance.now() - at()) / 1000;
    render(
      age,
      ageSeconds >= 0 && (ageSeconds < 2.5 ? "Live" : `Updated ${formatDuration(Math.floor(ageSeconds))} ago`),
    );
    age.classList.toggle("fresh", ageSeconds < 2.5);
    card.classList.toggle("stale", ageSeconds > 5 && !live.paused);
  });
  onCleanup(() => clearTimeout(debounceTimer));
  const clickPageLink = (key) => () => foot.querySelector(`[data-key="${key}"]`)?.click();
  app.keys({ j: table.focus, "[": clickPageLink("["), "]": clickPageLink("]") });
  return {
    bar,
    element,
    view,
    draw,
    refresh,
    update({ query, path }) {
      if (String(query) !== String(view.query ?? "-")) {
        Object.assign(view, { query, state: {} });
        for (
          const { lastChild: input } of inputs
        ) {
          if (!debounceTimer && input.value.trim() !== (query.get(input.name) ?? "")) {
            input.value = query.get(input.name) ??
              "";
          }
        }
        range?.update(query);
        failure = null;
        table.clear();
        draw();
        refresh();
      }
      updatePanel?.(path[[page].flat().length - 1], routeURL(page, query));
    },
  };
}

// Mounts a view that consists of one list, and returns its update function.
export function mountListView(main, title, { bar, element, update }, ...between) {
  main.append(h("h1.hidden", title), bar, ...between, element);
  return update;
}
