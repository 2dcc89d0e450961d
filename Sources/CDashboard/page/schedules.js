// Plans: schedules, topics with their subscriptions, and the messages that were published.

import {
  all,
  alone,
  button,
  col,
  dim,
  emit,
  exact,
  field,
  h,
  label,
  link,
  list,
  parse,
  plural,
  seconds,
  send,
  shell,
  show,
  time,
  to,
  toast,
  whole,
} from "./kit.js";
import { submit } from "./submit.js";
import { flowList } from "./workflows.js";

// A list of all that `/api/NOUNs` tells; without any: `words` and a line for a shell.
const listing = (app, page, noun, options, words, line, drawn = (all) => all) =>
  list(app, {
    page,
    noun,
    ...options,
    fields: [["text", "Part of a name or type"]],
    empty: () => [h("h2", `No ${noun} yet`), h("p", words), shell(line)],
    source: whole(async (ask) => drawn(await all(`${noun}s`, ask)), {
      words: (item) => [item.name, item.topic, item.task.task_type],
    }),
  });

function schedules(app) {
  const known = (object) => Object.fromEntries(Object.entries(object).filter(([, value]) => value !== null));
  const draft = ({ cron, time_zone, interval, overlap, catch_up, jitter, paused, task }) => ({
    ...known({ cron, time_zone, interval, overlap, catch_up, jitter, paused }),
    task: known(task),
  });
  const set = (s, changes) => send("PUT", ["schedules", s.name], { ...draft(s), ...changes }),
    told = (s, words) => {
      toast(`${s.name} ${words}`, "Undo", () => set(s));
    };
  return listing(
    app,
    "schedules",
    "schedule",
    {
      columns: [
        col(
          "main",
          "Schedule",
          (s) => [
            to("tasks", label(s.name), { schedule: s.name }),
            s.paused ? h("span.badge", "paused") : s.problem && h("span.badge.bad", { title: s.problem }, "late"),
          ],
          null,
          (s) => s.name,
        ),
        col(
          "when",
          "When",
          (s) => s.cron ? [h("code", s.cron), dim(` ${s.time_zone}`)] : `every ${seconds(s.interval)}`,
        ),
        col("next", "Next", (s) => time(s.next[0]), "next", (s) => s.next[0]),
        col("less", "Submits", (s) => [label(s.task.task_type), dim(" to ", label(s.task.queue))]),
        col("fired less", "Last firings", (s) =>
          s.recent.slice(0, 12).reverse().map((f) =>
            h("a", {
              href: f.task_id && link(["tasks", f.task_id]),
              class: f.outcome,
              title: `${exact(f.time)} ${f.outcome.replace("_", " ")}`,
            })
          )),
        col("acts", "", (s) => [
          button(
            s.paused ? "Resume" : "Pause",
            () => set(s, { paused: !s.paused }).then(() => told(s, s.paused ? "goes on" : "is paused")),
            "small",
          ),
          button("Run now", () => submit(app, s.task), "small"),
          button("End", () => send("DELETE", ["schedules", s.name]).then(() => told(s, "has ended")), "small"),
        ]),
      ],
    },
    "A task by the clock, which no single node has to remember:",
    "./cluster schedule set tick --every 1m noop",
  );
}

// `*` stands for one word, `#` for any number of them.
const fits = ([first, ...rest], topic) =>
  first === undefined
    ? !topic.length
    : first === "#"
    ? fits(rest, topic) || topic.length > 0 && fits(["#", ...rest], topic.slice(1))
    : topic.length > 0 && (first === "*" || first === topic[0]) && fits(rest, topic.slice(1));

function topics(app, place) {
  const said = h("p.second"),
    topic = field("Topic", { placeholder: "orders.eu.paid", on: { input: () => emit("acted") } }).lastChild;
  const payload = field("Message, any JSON", { value: '{"order": 7}' }).lastChild,
    hit = (s) => Boolean(topic.value) && fits(s.topic.split("."), topic.value.split("."));
  place.append(
    h(
      "section.card",
      h(
        "div.body.form",
        topic.parentNode,
        payload.parentNode,
        button("Publish", async () => {
          const { id, tasks } = await send("POST", ["topics", topic.value], { payload: parse(payload.value) });
          toast(`Published: ${plural(tasks.length, "task")}`);
          if (id) app.go(link(["workflows", id]));
        }, "primary"),
        said,
      ),
    ),
  );
  return listing(
    app,
    "topics",
    "subscription",
    {
      kind: (s) => hit(s) ? "hit" : "",
      columns: [
        col(
          "main",
          "Messages about",
          (s) => h("code.topic", s.topic.split(/([*#])/).map((part, i) => i % 2 ? h("b", part) : part)),
        ),
        col("", "Go to", (s) => label(s.name)),
        col("less", "As a task", (s) => [label(s.task.task_type), dim(" to ", label(s.task.queue ?? "default"))]),
        col("acts", "", (s) =>
          button(
            "End",
            async () => {
              await send("DELETE", ["subscriptions", s.name]);
              toast(
                `${s.name} has ended`,
                "Undo",
                () => send("PUT", ["subscriptions", s.name], { topic: s.topic, task: s.task }),
              );
            },
            "small",
            `End ${s.name}`,
          )),
      ],
    },
    "A task for each message about a topic:",
    "./cluster subscriptions set billing 'orders.*.paid' echo",
    (all) => {
      const names = all.filter(hit).map((s) => s.name);
      show(
        said,
        !topic.value
          ? "Type a topic to see who gets its messages."
          : names.length
          ? `Goes to ${names.join(" and ")}.`
          : "Nobody has subscribed to this.",
      );
      return all;
    },
  );
}

const tabs = {
  schedules: ["Schedules", schedules],
  topics: ["Topics", topics],
  messages: ["Messages", (app) => flowList(app, true)],
};
const tab = (route) => tabs[route.name] ? route.name : "schedules";

export default {
  name: "plans",
  title: "Plans",
  key: "p",
  also: Object.keys(tabs),
  open(main, route, app) {
    const name = tab(route);
    main.append(
      h(
        "nav.tabs",
        { "aria-label": "Plans" },
        Object.entries(tabs).map(([key, [text]]) =>
          h("a", { href: `#${key}`, "aria-current": key === name && "page" }, text)
        ),
      ),
    );
    const update = alone(main, tabs[name][0], tabs[name][1](app, main));
    return (to) => tab(to) === name && update(to);
  },
};
