// The sentence on top of every page: how the cluster is, in words for people who know nothing of it.

import {
  button,
  clock,
  dialog,
  enter,
  h,
  home,
  hour,
  live,
  notice,
  now,
  number,
  on,
  pass,
  pause,
  plural,
  renewTimes,
  say,
  seconds,
  server,
  shape,
  show,
  sum,
} from "./kit.js";

const last = () => hour(live.at ?? now()), age = () => (performance.now() - live.heard) / 1000;

// [state whose shape it has, sentence, whether there is something to do]
function health() {
  const c = live.cluster;
  if (!c) return ["unknown", "Asking the cluster how it is"];
  if (age() > 5) {
    return ["failed", `No news since ${last()}, ${seconds(Math.floor(age()))} ago. Looking for another node`];
  }
  const { ledgers, view: { voters, copies } } = c,
    members = c.members.filter((m) => !["left", "absent"].includes(m.state)),
    alive = members.filter((m) => m.state === "alive");
  if (c.members.some((m) => m.name === c.answered_by && m.reaches_majority === false)) {
    const there = alive.filter((m) => voters.includes(m.name)).length;
    return [
      "failed",
      `Standing still: ${there} of ${voters.length} voters ${there === 1 ? "answers" : "answer"}`,
      true,
    ];
  }
  const away = ledgers.filter((l) => !l.available),
    thin = ledgers.filter((l) => !l.fully_replicated),
    open = (list) => sum(list, (l) => l.open_tasks ?? 0);
  if (away.length) {
    return [
      "failed",
      `Part of the tasks cannot be reached: those of ${[...new Set(away.map((l) => l.primary))].join(" and ")}${
        open(away) ? ` (${number(open(away))})` : ""
      }`,
      true,
    ];
  }
  if (members.length === 1) return ["trouble", "One node: every task is on 1 disk only"];
  const nodes = `${alive.length} of ${members.length} nodes`, all = alive.length === members.length;
  if (thin.length) {
    return [
      "trouble",
      `Working, with less safety: ${nodes}${open(thin) ? `, ${plural(open(thin), "task")} on too few disks` : ""}`,
    ];
  }
  return [
    all ? "completed" : "trouble",
    `${all ? "Healthy" : "Working"}: ${nodes}, every task on ${
      plural(Math.min(copies, ...ledgers.map((l) => 1 + l.backups.length)), "disk")
    }`,
  ];
}

export function header(bar) {
  let moved = null;
  const zone = () => {
    clock.utc = !clock.utc;
    localStorage.setItem("utc", clock.utc ? "yes" : "no");
    renewTimes();
  };
  function draw() {
    const [kind, sentence, trouble] = health(),
      gone = moved?.gone && performance.now() - moved.at < 12000 && live.members.find((m) => m.name === moved.from);
    const from = gone
        ? `${moved.from} ${
          !gone.ready ? "is gone" : live.sample?.nodes[moved.from] ? "is back" : "does not answer"
        }; now `
        : "",
      { paused } = live;
    const warnings = [...live.warnings, ...live.notices];
    show(
      bar,
      h("p.sentence", shape(kind), h("span", sentence), trouble && h("a", { href: "#nodes?missing" }, "What to do")),
      warnings.length > 0 && button(plural(warnings.length, "warning"), () => {
        dialog({ title: "Warnings", body: warnings.map((w) => notice(w)) });
      }, "small"),
      server.base !== home &&
        h("a.button.small", { href: `${server.base}/${location.hash}` }, `Open at ${server.name}`),
      h(
        "span.second.source",
        paused ? `Paused at ${last()}` : server.name && `${from}listening to ${server.name}, ${age().toFixed(1)} s ago`,
      ),
      pass.name && button(`Sign out ${pass.name}`, () => enter(""), "quiet small"),
      button(clock.utc ? "UTC" : "Local time", zone, "quiet small"),
      button(paused ? "Go on" : "Pause page", () => pause(!live.paused), "quiet small"),
    );
  }
  on("age", draw);
  on("change", draw);
  on("acted", draw);
  on("pause", (paused) => {
    draw();
    say(paused ? "Paused" : "Goes on");
  });
  on("moved", (event) => {
    moved = event;
    say(`${event.gone ? `${event.from} is gone; now ` : ""}listening to ${event.to}`);
  });
  draw();
}
