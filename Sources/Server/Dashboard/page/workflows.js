// The Workflows view: a list with each workflow's current or failed step, and one workflow as a graph with its steps
// below.

import {
  button,
  clientPagedSource,
  column,
  confirmDialog,
  createList,
  creationTime,
  dialog,
  errorBox,
  errorSummary,
  formatElapsed,
  formatNumber,
  get,
  h,
  iso,
  jsonField,
  mountListView,
  mutedText,
  nameLabel,
  now,
  plural,
  poll,
  relativeTime,
  render,
  routeLink,
  routeURL,
  send,
  serverPagedSource,
  shellCommand,
  shortID,
  statusLabel,
  statusText,
  sum,
  supports,
  timelineTrack,
  toast,
} from "./common.js";
import { awaitsApproval } from "./status.js";
import { approvalButtons } from "./approvals.js";
import { boxesFromTasks, compensationPrefix, countsByStatus, describeCounts, workflowGraph } from "./graph.js";
import {
  detailsColumn,
  fetchTasks,
  matchesFilter,
  selectionActions,
  statusColumn,
  submissionRange,
  taskListOptions,
  taskLookup,
  taskShortcuts,
} from "./tasks.js";

const workflowStatus = (status) =>
  statusLabel(
    { running: "processing", compensating: "processing", calling_back: "processing", failing: "failed" }[status] ??
      status,
    { calling_back: "running callbacks", failing: "stopping" }[status] ?? statusText(status),
  );
const progressBar = (steps) =>
  h(
    "span.shares",
    { title: describeCounts(steps) },
    countsByStatus(steps).map(([status, n]) => h(`i.${status}`, { style: { "flex-grow": n } })),
  );
const blockingStep = ({ id, held_by: by }) => by && [routeLink(["workflows", id, by.task], by.name), `: ${by.text}`];
const statusChips = (...states) => () =>
  ["", ...states].map((status) => ({
    title: statusText(status.split(",")[0]).replace("ready", "waiting") || "all",
    set: { status },
  }));

// Topic messages are workflows as well, but have their own list.
export function workflowList(app, messages) {
  const filter = (query) =>
    supports("workflows") &&
    { messages: String(messages), status: query.get("status"), text: query.get("text"), ...submissionRange(query) };
  const statuses = [
    "running",
    ...supports("paused_workflows") && !messages ? ["paused"] : [],
    "failed",
    "completed",
    "cancelled",
  ];
  return createList(app, {
    page: messages ? "messages" : "workflows",
    noun: messages ? "message" : "workflow",
    id: (workflow) => workflow.id,
    source: serverPagedSource(
      "workflows",
      (fetchJSON, query, more) => fetchJSON("/api/workflows", { ...filter(query), ...more }),
      {},
    ),
    ...supports("workflows") &&
      { fields: [["text", "Search by name, ID or error"]], timed: () => "Submitted", chips: statusChips(...statuses) },
    empty: () =>
      messages ? h("h2", "No messages yet") : [
        h("h2", "No workflows yet"),
        h("p", "A workflow is a graph of tasks that depend on each other:"),
        shellCommand("apus workflows submit order.json"),
      ],
    columns: [
      column(
        "first",
        messages ? "Message" : "Workflow",
        (workflow) => routeLink(["workflows", workflow.id], nameLabel(workflow.name ?? workflow.id)),
      ),
      column("", "Status", (workflow) => workflow.gone ? mutedText("Changed") : workflowStatus(workflow.status)),
      column(
        "",
        "Completed steps",
        ({ steps }) =>
          steps && [progressBar(steps), ` ${formatNumber(steps.completed)} of ${formatNumber(steps.total)}`],
      ),
      column("wide", "Submitted", (workflow) => relativeTime(workflow.created_at)),
      column("num wide", "Duration", (workflow) => formatElapsed(workflow.created_at, workflow.finished_at)),
      column("detail", "Current or failed step", blockingStep),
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
      error && h("p.alarm", errorSummary(error)),
      editor?.element ?? mutedText("The payload could not be loaded, and stays unchanged."),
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
      others > 0 && mutedText(`${plural(others, "more failed step")} will be retried unchanged.`),
    ],
  });
}

