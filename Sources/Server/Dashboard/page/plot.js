// Lines over time, drawn as SVG. What is not known stays a gap: a line never falls to zero for want of news.

import { atEnd, button, clock, h, hour, minute, missing, show, sum, svg, table, weekday } from "./kit.js";

const known = (v) => !missing(v);

// Means of a few seconds: tasks that end together would draw a saw.
export const smooth = (values) =>
  values.map((value, i) => {
    const part = values.slice(Math.max(0, i - 4), i + 1).filter(known);
    return known(value) ? sum(part) / part.length : value;
  });

function curve(values, x, y, low) {
  let line = "", area = "";
  values.forEach((value, i) => {
    if (!known(value)) return;
    const begins = !known(values[i - 1]), point = `${x(i).toFixed(1)} ${y(value).toFixed(1)}`;
    // A value without neighbours is a short dash.
    line += begins ? `M${point}${known(values[i + 1]) ? "" : "m-2 0h4"}` : `L${point}`;
    area += begins ? `M${x(i)} ${low}L${point}` : `L${point}`;
    if (!known(values[i + 1])) area += `V${low}Z`;
  });
  return [svg("path.area", { d: area }), svg("path.line", { d: line })];
}

export function spark(kind, values) {
  const most = Math.max(1e-9, ...values.filter(known));
  return svg(
    `svg.spark.${kind}`,
    { viewBox: "0 0 120 32", preserveAspectRatio: "none", "aria-hidden": "true" },
    curve(values, (i) => i * 120 / (values.length - 1), (v) => 30 - v / most * 27, 32),
  );
}

// Annotations get a band above the plot area, and axis labels a gutter beside it, so that no text overlaps the data.
const LEFT = 56, RIGHT = 16, TOP = 22, HEIGHT = 168, LOW = HEIGHT - 24, MINUTE = 60000;
const CHARACTER_WIDTH = 7, MAX_ANNOTATION = 24;

// A duration with two units does not fit into the gutter, so "1 min 40 s" becomes "1.7 min".
function axisLabel(text) {
  const [, whole, unit, rest] = text.match(/^(\d+) (min|h|d) (\d+) \w+$/) ?? [];
  if (!unit) return text;
  const value = Number(whole) + rest / (unit === "d" ? 24 : 60);
  return `${value.toFixed(value < 10 ? 1 : 0)} ${unit}`;
}

// Draws a line for each mark. Labels are placed from the newest to the oldest, and one that would overlap another is left out.
function annotations(marks, place, width) {
  let free = width - 4;
  return marks.filter((mark) => place(mark.at) >= LEFT).sort((a, b) => b.at - a.at).map(({ at, words }) => {
    const x = Math.min(width - RIGHT, place(at)),
      text = words.length > MAX_ANNOTATION ? `${words.slice(0, MAX_ANNOTATION - 1)}…` : words;
    const length = text.length * CHARACTER_WIDTH,
      end = Math.min(free, Math.max(x + length / 2, length + 4)),
      fits = end >= x && end >= length;
    if (fits) free = end - length - 8;
    return [
      svg("path.mark", { d: `M${x} ${TOP - 5}V${LOW}` }),
      fits && svg("text.marked", { x: end - length / 2, y: TOP - 9, "text-anchor": "middle" }, text),
    ];
  });
}

// The next round number, so that the axis does not change with each sample.
const round = (n) => {
  const p = 10 ** Math.floor(Math.log10(n));
  return [1, 2, 3, 4, 6, 8, 10].map((f) => f * p).find((v) => v >= n * 0.999);
};

let plots = 0;

