// Workflows: their list with what holds each up, and one as a graph with its steps below.

import {
  alone,
  button,
  can,
  cause,
  col,
  dialog,
  dim,
  get,
  h,
  iso,
  jsonField,
  label,
  lasted,
  link,
  list,
  made,
  now,
  number,
  paged,
  plural,
  problem,
  repeat,
  send,
  shell,
  shortID,
  show,
  state,
  sum,
  sure,
  time,
  to,
  toast,
  whole,
  word,
} from "./kit.js";
import { approvalButtons, awaitsApproval } from "./approvals.js";
import { boxed, counts, graph, parts, undoes } from "./graph.js";
import { track } from "./task.js";
import { again, fits, keys, ofTasks, says, standing, submitted, tools } from "./tasks.js";

const told = (status) =>
  state(
    { running: "processing", compensating: "processing", calling_back: "processing", failing: "failed" }[status] ??
      status,
    { calling_back: "running callbacks", failing: "stopping" }[status] ?? word(status),
  );
const shares = (steps) =>
  h(
    "span.shares",
    { title: counts(steps) },
    parts(steps).map(([status, n]) => h(`i.${status}`, { style: { "flex-grow": n } })),
  );
const held = ({ id, held_by: by }) => by && [to(["workflows", id, by.task], by.name), `: ${by.text}`];
const chips = (...states) => () =>
  ["", ...states].map((status) => ({
    title: word(status.split(",")[0]).replace("ready", "waiting") || "all",
    set: { status },
  }));

// Topic messages are workflows as well, but have their own list.
export function flowList(app, messages) {
  const filter = (query) =>
    can("workflows") &&
    { messages: String(messages), status: query.get("status"), text: query.get("text"), ...submitted(query) };
  const statuses = [
    "running",
    ...can("paused_workflows") && !messages ? ["paused"] : [],
    "failed",
    "completed",
    "cancelled",
  ];
  return list(app, {
    page: messages ? "messages" : "workflows",
    noun: messages ? "message" : "workflow",
    id: (flow) => flow.id,
    source: paged("workflows", (ask, query, more) => ask("/api/workflows", { ...filter(query), ...more }), {}),
    ...can("workflows") &&
      { fields: [["text", "Search by name, ID or error"]], timed: () => "Submitted", chips: chips(...statuses) },
    empty: () =>
      messages ? h("h2", "No messages yet") : [
        h("h2", "No workflows yet"),
        h("p", "A workflow is a graph of tasks that depend on each other:"),
        shell("apus workflows submit order.json"),
      ],
    columns: [
      col(
        "first",
        messages ? "Message" : "Workflow",
        (flow) => to(["workflows", flow.id], label(flow.name ?? flow.id)),
      ),
      col("", "Status", (flow) => flow.gone ? dim("Changed") : told(flow.status)),
      col(
        "",
        "Completed steps",
        ({ steps }) => steps && [shares(steps), ` ${number(steps.completed)} of ${number(steps.total)}`],
      ),
      col("wide", "Submitted", (flow) => time(flow.created_at)),
      col("num wide", "Duration", (flow) => lasted(flow.created_at, flow.finished_at)),
      col("says", "Current or failed step", held),
    ],
  });
}

// Each editor costs a request, and a dialog with more of them would be unusable.
const MAX_EDITED_STEPS = 20;

async function payloadEditor({ id, ref, error }) {
  // A step that cannot be read can still be retried with its old payload.
  const task = await get(["tasks", id]).catch(() => null),
    editor = task && jsonField(`Payload of ${ref}`, task.payload);
  return {
    element: h(
      "section.stack",
      h("h3", ref),
      error && h("p.alarm", cause(error)),
      editor?.element ?? dim("The payload could not be loaded, and stays unchanged."),
    ),
    changes: () => editor && editor.read().text !== task.payload ? [[ref, { payload: editor.read() }]] : [],
  };
}

async function retryWorkflow(id) {
  const failed = (await get(["workflows", id])).tasks.filter((task) =>
    task.role === "step" && task.status === "failed"
  );
  const editors = await Promise.all(failed.slice(0, MAX_EDITED_STEPS).map(payloadEditor)),
    others = failed.length - editors.length;
  async function run() {
    await send("POST", ["workflows", id, "retry"], {
      tasks: Object.fromEntries(editors.flatMap((editor) => editor.changes())),
    });
    toast("Retrying the workflow");
  }
  dialog({
    title: "Retry this workflow?",
    wide: true,
    actions: [{ label: "Retry workflow", kind: "primary", run }],
    body: [
      h(
        "p",
        "Steps that did not complete or were compensated will run again.",
        editors.length > 0 && " You can correct the payload of a failed step first.",
      ),
      editors.map((editor) => editor.element),
      others > 0 && dim(`${plural(others, "more failed step")} will be retried unchanged.`),
    ],
  });
}

