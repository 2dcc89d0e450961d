// History charts for a task type, a queue or the whole cluster, over an hour, a night, a day or a week, with deploys marked.

import {
  away,
  changed,
  chip,
  clock,
  dim,
  h,
  iso,
  link,
  moment,
  now,
  number,
  on,
  percent,
  problem,
  repeat,
  seconds,
  show,
  sum,
} from "./kit.js";
import { plot } from "./plot.js";

const HOUR = 3600000, spans = { hour: [1, 60], night: [14, 900], day: [24, 900], week: [168, 3600] }; // hours, seconds of a row

// The span that an address names. A night is from 18:00 to 08:00.
function span(query) {
  const name = Object.hasOwn(spans, query.get("span")) ? query.get("span") : "hour",
    [hours, step] = spans[name],
    morning = new Date(now())[clock.utc ? "setUTCHours" : "setHours"](8, 0, 0, 0);
  const until = Date.parse(query.get("until")) ||
      (name === "night" ? morning : Math.ceil(now() / step / 1000) * step * 1000),
    from = until - hours * HOUR;
  // Nodes keep minutes for a day.
  return { name, from, until, step: now() - from > 24 * HOUR ? Math.max(900, step) : step };
}

export const history = (ask, { from, until, step }, more) =>
  ask("/api/history", { from: iso(from), until: iso(until), step, ...more });
export const failures = ({ completed, failed_attempts: failed }) =>
  completed + failed > 0 ? failed / (completed + failed) : null;

// The address of the hour, or of the day, around a time.
export const around = (at, name = "hour") => ({
  span: name,
  until: iso(Math.ceil(at / 60000) * 60000 + spans[name][0] * HOUR / 2),
});

// [title, colour, format, lowest top, figure of a row of so many minutes]
const kinds = {
  done: [
    "Completed per minute",
    "completed",
    (n) => n < 10 ? n?.toFixed(1) ?? "–" : number(n),
    2,
    (row, minutes) => row.completed / minutes,
  ],
  failed: ["Failure rate", "failed", percent, 0.1, failures],
  waiting: ["Waiting tasks", "pending", number, 10, (row) => row.waiting],
  wait: ["p95 wait", "pending", seconds, 0.1, (row) => row.wait_p95],
  run: ["p95 run time", "processing", seconds, 0.01, (row) => row.run_p95],
};

// `page`: its path in addresses. `filter`: what the history is asked with. `told(answer, span, ask)` gets each answer.
export function past(page, filter, names, told) {
  const query = () => new URLSearchParams(location.hash.split("?")[1]),
    bar = h("div.chips", { role: "group", "aria-label": "Time range" });
  const zoom = (at) => {
    const { name } = span(query());
    if (name !== "hour") location.hash = link(page, changed(query(), around(at, name === "week" ? "day" : "hour")));
  };
  const plots = names.map((name) => {
    const [title, kind, format, least] = kinds[name];
    return plot({ title, kind, format, least, zoom });
  });
  const renew = repeat(5000, async (ask) => {
    const asked = query(),
      time = span(asked),
      answer = await history(ask, time, filter),
      from = Date.parse(answer.from),
      step = answer.step * 1000,
      until = Date.parse(answer.until);
    const rows = new Map(answer.rows.map((row) => [Date.parse(row.at), row])),
      known = Date.parse(answer.known_since),
      length = Math.max(time.until - time.from, time.name === "night" && 24 * HOUR);
    const shift = (words, until) => away(page, words, changed(asked, { until: until < now() && iso(until) }));
    const marks = answer.marks.map(({ at, version, text }) => ({ at: Date.parse(at), words: version ?? text }));
    plots.forEach(({ show }, p) =>
      show({
        from,
        step,
        marks,
        about: names[p] === "done" && `${number(sum(answer.rows, (row) => row.completed))} total`,
        values: Array.from({ length: (until - from) / step }, (_, i) => {
          // The row that runs has had less time, as has the first one.
          const at = from + i * step, row = rows.get(at);
          return row &&
            kinds[names[p]][4](row, Math.max(10000, Math.min(at + step, now()) - Math.max(at, known)) / 60000);
        }),
      })
    );
    show(
      bar,
      Object.keys(spans).map((name) =>
        chip(
          { title: name.replace("night", "last night") },
          link(page, changed(asked, { span: name, until: null })),
          name === time.name,
        )
      ),
      shift("Earlier", time.until - length),
      asked.has("until") && shift("Later", time.until + length),
      dim(
        `${moment(from)} to ${until >= now() ? "now" : moment(until)}`,
        !(known <= from) && (known < until ? ` (no data before ${moment(known)})` : " (no data)"),
      ),
      /^https?:/.test(answer.grafana) && h("a.button.small", { href: answer.grafana, rel: "noreferrer" }, "Grafana"),
    );
    await told?.(answer, time, ask);
  }, (error) => show(bar, problem(error)));
  on("route", renew);
  return { bar, element: h("div.plots", plots.map(({ element }) => element)) };
}
