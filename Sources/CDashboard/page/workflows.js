// Workflows: their list with what holds each up, and one as a graph with its steps below.

import {
  alone,
  button,
  can,
  col,
  dim,
  h,
  iso,
  label,
  lasted,
  link,
  list,
  made,
  now,
  number,
  paged,
  problem,
  repeat,
  send,
  shell,
  show,
  state,
  sum,
  sure,
  time,
  to,
  whole,
  word,
} from "./kit.js";
import { boxed, counts, graph, parts, undoes } from "./graph.js";
import { track } from "./task.js";
import { after, again, created, fits, keys, ofTasks, says, standing, tools } from "./tasks.js";

const told = (status) =>
  state(
    { running: "processing", compensating: "processing", calling_back: "processing", failing: "failed" }[status] ??
      status,
    word(status).replace("_", " "),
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

// Messages of topics are workflows, too, and have a list of their own.
export function flowList(app, messages) {
  const filter = (query) =>
    can("workflows") &&
    { messages: String(messages), status: query.get("status"), text: query.get("text"), created_after: after(query) };
  return list(app, {
    page: messages ? "messages" : "workflows",
    noun: messages ? "message" : "workflow",
    id: (flow) => flow.id,
    source: paged("workflows", (ask, query, more) => ask("/api/workflows", { ...filter(query), ...more }), {}),
    ...can("workflows") &&
      {
        fields: [["text", "Part of a name or id"], created],
        chips: chips("running", "failed", "completed", "cancelled"),
      },
    empty: () =>
      messages ? h("h2", "No message yet") : [
        h("h2", "No workflow yet"),
        h("p", "Tasks that wait for each other are submitted as a graph:"),
        shell("./cluster workflow submit order.json"),
      ],
    columns: [
      col(
        "first",
        messages ? "Message" : "Workflow",
        (flow) => to(["workflows", flow.id], label(flow.name ?? flow.id)),
      ),
      col("", "State", (flow) => flow.gone ? dim("has changed") : told(flow.status)),
      col(
        "",
        "Steps",
        ({ steps }) => steps && [shares(steps), ` ${number(steps.completed)} of ${number(steps.total)}`],
      ),
      col("wide", "Created", (flow) => time(flow.created_at)),
      col("num wide", "Took", (flow) => lasted(flow.created_at, flow.finished_at)),
      col("says", "Held up by", held),
    ],
  });
}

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
    empty: () => h("h2", "Its steps are not kept any more"),
    ...can("workflows")
      ? {
        source: paged("tasks", read, { again: again(), fits }),
        fields: [["text", "Part of an id, error, metadata"]],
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
          to([...page, task.id], label(names.get(task.id) ?? task.id.slice(-8)), query),
          h("span.remark", label(task.task_type)),
        ],
      ),
      col("less ran-at", "When it ran", ({ status, started_at: from, finished_at: to }) => {
        const percent = 100 / Math.max(1, ...steps.view.state.items?.map((task) => at(task.finished_at)) ?? []);
        return from && (to || status === "processing") &&
          h(`div.${status}`, track(at(from) * percent, (at(to) - at(from)) * percent));
      }),
      says,
    ],
  });
  const cancel = () =>
    sure(
      "Cancel this workflow?",
      "What runs goes on. What has completed is undone, if it says how.",
      "Cancel it",
      () => send("DELETE", page),
    );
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
        dim(time(begin), `, ${counts(steps)}`),
        status === "running" && h("span.tools", button("Cancel", cancel)),
      ),
      shares(steps),
      doc.held_by && h(steps.failed ? "p.alarm" : "p", steps.failed ? "" : "Held up by ", held(doc)),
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
