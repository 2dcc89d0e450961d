// The Queues view: waiting tasks, pause and resume, and a panel with the settings of one queue.

import * as act from "./actions.js";
import {
  button,
  cardHeader,
  clientPagedSource,
  column,
  countBar,
  createList,
  errorBox,
  fetchQueues,
  formatDuration,
  formatNumber,
  h,
  mountListView,
  mutedText,
  notice,
  poll,
  queueLabel,
  queueName,
  render,
  routeLink,
  settingsForm,
  simpleTable,
  statusLabel,
  statusText,
  sum,
  supports,
  waitingByReason,
} from "./common.js";
import { historyCharts } from "./history.js";
import { deadLetterCount, deadLetterLink, sqsQueueDetails } from "./sqs.js";

// [setting, title, what an empty field means]
const settings = [
  ["concurrency", "Concurrency limit", "No limit"],
  ["rate_limit", "Rate limit (tasks/s)", "No limit"],
  ["per_key.concurrency", "Concurrency limit per key", "No limit"],
  ["per_key.rate_limit", "Rate limit per key (tasks/s)", "No limit"],
  ["weight", "Scheduling weight", "1"],
  ["max_length", "Max unfinished tasks", "No limit"],
  ["max_bytes", "Max size (bytes)", "No limit"],
  ["max_retries", "Default max retries", "3"],
  ["timeout", "Default timeout (seconds)", "300"],
];

// Converts the form's `per_key.NAME` fields to the nested object of the API.
function nestKeyLimits(fields) {
  const body = {};
  for (const [name, value] of Object.entries(fields)) {
    if (name.startsWith("per_key.")) (body.per_key ??= {})[name.slice("per_key.".length)] = value;
    else body[name] = value;
  }
  return body;
}

function pauseButton({ name, settings: { paused } }, kind) {
  const action = paused ? "Resume" : "Pause";
  return button(
    action,
    () => act.setQueuePaused(name, !paused),
    `needs-admin ${kind ?? ""}`,
    `${action} ${queueName(name)}`,
  );
}

const waitingCount = ({ depth }) => depth.pending + depth.scheduled + depth.blocked;

// Returns the waiting tasks of these queues as [reason, count, task filter]. Older nodes report a status instead of a
// reason.
export const waitingBreakdown = (queues) =>
  waitingByReason(queues)?.map(([waiting, n]) => [waiting, n, { waiting }]) ??
    ["pending", "scheduled", "blocked"].map((status) => [status, sum(queues, (q) => q.depth[status]), { status }])
      .filter(([, n]) => n);

// An SQS queue has dead letters of both kinds if Apus workers also handle its messages.
function deadLetterCell(queue) {
  const { name, depth: { failed } } = queue, moved = deadLetterLink(queue);
  return failed ? [routeLink("errors", formatNumber(failed), { queue: name }), moved && [", ", moved]] : moved ?? "0";
}

// Creates the queue list. `order(queues)` receives all queues, and returns them in their default order.
export function queueList(app, order, size, more) {
  let maxCounts;
  async function read(fetchJSON) {
    const queues = await fetchQueues(fetchJSON);
    maxCounts = [waitingCount, (q) => q.depth.processing].map((f) => Math.max(...queues.map(f)));
    return order(queues);
  }
  const latencyColumn = (title, kind) =>
    column("num less", title, ({ recent }) => formatDuration(recent[kind].p95), null, ({ recent }) => recent[kind].p95);
  return createList(app, {
    page: "queues",
    noun: "queue",
    source: clientPagedSource(read, { size, searchText: (q) => [q.name, queueName(q.name)] }),
    empty: () => [h("h2", "No queues yet"), h("p", "A queue is created when a task is first submitted to it.")],
    ...more,
    columns: [
      column(
        "first",
        "Queue",
        (
          { name, settings },
          query,
        ) => [routeLink(["queues", name], queueLabel(name), query), settings.paused && h("span.badge", "Paused")],
        null,
        (q) => queueName(q.name),
      ),
      column(
        "num count",
        "Waiting",
        (queue) => countBar("pending", waitingCount(queue), maxCounts[0]),
        "Waiting",
        waitingCount,
      ),
      column("detail", "Waiting by reason", (queue) =>
        waitingBreakdown([queue]).map((
          [reason, n, filter],
          i,
        ) => [
          i > 0 && ", ",
          routeLink(
            "tasks",
            reason === "unserved" ? `${formatNumber(n)} without a worker` : `${formatNumber(n)} ${statusText(reason)}`,
            {
              queue: queue.name,
              ...filter,
            },
          ),
        ])),
      column(
        "num",
        "Oldest wait",
        (queue) => formatDuration(queue.oldest_age_seconds),
        "Oldest",
        (q) => q.oldest_age_seconds,
      ),
      column(
        "num count",
        "Running",
        ({ depth, settings: { concurrency } }) =>
          countBar(
            "processing",
            depth.processing,
            maxCounts[1],
            concurrency && mutedText(` of ${formatNumber(concurrency)}`),
          ),
        "Running",
        (q) => q.depth.processing,
      ),
      column(
        "num wide",
        "Dead letters",
        deadLetterCell,
        null,
        (q) => q.depth.failed + deadLetterCount(q),
      ),
      column(
        "num less",
        "In / out per second",
        ({ recent }) => `${recent.arrival_rate.toFixed(1)} / ${recent.completion_rate.toFixed(1)}`,
      ),
      latencyColumn("p95 wait", "wait"),
      latencyColumn("p95 run time", "run"),
      column("row-actions needs-admin", "", (queue) => pauseButton(queue, "small")),
    ],
  });
}

