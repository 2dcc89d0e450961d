// The list of all pages: filters, order and cursor in the address, rows that stand still, their age, and one of them beside it.

import { h, show } from "./dom.js";
import { capitalize, moment, number, plural, seconds } from "./format.js";
import { away, button, changed, chip, dim, field, link, problem } from "./parts.js";
import { beside, rows } from "./rows.js";
import { atEnd, live, on } from "./state.js";
import { timeFilter } from "./timerange.js";

const POSITION = ["cursor", "skip", "sort", "span"], RANGE = ["since", "until"];
const slug = (column) => column.title.toLowerCase().replace(/\W+/g, "-").replace(/-$/, "");
const filterName = (name) =>
  ({
    meta: "metadata",
    group: "error",
    text: "search",
    since: "start time",
    until: "end time",
    waiting: "reason",
    in: "search scope",
    awaiting_approval: "approval",
  })[name] ?? name;

// `page`: its path in addresses. `noun`: what a row is. `source`: see sources.js. Cells get the item and the query.
// `fields`: [name in the address, title, kind]; the first one searches. `chips(query)`: [{title, set, mark, count}], of which one holds.
// `tools(items)`: [label, those that it fits, f] for a selection. `sweeps(query)`: buttons for all that fit. `total(query)`: how many these are.
// `head` stands above it, `panel(id)` beside it. `empty()`: what to say without any filter. The other options are those of `rows`.
// `timed(query)` enables the time filter and names the time that it applies to. `commands`: buttons that are always shown.
export function list(
  app,
  {
    page,
    noun,
    source,
    fields = [],
    chips,
    tools,
    sweeps,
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
  let typing, failure;
  const sorted = options.columns.filter((c) => c.by),
    columns = options.columns.map((c) => ({ ...c, cell: (item) => c.cell(item, view.query) }));
  const table = rows({
    ...options,
    label: capitalize(`${noun}s`),
    id,
    columns,
    select: tools && bulk,
    empty: nothing,
    sort: (c) => go({ sort: slug(c) }),
  });
  const [top, foot, bottom, choices, loose, actions] = ["", "", "", ".chips", ".chips", ".tools.needs-admin"].map(
    (kind) => h(`div${kind}`),
  );
  const age = h("span.age"),
    opener = h("button.opener", { on: { click: () => opener.ariaExpanded = bar.classList.toggle("open") } });
  if (sorted.length) {
    fields = [...fields, ["sort", "Sort order", [
      ["", "Default order"],
      ...sorted.map((c) => [slug(c), `Sort by ${c.title.toLowerCase()}`]),
    ]]];
  }
  const inputs = fields.map(([name, title, kind], i) => field(title, { name, ...!i && { type: "search" } }, kind));
  const range = timed ? timeFilter(timed, (changes) => go(changes)) : null;
  const bar = h(
    "div.toolbar",
    { on: { change: typed, input: typed } },
    inputs[0],
    inputs.length + Boolean(chips) > 1 && opener,
    h("div.filters", inputs.slice(1), range?.element),
    loose,
    actions,
    commands && h("div.commands", commands),
    age,
    choices,
  );
  const card = h("section.card.list", head, top, table.element, foot, bottom),
    element = h("div", card),
    side = panel && beside(element, table, panel);
  const go = (changes) => location.hash = link(page, changed(view.query, changes));
  // Without a time filter, `until` positions the charts of the view.
  const filters = () => [...view.query].filter(([name]) => !POSITION.includes(name) && (range || name !== "until"));

  // What a source knows: `items`; `news`, `changes`: how many rows have come and changed; `pages`: [title, changes of the query];
  // `count` of all; `until`: how far it has searched; `busy`; `missing`; `note`.
  const view = {
    query: null,
    state: {},
    id,
    held: table.held,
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
  const { renew, at } = source(view);

  // A search begins when the hand rests, and leaves one step in the browser's history.
  function typed({ type, target: { name, value } }) {
    if (!name) return;
    clearTimeout(typing);
    const run = () => {
      const hash = link(page, changed(view.query, { [name]: value.trim() }));
      typing = null;
      if (value.trim() !== (view.query.get(name) ?? "")) {
        name === fields[0][0] && view.query.get(name) ? location.replace(hash) : location.hash = hash;
      }
    };
    if (type === "change") run();
    else if (name === fields[0][0]) typing = setTimeout(run, 400);
  }

  function bulk(items) {
    const all = total?.(view.query),
      rest = items.length === view.state.items?.length && view.state.pages?.length > 0 && sweeps?.(view.query);
    show(
      bottom,
      items.length > 0 && h(
        "div.bulk",
        h("b", `${items.length} selected`),
        tools(items.filter((item) => !item.gone && !item.past)).filter(([, fit]) => fit.length).map((
          [label, fit, f, kind],
        ) =>
          button(fit.length < items.length ? `${label} (${fit.length})` : label, () => f(fit).then(table.clear), kind)
        ),
        button("Clear selection", table.clear, "quiet"),
        rest && h("span.tools.needs-admin", dim(`All ${all ? `${number(all)} ` : ""}matching ${noun}s:`), rest),
      ),
    );
  }

  function nothing() {
    const { busy, until } = view.state, [, key, value] = view.query.get("text")?.match(/^([\w.-]+):? (\S+)$/) ?? [];
    return busy ? h("h2", "Searching…") : !filters().length && !view.query.has("cursor") ? empty() : [
      h("h2", `No matching ${noun}s${until ? ` since ${moment(until)}` : ""}`),
      h(
        "div.chips",
        key && away(page, `Search for ${key}=${value}`, changed(view.query, { text: `${key}=${value}` })),
        filters().map(([name]) =>
          away(page, `Clear ${filterName(name)} filter`, changed(view.query, { [name]: null }))
        ),
      ),
    ];
  }

  function draw() {
    const { query, state: { items, news, changes, pages = [], count = total?.(query), until, busy, missing, note } } =
        view,
      all = chips?.(query) ?? [];
    const holds = ({ set }) => Object.entries(set).every(([name, value]) => (query.get(name) ?? "") === (value ?? "")),
      chosen = all.find(holds);
    show(choices, all.map((one) => chip(one, link(page, changed(query, one.set)), one === chosen)));
    show(
      loose,
      filters().filter(([name]) =>
        !fields.some(([known]) => known === name) && !chosen?.set[name] && !(range && RANGE.includes(name))
      ).map(([name, value]) =>
        chip(
          { title: `${filterName(name)}: ${value.length > 24 ? `…${value.slice(-8)}` : value} ×` },
          link(page, changed(query, { [name]: null })),
          true,
        )
      ),
    );
    const set = filters().filter(([name]) => name !== fields[0]?.[0]).length;
    show(opener, set ? `Filters (${set})` : "Filters");
    show(actions, items?.length > 0 && sweeps?.(query));
    show(
      top,
      !items && failure ? problem(failure) : (news || changes) > 0 && button(
        news
          ? `Show ${news >= 50 ? `the newest ${noun}s` : plural(news, `new ${noun}`)}`
          : `Refresh (${plural(changes, noun)} changed)`,
        () => {
          view.state = {};
        },
        "quiet more",
      ),
    );
    card.ariaBusy = !items && !failure || null;
    if (items || failure) table.show(items ?? [], view.order());
    table.element.hidden = !items && Boolean(failure);
    show(
      foot,
      items && Boolean(items.length || pages.length || until || note || missing?.length) &&
        h(
          "footer.foot",
          dim(
            count > items.length ? `${items.length} of ${plural(count, noun)}` : plural(items.length, noun),
            until && `, ${busy ? "searching" : "searched"} back to ${moment(until)}`,
            missing?.length > 0 && `; incomplete because ${missing.join(", ")} did not respond`,
            note,
          ),
          pages.map(([title, changes, key]) =>
            h("a.button", { href: link(page, changed(query, changes)), "data-key": key }, title)
          ),
        ),
    );
  }

  on("age", () => {
    const old = (performance.now() - at()) / 1000;
    show(age, old >= 0 && (old < 2.5 ? "Live" : `Updated ${seconds(Math.floor(old))} ago`));
    age.classList.toggle("fresh", old < 2.5);
    card.classList.toggle("stale", old > 5 && !live.paused);
  });
  atEnd(() => clearTimeout(typing));
  const turn = (key) => () => foot.querySelector(`[data-key="${key}"]`)?.click();
  app.keys({ j: table.focus, "[": turn("["), "]": turn("]") });
  return {
    bar,
    element,
    view,
    draw,
    renew,
    update({ query, path }) {
      if (String(query) !== String(view.query ?? "-")) {
        Object.assign(view, { query, state: {} });
        for (
          const { lastChild: input } of inputs
        ) {
          if (!typing && input.value.trim() !== (query.get(input.name) ?? "")) {
            input.value = query.get(input.name) ??
              "";
          }
        }
        range?.update(query);
        failure = null;
        table.clear();
        draw();
        renew();
      }
      side?.(path[[page].flat().length - 1], link(page, query));
    },
  };
}

// A page that is one list.
export function alone(main, title, { bar, element, update }, ...between) {
  main.append(h("h1.hidden", title), bar, ...between, element);
  return update;
}
