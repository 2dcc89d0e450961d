// The Topics view: subscriptions, a form for publishing, and the messages that were published.

import {
  button,
  clientPagedSource,
  column,
  createList,
  editedJSON,
  emit,
  fetchAll,
  field,
  h,
  mountListView,
  nameLabel,
  plural,
  queueName,
  render,
  routeURL,
  send,
  shellCommand,
  taskTemplate,
  toast,
} from "./common.js";
import { workflowList } from "./workflows.js";

// `*` matches one word, and `#` any number of words.
const matchesTopic = ([first, ...rest], topic) =>
  first === undefined
    ? !topic.length
    : first === "#"
    ? matchesTopic(rest, topic) || topic.length > 0 && matchesTopic(["#", ...rest], topic.slice(1))
    : topic.length > 0 && (first === "*" || first === topic[0]) && matchesTopic(rest, topic.slice(1));

async function deleteSubscription({ name, topic, task }) {
  await send("DELETE", ["subscriptions", name]);
  toast(
    `Deleted subscription ${name}`,
    "Undo",
    () => send("PUT", ["subscriptions", name], { topic, task: taskTemplate(task) }),
  );
}

function subscriptionList(app, main) {
  const preview = h("p.second"),
    topic = field("Topic", { placeholder: "orders.eu.paid", on: { input: () => emit("action") } }).lastChild;
  const payload = field("Message (JSON)", { value: '{"order": 7}' }).lastChild,
    receives = (s) => Boolean(topic.value) && matchesTopic(s.topic.split("."), topic.value.split("."));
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
          if (id) app.go(routeURL(["workflows", id]));
        }, "primary"),
        preview,
      ),
    ),
  );
  async function read(fetchJSON) {
    const found = await fetchAll("subscriptions", fetchJSON), names = found.filter(receives).map((s) => s.name);
    render(
      preview,
      !topic.value
        ? "Enter a topic to see which subscriptions match it."
        : names.length
        ? `Matching subscriptions: ${names.join(", ")}`
        : "No subscriptions match this topic.",
    );
    return found;
  }
  return createList(app, {
    page: "topics",
    noun: "subscription",
    fields: [["text", "Search by name, topic or task type"]],
    kind: (s) => receives(s) ? "hit" : "",
    source: clientPagedSource(read, { searchText: (s) => [s.name, s.topic, s.task.task_type] }),
    empty: () => [
      h("h2", "No subscriptions yet"),
      h("p", "A subscription submits a task for each message that matches its topic pattern:"),
      shellCommand("apus subscriptions set billing 'orders.*.paid' echo"),
    ],
    columns: [
      column("main", "Subscription", (s) => h("b", nameLabel(s.name))),
      column(
        "",
        "Topic pattern",
        (s) => h("code.topic", s.topic.split(/([*#])/).map((part, i) => i % 2 ? h("b", part) : part)),
      ),
      column("", "Task type", (s) => nameLabel(s.task.task_type), "Task type"),
      column("less", "Queue", (s) => nameLabel(queueName(s.task.queue ?? "default"))),
      column(
        "row-actions needs-admin",
        "",
        (s) => button("Delete", () => deleteSubscription(s), "small", `Delete ${s.name}`),
      ),
    ],
  });
}

const tabs = { topics: ["Subscriptions", subscriptionList], messages: ["Messages", (app) => workflowList(app, true)] };

export default {
  name: "topics",
  aliases: ["messages"],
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
    const update = mountListView(main, tabs[name][0], tabs[name][1](app, main));
    return (to) => to.name === name && update(to);
  },
};
