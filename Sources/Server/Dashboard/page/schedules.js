// The Schedules view, with a dialog for creating and editing schedules.

import {
  button,
  clientPagedSource,
  column,
  createList,
  dialog,
  fetchAll,
  field,
  formatDuration,
  formatTimestamp,
  formValues,
  get,
  h,
  jsonField,
  mountListView,
  mutedText,
  nameLabel,
  Problem,
  queueName,
  relativeTime,
  routeLink,
  routeURL,
  send,
  shellCommand,
  taskTemplate,
  toast,
} from "./common.js";
import { openSubmitDialog } from "./submit.js";

// Every field of a schedule that a PUT request takes. PUT replaces the schedule, so an omitted field would be reset.
function definition({ cron, time_zone, interval, overlap, catch_up, jitter, paused, task }) {
  const fields = Object.entries({ cron, time_zone, interval, overlap, catch_up, jitter, paused }).filter(([, value]) =>
    value !== null
  );
  return { ...Object.fromEntries(fields), task: taskTemplate(task) };
}

const put = (name, body) => send("PUT", ["schedules", name], body);
const offerUndo = (action, before) => {
  toast(`${action} schedule ${before.name}`, "Undo", () => put(before.name, definition(before)));
};

// Applies `change` to the latest definition, which may be newer than the row on screen.
async function update(name, action, change) {
  const before = await get(["schedules", name]);
  await put(name, change(definition(before)));
  offerUndo(action, before);
}

async function create(name, body) {
  if (!name) throw new Problem({ title: "Missing name", detail: "enter a name for the schedule" });
  if ((await fetchAll("schedules")).some((schedule) => schedule.name === name)) {
    throw new Problem({
      title: "Name already in use",
      detail: `schedule ${name} exists; edit it, or choose another name`,
    });
  }
  await put(name, body);
  toast(`Created schedule ${name}`);
}

const overlaps = [["skip", "Skip the new run"], ["queue", "Queue the new run"], ["replace", "Cancel the previous run"]];
const catchUps = [["none", "Skip them"], ["one", "Run the latest one"], ["all", "Run all (up to 100)"]];
const defaults = {
  cron: "",
  time_zone: Intl.DateTimeFormat().resolvedOptions().timeZone,
  overlap: "skip",
  catch_up: "none",
  task: {},
};

// Text that is not a number is sent as it is, so that the server reports it.
const numeric = (text) => text === "" ? undefined : Number.isFinite(Number(text)) ? Number(text) : text;

function openEditor(existing) {
  const schedule = existing ?? defaults, { task } = schedule, payload = jsonField("Payload", task.payload);
  const cronFields = [
    field("Cron expression", { name: "cron", value: schedule.cron, placeholder: "0 9 * * 1-5" }),
    field("Time zone", { name: "time_zone", value: schedule.time_zone, placeholder: "UTC" }),
  ];
  const intervalField = field("Interval (seconds)", {
    name: "interval",
    value: schedule.interval,
    inputmode: "decimal",
    placeholder: "3600",
  });
  const form = h(
    "div.submit",
    { on: { change: showTrigger } },
    !existing && field("Name", { name: "name", placeholder: "nightly-report" }),
    h(
      "div.fields",
      field("Trigger", { name: "trigger", value: schedule.interval ? "interval" : "cron" }, [[
        "cron",
        "Cron expression",
      ], ["interval", "Fixed interval"]]),
      cronFields,
      intervalField,
    ),
    h(
      "div.fields",
      field("Task type", { name: "type", value: task.task_type, placeholder: "" }, "type"),
      field("Queue", { name: "queue", value: task.queue, placeholder: "default" }, "queue"),
      field("Priority (1 to 10)", { name: "priority", value: task.priority, inputmode: "numeric", placeholder: "5" }),
    ),
    payload.element,
    h(
      "div.fields",
      field("If the previous run is unfinished", { name: "overlap", value: schedule.overlap }, overlaps),
      field("Missed runs", { name: "catch_up", value: schedule.catch_up }, catchUps),
      field("Jitter (seconds)", { name: "jitter", value: schedule.jitter, inputmode: "decimal", placeholder: "0" }),
    ),
    existing && h("p.second", "Settings that are not shown here, such as retries and metadata, are kept."),
  );

  function showTrigger() {
    intervalField.hidden = formValues(form).trigger === "cron";
    for (const element of cronFields) element.hidden = !intervalField.hidden;
  }

  function edited(current) {
    const entered = formValues(form), isCron = entered.trigger === "cron";
    return {
      ...current,
      cron: isCron ? entered.cron : undefined,
      time_zone: isCron && entered.time_zone || undefined,
      interval: isCron ? undefined : numeric(entered.interval),
      overlap: entered.overlap,
      catch_up: entered.catch_up,
      jitter: numeric(entered.jitter),
      task: {
        ...current.task,
        task_type: entered.type,
        queue: entered.queue || undefined,
        priority: numeric(entered.priority),
        payload: payload.read(),
      },
    };
  }

  showTrigger();
  const run = () => existing ? update(existing.name, "Saved", edited) : create(formValues(form).name, edited({}));
  dialog({
    title: existing ? `Edit schedule ${existing.name}` : "New schedule",
    wide: true,
    body: form,
    actions: [{ label: existing ? "Save" : "Create", kind: "primary", run }],
  });
}

