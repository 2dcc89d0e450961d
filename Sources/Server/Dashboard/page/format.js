// Formatting of numbers, times and task states for display.

import { h, svg } from "./dom.js";

// `skew`: how far the cluster's clock is ahead of this browser's, in milliseconds.
export const clock = { skew: 0, utc: localStorage.getItem("utc") === "yes" };
export const now = () => Date.now() + clock.skew;

const NONE = "–";
export const isMissing = (n) => n === null || n === undefined || Number.isNaN(n);

export const sum = (list, f = (n) => n) => list.reduce((total, item) => total + f(item), 0);
export const formatNumber = (n) => isMissing(n) ? NONE : Math.round(n).toLocaleString("en");
export const plural = (n, one) => `${formatNumber(n)} ${one}${n === 1 ? "" : "s"}`;
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);
// The last characters of an ID are the random ones, and the CLI accepts them as well.
export const shortID = (id) => id.slice(-8);

export const formatPercent = (n) =>
  isMissing(n) ? NONE : `${n > 0 && n < 0.0995 ? (n * 100).toFixed(1) : Math.round(n * 100)}%`;
export const formatRate = (n) => n > 0 && n < 9.95 ? n.toFixed(1) : formatNumber(n);

// Renders a name, visually eliding the middle of a long one. Tooltips, focus, copying and screen readers still get the
// full name.
export function nameLabel(text) {
  const letters = [...text ?? NONE], part = (...range) => letters.slice(...range).join("");
  return letters.length > 40
    ? h("span.name", { title: text }, part(0, 22), h("span.middle", h("span", part(22, -14))), part(-14))
    : h("span.name", part());
}