function queuePanel(name) {
  const tool = h("span"),
    title = h("span", queueLabel(name)),
    numbers = h("div.body"),
    settingsContainer = h("div.body"),
    plots = supports("past") && historyCharts(["queues", name], { queue: name }, ["done", "waiting", "wait"]);
  poll(1000, async (fetchJSON) => {
    const queue = await fetchJSON(["queues", name]),
      { depth, recent: { wait, run }, held_task_types: held, missing, settings: saved } = queue;
    const tile = (page, n, status, query) =>
      routeLink(page, [h("b", formatNumber(n)), statusLabel(status)], { queue: name, ...query });
    // The related queues of an SQS queue are only in the list.
    if (saved.sqs_name) await fetchQueues(fetchJSON);
    render(title, queueLabel(name));
    render(tool, pauseButton(queue, saved.paused ? "primary" : null));
    render(
      numbers,
      saved.paused && notice("This queue is paused. Its tasks will not start until it is resumed."),
      held?.length > 0 && notice(`The circuit breaker is open for these task types: ${held.join(", ")}`),
      missing.length > 0 && notice(`These numbers are incomplete because ${missing.join(", ")} did not respond.`),
      h(
        "div.depths",
        waitingBreakdown([queue]).map(([reason, n, filter]) => tile("tasks", n, reason, filter)),
        tile("tasks", depth.processing, "processing", { status: "processing" }),
        (!saved.sqs_name || depth.failed > 0) && tile("errors", depth.failed, "failed"),
      ),
      sqsQueueDetails(queue),
      simpleTable(
        ["Last minute", "p50", "p95", "p99"],
        [["Wait time", wait], ["Run time", run]].map((
          [title, q],
        ) => [title, ...[q.p50, q.p95, q.p99].map(formatDuration)]),
        "Latency",
      ),
    );
    const before = { per_key: null, ...saved };
    settingsForm(
      settings,
      {
        ...saved,
        weight: saved.weight === 1 ? null : saved.weight,
        "per_key.concurrency": saved.per_key?.concurrency,
        "per_key.rate_limit": saved.per_key?.rate_limit,
      },
      (changes) =>
        act.updateSettings(
          ["queues", name],
          nestKeyLimits(changes),
          before,
          `Saved the settings of queue ${queueName(name)}`,
        ),
    )(settingsContainer);
  }, (error) => render(numbers, errorBox(error)));
  return h(
    "aside.card.panel",
    { "aria-label": `Queue ${queueName(name)}` },
    cardHeader(title, tool),
    numbers,
    plots && h("div.body", plots.bar, plots.element),
    settingsContainer,
  );
}

export default {
  name: "queues",
  title: "Queues",
  key: "q",
  open: (main, _route, app) =>
    mountListView(
      main,
      "Queues",
      queueList(app, (queues) => queues, 100, { panel: queuePanel, fields: [["text", "Search queues"]] }),
    ),
};
