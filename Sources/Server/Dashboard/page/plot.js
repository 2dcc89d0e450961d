// SVG line charts. Missing data is drawn as a gap, never as zero.

import {
  button,
  clock,
  formatTime,
  formatTimeWithSeconds,
  formatWeekday,
  h,
  isMissing,
  onCleanup,
  render,
  simpleTable,
  sum,
  svg,
} from "./common.js";

const isKnown = (v) => !isMissing(v);

// Returns a five-point moving average, because tasks that finish together would draw a sawtooth.
export const smooth = (values) =>
  values.map((value, i) => {
    const part = values.slice(Math.max(0, i - 4), i + 1).filter(isKnown);
    return isKnown(value) ? sum(part) / part.length : value;
  });

function curve(values, x, y, low) {
  let line = "", area = "";
  values.forEach((value, i) => {
    if (!isKnown(value)) return;
    const startsSegment = !isKnown(values[i - 1]), point = `${x(i).toFixed(1)} ${y(value).toFixed(1)}`;
    // A value without neighbours is a short dash.
    line += startsSegment ? `M${point}${isKnown(values[i + 1]) ? "" : "m-2 0h4"}` : `L${point}`;
    area += startsSegment ? `M${x(i)} ${low}L${point}` : `L${point}`;
    if (!isKnown(values[i + 1])) area += `V${low}Z`;
  });
  return [svg("path.area", { d: area }), svg("path.line", { d: line })];
}

export function sparkline(kind, values) {
  const max = Math.max(1e-9, ...values.filter(isKnown));
  return svg(
    `svg.spark.${kind}`,
    { viewBox: "0 0 120 32", preserveAspectRatio: "none", "aria-hidden": "true" },
    curve(values, (i) => i * 120 / (values.length - 1), (v) => 30 - v / max * 27, 32),
  );
}

// Annotations get a band above the plot area, and axis labels a gutter beside it, so that no text overlaps the data.
const LEFT = 56, RIGHT = 16, TOP = 22, HEIGHT = 168, BOTTOM = HEIGHT - 24, MINUTE = 60000;
const CHARACTER_WIDTH = 7, MAX_ANNOTATION = 24;

// A duration with two units does not fit into the gutter, so "1 min 40 s" becomes "1.7 min".
function axisLabel(text) {
  const [, whole, unit, rest] = text.match(/^(\d+) (min|h|d) (\d+) \w+$/) ?? [];
  if (!unit) return text;
  const value = Number(whole) + rest / (unit === "d" ? 24 : 60);
  return `${value.toFixed(value < 10 ? 1 : 0)} ${unit}`;
}

// Draws a line for each mark. Labels are placed from the newest to the oldest, and one that would overlap another is left out.
function annotations(marks, xOfTime, width) {
  let free = width - 4;
  return marks.filter((mark) => xOfTime(mark.at) >= LEFT).sort((a, b) => b.at - a.at).map(({ at, text }) => {
    const x = Math.min(width - RIGHT, xOfTime(at)),
      label = text.length > MAX_ANNOTATION ? `${text.slice(0, MAX_ANNOTATION - 1)}…` : text;
    const length = label.length * CHARACTER_WIDTH,
      end = Math.min(free, Math.max(x + length / 2, length + 4)),
      fits = end >= x && end >= length;
    if (fits) free = end - length - 8;
    return [
      svg("path.mark", { d: `M${x} ${TOP - 5}V${BOTTOM}` }),
      fits && svg("text.marked", { x: end - length / 2, y: TOP - 9, "text-anchor": "middle" }, label),
    ];
  });
}

// Rounds up to a round number, so that the axis does not change with every sample.
const roundUpAxis = (n) => {
  const p = 10 ** Math.floor(Math.log10(n));
  return [1, 2, 3, 4, 6, 8, 10].map((f) => f * p).find((v) => v >= n * 0.999);
};

let plotCount = 0;