const cancelWorkflow = (id) =>
  confirmDialog(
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

function openWorkflow(main, id, app) {
  const head = h("div.body"),
    graphContainer = h("div.picture"),
    page = ["workflows", id],
    createdAt = creationTime(id),
    names = new Map();
  let selectedID, namedStepCount;
  const offsetOf = (date) => date ? new Date(date) - createdAt : now() - createdAt;
  async function read(fetchJSON, query, more) {
    const response = await fetchTasks(fetchJSON, {
      workflow: id,
      task_type: query.get("type"),
      status: query.get("status"),
      text: query.get("text"),
      created_after: iso(createdAt),
      ...more,
    });
    // Steps that fit on one page are listed oldest first.
    return { ...response, tasks: response.next_cursor || more.cursor ? response.tasks : response.tasks.toReversed() };
  }
  const steps = createList(app, {
    ...taskListOptions(app),
    page,
    noun: "step",
    keys: taskShortcuts,
    tools: selectionActions,
    empty: () => h("h2", "The steps of this workflow are no longer retained"),
    ...supports("workflows")
      ? {
        source: serverPagedSource("tasks", read, { lookUp: taskLookup(), matches: matchesFilter }),
        fields: [["text", "Search ID, error, metadata"]],
        chips: statusChips("pending,scheduled,blocked", "processing", "failed", "completed"),
      }
      : { source: clientPagedSource(async (fetchJSON) => (await fetchJSON(page)).tasks, { searchText: null }) },
    columns: [
      statusColumn,
      column(
        "first",
        "Step",
        (
          task,
          query,
        ) => [
          routeLink([...page, task.id], nameLabel(names.get(task.id) ?? shortID(task.id)), query),
          h("span.remark", nameLabel(task.task_type)),
        ],
      ),
      column("less ran-at", "Timeline", ({ status, started_at: from, finished_at: to }) => {
        const percent = 100 / Math.max(1, ...steps.view.state.items?.map((task) => offsetOf(task.finished_at)) ?? []);
        return from && (to || status === "processing") &&
          h(`div.${status}`, timelineTrack(offsetOf(from) * percent, (offsetOf(to) - offsetOf(from)) * percent));
      }),
      detailsColumn,
      column(
        "row-actions needs-submit",
        "",
        (task) => !task.gone && awaitsApproval(task) && approvalButtons(task, "small"),
      ),
    ],
  });
  const boxURL = ({ steps, tasks, task_type: type }) =>
    steps.total > 1 ? routeURL(page, { type, status: steps.failed > 0 && "failed" }) : routeURL([...page, tasks[0].id]);
  const refresh = poll(1000, async (fetchJSON) => {
    const doc = await fetchJSON(supports("workflows") ? [...page, "graph"] : page),
      { name, status, steps = doc.progress, boxes = boxesFromTasks(doc) } = doc;
    render(
      head,
      h(
        "header.about",
        h("h1", name ?? id),
        workflowStatus(status),
        mutedText("Submitted ", relativeTime(createdAt), `. Steps: ${describeCounts(steps)}`),
        workflowButtons(id, status),
      ),
      progressBar(steps),
      doc.held_by && h(steps.failed ? "p.alarm" : "p", "Step ", blockingStep(doc)),
    );
    render(graphContainer, workflowGraph(boxes, boxURL, selectedID));
    // Only the full workflow response has the names of all steps, so fetch it only when the number of steps changes.
    const size = sum(boxes, (box) => box.steps.total);
    if (namedStepCount !== size) {
      for (const task of (await fetchJSON(page)).tasks) names.set(task.id, compensationPrefix(task) + task.ref);
    }
    namedStepCount = size;
  }, (error) => render(head, errorBox(error)));
  main.append(h("section.card", head, graphContainer), steps.bar, steps.element);
  return (to) => {
    selectedID = to.path[1];
    steps.update(to);
    refresh();
    if (selectedID || to.query.size) steps.element.querySelector(".panel, .list").scrollIntoView({ block: "nearest" });
  };
}

export default {
  name: "workflows",
  title: "Workflows",
  key: "w",
  open(main, { path: [id] }, app) {
    const update = id ? openWorkflow(main, id, app) : mountListView(main, "Workflows", workflowList(app, false));
    return (to) => to.path[0] === id && update(to);
  },
};