const outcomes = { left_out: "skipped because of overlap" };
const recentRuns = (schedule) =>
  schedule.recent.slice(0, 12).reverse().map((run) =>
    h("a", {
      href: run.task_id && routeURL(["tasks", run.task_id]),
      class: run.outcome,
      title: `${formatTimestamp(run.time)}: ${outcomes[run.outcome] ?? run.outcome}`,
    })
  );

function rowButtons(app, schedule) {
  const { name, paused, task } = schedule,
    admin = (text, click) => button(text, click, "small needs-admin", `${text} ${name}`);
  return [
    admin("Edit", async () => openEditor(await get(["schedules", name]))),
    admin(
      paused ? "Resume" : "Pause",
      () => update(name, paused ? "Resumed" : "Paused", (current) => ({ ...current, paused: !paused })),
    ),
    button("Run now", () => openSubmitDialog(app, task, `Run ${name} now`), "small needs-submit", `Run ${name} now`),
    admin("Delete", () => send("DELETE", ["schedules", name]).then(() => offerUndo("Deleted", schedule))),
  ];
}

export default {
  name: "schedules",
  aliases: ["plans"],
  title: "Schedules",
  key: "sp",
  open: (main, _route, app) =>
    mountListView(
      main,
      "Schedules",
      createList(app, {
        page: "schedules",
        noun: "schedule",
        fields: [["text", "Search by name or task type"]],
        commands: button("New schedule", () => openEditor(), "primary needs-admin"),
        source: clientPagedSource((fetchJSON) => fetchAll("schedules", fetchJSON), {
          searchText: (s) => [s.name, s.task.task_type],
        }),
        empty: () => [
          h("h2", "No schedules yet"),
          h("p", "A schedule submits a task on a cron expression or at a fixed interval:"),
          shellCommand("apus schedules set tick --every 1m noop"),
        ],
        columns: [
          column(
            "main",
            "Schedule",
            (s) => [
              routeLink("tasks", nameLabel(s.name), { schedule: s.name }),
              s.paused ? h("span.badge", "Paused") : s.problem && h("span.badge.bad", { title: s.problem }, "Late"),
            ],
            null,
            (s) => s.name,
          ),
          column(
            "when",
            "Trigger",
            (s) => s.cron ? [h("code", s.cron), mutedText(` ${s.time_zone}`)] : `Every ${formatDuration(s.interval)}`,
          ),
          column("next", "Next run", (s) => relativeTime(s.next[0]), "Next run", (s) => s.next[0]),
          column("wide", "Task type", (s) => nameLabel(s.task.task_type)),
          column("less", "Queue", (s) => nameLabel(queueName(s.task.queue))),
          column("fired less", "Recent runs", recentRuns),
          column("row-actions", "", (s) => rowButtons(app, s)),
        ],
      }),
    ),
};
