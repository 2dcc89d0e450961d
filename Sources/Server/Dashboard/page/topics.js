// The Topics view: subscriptions, a form for publishing, and the messages that were published.

import {
  all,
  alone,
  button,
  col,
  editedJSON,
  emit,
  field,
  h,
  label,
  link,
  list,
  plural,
  send,
  shell,
  show,
  taskTemplate,
  toast,
  whole,
} from "./kit.js";
import { flowList } from "./workflows.js";

// `*` matches one word, and `#` any number of words.
const matches = ([first, ...rest], topic) =>
  first === undefined
    ? !topic.length
    : first === "#"
    ? matches(rest, topic) || topic.length > 0 && matches(["#", ...rest], topic.slice(1))
    : topic.length > 0 && (first === "*" || first === topic[0]) && matches(rest, topic.slice(1));

async function remove({ name, topic, task }) {
  await send("DELETE", ["subscriptions", name]);
  toast(
    `Deleted subscription ${name}`,
    "Undo",
    () => send("PUT", ["subscriptions", name], { topic, task: taskTemplate(task) }),
  );
}

function subscriptions(app, main) {
  const preview = h("p.second"),
    topic = field("Topic", { placeholder: "orders.eu.paid", on: { input: () => emit("acted") } }).lastChild;
  const payload = field("Message (JSON)", { value: '{"order": 7}' }).lastChild,
    receives = (s) => Boolean(topic.value) && matches(s.topic.split("."), topic.value.split("."));
  main.append(
    h(
      "section.card.needs-submit",
      h(
        "div.body.form",
        topic.parentNode,
        payload.parentNode,
        button("Publish", async () => {
          const { id, tasks } = await send("POST", ["topics", topic.value], {
            payload: editedJSON(payload.value, "null"),
          });
          toast(`Published the message to ${plural(tasks.length, "subscription")}`);
          if (id) app.go(link(["workflows", id]));
        }, "primary"),
        preview,
      ),
    ),
  );
  async function read(ask) {
    const found = await all("subscriptions", ask), names = found.filter(receives).map((s) => s.name);
    show(
      preview,
      !topic.value
        ? "Enter a topic to see which subscriptions match it."
        : names.length
        ? `Matching subscriptions: ${names.join(", ")}`
        : "No subscriptions match this topic.",
    );
    return found;
  }
  return list(app, {
    page: "topics",
    noun: "subscription",
    fields: [["text", "Search by name, topic or task type"]],
    kind: (s) => receives(s) ? "hit" : "",
    source: whole(read, { words: (s) => [s.name, s.topic, s.task.task_type] }),
    empty: () => [
      h("h2", "No subscriptions yet"),
      h("p", "A subscription submits a task for each message that matches its topic pattern:"),
      shell("apus subscriptions set billing 'orders.*.paid' echo"),
    ],
    columns: [
      col("main", "Subscription", (s) => h("b", label(s.name))),
      col(
        "",
        "Topic pattern",
        (s) => h("code.topic", s.topic.split(/([*#])/).map((part, i) => i % 2 ? h("b", part) : part)),
      ),
      col("", "Task type", (s) => label(s.task.task_type), "Task type"),
      col("less", "Queue", (s) => label(s.task.queue ?? "default")),
      col("acts needs-admin", "", (s) => button("Delete", () => remove(s), "small", `Delete ${s.name}`)),
    ],
  });
}

const tabs = { topics: ["Subscriptions", subscriptions], messages: ["Messages", (app) => flowList(app, true)] };

export default {
  name: "topics",
  also: ["messages"],
  title: "Topics",
  key: "b",
  open(main, { name }, app) {
    main.append(
      h(
        "nav.tabs",
        { "aria-label": "Topics" },
        Object.entries(tabs).map(([key, [text]]) =>
          h("a", { href: `#${key}`, "aria-current": key === name && "page" }, text)
        ),
      ),
    );
    const update = alone(main, tabs[name][0], tabs[name][1](app, main));
    return (to) => to.name === name && update(to);
  },
};
