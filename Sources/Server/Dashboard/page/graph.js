// A workflow as a picture: a column for each depth, a box for each task or group of like tasks, and the way of a failure thick.

import { h, number, shape, svg, word } from "./kit.js";

const WIDE = 184, HIGH = 52, X = WIDE + 40, Y = HIGH + 14;

// [state, count] of steps, what has ended first.
export const parts = ({ completed, failed, cancelled, running, waiting }) =>
  Object.entries({ completed, failed, cancelled, processing: running, waiting }).filter(([, n]) => n);
export const counts = (steps) => parts(steps).map(([status, n]) => `${number(n)} ${word(status)}`).join(", ");

export const undoes = ({ role }) => role === "compensation" ? "Compensate " : "";

const status = ({ steps, tasks }) =>
  steps.total === 1
    ? tasks[0].status
    : steps.failed
    ? "failed"
    : steps.running
    ? "processing"
    : steps.waiting
    ? "blocked"
    : steps.completed
    ? "completed"
    : "cancelled";

// An older node tells tasks, and no boxes: each of the first 200 steps is one. Parents come before their children there.
export function boxed({ tasks }) {
  const steps = tasks.filter((task) => task.role === "step").slice(0, 200);
  return steps.map((task, index) => ({
    ...task,
    index,
    name: task.ref,
    steps: { total: 1 },
    tasks: [task],
    after: task.depends_on.map((ref) => steps.findIndex((s) => s.ref === ref)).filter((i) => i >= 0),
  }));
}

// Boxes are links, so that a phone can show them as a list.
export function graph(boxes, link, marked) {
  const columns = [],
    depths = [],
    place = [],
    depth = (box) => depths[box.index] ??= Math.max(-1, ...box.after.map((i) => depth(boxes[i]))) + 1;
  // What undoes steps or tells of the end stands behind all steps.
  for (const role of ["step", "compensation", "callback"]) {
    const end = columns.length;
    for (const box of boxes) if (box.role === role) (columns[end || depth(box)] ??= []).push(box);
  }
  const rows = Math.max(0, ...columns.map((column) => column.length).filter(Boolean)),
    size = { width: `${columns.length * X - 40}px`, height: `${rows * Y - 14}px` };
  columns.forEach((column, x) =>
    column.forEach(({ index }, y) => place[index] = [x * X, (y + (rows - column.length) / 2) * Y])
  );
  const line = (from, to) => {
    const [[x, y], [u, v]] = [place[from], place[to]], a = y + HIGH / 2, b = v + HIGH / 2;
    return svg(`path.edge.${status(boxes[from])}`, {
      d: `M${x + WIDE} ${a}C${x + WIDE + 24} ${a} ${u - 24} ${b} ${u} ${b}`,
    });
  };
  return h(
    "div.graph",
    { style: size, role: "group", "aria-label": "Workflow graph" },
    svg(
      "svg",
      { "aria-hidden": "true" },
      boxes.filter((box) => box.role === "step").map((box) => box.after.map((from) => line(from, box.index))),
    ),
    columns.flat().map((box) => {
      const { index, name, steps, tasks } = box,
        many = steps.total > 1,
        about = many ? counts(steps) : `${box.task_type} (${word(status(box))})`;
      return h(
        `a.box.${status(box)}.${many ? "many" : "one"}`,
        {
          key: index,
          href: link(box),
          title: `${name}: ${about}`,
          "aria-current": !many && tasks[0].id === marked && "true",
          style: { left: `${place[index][0]}px`, top: `${place[index][1]}px` },
        },
        shape(status(box)),
        h("b.cut", many && `${number(steps.total)} × `, undoes(box), name),
        h("span.cut", about),
      );
    }),
  );
}