// `format(n)`: a number with its unit. `least`: the lowest top of the axis. `zoom(at)` follows a click.
// `show` takes {values, from, step, marks: [{at, words}], about}, in milliseconds. A value is undefined where nothing is known, and null where there is no figure.
export function plot({ title, kind, format, least, zoom }) {
  let width = 600, pointer = null, numbers = false, data;
  const view = h("div.view"),
    head = h("header"),
    element = h(`figure.card.plot.${kind}`, head, view),
    hatch = `hatch-${plots++}`;
  const time = (i) => data.from + i * data.step,
    dated = (at) => (data.step < MINUTE ? hour : data.step > MINUTE ? weekday : minute)(at);

  function draw() {
    if (!data) return;
    show(
      head,
      h("h2", title),
      h("span.second.small", data.about),
      button(
        numbers ? "Chart" : "Table",
        () => {
          numbers = !numbers;
          draw();
        },
        "quiet small",
        `Show ${title} as a ${numbers ? "chart" : "table"}`,
      ),
    );
    show(view, numbers ? h("div.numbers", { key: "table", tabindex: 0 }, figures(data.values)) : picture(data));
  }

  function picture({ values, from, step, marks }) {
    const last = values.length - 1,
      most = round(Math.max(least, ...values.filter(known))),
      right = width - RIGHT,
      place = (at) => x((at - from) / step);
    const x = (i) => LEFT + i / last * (right - LEFT),
      y = (v) => LOW - v / most * (LOW - TOP),
      i = Math.max(0, Math.min(last, Math.round((pointer - LEFT) / (right - LEFT) * last)));
    const tick = MINUTE *
        [2, 5, 10, 15, 30, 120, 180, 360, 720, 1440, 2880, 5760].find((n) =>
          place(from + n * MINUTE) - LEFT > 76 || n > 3000
        ),
      zone = clock.utc ? 0 : new Date(from).getTimezoneOffset() * MINUTE;
    const ticks = Array.from({ length: 20 }, (_, i) => (Math.ceil((from - zone) / tick) + i) * tick + zone).filter(
      (at) => place(at) > LEFT + 16 && place(at) < right - 16,
    );
    // A single second is missing now and then, and what was before the first value is no gap.
    const lost = (i) => values[i] === undefined,
      first = values.findIndex((v) => v !== undefined),
      gap = (i) => first >= 0 && i > first && i < last && lost(i) && (step > 1000 || lost(i - 1) || lost(i + 1));
    const hovered = marks.filter((m) => Math.abs(place(m.at) - pointer) < 6).map((m) => `\n${m.words}`).join("");
    const point = (event) => {
      pointer = event.type === "pointermove" ? event.offsetX : null;
      draw();
    };
    return [
      svg(
        "svg",
        {
          role: "img",
          "aria-label": [title, ...marks.map((m) => `${m.words} at ${dated(m.at)}`)].join(", "),
          viewBox: `0 0 ${width} ${HEIGHT}`,
          on: { pointermove: point, pointerleave: point, click: () => pointer !== null && zoom?.(time(i)) },
        },
        svg("pattern", {
          id: hatch,
          width: 6,
          height: 6,
          patternUnits: "userSpaceOnUse",
          patternTransform: "rotate(45)",
        }, svg("path", { d: "M0 0v6" })),
        svg("path", {
          fill: `url(#${hatch})`,
          d: values.map((_, i) => gap(i) ? `M${x(i - .5)} ${TOP}H${x(i + .5)}V${LOW}H${x(i - .5)}z` : "").join(""),
        }),
        [0, most / 2, most].map(
          (v) => [
            svg("path.level", { d: `M${LEFT} ${y(v)}H${right}` }),
            svg(
              "text",
              { x: LEFT - 6, y: y(v) + 4, "text-anchor": "end" },
              v ? axisLabel(format(v)) : "0",
            ),
          ],
        ),
        ticks.map((at) =>
          svg(
            "text",
            { x: place(at), y: HEIGHT - 6, "text-anchor": "middle" },
            tick < 720 * MINUTE ? minute(at) : weekday(at).replace(/,? 00:00/, ""),
          )
        ),
        curve(values, x, y, LOW),
        annotations(marks, place, width),
        pointer !== null && svg("path.cross", { d: `M${x(i)} ${TOP}V${LOW}` }),
      ),
      pointer !== null &&
      h(
        "output.tip",
        { style: { left: `${Math.min(width - 150, x(i) + 8)}px` } },
        `${dated(time(i))}  ${lost(i) ? "No data" : format(values[i])}${hovered}`,
      ),
    ];
  }

  function figures(values) {
    const size = Math.ceil(values.length / 30),
      parts = values.map((_, i) => [i, i % size ? [] : values.slice(i, i + size).filter(known)]).filter(([, part]) =>
        part.length
      );
    return table(
      ["Time", "Mean", "Max"],
      parts.reverse().map(([i, part]) => [dated(time(i)), format(sum(part) / part.length), format(Math.max(...part))]),
      title,
    );
  }

  const size = new ResizeObserver(([{ contentRect }]) => {
    if (contentRect.width) {
      width = Math.round(contentRect.width);
      draw();
    }
  });
  size.observe(view);
  atEnd(() => size.disconnect());
  return {
    element,
    show(now) {
      data = now;
      draw();
    },
  };
}
