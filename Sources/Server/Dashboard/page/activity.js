// The card beside the replica diagram: the timeline of the latest failover, and a log of cluster events.

import {
  button,
  emit,
  h,
  live,
  minute,
  missing,
  nodes,
  number,
  on,
  plural,
  send,
  server,
  shell,
  show,
  toast,
} from "./kit.js";
import { AGREED, ENDED, figures, log, OWNED, replay, STARTED, stories } from "./failover.js";

const exact = (s) => missing(s) ? "" : `${s.toFixed(2)} s`;
let open = false; // On phones the phases are collapsed.

function losses({ lost, again }) {
  const lostTasks = lost === null
    ? "An unknown number of tasks was lost"
    : lost
    ? `${plural(lost, "task")} lost because no replica remained`
    : "No tasks lost";
  return lostTasks + (again ? `, ${number(again)} restarted` : "");
}

function timeline(story) {
  const { node, shown } = story, f = figures(story), { recovered, left, owners } = f, to = owners.join(" and ");
  const back = story.over && shown === ENDED && live.members.some((m) => m.name === node && m.ready);
  // The stopwatch shows the time of the current phase, and stops when processing resumes.
  const time = story.takeovers.size
    ? [0, 0, f.agreed, f.owned, f.started ?? f.owned][Math.min(shown, STARTED)]
    : (performance.now() - story.arrived) / 1000;
  const phases = [
    [0, `Last contact with ${node}`],
    [f.agreed, "Failure confirmed"],
    [
      f.owned,
      recovered ? `${to} took over ${plural(recovered, "task")}` : `${to} took over; there were no tasks to recover`,
    ],
    [f.started, recovered > 0 && "Processing resumed", "goal"],
    [f.safe, (f.safe !== null || !story.over) && "Replication restored"],
  ].sort(([a], [b]) => (a ?? Infinity) - (b ?? Infinity) || 0);
  return h(
    "article",
    { key: "tale", "data-phase": shown, class: open ? "tale open" : "tale" },
    h(
      "header",
      h("h2", `${node} ${shown < AGREED ? "is not responding" : back ? "failed and has rejoined" : "is down"}`),
      button(open ? "Hide details" : "Details", () => {
        open = !open;
        emit("story");
      }, "small what"),
      story.over && shown === ENDED && button("Replay", () => replay(story), "small"),
    ),
    h(
      "p.watch",
      h("strong.time", exact(time)),
      h(
        "span",
        shown < STARTED
          ? "since last contact"
          : !recovered
          ? "until failover completed"
          : time === null
          ? "Processing resumed"
          : "until processing resumed",
      ),
    ),
    h(
      "ol.phases",
      phases.map(([at, words, kind = ""], i) =>
        h(
          "li",
          { class: i < shown ? `told ${kind}` : kind, hidden: !words },
          i < shown && [h("span.at", exact(at)), h("span", words)],
        )
      ),
    ),
    recovered > 0 && left !== null && shown >= OWNED &&
      h(
        "div.progress",
        h("progress", { max: recovered, value: recovered - left, "aria-label": "Recovered tasks that have finished" }),
        `${number(recovered - left)} of ${number(recovered)} finished`,
      ),
    h("p.end", shown >= STARTED && recovered > 0 && losses(f)),
    h(
      "p.second.small.slower",
      "The animation is slowed down. Times are measured from the new owner's last contact with the failed node.",
    ),
  );
}

// Tasks are submitted in rounds, so that they are equally old on every node and recovered tasks start soon after a failover.
async function submitSamples() {
  const to = live.members.filter((m) => m.ready), size = Math.ceil(30 / to.length);
  for (let round = 0; round < 10; round++) {
    const tasks = Array.from(
      { length: size },
      (_, i) => ({ task_type: "sleep", payload: { seconds: 0.6 + (i + round) % 9 / 10 }, queue: "samples" }),
    );
    const answers = await Promise.all(
      to.map((node) => send("POST", "/api/tasks/batch", tasks, null, node.name === server.name ? {} : node)),
    );
    const refused = answers.flatMap((a) => a.results).find((r) => r.error);
    if (refused) throw new Error(refused.error.title);
  }
  toast(`Submitted ${plural(10 * size * to.length, "task")}`);
}

export const samplesButton = () => button("Submit 300 sample tasks", submitSamples, "primary needs-submit");

// The commands only apply to a local development cluster.
function demo(idle) {
  const dead = live.cluster.members.find((m) => m.state === "dead")?.name,
    other = live.members.find((m) => m.ready && m.name !== server.name)?.name;
  if (dead) {
    return h(
      "article.trial.needs-submit",
      { key: "back" },
      h("h2", `Restart ${dead}`),
      h("p", "The node rejoins the cluster with the data on its disk:"),
      shell("./cluster up"),
    );
  }
  return h(
    "article",
    { key: "trial", class: `trial needs-submit${idle ? " idle" : ""}` },
    h("h2", "Try a failover"),
    h(
      "ol",
      h("li", h("p", "Give the nodes some work."), samplesButton()),
      h(
        "li",
        h("p", "Kill a node, and watch another node take over its tasks."),
        shell(other ? `./cluster kill ${other.match(/\d+$/)?.[0] ?? other}` : "./cluster up 3"),
      ),
    ),
  );
}

function line(l) {
  const f = l.node && figures(l), after = f?.started ? ` in ${exact(f.started)}` : "";
  return h(
    "li",
    h("span.at", minute(l.at)),
    h(
      "span",
      l.words ??
        `${l.node} failed. ${
          f.recovered ? `Recovered ${plural(f.recovered, "task")}${after}. ${losses(f)}.` : "It owned no tasks."
        }`,
    ),
  );
}

export function activity() {
  const element = h("aside.card.happened", { "aria-label": "Cluster events" });
  function draw() {
    const all = nodes(), story = stories.find((s) => s.film.length), idle = !all.some((n) => n.open);
    if (!live.cluster || !all.length) return;
    const lines = [...stories.filter((s) => s !== story), ...log].sort((a, b) => b.at - a.at).slice(0, 12);
    show(
      element,
      story && timeline(story),
      live.cluster.name.startsWith("local-") && (!story || story.over) && demo(idle),
      (lines.length > 0 || !story) &&
        h(
          "div.earlier",
          { key: "earlier" },
          h("h2", "Cluster events"),
          lines.length ? h("ul.log", lines.map(line)) : h("p.second", "No events since you opened the dashboard."),
        ),
    );
  }
  on("change", draw);
  on("story", draw);
  draw();
  return element;
}
