// Numbers, times and states as people read them.

import { h, svg } from "./dom.js";

// `skew`: how far the cluster's clock is ahead of this browser's, in milliseconds.
export const clock = { skew: 0, utc: localStorage.getItem("utc") === "yes" };
export const now = () => Date.now() + clock.skew;

const NONE = "–";
export const missing = (n) => n === null || n === undefined || Number.isNaN(n);

export const sum = (list, f = (n) => n) => list.reduce((total, item) => total + f(item), 0);
export const number = (n) => missing(n) ? NONE : Math.round(n).toLocaleString("en");
export const plural = (n, one) => `${number(n)} ${one}${n === 1 ? "" : "s"}`;
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);
// The last characters of an ID are the random ones, and the CLI accepts them as well.
export const shortID = (id) => id.slice(-8);

export const percent = (n) =>
  missing(n) ? NONE : `${n > 0 && n < 0.0995 ? (n * 100).toFixed(1) : Math.round(n * 100)}%`;
export const rate = (n) => n > 0 && n < 9.95 ? n.toFixed(1) : number(n);

// A long name loses its middle, but only to the eye: pointer, focus, copies and screen readers get all of it.
export function label(text) {
  const letters = [...text ?? NONE], part = (...range) => letters.slice(...range).join("");
  return letters.length > 40
    ? h("span.name", { title: text }, part(0, 22), h("span.middle", h("span", part(22, -14))), part(-14))
    : h("span.name", part());
}

// An error in a line. Older nodes tell no `cause`: that of a traceback is its last line.
export function cause({ type, cause, message = "" }) {
  const words = cause ?? message.trim().split("\n").at(message.startsWith("Traceback") ? -1 : 0);
  return words.startsWith(type) ? words : `${type}${words && `: ${words}`}`;
}

export function seconds(s) {
  if (missing(s)) return NONE;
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

export function bytes(n) {
  if (missing(n)) return NONE;
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, n)) / 10)), value = n / 1024 ** power;
  return `${power && value < 10 ? value.toFixed(1) : Math.round(value)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export const iso = (date) => new Date(date).toISOString();
// Until now, if it has no end.
export const lasted = (from, to) =>
  seconds(Math.max(0, to ? new Date(to) - new Date(from) : Math.round((now() - new Date(from)) / 1000) * 1000) / 1000);

export function ago(date) {
  const s = (now() - new Date(date)) / 1000;
  if (Math.abs(s) < 1) return "now";
  return s < 0 ? `in ${seconds(Math.round(-s))}` : `${seconds(Math.floor(s))} ago`;
}

const DAY = { year: "numeric", month: "short", day: "numeric", timeZoneName: "short" };
const dated = (date, options) =>
  new Intl.DateTimeFormat("en-GB", {
    hour: "2-digit",
    minute: "2-digit",
    ...options,
    timeZone: clock.utc ? "UTC" : undefined,
  }).format(new Date(date));

export const minute = (date) => dated(date);
export const weekday = (date) => dated(date, { weekday: "short" });
// As short as still tells the day.
export const moment = (date) =>
  now() - new Date(date) < 4e7
    ? minute(date)
    : now() - new Date(date) < 5e8
    ? weekday(date)
    : dated(date, { month: "short", day: "numeric" });
export const since = (date) =>
  date
    ? [moment(date), h("span.second", ` (${seconds(Math.max(1, Math.round((now() - new Date(date)) / 6e4)) * 60)})`)]
    : NONE;
export const hour = (date) => dated(date, { second: "2-digit" });
// The full time, always with the name of its zone.
export const exact = (date) => dated(date, { ...DAY, second: "2-digit", fractionalSecondDigits: 3 });

// A relative time, which `renewTimes` keeps true. Hover shows the exact one.
export const time = (date) => date ? h("time", { datetime: iso(date), "data-exact": exact(date) }, ago(date)) : NONE;

export function renewTimes() {
  for (const element of document.querySelectorAll("time")) {
    element.firstChild.data = ago(element.dateTime);
    element.dataset.exact = exact(element.dateTime);
  }
}

export function setUTC(utc) {
  clock.utc = utc;
  localStorage.setItem("utc", utc ? "yes" : "no");
  renewTimes();
}

// Why a task waits, in the words of `apus status`.
export const reasons = ["free", "delayed", "retrying", "paused", "limit", "breaker", "others", "unserved", "moving"];

// Each state has a shape of its own, since not everybody can tell the colours apart.
const RING = "M8 2.5a5.5 5.5 0 1 0 .01 0z",
  BOX = "M2.5 2.5h11v11h-11z",
  CLOCK = `${RING}M8 5v3.3l2.2 1.4`,
  AFTER = "M2 8h8M7 4.5L10.5 8 7 11.5M13.5 3v10";
const SIGN = "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
  shapes = {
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
    delayed: ["delayed", CLOCK],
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

export const shape = (status, props) =>
  svg(
    `svg.shape.${status}`,
    { viewBox: "0 0 16 16", "aria-hidden": "true", ...props },
    svg("path", { d: shapes[status]?.[1] ?? "M4 8h8" }),
  );
export const word = (status) => shapes[status]?.[0] ?? status;
export const state = (status, words = word(status)) => h("span.state", shape(status), capitalize(words));

// Tasks of these queues that wait, as [reason, count] with the most first; null if a node is too old to tell.
export const waiting = (queues) =>
  queues.every((queue) => queue.waiting)
    ? reasons.map((reason) => [reason, sum(queues, (queue) => queue.waiting[reason])]).filter(([, n]) => n).sort((
      a,
      b,
    ) => b[1] - a[1])
    : null;
