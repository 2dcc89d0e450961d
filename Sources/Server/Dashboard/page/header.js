// The status bar above every view: cluster health, warnings, access restrictions and the state of the connection.

import {
  announce,
  auth,
  button,
  capitalize,
  clock,
  dialog,
  formatDuration,
  formatTimeWithSeconds,
  h,
  homeURL,
  live,
  notice,
  now,
  on,
  plural,
  render,
  server,
  setPaused,
  setToken,
  setUTC,
  statusIcon,
} from "./common.js";

const lastUpdateTime = () => formatTimeWithSeconds(live.at ?? now()),
  secondsSinceLastEvent = () => (performance.now() - live.lastEventAt) / 1000;

// The status always comes from /api/cluster, as in `apus status`. The rest of the line only explains it.
function healthSummary() {
  const cluster = live.cluster;
  if (!cluster) return { mark: "unknown", status: "Connecting" };
  if (secondsSinceLastEvent() > 5) {
    return {
      mark: "failed",
      status: "Disconnected",
      detail: `no updates for ${formatDuration(Math.floor(secondsSinceLastEvent()))}; trying other nodes`,
    };
  }
  const { ledgers, view: { voters, copies } } = cluster, status = capitalize(cluster.status);
  const members = cluster.members.filter((m) => !["left", "absent"].includes(m.state)),
    alive = members.filter((m) => m.state === "alive");
  const outage = (detail) => ({ mark: "failed", status, detail, link: h("a", { href: "#nodes?missing" }, "Recovery") });
  if (cluster.members.some((m) => m.name === cluster.answered_by && m.reaches_majority === false)) {
    return outage(
      `no quorum, ${alive.filter((m) => voters.includes(m.name)).length} of ${
        plural(voters.length, "voting node")
      } reachable`,
    );
  }
  const unavailable = new Set(ledgers.filter((l) => !l.available).map((l) => l.primary));
  if (unavailable.size) return outage(`tasks owned by ${[...unavailable].join(" and ")} are unavailable`);
  const replicas = Math.min(copies, ...ledgers.map((l) => 1 + l.backups.length));
  const replication = !ledgers.every((l) => l.fully_replicated)
    ? "some tasks are under-replicated"
    : replicas > 1
    ? `${replicas} replicas per task`
    : "no replication";
  const healthy = cluster.status === "healthy";
  return {
    mark: healthy ? "completed" : "warning",
    status,
    detail: `${alive.length} of ${plural(members.length, "node")} alive`,
    replication,
    link: !healthy && h("a", { href: "#nodes" }, "View nodes"),
  };
}

// Why some buttons are hidden or some requests are denied, as [label, ...explanations].
function accessRestriction() {
  if (document.body.classList.contains("read-only")) {
    return [
      "Read-only",
      "This address is read-only. To make changes, open the dashboard at a node's main HTTP address.",
    ];
  }
  if (!auth.caller) return;
  const { name, scopes, queues = [], types = [] } = auth.caller;
  const reasons = [
    !scopes.includes("read") && "Viewing tasks, errors and alerts requires the read scope.",
    !scopes.includes("submit") &&
    "Submitting, approving, retrying or cancelling tasks and workflows, and sending signals, require the submit scope.",
    !scopes.includes("admin") &&
    "Bulk actions and changes to queues, schedules, subscriptions or nodes require the admin scope.",
    queues.length > 0 && `The token is restricted to these queues: ${queues.join(", ")}.`,
    types.length > 0 && `The token is restricted to these task types: ${types.join(", ")}.`,
  ].filter(Boolean);
  return reasons.length > 0 &&
    [
      scopes.includes("submit") ? "Limited access" : "Read-only",
      `Scopes of the API token ${name}: ${scopes.join(", ")}.`,
      ...reasons,
    ];
}

export function mountStatusBar(bar) {
  let moved = null;
  function draw() {
    const { mark, status, detail, replication, link } = healthSummary(), { paused } = live;
    const previous = moved?.gone && performance.now() - moved.at < 12000 &&
      live.members.find((m) => m.name === moved.from);
    const failover = previous
      ? `${moved.from} ${
        !previous.ready ? "is down" : live.sample?.nodes[moved.from] ? "is back" : "is not responding"
      }. `
      : "";
    const warnings = [...new Set([...live.warnings, ...live.notices])],
      [access, ...reasons] = accessRestriction() || [];
    render(
      bar,
      h(
        "p.health-summary",
        statusIcon(mark),
        h(
          "span",
          h("b", status),
          detail && `: ${detail}`,
          replication && h("span.desktop-only", `, ${replication}`),
          " ",
          link,
        ),
      ),
      warnings.length > 0 && button(plural(warnings.length, "warning"), () => {
        dialog({ title: "Cluster warnings", body: warnings.map((w) => notice(w)) });
      }, "small"),
      access && button(access, () => {
        dialog({ title: access, body: reasons.map((reason) => h("p", reason)) });
      }, "small"),
      server.base !== homeURL &&
        h("a.button.small.desktop-only", { href: `${server.base}/${location.hash}` }, `Open on ${server.name}`),
      h(
        "span.second.source.desktop-only",
        paused ? `Paused at ${lastUpdateTime()}` : server.name && `${failover}Connected to ${server.name}`,
      ),
      auth.name && button(`Sign out ${auth.name}`, () => setToken(""), "quiet small desktop-only"),
      button(clock.utc ? "UTC" : "Local time", () => setUTC(!clock.utc), "quiet small desktop-only"),
      button(
        paused ? "Resume updates" : "Pause updates",
        () => setPaused(!live.paused),
        paused ? "small" : "quiet small desktop-only",
      ),
    );
  }
  on("tick", draw);
  on("change", draw);
  on("action", draw);
  on("pause", (paused) => {
    draw();
    announce(paused ? "Updates paused" : "Updates resumed");
  });
  on("moved", (event) => {
    moved = event;
    announce(`${event.gone ? `${event.from} is down. ` : ""}Connected to ${event.to}`);
  });
  draw();
}