// Writes control characters as escapes, since they would be invisible or reorder the text. Tabs and line feeds stay.
export const visibleText = (text) =>
  text.toWellFormed().replace(/(?![\t\n])[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu, (character) => {
    const hex = character.charCodeAt(0).toString(16);
    return hex.length > 2 ? `\\u${hex.padStart(4, "0")}` : `\\x${hex.padStart(2, "0")}`;
  });

// Returns a one-line summary of an error. Older nodes send no `cause`, so it is derived from the message: the last line
// of a traceback, otherwise the first line.
export function errorSummary({ type, cause, message = "" }) {
  const text = cause ?? message.trim().split("\n").at(message.startsWith("Traceback") ? -1 : 0);
  return visibleText(text.startsWith(type) ? text : `${type}${text && `: ${text}`}`);
}

export function formatDuration(s) {
  if (isMissing(s)) return NONE;
  if (s < 0.0995) return s <= 0 ? "0 s" : `${Math.max(1, Math.round(s * 1000))} ms`;
  if (s < 0.995) return `${s.toFixed(2)} s`;
  if (s < 9.95 && !Number.isInteger(s)) return `${s.toFixed(1)} s`;
  if (s < 59.5) return `${Math.round(s)} s`;
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const rounded = s < 3600 ? Math.round(s) : Math.round(s / 60) * 60;
  const [[size, name], [part, small] = [1, "s"]] = units.slice(units.findIndex(([size]) => rounded >= size));
  const rest = Math.floor(rounded % size / part);
  return `${Math.floor(rounded / size)} ${name}${rest ? ` ${rest} ${small}` : ""}`;
}

export function formatBytes(n) {
  if (isMissing(n)) return NONE;
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, n)) / 10)), value = n / 1024 ** power;
  return `${power && value < 10 ? value.toFixed(1) : Math.round(value)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export const iso = (date) => new Date(date).toISOString();
// Formats the time between two dates, or until now if there is no end.
export const formatElapsed = (from, to) =>
  formatDuration(
    Math.max(0, to ? new Date(to) - new Date(from) : Math.round((now() - new Date(from)) / 1000) * 1000) / 1000,
  );

export function formatRelative(date) {
  const s = (now() - new Date(date)) / 1000;
  if (Math.abs(s) < 1) return "now";
  return s < 0 ? `in ${formatDuration(Math.round(-s))}` : `${formatDuration(Math.floor(s))} ago`;
}

const FULL_DATE = { year: "numeric", month: "short", day: "numeric", timeZoneName: "short" };
const formatDate = (date, options) =>
  new Intl.DateTimeFormat("en-GB", {
    hour: "2-digit",
    minute: "2-digit",
    ...options,
    timeZone: clock.utc ? "UTC" : undefined,
  }).format(new Date(date));

export const formatTime = (date) => formatDate(date);
export const formatWeekday = (date) => formatDate(date, { weekday: "short" });
// Formats a time in the shortest form that still identifies the day.
export const formatShortDate = (date) =>
  now() - new Date(date) < 4e7
    ? formatTime(date)
    : now() - new Date(date) < 5e8
    ? formatWeekday(date)
    : formatDate(date, { month: "short", day: "numeric" });
export const timeWithAge = (date) =>
  date
    ? [
      formatShortDate(date),
      h("span.second", ` (${formatDuration(Math.max(1, Math.round((now() - new Date(date)) / 6e4)) * 60)})`),
    ]
    : NONE;
export const formatTimeWithSeconds = (date) => formatDate(date, { second: "2-digit" });
// Formats a past or future time, with its date unless that is near.
export const formatDateTime = (date) =>
  Math.abs(now() - new Date(date)) < 4e7
    ? formatTimeWithSeconds(date)
    : formatDate(date, { ...FULL_DATE, timeZoneName: undefined });
// The full time, always with the name of its zone.
export const formatTimestamp = (date) =>
  formatDate(date, { ...FULL_DATE, second: "2-digit", fractionalSecondDigits: 3 });

// Renders a relative time that `refreshTimes` keeps current. Hovering shows the exact time.
export const relativeTime = (date) =>
  date ? h("time", { datetime: iso(date), "data-exact": formatTimestamp(date) }, formatRelative(date)) : NONE;

export function refreshTimes() {
  for (const element of document.querySelectorAll("time")) {
    element.firstChild.data = formatRelative(element.dateTime);
    element.dataset.exact = formatTimestamp(element.dateTime);
  }
}

export function setUTC(utc) {
  clock.utc = utc;
  localStorage.setItem("utc", utc ? "yes" : "no");
  refreshTimes();
}

// The reasons why a task can wait, named as in `apus status`.
export const waitReasons = [
  "free",
  "delayed",
  "retrying",
  "paused",
  "limit",
  "breaker",
  "others",
  "unserved",
  "moving",
];

// Each state has its own icon shape, so that color is not the only cue.
const RING = "M8 2.5a5.5 5.5 0 1 0 .01 0z",
  BOX = "M2.5 2.5h11v11h-11z",
  CLOCK = `${RING}M8 5v3.3l2.2 1.4`,
  AFTER = "M2 8h8M7 4.5L10.5 8 7 11.5M13.5 3v10";
const SIGN = "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
  statusStyles = {
    pending: ["ready", RING],
    processing: ["running", BOX],
    completed: ["completed", "M2.5 8.5l3.5 4 7.5-9"],
    failed: ["failed", `${BOX}M5.5 5.5l5 5M10.5 5.5l-5 5`],
    scheduled: ["scheduled", CLOCK],
    blocked: ["blocked", AFTER],
    cancelled: ["cancelled", `${RING}M4 12L12 4`],
    expired: ["expired", "M4 2.5h8L4 13.5h8z"],
    warning: ["warning", SIGN],
    free: ["ready", RING],
    delayed: ["scheduled", CLOCK],
    sleeping: ["sleeping", "M6.5 2.5a5.6 5.6 0 1 0 7 7 5.5 5.5 0 0 1-7-7z"],
    steps: ["awaiting its steps", AFTER],
    in_flight: ["in flight", BOX],
    cancelling: ["cancelling", `${RING}M4 12L12 4`],
    retrying: ["retrying", "M13.5 8a5.5 5.5 0 1 1-2-4.2M12 1v3.5H8.5"],
    paused: ["paused", "M5.5 3v10M10.5 3v10"],
    limit: ["throttled", "M3 2.5h10M8 14V6M4.5 9.5L8 6l3.5 3.5"],
    breaker: ["circuit breaker open", "M1 11h4l6-6M12 11h3"],
    others: ["blocked", AFTER],
    unserved: ["no worker", SIGN],
    moving: ["moving between nodes", "M2 5h12l-3-3M14 11H2l3 3"],
    approval: ["awaiting approval", "M8 2a2.5 2.5 0 1 0 .01 0zM2.5 14a5.5 4.5 0 0 1 11 0"],
    signal: ["awaiting signal", "M3.5 14V2.5H13l-2.5 3 2.5 3H3.5"],
  };

export const statusIcon = (status, props) =>
  svg(
    `svg.shape.${status}`,
    { viewBox: "0 0 16 16", "aria-hidden": "true", ...props },
    svg("path", { d: statusStyles[status]?.[1] ?? "M4 8h8" }),
  );
export const statusText = (status) => statusStyles[status]?.[0] ?? status;
export const statusLabel = (status, text = statusText(status)) => h("span.state", statusIcon(status), capitalize(text));

// Returns the waiting tasks of these queues as [reason, count], largest first. Null if a node is too old to report
// reasons.
export const waitingByReason = (queues) =>
  queues.every((queue) => queue.waiting)
    ? waitReasons.map((reason) => [reason, sum(queues, (queue) => queue.waiting[reason])]).filter(([, n]) => n).sort((
      a,
      b,
    ) => b[1] - a[1])
    : null;