const cancelWorkflow = (id) =>
  sure(
    "Cancel this workflow?",
    "Waiting steps are cancelled, and running steps are allowed to finish. Completed steps that define a compensation are rolled back.",
    "Cancel workflow",
    async () => {
      await send("DELETE", ["workflows", id]);
      toast("Cancelling the workflow");
    },
  );

const workflowButtons = (id, status) =>
  h(
    "span.tools.needs-submit",
    ["paused", "failed"].includes(status) && button("Retry", () => retryWorkflow(id), "primary"),
    ["running", "paused"].includes(status) && button("Cancel", () => {
      cancelWorkflow(id);
    }),
  );

function flow(main, id, app) {
  const head = h("div.body"), picture = h("div.picture"), page = ["workflows", id], begin = made(id), names = new Map();
  let marked, named;
  const at = (date) => date ? new Date(date) - begin : now() - begin;
  async function read(ask, query, more) {
    const answer = await ask("/api/tasks", {
      workflow: id,
      task_type: query.get("type"),
      status: query.get("status"),
      text: query.get("text"),
      created_after: iso(begin),
      ...more,
    });
    // What fits on one page is read from its beginning.
    return { ...answer, tasks: answer.next_cursor || more.cursor ? answer.tasks : answer.tasks.toReversed() };
  }
  const steps = list(app, {
    ...ofTasks(app),
    page,
    noun: "step",
    keys,
    tools,
    empty: () => h("h2", "The steps of this workflow are no longer retained"),
    ...can("workflows")
      ? {
        source: paged("tasks", read, { again: again(), fits }),
        fields: [["text", "Search ID, error, metadata"]],
        chips: chips("pending,scheduled,blocked", "processing", "failed", "completed"),
      }
      : { source: whole(async (ask) => (await ask(page)).tasks, { words: null }) },
    columns: [
      standing,
      col(
        "first",
        "Step",
        (
          task,
          query,
        ) => [
          to([...page, task.id], label(names.get(task.id) ?? shortID(task.id)), query),
          h("span.remark", label(task.task_type)),
        ],
      ),
      col("less ran-at", "Timeline", ({ status, started_at: from, finished_at: to }) => {
        const percent = 100 / Math.max(1, ...steps.view.state.items?.map((task) => at(task.finished_at)) ?? []);
        return from && (to || status === "processing") &&
          h(`div.${status}`, track(at(from) * percent, (at(to) - at(from)) * percent));
      }),
      says,
      col("acts needs-submit", "", (task) => !task.gone && awaitsApproval(task) && approvalButtons(task, "small")),
    ],
  });
  const open = ({ steps, tasks, task_type: type }) =>
    steps.total > 1 ? link(page, { type, status: steps.failed > 0 && "failed" }) : link([...page, tasks[0].id]);
  const renew = repeat(1000, async (ask) => {
    const doc = await ask(can("workflows") ? [...page, "graph"] : page),
      { name, status, steps = doc.progress, boxes = boxed(doc) } = doc;
    show(
      head,
      h(
        "header.about",
        h("h1", name ?? id),
        told(status),
        dim("Submitted ", time(begin), `. Steps: ${counts(steps)}`),
        workflowButtons(id, status),
      ),
      shares(steps),
      doc.held_by && h(steps.failed ? "p.alarm" : "p", "Step ", held(doc)),
    );
    show(picture, graph(boxes, open, marked));
    // Only the whole workflow has the names of all steps: it is asked for when there are new ones.
    const size = sum(boxes, (box) => box.steps.total);
    if (named !== size) { for (const task of (await ask(page)).tasks) names.set(task.id, undoes(task) + task.ref); }
    named = size;
  }, (error) => show(head, problem(error)));
  main.append(h("section.card", head, picture), steps.bar, steps.element);
  return (to) => {
    marked = to.path[1];
    steps.update(to);
    renew();
    if (marked || to.query.size) steps.element.querySelector(".panel, .list").scrollIntoView({ block: "nearest" });
  };
}

export default {
  name: "workflows",
  title: "Workflows",
  key: "w",
  open(main, { path: [id] }, app) {
    const update = id ? flow(main, id, app) : alone(main, "Workflows", flowList(app, false));
    return (to) => to.path[0] === id && update(to);
  },
};