// Creates a chart. `format(n)` formats a value with its unit, `minimumMax` is the lowest top of the axis, and
// `zoom(at)` handles a click.
// The chart's `render` takes {values, from, step, marks: [{at, text}], about}, with times in milliseconds. A value is
// undefined if data is missing, and null if the metric does not apply.
export function plot({ title, kind, format, minimumMax, zoom }) {
  let width = 600, pointer = null, showsTable = false, data;
  const view = h("div.view"),
    head = h("header"),
    element = h(`figure.card.plot.${kind}`, head, view),
    hatch = `hatch-${plotCount++}`;
  const time = (i) => data.from + i * data.step,
    formatAt = (at) =>
      (data.step < MINUTE ? formatTimeWithSeconds : data.step > MINUTE ? formatWeekday : formatTime)(at);

  function draw() {
    if (!data) return;
    render(
      head,
      h("h2", title),
      h("span.second.small", data.about),
      button(
        showsTable ? "Chart" : "Table",
        () => {
          showsTable = !showsTable;
          draw();
        },
        "quiet small",
        `Show ${title} as a ${showsTable ? "chart" : "table"}`,
      ),
    );
    render(
      view,
      showsTable ? h("div.numbers", { key: "table", tabindex: 0 }, drawTable(data.values)) : drawChart(data),
    );
  }

  function drawChart({ values, from, step, marks }) {
    const last = values.length - 1,
      max = roundUpAxis(Math.max(minimumMax, ...values.filter(isKnown))),
      right = width - RIGHT,
      xOfTime = (at) => x((at - from) / step);
    const x = (i) => LEFT + i / last * (right - LEFT),
      y = (v) => BOTTOM - v / max * (BOTTOM - TOP),
      i = Math.max(0, Math.min(last, Math.round((pointer - LEFT) / (right - LEFT) * last)));
    const tick = MINUTE *
        [2, 5, 10, 15, 30, 120, 180, 360, 720, 1440, 2880, 5760].find((n) =>
          xOfTime(from + n * MINUTE) - LEFT > 76 || n > 3000
        ),
      zone = clock.utc ? 0 : new Date(from).getTimezoneOffset() * MINUTE;
    const ticks = Array.from({ length: 20 }, (_, i) => (Math.ceil((from - zone) / tick) + i) * tick + zone).filter(
      (at) => xOfTime(at) > LEFT + 16 && xOfTime(at) < right - 16,
    );
    // An isolated missing second is not hatched as a gap, and neither is the time before the first value.
    const hasNoData = (i) => values[i] === undefined,
      first = values.findIndex((v) => v !== undefined),
      isGap = (i) =>
        first >= 0 && i > first && i < last && hasNoData(i) && (step > 1000 || hasNoData(i - 1) || hasNoData(i + 1));
    const hovered = marks.filter((m) => Math.abs(xOfTime(m.at) - pointer) < 6).map((m) => `\n${m.text}`).join("");
    const handlePointer = (event) => {
      pointer = event.type === "pointermove" ? event.offsetX : null;
      draw();
    };
    return [
      svg(
        "svg",
        {
          role: "img",
          "aria-label": [title, ...marks.map((m) => `${m.text} at ${formatAt(m.at)}`)].join(", "),
          viewBox: `0 0 ${width} ${HEIGHT}`,
          on: {
            pointermove: handlePointer,
            pointerleave: handlePointer,
            click: () => pointer !== null && zoom?.(time(i)),
          },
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
          d: values.map((_, i) => isGap(i) ? `M${x(i - .5)} ${TOP}H${x(i + .5)}V${BOTTOM}H${x(i - .5)}z` : "").join(""),
        }),
        [0, max / 2, max].map(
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
            { x: xOfTime(at), y: HEIGHT - 6, "text-anchor": "middle" },
            tick < 720 * MINUTE ? formatTime(at) : formatWeekday(at).replace(/,? 00:00/, ""),
          )
        ),
        curve(values, x, y, BOTTOM),
        annotations(marks, xOfTime, width),
        pointer !== null && svg("path.cross", { d: `M${x(i)} ${TOP}V${BOTTOM}` }),
      ),
      pointer !== null &&
      h(
        "output.tip",
        { style: { left: `${Math.min(width - 150, x(i) + 8)}px` } },
        `${formatAt(time(i))}  ${hasNoData(i) ? "No data" : format(values[i])}${hovered}`,
      ),
    ];
  }

  function drawTable(values) {
    const size = Math.ceil(values.length / 30),
      parts = values.map((_, i) => [i, i % size ? [] : values.slice(i, i + size).filter(isKnown)]).filter(([, part]) =>
        part.length
      );
    return simpleTable(
      ["Time", "Mean", "Max"],
      parts.reverse().map((
        [i, part],
      ) => [formatAt(time(i)), format(sum(part) / part.length), format(Math.max(...part))]),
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
  onCleanup(() => size.disconnect());
  return {
    element,
    render(now) {
      data = now;
      draw();
    },
  };
}
