// Data sources for lists. A source receives the list's `view`, and returns `refresh()` and `at()`, the time at which
// its rows were current.

import { isMissing, iso, now } from "./format.js";
import { poll } from "./state.js";

// A source that fetches all rows with `read(fetchJSON, query)`, and filters, sorts and pages them in the browser.
// `searchText(item)` returns the text to search.
export const clientPagedSource = (read, { searchText = (item) => item.name, size = 100 } = {}) => (view) => {
  const refresh = poll(1000, async (fetchJSON) => {
    const { query, id } = view,
      response = await read(fetchJSON, query),
      text = (query.get("text") ?? "").toLowerCase(),
      by = view.order()?.by,
      skip = Number(query.get("skip")) || 0;
    const all = (response.items ?? response).filter((item) =>
      !searchText || [searchText(item)].flat(2).join(" ").toLowerCase().includes(text)
    );
    // Strings sort ascending, numbers descending, and missing values last.
    if (by) {
      all.sort((x, y) => {
        const a = by(x), b = by(y);
        return isMissing(a) - isMissing(b) || (a?.localeCompare?.(b) ?? b - a);
      });
    }
    const fresh = all.slice(skip, skip + size),
      shown = view.isHeld() && view.state.items?.length ? view.state.items : fresh;
    const known = new Map(all.map((item) => [id(item), item])), old = new Set(shown.map(id));
    view.set({
      items: shown.map((item) => known.get(id(item)) ?? { ...item, gone: true }),
      newCount: fresh.filter((item) => !old.has(id(item))).length,
      count: all.length,
      missing: response.missing,
      pages: [
        skip > 0 && ["Previous", { skip: Math.max(0, skip - size) }, "["],
        all.length > skip + size && ["Next", { skip: skip + size }, "]"],
      ].filter(Boolean),
    });
  }, view.failed);
  return { refresh, at: () => refresh.at };
};

const PAGE_SIZE = 50, MAX_REQUESTS_PER_SEARCH = 20;
const previousCursors = new Map(); // Maps a cursor to the cursor of the previous page.

// Returns the cursor of the page that starts with this ID.
const cursorStartingAt = (id) =>
  (BigInt(`0x${id.replaceAll("-", "")}`) + 1n).toString(16).padStart(32, "0").replace(
    /(.{8})(.{4})(.{4})(.{4})/,
    "$1-$2-$3-$4-",
  );
// Returns the creation time in milliseconds, which is the prefix of a task or workflow ID.
export const creationTime = (id) => parseInt(id.replace("-", "").slice(0, 12), 16);

// A source that the server filters and pages, newest first. `read(fetchJSON, query, more)` returns a response with the
// rows under `name`. Visible rows stay in place, and repeating the search only counts new rows.
// - `lookUp(fetchJSON, ids)`: refetches the visible rows, if the node supports that.
// - `matches(item, query)`: whether a row still matches the filter.
// - `afterSearch(fetchJSON, query, items)`: returns additional state once the search is exhausted.
// - `isStatic(query)`: whether the rows never change.
export const serverPagedSource =
  (name, read, { lookUp, matches = () => true, afterSearch, isStatic = () => false }) => (view) => {
    const liveItems = () => view.state.items?.filter((item) => !item.isArchived) ?? [];
    function applyUpdates(requested, response, state) {
      const found = new Map(response.map((item) => [item.id, item])), ids = new Set(requested.map((item) => item.id));
      const items = view.state.items.map((item) =>
        ids.has(item.id) ? found.get(item.id) ?? { ...item, gone: true } : item
      );
      view.set({ ...state, items, changes: items.filter((item) => item.gone || !matches(item, view.query)).length });
    }

    const search = poll(1000, async (fetchJSON) => {
      const { query, state } = view,
        cursor = query.get("cursor"),
        page = (cursor, more) => read(fetchJSON, query, { limit: PAGE_SIZE, cursor, ...more });
      if (state.startedAt) {
        // Repeating a long search is only cheap if it can be limited to new rows, which a range with a fixed end rules out.
        if (isStatic(query) || state.isLongScan && query.has("until")) return;
        // After a long scan, search only the tasks that were created since it started.
        const shown = liveItems(),
          last = shown.at(-1)?.id,
          first = await page(cursor, state.isLongScan && !cursor && { created_after: iso(state.startedAt) });
        const old = new Set(state.items.map((item) => item.id)),
          newCount = first[name].filter(({ id }) => !old.has(id) && !(state.full && id < last)).length;
        if (state.items.length || !newCount) {
          // New rows may have pushed the shown ones off the first page.
          const same = !lookUp && last && (state.isLongScan || first.next_cursor && first[name].at(-1)?.id > last)
            ? await page(cursorStartingAt(shown[0].id))
            : first;
          return lookUp
            ? view.set({ newCount })
            : applyUpdates(shown, same[name], { newCount, missing: first.missing });
        }
      }
      const startedAt = now(), items = [];
      let next = cursor, requests = 0, until, isLongScan;
      do {
        const response = await page(next, { limit: PAGE_SIZE - items.length }), reached = response.searched_until;
        items.push(...response[name]);
        next = response.next_cursor ?? (isStatic(query) ? null : reached);
        until = items.length < PAGE_SIZE && reached && (isStatic(query) ? reached : creationTime(reached));
        isLongScan ||= Boolean(reached);
        view.set({ items: [...items], until, missing: response.missing, busy: Boolean(next && until) });
      } while (next && until && ++requests < MAX_REQUESTS_PER_SEARCH);
      if (next) previousCursors.set(next, cursor);
      view.set({
        full: Boolean(next),
        busy: false,
        isLongScan,
        pages: [
          cursor && [previousCursors.get(cursor) ? "Newer" : "Newest", { cursor: previousCursors.get(cursor) }, "["],
          next && [until ? "Continue search" : "Older", { cursor: next }, "]"],
        ].filter(Boolean),
      });
      view.set({ ...items.length < PAGE_SIZE && !cursor && await afterSearch?.(fetchJSON, query, items), startedAt });
    }, view.failed);

    const refreshRows = lookUp && poll(
      1000,
      async (fetchJSON) => {
        const { state } = view,
          shown = liveItems(),
          response = shown.length && await lookUp(fetchJSON, shown.map((item) => item.id));
        // Rows are not marked as removed while a node is not responding.
        if (response && state === view.state) {
          applyUpdates(response.missing.length ? response[name] : shown, response[name], { missing: response.missing });
        }
      },
      undefined,
      0,
    );
    return {
      refresh: search,
      at: () =>
        isStatic(view.query) || !view.state.items ? NaN : (lookUp && liveItems().length ? refreshRows : search).at,
    };
  };
