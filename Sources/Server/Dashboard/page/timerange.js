// The time filter of a list. In the URL, `since` is a number of seconds before now or a timestamp, and `until` is a timestamp.

import { Problem } from "./api.js";
import { h, render } from "./dom.js";
import { capitalize, clock, formatDuration, formatShortDate, iso, now } from "./format.js";
import { dialog, field, formValues } from "./components.js";

const presets = new Map([
  ["", "any time"],
  ["300", "last 5 minutes"],
  ["900", "last 15 minutes"],
  ["3600", "last hour"],
  ["86400", "last 24 hours"],
  ["604800", "last 7 days"],
]);
const isRelative = (text) => /^\d{1,9}$/.test(text);

// The range as timestamps. Relative times are rounded to seconds, so that identical requests can share a cached response.
// Invalid values are passed on for the server to reject: dropping them would widen a bulk action.
export function timeRange(query) {
  const since = query.get("since");
  return { since: isRelative(since) ? iso(Math.floor(now() / 1000 - since) * 1000) : since, until: query.get("until") };
}

// Conversions between timestamps and the value of a datetime-local input, in the time zone that the dashboard displays.
export const fromInput = (text) => text && iso(text + (clock.utc ? "Z" : ""));

function toInput(timestamp) {
  const date = new Date(timestamp ?? NaN);
  return Number.isNaN(date.getTime())
    ? ""
    : iso(date - (clock.utc ? 0 : date.getTimezoneOffset() * 60000)).slice(0, 19);
}

function describeRange(query) {
  const since = query.get("since") ?? "", until = query.get("until");
  if (!until && presets.has(since)) return presets.get(since);
  if (!until && isRelative(since)) return `last ${formatDuration(Number(since))}`;
  const [from, to] = Object.values(timeRange(query)).map((time) =>
    time && (Date.parse(time) ? formatShortDate(time) : "invalid time")
  );
  return from && to ? `${from} to ${to}` : from ? `since ${from}` : `before ${to}`;
}

function openRangeDialog(title, query, apply) {
  const { since, until } = timeRange(query),
    input = (label, name, time) => field(label, { type: "datetime-local", step: 1, name, value: toInput(time) });
  const form = h("div.stack", input(`${title} since`, "since", since), input(`${title} before`, "until", until));
  const hint = h(
    "p.second",
    `Times are in ${clock.utc ? "UTC" : "your local time zone"}. Leave a field empty for no limit.`,
  );
  function run() {
    if (form.querySelector(":invalid")) {
      throw new Problem({ title: "Invalid time", detail: "enter both a date and a time, or clear the field" });
    }
    const entered = formValues(form), range = { since: fromInput(entered.since), until: fromInput(entered.until) };
    if (range.since && range.until && range.until <= range.since) {
      throw new Problem({ title: "Invalid range", detail: "the end must be later than the start" });
    }
    apply(range);
  }
  return dialog({
    title: "Custom time range",
    body: [form, hint],
    actions: [{ label: "Apply", kind: "primary", run }],
  });
}

// `title(query)` names the time that is filtered, such as "Submitted". `apply` receives the changes to the query.
export function timeFilter(title, apply) {
  let query;
  const select = h("select.range", {
    "aria-label": "Time range",
    on: {
      change() {
        const choice = select.value;
        if (choice !== "custom") return apply({ since: choice, until: null });
        select.value = "current";
        openRangeDialog(title(query), query, apply);
      },
    },
  });
  function update(next) {
    query = next;
    const current = describeRange(query), option = (value, text) => h("option", { value }, text);
    render(
      select,
      option("current", `${title(query)}: ${current}`),
      [...presets].filter(([, text]) => text !== current).map(([value, text]) => option(value, capitalize(text))),
      option("custom", "Custom range…"),
    );
    select.value = "current";
  }
  return { element: select, update };
}
