// The workflow graph: one column per depth, one box per task or group of similar tasks, and thick edges from failed
// steps.

import { formatNumber, h, statusIcon, statusText, svg } from "./common.js";

const BOX_WIDTH = 184, BOX_HEIGHT = 52, COLUMN_PITCH = BOX_WIDTH + 40, ROW_PITCH = BOX_HEIGHT + 14;

// Returns the nonzero step counts as [status, count], finished statuses first.
export const countsByStatus = ({ completed, failed, cancelled, running, waiting }) =>
  Object.entries({ completed, failed, cancelled, processing: running, waiting }).filter(([, n]) => n);
export const describeCounts = (steps) =>
  countsByStatus(steps).map(([status, n]) => `${formatNumber(n)} ${statusText(status)}`).join(", ");

export const compensationPrefix = ({ role }) => role === "compensation" ? "Compensate " : "";

const boxStatus = ({ steps, tasks }) =>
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

// Builds boxes for older nodes, which return only tasks: one box for each of the first 200 steps. Those nodes list
// parents before their children.
export function boxesFromTasks({ tasks }) {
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
export function workflowGraph(boxes, link, selectedID) {
  const columns = [],
    depths = [],
    positions = [],
    depth = (box) => depths[box.index] ??= Math.max(-1, ...box.after.map((i) => depth(boxes[i]))) + 1;
  // Compensations and callbacks go in columns after all steps.
  for (const role of ["step", "compensation", "callback"]) {
    const end = columns.length;
    for (const box of boxes) if (box.role === role) (columns[end || depth(box)] ??= []).push(box);
  }
  const rows = Math.max(0, ...columns.map((column) => column.length).filter(Boolean)),
    size = { width: `${columns.length * COLUMN_PITCH - 40}px`, height: `${rows * ROW_PITCH - 14}px` };
  columns.forEach((column, x) =>
    column.forEach(({ index }, y) =>
      positions[index] = [x * COLUMN_PITCH, (y + (rows - column.length) / 2) * ROW_PITCH]
    )
  );
  const edge = (from, to) => {
    const [[x, y], [u, v]] = [positions[from], positions[to]], a = y + BOX_HEIGHT / 2, b = v + BOX_HEIGHT / 2;
    return svg(`path.edge.${boxStatus(boxes[from])}`, {
      d: `M${x + BOX_WIDTH} ${a}C${x + BOX_WIDTH + 24} ${a} ${u - 24} ${b} ${u} ${b}`,
    });
  };
  return h(
    "div.graph",
    { style: size, role: "group", "aria-label": "Workflow graph" },
    svg(
      "svg",
      { "aria-hidden": "true" },
      boxes.filter((box) => box.role === "step").map((box) => box.after.map((from) => edge(from, box.index))),
    ),
    columns.flat().map((box) => {
      const { index, name, steps, tasks } = box,
        many = steps.total > 1,
        summary = many ? describeCounts(steps) : `${box.task_type} (${statusText(boxStatus(box))})`;
      return h(
        `a.box.${boxStatus(box)}.${many ? "many" : "one"}`,
        {
          key: index,
          href: link(box),
          title: `${name}: ${summary}`,
          "aria-current": !many && tasks[0].id === selectedID && "true",
          style: { left: `${positions[index][0]}px`, top: `${positions[index][1]}px` },
        },
        statusIcon(boxStatus(box)),
        h("b.cut", many && `${formatNumber(steps.total)} × `, compensationPrefix(box), name),
        h("span.cut", summary),
      );
    }),
  );
}
