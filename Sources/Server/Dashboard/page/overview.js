// The Overview: throughput, failures, alerts and queues.

import {
  all,
  away,
  chip,
  curl,
  h,
  head,
  link,
  live,
  nodes,
  now,
  number,
  oldest,
  on,
  plural,
  rate,
  repeat,
  running,
  seconds,
  shell,
  show,
  sum,
  to,
  total,
  word,
} from "./kit.js";
import { samplesButton } from "./activity.js";
import { alerts } from "./alerts.js";
import { note, stories } from "./failover.js";
import { plot, smooth } from "./plot.js";
import { queueList, why } from "./queues.js";

const figure = (title, href, value, unit, hint) =>
  h("a.figure", { href }, h("h2", title), h("p", h("strong", value), " ", h("span", unit)), h("span.hint", hint));

function longestWait(queues) {
  const [queue, longest] = oldest(live.sample.queues),
    paused = queues.find((q) => q.settings.paused && q.oldest_age_seconds > longest);
  if (paused) return `Oldest: ${seconds(paused.oldest_age_seconds)} in ${paused.name} (paused)`;
  return queue ? `Oldest: ${seconds(longest)} in ${queue}` : "No backlog of ready tasks";
}

function workersFigure(workers) {
  const online = workers.filter((w) => w.state !== "silent"), offline = workers.length - online.length;
  // A worker that does not report its slots has at least as many as it uses.
  const slots = `${number(sum(online, (w) => w.busy))} of ${
    plural(sum(online, (w) => w.slots ?? w.busy), "slot")
  } busy`;
  return figure("Workers", "#workers", number(online.length), "online", [
    online.length ? slots : "No workers connected",
    offline > 0 && `, ${offline} offline`,
  ]);
}

function figures(queues, workers) {
  const { rates, cluster } = live,
    letters = sum(nodes(), (n) => n.letters),
    reasons = why(queues),
    waiting = sum(reasons, ([, n]) => n);
  const onWorkers = sum(workers.filter((w) => w.state !== "silent"), (w) => w.busy), onNodes = sum(nodes(), running);
  // The tasks of a node that does not respond are missing from the count.
  const incomplete = cluster?.members.some((m) => m.state === "suspect") ? "+" : "";
  return [
    figure("Throughput", "#types", rate(rates.done), "completed/s", `${rate(rates.accepted)} submitted/s`),
    figure(
      "Failures",
      "#errors",
      number(letters),
      letters === 1 ? "dead letter" : "dead letters",
      `${rate(rates.failed)} failed/s`,
    ),
    figure(
      "Waiting",
      "#tasks?status=pending,scheduled,blocked",
      number(waiting) + incomplete,
      waiting === 1 ? "task" : "tasks",
      longestWait(queues),
    ),
    figure(
      "Running",
      "#tasks?status=processing",
      number(onWorkers + onNodes),
      onWorkers + onNodes === 1 ? "task" : "tasks",
      `${number(onWorkers)} on workers, ${number(onNodes)} on nodes`,
    ),
    workersFigure(workers),
    h(
      "div.chips",
      h("span.second", reasons.length ? "Waiting by reason" : "No tasks are waiting"),
      reasons.map(([mark, count, filter]) => chip({ title: word(mark), mark, count }, link("tasks", filter))),
      to("types", "Slowest task types last night", { span: "night" }),
    ),
  ];
}

let paused = {};
on("sample", ({ queues }) => {
  for (const [name, q] of Object.entries(queues)) {
    if (name in paused && paused[name] !== q.paused) note(`Queue ${name} was ${q.paused ? "paused" : "resumed"}`);
  }
  paused = Object.fromEntries(Object.entries(queues).map(([name, q]) => [name, q.paused]));
});

const noQueues = () => [
  h("h2", "No tasks yet"),
  h("p", "Submit a task from the command line:"),
  shell(curl('{"task_type": "noop"}')),
  samplesButton(),
];

export default {
  name: "overview",
  title: "Overview",
  key: "hn",
  open(main, route, app) {
    let known = [], workers = [], second;
    const queues = queueList(
      app,
      (all) => (known = all).toSorted((a, b) => (b.oldest_age_seconds ?? -1) - (a.oldest_age_seconds ?? -1)),
      10,
      { head: head("Queues", away("queues", "All queues")), empty: noQueues },
    );
    repeat(2000, async (ask) => workers = await all("workers", ask));
    const numbers = h("section.card.figures", { "aria-label": "Summary" }),
      plots = [
        [
          plot({ title: "Completed per second", kind: "completed", format: rate, least: 2 }),
          () => smooth(total("done")),
        ],
        [plot({ title: "Failed per second", kind: "failed", format: rate, least: 2 }), () => smooth(total("failed"))],
        [plot({ title: "Oldest wait", kind: "pending", format: seconds, least: 1 }), () => total("oldest")],
      ];
    main.append(
      h("h1.hidden", "Overview"),
      numbers,
      alerts(),
      h("div.plots", plots.map(([{ element }]) => element)),
      queues.element,
    );
    function draw() {
      main.classList.toggle("waits-for-data", !live.sample);
      if (live.sample) show(numbers, figures(known, workers));
      if (second === (second = Math.floor(live.at / 1000))) return;
      for (const [{ show }, values] of plots) {
        show({
          values: values(),
          from: now() - 599000,
          step: 1000,
          about: "Last 10 min",
          marks: stories.map((s) => ({ at: s.at, words: `${s.node} failed` })),
        });
      }
    }
    on("change", draw);
    draw();
    return queues.update;
  },
};
