// Where the rows of a list come from. A source gets its `view`, and gives `renew()`, and `at()`: when its rows were true.

import { iso, missing, now } from "./format.js";
import { repeat } from "./state.js";

// All rows come at once, as `read(ask, query)`, and the page filters, sorts and turns them. `words(item)`: what a search looks through.
export const whole = (read, { words = (item) => item.name, size = 100 } = {}) => (view) => {
  const renew = repeat(1000, async (ask) => {
    const { query, id } = view,
      answer = await read(ask, query),
      text = (query.get("text") ?? "").toLowerCase(),
      by = view.order()?.by,
      skip = Number(query.get("skip")) || 0;
    const all = (answer.items ?? answer).filter((item) =>
      !words || [words(item)].flat(2).join(" ").toLowerCase().includes(text)
    );
    // Names ascend, numbers descend, and what is unknown comes last.
    if (by) {
      all.sort((x, y) => {
        const a = by(x), b = by(y);
        return missing(a) - missing(b) || (a?.localeCompare?.(b) ?? b - a);
      });
    }
    const fresh = all.slice(skip, skip + size),
      shown = view.held() && view.state.items?.length ? view.state.items : fresh;
    const known = new Map(all.map((item) => [id(item), item])), old = new Set(shown.map(id));
    view.set({
      items: shown.map((item) => known.get(id(item)) ?? { ...item, gone: true }),
      news: fresh.filter((item) => !old.has(id(item))).length,
      count: all.length,
      missing: answer.missing,
      pages: [
        skip > 0 && ["Previous", { skip: Math.max(0, skip - size) }, "["],
        all.length > skip + size && ["Next", { skip: skip + size }, "]"],
      ].filter(Boolean),
    });
  }, view.failed);
  return { renew, at: () => renew.at };
};

const LIMIT = 50, PAGES = 20;
const before = new Map(); // cursor -> that of the page before

// The cursor of the page that begins with this very id, and the time that an id begins with.
const from = (id) =>
  (BigInt(`0x${id.replaceAll("-", "")}`) + 1n).toString(16).padStart(32, "0").replace(
    /(.{8})(.{4})(.{4})(.{4})/,
    "$1-$2-$3-$4-",
  );
export const made = (id) => parseInt(id.replace("-", "").slice(0, 12), 16);

// Nodes filter and page, newest first: `read(ask, query, more)` gives their answer, with its rows under `name`. Shown rows stay, and the search
// only counts new ones. `again(ask, ids)` looks them up, if nodes can. `fits(item, query)`: whether one still belongs here.
// `behind(ask, query, items)` gives more state when a search has come to its end. `fixed(query)`: rows never change.
export const paged = (name, read, { again, fits = () => true, behind, fixed = () => false }) => (view) => {
  const lively = () => view.state.items?.filter((item) => !item.past) ?? [];
  function renewed(asked, answer, state) {
    const found = new Map(answer.map((item) => [item.id, item])), ids = new Set(asked.map((item) => item.id));
    const items = view.state.items.map((item) =>
      ids.has(item.id) ? found.get(item.id) ?? { ...item, gone: true } : item
    );
    view.set({ ...state, items, changes: items.filter((item) => item.gone || !fits(item, view.query)).length });
  }

  const search = repeat(1000, async (ask) => {
    const { query, state } = view,
      cursor = query.get("cursor"),
      page = (cursor, more) => read(ask, query, { limit: LIMIT, cursor, ...more });
    if (state.begun) {
      // Repeating a long search is only cheap if it can be limited to new rows, which a range with a fixed end rules out.
      if (fixed(query) || state.far && query.has("until")) return;
      // A search that has walked far is not made again: only what came since is looked through.
      const shown = lively(),
        last = shown.at(-1)?.id,
        first = await page(cursor, state.far && !cursor && { created_after: iso(state.begun) });
      const old = new Set(state.items.map((item) => item.id)),
        news = first[name].filter(({ id }) => !old.has(id) && !(state.full && id < last)).length;
      if (state.items.length || !news) {
        // New rows may have pushed the shown ones off the first page.
        const same = !again && last && (state.far || first.next_cursor && first[name].at(-1)?.id > last)
          ? await page(from(shown[0].id))
          : first;
        return again ? view.set({ news }) : renewed(shown, same[name], { news, missing: first.missing });
      }
    }
    const begun = now(), items = [];
    let next = cursor, turns = 0, until, far;
    do {
      const answer = await page(next, { limit: LIMIT - items.length }), reached = answer.searched_until;
      items.push(...answer[name]);
      next = answer.next_cursor ?? (fixed(query) ? null : reached);
      until = items.length < LIMIT && reached && (fixed(query) ? reached : made(reached));
      far ||= Boolean(reached);
      view.set({ items: [...items], until, missing: answer.missing, busy: Boolean(next && until) });
    } while (next && until && ++turns < PAGES);
    if (next) before.set(next, cursor);
    view.set({
      full: Boolean(next),
      busy: false,
      far,
      pages: [
        cursor && [before.get(cursor) ? "Newer" : "Newest", { cursor: before.get(cursor) }, "["],
        next && [until ? "Continue search" : "Older", { cursor: next }, "]"],
      ].filter(Boolean),
    });
    view.set({ ...items.length < LIMIT && !cursor && await behind?.(ask, query, items), begun });
  }, view.failed);

  const rows = again && repeat(
    1000,
    async (ask) => {
      const { state } = view, shown = lively(), answer = shown.length && await again(ask, shown.map((item) => item.id));
      // Rows of a node that does not answer are not gone.
      if (answer && state === view.state) {
        renewed(answer.missing.length ? answer[name] : shown, answer[name], { missing: answer.missing });
      }
    },
    undefined,
    0,
  );
  return {
    renew: search,
    at: () => fixed(view.query) || !view.state.items ? NaN : (again && lively().length ? rows : search).at,
  };
};
