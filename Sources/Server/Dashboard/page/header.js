// The status bar above every view: cluster health, warnings, access restrictions and the state of the connection.

import {
  button,
  capitalize,
  clock,
  dialog,
  enter,
  h,
  home,
  hour,
  live,
  notice,
  now,
  on,
  pass,
  pause,
  plural,
  say,
  seconds,
  server,
  setUTC,
  shape,
  show,
} from "./kit.js";

const last = () => hour(live.at ?? now()), age = () => (performance.now() - live.heard) / 1000;

// The status always comes from /api/cluster, as in `apus status`. The rest of the line only explains it.
function health() {
  const cluster = live.cluster;
  if (!cluster) return { mark: "unknown", status: "Connecting" };
  if (age() > 5) {
    return {
      mark: "failed",
      status: "Disconnected",
      detail: `no updates for ${seconds(Math.floor(age()))}; trying other nodes`,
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
function restriction() {
  if (document.body.classList.contains("reader")) {
    return [
      "Read-only",
      "This address is read-only. To make changes, open the dashboard at a node's main HTTP address.",
    ];
  }
  if (!pass.caller) return;
  const { name, scopes, queues = [], types = [] } = pass.caller;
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

export function header(bar) {
  let moved = null;
  function draw() {
    const { mark, status, detail, replication, link } = health(), { paused } = live;
    const previous = moved?.gone && performance.now() - moved.at < 12000 &&
      live.members.find((m) => m.name === moved.from);
    const failover = previous
      ? `${moved.from} ${
        !previous.ready ? "is down" : live.sample?.nodes[moved.from] ? "is back" : "is not responding"
      }. `
      : "";
    const warnings = [...new Set([...live.warnings, ...live.notices])], [access, ...reasons] = restriction() || [];
    show(
      bar,
      h(
        "p.sentence",
        shape(mark),
        h(
          "span",
          h("b", status),
          detail && `: ${detail}`,
          replication && h("span.roomy", `, ${replication}`),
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
      server.base !== home &&
        h("a.button.small.roomy", { href: `${server.base}/${location.hash}` }, `Open on ${server.name}`),
      h(
        "span.second.source.roomy",
        paused ? `Paused at ${last()}` : server.name && `${failover}Connected to ${server.name}`,
      ),
      pass.name && button(`Sign out ${pass.name}`, () => enter(""), "quiet small roomy"),
      button(clock.utc ? "UTC" : "Local time", () => setUTC(!clock.utc), "quiet small roomy"),
      button(
        paused ? "Resume updates" : "Pause updates",
        () => pause(!live.paused),
        paused ? "small" : "quiet small roomy",
      ),
    );
  }
  on("age", draw);
  on("change", draw);
  on("acted", draw);
  on("pause", (paused) => {
    draw();
    say(paused ? "Updates paused" : "Updates resumed");
  });
  on("moved", (event) => {
    moved = event;
    say(`${event.gone ? `${event.from} is down. ` : ""}Connected to ${event.to}`);
  });
  draw();
}
