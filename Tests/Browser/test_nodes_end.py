"""What one sees of nodes that are killed or paused."""

import re
import signal

from conftest import moment, until

DONE = "return Number(document.querySelector('.figure:nth-child(1) strong').textContent) || 0"
TOLD = "return document.querySelectorAll('.phases .told:not([hidden])').length === 5"


def test_the_page_goes_on_when_its_own_node_is_killed(mortal, page):
    page.open(mortal.address["node-1"])
    mortal.busy()
    page.script("window.here = true")
    until(lambda: page.script(DONE) > 0, "tasks are done")
    seen = page.watch(".source", "Connected to node-[23]")
    killed = mortal.end("node-1")
    took = seen() - killed
    print(f"measured: another node is listened to after {took:.2f} s")
    assert took < 1
    until(lambda: page.script(DONE) > 0, "the counts go on")
    page.says(".sentence", "Degraded: 2 of 3 nodes alive")
    assert mortal.ask("node-2", "/api/cluster")["status"] == "degraded"
    page.click("View nodes", "#health")
    page.says(".tale h2", "node-1 is down")
    assert page.script("return window.here"), "the page was loaded anew"
    assert page.errors() == []


def test_the_page_leaves_a_node_that_is_paused_and_comes_back(mortal, page):
    page.open(mortal.address["node-1"])
    seen = page.watch(".source", "Connected to node-[23]")
    took = -mortal.end("node-1", signal.SIGSTOP) + seen()
    print(f"measured: another node is listened to after {took:.2f} s")
    assert took < 4
    mortal.end("node-1", signal.SIGCONT)
    until(lambda: "Connected to node-1" in page.text(".source"), "the page is at its own node again", 60)
    assert page.errors() == []


def test_without_websockets_there_are_event_streams(mortal, page):
    script = page.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": """
        window.WebSocket = class extends EventTarget {
          constructor() { super(); setTimeout(() => this.onclose?.(new Event("close"))); }
          close() {}
        };"""})
    try:
        page.open(mortal.address["node-1"])
        seen = page.watch(".source", "Connected to node-[23]")
        took = -mortal.end("node-1") + seen()
        print(f"measured: another node is listened to after {took:.2f} s")
        assert took < 4
        assert page.errors() == []
    finally:
        page.driver.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)


def test_the_card_tells_all_phases_of_a_kill(mortal, page):
    page.open(mortal.address["node-1"], "#nodes")
    tasks = mortal.busy()["node-2"]
    until(lambda: re.fullmatch(r"[1-9]\d*\n[1-9]\d*\n[1-9]\d*", page.text(".lane .own b")), "each node owns tasks")
    page.script("""window.early = [];
        new MutationObserver(() => early.push(...[...document.querySelectorAll(".phases li:not(.told)")].map(e => e.textContent).filter(Boolean)))
            .observe(document.body, {subtree: true, childList: true, characterData: true})""")
    killed = mortal.end("node-2")
    until(lambda: page.script(TOLD), "five phases are told")
    assert page.script("return early") == [], "a screen reader would tell what the picture has not shown"
    told = page.text(".tale")
    shown, *times = [float(t) for t in re.findall(r"^(\d+\.\d\d) s$", told, re.MULTILINE)]
    assert len(times) == 5 and times == sorted(times) and shown in times[3:], told
    assert re.search(r"node-[13] took over \d+ tasks", told) and "No tasks lost" in told, told
    # By the histories of its tasks: the first that the new owner gave to a node, or that began where it had been given before.
    stories = [mortal.ask("node-1", f"/api/tasks/{id}/events")["events"] for id in tasks]
    begun = min(at for story in stories for e in story if e["event"] in ("leased", "started") and (at := moment(e["at"])) > killed)
    print(f"measured: work went on {begun - killed:.2f} s after the kill; the card says {shown:.2f} s")
    assert abs(shown - (begun - killed)) < 0.2
    until(lambda: page.find("[data-phase='6']"), "the tasks are worked off", 120)
    next(b for b in page.find(".tale header button") if b.text == "Replay").click()
    until(lambda: page.find("[data-phase='1']"), "it is shown again")
    page.go("#nodes/node-2")
    page.says(".panel", "Last known tasks")
    assert re.search(r"New owner.*\nnode-[13]\s+\d+", page.text(".panel"))
    mortal.run("restart", "2")
    page.says(".panel", "Last failover")
    page.go("#nodes")
    page.says(".tale h2", "node-2 failed and has rejoined")
    assert page.errors() == []


def test_without_a_majority_the_page_says_so(careful, page):
    page.open(careful.address["node-1"])
    for node in ("node-2", "node-3"):
        careful.end(node)
    until(lambda: "Degraded: no quorum, 1 of 3 voting nodes reachable" in page.text(".sentence"), "the sentence on top")
    page.find(".sentence a")[0].click()
    until(lambda: "Missing: node-2 and node-3" in page.text("main"), "what to do")
    assert page.errors() == []
