// History charts for a task type, a queue or the whole cluster, over an hour, a night, a day or a week, with deploys marked.

import {
  chip,
  clock,
  errorBox,
  formatDuration,
  formatNumber,
  formatPercent,
  formatShortDate,
  h,
  iso,
  linkButton,
  mutedText,
  now,
  on,
  poll,
  render,
  routeURL,
  sum,
  withChanges,
} from "./common.js";
import { plot } from "./plot.js";

const HOUR = 3600000, spans = { hour: [1, 60], night: [14, 900], day: [24, 900], week: [168, 3600] }; // [hours, seconds per row]

// Returns the time span that the URL selects. A night lasts from 18:00 to 08:00.
function selectedSpan(query) {
  const name = Object.hasOwn(spans, query.get("span")) ? query.get("span") : "hour",
    [hours, step] = spans[name],
    morning = new Date(now())[clock.utc ? "setUTCHours" : "setHours"](8, 0, 0, 0);
  const until = Date.parse(query.get("until")) ||
      (name === "night" ? morning : Math.ceil(now() / step / 1000) * step * 1000),
    from = until - hours * HOUR;
  // Nodes keep one-minute resolution for only a day.
  return { name, from, until, step: now() - from > 24 * HOUR ? Math.max(900, step) : step };
}

export const fetchHistory = (fetchJSON, { from, until, step }, more) =>
  fetchJSON("/api/history", { from: iso(from), until: iso(until), step, ...more });
export const failureRate = ({ completed, failed_attempts: failed }) =>
  completed + failed > 0 ? failed / (completed + failed) : null;

// Returns the query parameters for the hour or day around a time.
export const spanAround = (at, name = "hour") => ({
  span: name,
  until: iso(Math.ceil(at / 60000) * 60000 + spans[name][0] * HOUR / 2),
});

// [title, color, formatter, minimum axis height, function from a row and its length in minutes to the value]
const chartKinds = {
  done: [
    "Completed per minute",
    "completed",
    (n) => n < 10 ? n?.toFixed(1) ?? "–" : formatNumber(n),
    2,
    (row, minutes) => row.completed / minutes,
  ],
  failed: ["Failure rate", "failed", formatPercent, 0.1, failureRate],
  waiting: ["Waiting tasks", "pending", formatNumber, 10, (row) => row.waiting],
  wait: ["p95 wait", "pending", formatDuration, 0.1, (row) => row.wait_p95],
  run: ["p95 run time", "processing", formatDuration, 0.01, (row) => row.run_p95],
};

// Creates the charts in `names` and their range selector. `page` is the view's URL path, and `filter` has the
// parameters for /api/history. `onResponse(response, span, fetchJSON)` is called after each refresh.
export function historyCharts(page, filter, names, onResponse) {
  const query = () => new URLSearchParams(location.hash.split("?")[1]),
    bar = h("div.chips", { role: "group", "aria-label": "Time range" });
  const zoom = (at) => {
    const { name } = selectedSpan(query());
    if (name !== "hour") {
      location.hash = routeURL(page, withChanges(query(), spanAround(at, name === "week" ? "day" : "hour")));
    }
  };
  const plots = names.map((name) => {
    const [title, kind, format, minimumMax] = chartKinds[name];
    return plot({ title, kind, format, minimumMax, zoom });
  });
  const refresh = poll(5000, async (fetchJSON) => {
    const currentQuery = query(),
      time = selectedSpan(currentQuery),
      response = await fetchHistory(fetchJSON, time, filter),
      from = Date.parse(response.from),
      step = response.step * 1000,
      until = Date.parse(response.until);
    const rows = new Map(response.rows.map((row) => [Date.parse(row.at), row])),
      knownSince = Date.parse(response.known_since),
      length = Math.max(time.until - time.from, time.name === "night" && 24 * HOUR);
    const shiftLink = (text, until) =>
      linkButton(page, text, withChanges(currentQuery, { until: until < now() && iso(until) }));
    const marks = response.marks.map(({ at, version, text }) => ({ at: Date.parse(at), text: version ?? text }));
    plots.forEach(({ render }, p) =>
      render({
        from,
        step,
        marks,
        about: names[p] === "done" && `${formatNumber(sum(response.rows, (row) => row.completed))} total`,
        values: Array.from({ length: (until - from) / step }, (_, i) => {
          // The current row and the first row may cover less than a full step.
          const at = from + i * step, row = rows.get(at);
          return row &&
            chartKinds[names[p]][4](
              row,
              Math.max(10000, Math.min(at + step, now()) - Math.max(at, knownSince)) / 60000,
            );
        }),
      })
    );
    render(
      bar,
      Object.keys(spans).map((name) =>
        chip(
          { title: name.replace("night", "last night") },
          routeURL(page, withChanges(currentQuery, { span: name, until: null })),
          name === time.name,
        )
      ),
      shiftLink("Earlier", time.until - length),
      currentQuery.has("until") && shiftLink("Later", time.until + length),
      mutedText(
        `${formatShortDate(from)} to ${until >= now() ? "now" : formatShortDate(until)}`,
        !(knownSince <= from) &&
          (knownSince < until ? ` (no data before ${formatShortDate(knownSince)})` : " (no data)"),
      ),
      /^https?:/.test(response.grafana) &&
        h("a.button.small", { href: response.grafana, rel: "noreferrer" }, "Grafana"),
    );
    await onResponse?.(response, time, fetchJSON);
  }, (error) => render(bar, errorBox(error)));
  on("route", refresh);
  return { bar, element: h("div.plots", plots.map(({ element }) => element)) };
}
