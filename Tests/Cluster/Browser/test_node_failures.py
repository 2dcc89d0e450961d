"""The dashboard while nodes are killed or paused."""

import re
import signal

from dashboard import parse_timestamp, wait_until

COMPLETION_RATE = "return Number(document.querySelector('.stat:nth-child(1) strong').textContent) || 0"
ALL_PHASES_SHOWN = "return document.querySelectorAll('.phases .revealed:not([hidden])').length === 5"


def test_dashboard_fails_over_when_its_node_is_killed(disposable_cluster, page):
    page.open(disposable_cluster.address["node-1"])
    disposable_cluster.submit_to_every_node()
    page.script("window.here = true")
    wait_until(lambda: page.script(COMPLETION_RATE) > 0, "tasks are done")
    matched_at = page.watch(".source", "Connected to node-[23]")
    killed = disposable_cluster.signal_node("node-1")
    elapsed = matched_at() - killed
    print(f"measured: connected to another node after {elapsed:.2f} s")
    wait_until(lambda: page.script(COMPLETION_RATE) > 0, "throughput is still shown")
    page.await_text(".health-summary", "Degraded: 2 of 3 nodes alive")
    assert disposable_cluster.request("node-2", "/api/cluster")["status"] == "degraded"
    page.click("View nodes", "#health")
    page.await_text(".failover h2", "node-1 is down")
    assert page.script("return window.here"), "the page was reloaded"
    assert page.errors() == []


def test_dashboard_leaves_a_paused_node_and_returns_when_it_resumes(disposable_cluster, page):
    page.open(disposable_cluster.address["node-1"])
    matched_at = page.watch(".source", "Connected to node-[23]")
    elapsed = -disposable_cluster.signal_node("node-1", signal.SIGSTOP) + matched_at()
    print(f"measured: connected to another node after {elapsed:.2f} s")
    disposable_cluster.signal_node("node-1", signal.SIGCONT)
    wait_until(lambda: "Connected to node-1" in page.text(".source"), "the dashboard reconnects to its original node", 60)
    assert page.errors() == []


def test_dashboard_falls_back_to_server_sent_events(disposable_cluster, page):
    script = page.driver.execute_cdp_cmd(
        "Page.addScriptToEvaluateOnNewDocument",
        {
            "source": """
        window.WebSocket = class extends EventTarget {
          constructor() { super(); setTimeout(() => this.onclose?.(new Event("close"))); }
          close() {}
        };"""
        },
    )
    try:
        page.open(disposable_cluster.address["node-1"])
        matched_at = page.watch(".source", "Connected to node-[23]")
        elapsed = -disposable_cluster.signal_node("node-1") + matched_at()
        print(f"measured: connected to another node after {elapsed:.2f} s")
        assert page.errors() == []
    finally:
        page.driver.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)


def test_failover_card_shows_every_phase(disposable_cluster, page):
    page.open(disposable_cluster.address["node-1"], "#nodes")
    tasks = disposable_cluster.submit_to_every_node()["node-2"]
    wait_until(lambda: re.fullmatch(r"[1-9]\d*\n[1-9]\d*\n[1-9]\d*", page.text(".lane .own b")), "each node owns tasks")
    page.script("""window.early = [];
        new MutationObserver(() => early.push(...[...document.querySelectorAll(".phases li:not(.revealed)")].map(e => e.textContent).filter(Boolean)))
            .observe(document.body, {subtree: true, childList: true, characterData: true})""")
    killed = disposable_cluster.signal_node("node-2")
    wait_until(lambda: page.script(ALL_PHASES_SHOWN), "five phases are shown")
    assert page.script("return early") == [], "a screen reader would announce a phase before it is shown"
    card = page.text(".failover")
    shown, *times = [float(t) for t in re.findall(r"^(\d+\.\d\d) s$", card, re.MULTILINE)]
    assert len(times) == 5 and times == sorted(times) and shown in times[3:], card
    assert re.search(r"node-[13] took over \d+ tasks", card) and "No tasks lost" in card, card
    # Derive the expected time from the task events: the first lease by the new owner, or the first start of an earlier lease.
    histories = [disposable_cluster.request("node-1", f"/api/tasks/{id}/events")["events"] for id in tasks]
    resumed = min(at for history in histories for e in history if e["event"] in ("leased", "started") and (at := parse_timestamp(e["at"])) > killed)
    print(f"measured: processing resumed {resumed - killed:.2f} s after the kill; the card shows {shown:.2f} s")
    assert abs(shown - (resumed - killed)) < 0.2
    wait_until(lambda: page.find("[data-phase='6']"), "the recovered tasks finish", 120)
    next(b for b in page.find(".failover header button") if b.text == "Replay").click()
    wait_until(lambda: page.find("[data-phase='1']"), "the replay starts")
    page.navigate("#nodes/node-2")
    page.await_text(".panel", "Last known tasks")
    assert re.search(r"New owner.*\nnode-[13]\s+\d+", page.text(".panel"))
    disposable_cluster.run("restart", "2")
    page.await_text(".panel", "Last failover")
    page.navigate("#nodes")
    page.await_text(".failover h2", "node-2 failed and has rejoined")
    assert page.errors() == []


def test_loss_of_quorum_is_reported(quorum_cluster, page):
    page.open(quorum_cluster.address["node-1"])
    for node in ("node-2", "node-3"):
        quorum_cluster.signal_node(node)
    wait_until(
        lambda: "Degraded: no quorum, 1 of 3 voting nodes reachable" in page.text(".health-summary"), "the status bar reports the loss of quorum"
    )
    page.find(".health-summary a")[0].click()
    wait_until(lambda: "Missing: node-2 and node-3" in page.text("main"), "the recovery view lists the missing nodes")
    assert page.errors() == []
