// The card beside the replica diagram: the timeline of the latest failover, and a log of cluster events.

import {
  button,
  emit,
  formatNumber,
  formatTime,
  h,
  isMissing,
  live,
  liveNodes,
  on,
  plural,
  render,
  send,
  server,
  shellCommand,
  toast,
} from "./common.js";
import { AGREED, ENDED, eventLog, incidents, incidentStats, OWNED, replay, STARTED } from "./failover.js";

const formatSeconds = (s) => isMissing(s) ? "" : `${s.toFixed(2)} s`;
let isExpanded = false; // Whether the phases are expanded on phones.

function describeLosses({ lost, restarted }) {
  const lostTasks = lost === null
    ? "An unknown number of tasks was lost"
    : lost
    ? `${plural(lost, "task")} lost because no replica remained`
    : "No tasks lost";
  return lostTasks + (restarted ? `, ${formatNumber(restarted)} restarted` : "");
}

function failoverTimeline(incident) {
  const { node, shown } = incident,
    stats = incidentStats(incident),
    { recovered, left, owners } = stats,
    to = owners.join(" and ");
  const hasRejoined = incident.over && shown === ENDED && live.members.some((m) => m.name === node && m.ready);
  // The stopwatch shows the time of the current phase, and stops when processing resumes.
  const time = incident.ledgerFailovers.size
    ? [0, 0, stats.agreed, stats.owned, stats.started ?? stats.owned][Math.min(shown, STARTED)]
    : (performance.now() - incident.arrived) / 1000;
  const phases = [
    [0, `Last contact with ${node}`],
    [stats.agreed, "Failure confirmed"],
    [
      stats.owned,
      recovered ? `${to} took over ${plural(recovered, "task")}` : `${to} took over; there were no tasks to recover`,
    ],
    [stats.started, recovered > 0 && "Processing resumed", "goal"],
    [stats.safe, (stats.safe !== null || !incident.over) && "Replication restored"],
  ].sort(([a], [b]) => (a ?? Infinity) - (b ?? Infinity) || 0);
  return h(
    "article",
    { key: "failover", "data-phase": shown, class: isExpanded ? "failover open" : "failover" },
    h(
      "header",
      h("h2", `${node} ${shown < AGREED ? "is not responding" : hasRejoined ? "failed and has rejoined" : "is down"}`),
      button(isExpanded ? "Hide details" : "Details", () => {
        isExpanded = !isExpanded;
        emit("incident");
      }, "small details-toggle"),
      incident.over && shown === ENDED && button("Replay", () => replay(incident), "small"),
    ),
    h(
      "p.watch",
      h("strong.time", formatSeconds(time)),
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
      phases.map(([at, text, kind = ""], i) =>
        h(
          "li",
          { class: i < shown ? `revealed ${kind}` : kind, hidden: !text },
          i < shown && [h("span.at", formatSeconds(at)), h("span", text)],
        )
      ),
    ),
    recovered > 0 && left !== null && shown >= OWNED &&
      h(
        "div.progress",
        h("progress", { max: recovered, value: recovered - left, "aria-label": "Recovered tasks that have finished" }),
        `${formatNumber(recovered - left)} of ${formatNumber(recovered)} finished`,
      ),
    h("p.end", shown >= STARTED && recovered > 0 && describeLosses(stats)),
    h(
      "p.second.small.slower",
      "The animation is slowed down. Times are measured from the new owner's last contact with the failed node.",
    ),
  );
}

// Tasks are submitted in rounds, so that they are equally old on every node and recovered tasks start soon after a failover.
async function submitSamples() {
  const readyNodes = live.members.filter((m) => m.ready), size = Math.ceil(30 / readyNodes.length);
  for (let round = 0; round < 10; round++) {
    const tasks = Array.from(
      { length: size },
      (_, i) => ({ task_type: "sleep", payload: { seconds: 0.6 + (i + round) % 9 / 10 }, queue: "samples" }),
    );
    const responses = await Promise.all(
      readyNodes.map((node) => send("POST", "/api/tasks/batch", tasks, null, node.name === server.name ? {} : node)),
    );
    const rejected = responses.flatMap((a) => a.results).find((r) => r.error);
    if (rejected) throw new Error(rejected.error.title);
  }
  toast(`Submitted ${plural(10 * size * readyNodes.length, "task")}`);
}

export const samplesButton = () => button("Submit 300 sample tasks", submitSamples, "primary needs-submit");

// The commands only apply to a local development cluster.
function demoCard(idle) {
  const dead = live.cluster.members.find((m) => m.state === "dead")?.name,
    other = live.members.find((m) => m.ready && m.name !== server.name)?.name;
  if (dead) {
    return h(
      "article.demo.needs-submit",
      { key: "back" },
      h("h2", `Restart ${dead}`),
      h("p", "The node rejoins the cluster with the data on its disk:"),
      shellCommand("./cluster up"),
    );
  }
  return h(
    "article",
    { key: "demo", class: `demo needs-submit${idle ? " idle" : ""}` },
    h("h2", "Try a failover"),
    h(
      "ol",
      h("li", h("p", "Give the nodes some work."), samplesButton()),
      h(
        "li",
        h("p", "Kill a node, and watch another node take over its tasks."),
        shellCommand(other ? `./cluster kill ${other.match(/\d+$/)?.[0] ?? other}` : "./cluster up 3"),
      ),
    ),
  );
}

function logEntry(entry) {
  const stats = entry.node && incidentStats(entry), after = stats?.started ? ` in ${formatSeconds(stats.started)}` : "";
  return h(
    "li",
    h("span.at", formatTime(entry.at)),
    h(
      "span",
      entry.text ??
        `${entry.node} failed. ${
          stats.recovered
            ? `Recovered ${plural(stats.recovered, "task")}${after}. ${describeLosses(stats)}.`
            : "It owned no tasks."
        }`,
    ),
  );
}

export function activityCard() {
  const element = h("aside.card.activity", { "aria-label": "Cluster events" });
  function draw() {
    const all = liveNodes(), incident = incidents.find((s) => s.recording.length), idle = !all.some((n) => n.open);
    if (!live.cluster || !all.length) return;
    const lines = [...incidents.filter((s) => s !== incident), ...eventLog].sort((a, b) => b.at - a.at).slice(0, 12);
    render(
      element,
      incident && failoverTimeline(incident),
      live.cluster.name.startsWith("local-") && (!incident || incident.over) && demoCard(idle),
      (lines.length > 0 || !incident) &&
        h(
          "div.earlier",
          { key: "earlier" },
          h("h2", "Cluster events"),
          lines.length ? h("ul.log", lines.map(logEntry)) : h("p.second", "No events since you opened the dashboard."),
        ),
    );
  }
  on("change", draw);
  on("incident", draw);
  draw();
  return element;
}
