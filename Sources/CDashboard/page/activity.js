// The card beside the stage: what happened, with the true times; and before that, what one can try.

import {
  button,
  curl,
  emit,
  h,
  live,
  minute,
  missing,
  nodes,
  now,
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
let open = false; // on phones the phases are behind a button

function result({ lost, again }) {
  return (lost === null
    ? "it is not known how many tasks are lost"
    : lost
    ? `${plural(lost, "task")} lost: no disk with a copy is left`
    : "none lost") + (again ? `, ${number(again)} begun again` : "");
}

function tale(story) {
  const { node, shown } = story, f = figures(story), { recovered, left, owners } = f, to = owners.join(" and ");
  const back = story.over && shown === ENDED && live.members.some((m) => m.name === node && m.ready);
  // A stopwatch: it shows the time of the phase that is told, and stops when work goes on.
  const time = story.takeovers.size
    ? [0, 0, f.agreed, f.owned, f.started ?? f.owned][Math.min(shown, STARTED)]
    : (performance.now() - story.arrived) / 1000;
  const phases = [
    [0, `${node} was last heard`],
    [f.agreed, "the others agree that it is gone"],
    [
      f.owned,
      recovered
        ? `${to} ${owners.length > 1 ? "own" : "owns"} its ${plural(recovered, "task")}: a copy was there already`
        : `${to} takes its place: it had no tasks`,
    ],
    [f.started, recovered > 0 && "work goes on", "goal"],
    [f.safe, (f.safe !== null || !story.over) && `every task is on ${live.cluster.view.copies} disks again`],
  ].sort(([a], [b]) => (a ?? Infinity) - (b ?? Infinity) || 0);
  return h(
    "article",
    { key: "tale", "data-phase": shown, class: open ? "tale open" : "tale" },
    h(
      "header",
      h("h2", `${node} ${shown < AGREED ? "does not answer" : back ? "was gone, and is back" : "is gone"}`),
      button(open ? "Less" : "What happened", () => {
        open = !open;
        emit("story");
      }, "small what"),
      story.over && shown === ENDED && button("Show again", () => replay(story), "small"),
    ),
    h(
      "p.watch",
      h("strong.time", exact(time)),
      h(
        "span",
        shown < STARTED
          ? "since it was last heard"
          : !recovered
          ? "later, another node had its place"
          : time === null
          ? "Work went on"
          : "later, work went on",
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
        h("progress", { max: recovered, value: recovered - left }),
        `${number(recovered - left)} of ${number(recovered)} done`,
      ),
    h("p.end", shown >= STARTED && recovered > 0 && result(f)),
    h("p.second.small.slower", "Shown slower than it was. Times count from when the new owner last heard of the node."),
  );
}

// In rounds: tasks of all nodes are equally old, so that those of any node soon go on elsewhere.
async function sample() {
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
  toast(`${plural(10 * size * to.length, "task")} accepted`);
}

function trial(idle) {
  const dead = live.cluster.members.find((m) => m.state === "dead")?.name,
    other = live.members.find((m) => m.ready && m.name !== server.name)?.name;
  if (dead) {
    return h(
      "article.trial",
      { key: "back" },
      h("h2", `Bring ${dead} back`),
      h("p", "It goes on with what is on its disk:"),
      shell("./cluster up"),
    );
  }
  return h(
    "article",
    { key: "trial", class: idle ? "trial idle" : "trial" },
    h("h2", idle ? "Nothing to do" : "Now end a node"),
    h(
      "ol",
      h(
        "li",
        h("p", "Give the nodes something to do."),
        button("Run 300 sample tasks", sample, "primary"),
        idle && shell(curl('{"task_type": "noop"}')),
      ),
      h(
        "li",
        h("p", "While they work, end one of them, and watch its tasks:"),
        shell(other ? `./cluster kill ${other.match(/\d+$/)?.[0] ?? other}` : "./cluster up 3"),
      ),
    ),
  );
}

function line(l) {
  const f = l.node && figures(l), after = f?.started ? `work went on after ${exact(f.started)}; ` : "";
  return h(
    "li",
    h("span.at", minute(l.at)),
    h(
      "span",
      l.words ??
        `${l.node} was gone: ${
          f.recovered ? `${after}${plural(f.recovered, "task")}, ${result(f)}` : "it had no tasks"
        }`,
    ),
  );
}

export function card() {
  const element = h("aside.card.happened", { "aria-label": "What has happened" }),
    opened = { at: now(), words: "this page was opened: nothing has happened since" };
  function draw() {
    const all = nodes(), story = stories.find((s) => s.film.length), idle = !all.some((n) => n.open);
    if (!live.cluster || !all.length) return;
    const lines = [...stories.filter((s) => s !== story), ...log].sort((a, b) => b.at - a.at).slice(0, 12);
    if (!lines.length && !story) lines.push(opened);
    show(
      element,
      story && tale(story),
      (idle && !all.some((n) => n.done) || live.cluster.name.startsWith("local-") && (!story || story.over)) &&
        trial(idle),
      lines.length > 0 &&
        h("div.earlier", { key: "earlier" }, h("h3", "What has happened"), h("ul.log", lines.map(line))),
    );
  }
  on("change", draw);
  on("story", draw);
  draw();
  return element;
}
