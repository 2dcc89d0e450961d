// The Overview: throughput, failures, alerts and queues.

import {
  cardHeader,
  chip,
  curlCommand,
  fetchAll,
  formatDuration,
  formatNumber,
  formatRate,
  h,
  linkButton,
  live,
  liveNodes,
  longestWaitingQueue,
  now,
  on,
  plural,
  poll,
  queueName,
  recentSeries,
  render,
  routeLink,
  routeURL,
  runningCount,
  shellCommand,
  statusText,
  sum,
} from "./common.js";
import { samplesButton } from "./activity.js";
import { alertsCard } from "./alerts.js";
import { incidents, logEvent } from "./failover.js";
import { plot, smooth } from "./plot.js";
import { queueList, waitingBreakdown } from "./queues.js";

const statTile = (title, href, value, unit, hint) =>
  h("a.stat", { href }, h("h2", title), h("p", h("strong", value), " ", h("span", unit)), h("span.hint", hint));

function longestWait(queues) {
  const [queue, longest] = longestWaitingQueue(live.sample.queues),
    paused = queues.find((q) => q.settings.paused && q.oldest_age_seconds > longest);
  if (paused) return `Oldest: ${formatDuration(paused.oldest_age_seconds)} in ${queueName(paused.name)} (paused)`;
  return queue ? `Oldest: ${formatDuration(longest)} in ${queueName(queue)}` : "No backlog of ready tasks";
}

function workersTile(workers) {
  const online = workers.filter((w) => w.state !== "silent"), offline = workers.length - online.length;
  // A worker that does not report its slots has at least as many as it uses.
  const slots = `${formatNumber(sum(online, (w) => w.busy))} of ${
    plural(sum(online, (w) => w.slots ?? w.busy), "slot")
  } busy`;
  return statTile("Workers", "#workers", formatNumber(online.length), "online", [
    online.length ? slots : "No workers connected",
    offline > 0 && `, ${offline} offline`,
  ]);
}

function summaryTiles(queues, workers) {
  const { rates, cluster } = live,
    deadLetters = sum(liveNodes(), (n) => n.letters),
    reasons = waitingBreakdown(queues),
    waiting = sum(reasons, ([, n]) => n);
  const running = sum(queues, (q) => q.depth.processing),
    inFlight = sum(queues, (q) => q.settings.sqs_name ? q.depth.processing : 0);
  // The tasks of a node that does not respond are missing from the count.
  const incomplete = cluster?.members.some((m) => m.state === "suspect") ? "+" : "";
  return [
    statTile(
      "Throughput",
      "#types",
      formatRate(rates.done),
      "completed/s",
      `${formatRate(rates.accepted)} submitted/s`,
    ),
    statTile(
      "Failures",
      "#errors",
      formatNumber(deadLetters),
      deadLetters === 1 ? "dead letter" : "dead letters",
      `${formatRate(rates.failed)} failed/s`,
    ),
    statTile(
      "Waiting",
      "#tasks?status=pending,scheduled,blocked",
      formatNumber(waiting) + incomplete,
      waiting === 1 ? "task" : "tasks",
      longestWait(queues),
    ),
    statTile(
      "Running",
      "#tasks?status=processing",
      formatNumber(running),
      running === 1 ? "task" : "tasks",
      [
        inFlight > 0 && `${formatNumber(inFlight)} in flight, `,
        `${formatNumber(sum(liveNodes(), runningCount))} of ${
          plural(sum(liveNodes(), (n) => n.slots), "node slot")
        } busy`,
      ],
    ),
    workersTile(workers),
    h(
      "div.chips",
      h("span.second", reasons.length ? "Waiting by reason" : "No tasks are waiting"),
      reasons.map(([mark, count, filter]) => chip({ title: statusText(mark), mark, count }, routeURL("tasks", filter))),
      routeLink("types", "Slowest task types last night", { span: "night" }),
    ),
  ];
}

let paused = {};
on("sample", ({ queues }) => {
  for (const [name, q] of Object.entries(queues)) {
    if (name in paused && paused[name] !== q.paused) {
      logEvent(`Queue ${queueName(name)} was ${q.paused ? "paused" : "resumed"}`);
    }
  }
  paused = Object.fromEntries(Object.entries(queues).map(([name, q]) => [name, q.paused]));
});

const noQueues = () => [
  h("h2", "No tasks yet"),
  h("p", "Submit a task from the command line:"),
  shellCommand(curlCommand('{"task_type": "noop"}')),
  samplesButton(),
];

export default {
  name: "overview",
  title: "Overview",
  key: "hn",
  open(main, _route, app) {
    let knownQueues = [], workers = [], second;
    const queues = queueList(
      app,
      (all) => (knownQueues = all).toSorted((a, b) => (b.oldest_age_seconds ?? -1) - (a.oldest_age_seconds ?? -1)),
      10,
      { head: cardHeader("Queues", linkButton("queues", "All queues")), empty: noQueues },
    );
    poll(2000, async (fetchJSON) => workers = await fetchAll("workers", fetchJSON));
    const summary = h("section.card.stats", { "aria-label": "Summary" }),
      plots = [
        [
          plot({ title: "Completed per second", kind: "completed", format: formatRate, minimumMax: 2 }),
          () => smooth(recentSeries("done")),
        ],
        [
          plot({ title: "Failed per second", kind: "failed", format: formatRate, minimumMax: 2 }),
          () => smooth(recentSeries("failed")),
        ],
        [
          plot({ title: "Oldest wait", kind: "pending", format: formatDuration, minimumMax: 1 }),
          () => recentSeries("oldest"),
        ],
      ];
    main.append(
      h("h1.hidden", "Overview"),
      summary,
      alertsCard(),
      h("div.plots", plots.map(([{ element }]) => element)),
      queues.element,
    );
    function draw() {
      main.classList.toggle("waits-for-data", !live.sample);
      if (live.sample) render(summary, summaryTiles(knownQueues, workers));
      if (second === (second = Math.floor(live.at / 1000))) return;
      for (const [{ render }, values] of plots) {
        render({
          values: values(),
          from: now() - 599000,
          step: 1000,
          about: "Last 10 min",
          marks: incidents.map((s) => ({ at: s.at, text: `${s.node} failed` })),
        });
      }
    }
    on("change", draw);
    draw();
    return queues.update;
  },
};
