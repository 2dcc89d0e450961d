// The first page: the cluster at work.

import {
  all,
  away,
  chip,
  h,
  head,
  link,
  live,
  nodes,
  now,
  number,
  oldest,
  on,
  repeat,
  running,
  seconds,
  show,
  sum,
  to,
  total,
  word,
} from "./kit.js";
import { queueList, why } from "./queues.js";
import { troubles } from "./alerts.js";
import { plot, smooth, spark } from "./plot.js";
import { stage } from "./replicas.js";
import { card } from "./activity.js";
import { note, stories } from "./failover.js";

const figure = (title, value, unit, hint, kind, values, href) =>
  h(
    href ? "a.figure" : "div.figure",
    { href },
    h("h2", title),
    h("p", h("strong", value), " ", unit),
    h("span.hint", hint),
    spark(kind, values),
  );

function figures(queues, workers) {
  const all = nodes(), { rates, cluster, sample } = live, letters = sum(all, (n) => n.letters);
  const [queue, longest] = oldest(sample.queues),
    [time, ...unit] = seconds(longest).split(" "),
    least = cluster?.members.some((m) => m.state === "suspect") ? "at least " : "";
  const held = queues.find((q) => q.settings.paused && q.oldest_age_seconds > longest),
    waits = why(queues),
    slots = sum(workers, (w) => w.slots ?? 0);
  return [
    figure(
      "Oldest wait",
      time,
      unit.join(" "),
      held
        ? `but ${seconds(held.oldest_age_seconds)} in ${held.name}, paused`
        : queue
        ? `in ${queue}`
        : "nothing waits",
      "pending",
      total("oldest", 60),
      "#queues",
    ),
    figure(
      "Running",
      number(sum(all, running)),
      `of ${number(sum(all, (n) => n.slots))} slots`,
      workers.length ? `and ${sum(workers, (w) => w.busy)} of ${slots} at workers` : "at the nodes",
      "processing",
      total("running", 60),
      "#tasks?status=processing",
    ),
    figure(
      "Done per second",
      number(rates.done),
      "",
      `${number(rates.accepted)} accepted per second`,
      "completed",
      smooth(total("done", 60)),
    ),
    figure(
      "Failed for good",
      number(letters),
      "",
      letters ? "look at them" : "nothing has",
      "failed",
      total("failed", 60),
      "#failed",
    ),
    h(
      "div.chips",
      `Waiting: ${least}${number(sum(waits, ([, n]) => n))}`,
      waits.map(([mark, count, filter]) => chip({ title: word(mark), mark, count }, link("tasks", filter))),
      to("types", "What was slow last night?", { span: "night" }),
    ),
  ];
}

let paused = {};
on("sample", ({ queues }) => {
  for (const [name, q] of Object.entries(queues)) {
    if (name in paused && paused[name] !== q.paused) note(`${name} was ${q.paused ? "paused" : "resumed"}`);
  }
  paused = Object.fromEntries(Object.entries(queues).map(([name, q]) => [name, q.paused]));
});

export default {
  name: "now",
  title: "Now",
  key: "n",
  open(main, route, app) {
    let known = [], workers = [], second;
    const queues = queueList(
      app,
      (all) => (known = all).toSorted((a, b) => (b.oldest_age_seconds ?? -1) - (a.oldest_age_seconds ?? -1)),
      10,
      { head: head("Queues", away("queues", "All queues")) },
    );
    repeat(2000, async (ask) => workers = (await all("workers", ask)).filter((w) => w.state !== "silent"));
    const numbers = h("section.card.figures", { "aria-label": "In short" }),
      plots = [
        [plot({ title: "Done per second", kind: "completed", format: number, least: 10 }), () => smooth(total("done"))],
        [plot({ title: "Oldest wait", kind: "pending", format: seconds, least: 1 }), () => total("oldest")],
      ];
    main.append(
      h("h1.hidden", "The cluster now"),
      troubles(),
      numbers,
      h("div.scene", stage(), card()),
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
          about: "last 10 minutes",
          marks: stories.map((s) => ({ at: s.at, words: `${s.node} gone` })),
        });
      }
    }
    on("change", draw);
    draw();
    return queues.update;
  },
};
