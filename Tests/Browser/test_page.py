"""The page's manners: text stays text, nobody else is asked, and the keyboard suffices."""

import json
import urllib.parse

import pytest
from conftest import until
from selenium.webdriver.common.keys import Keys

MARKUP = "<img src=x onerror=alert(1)><b>&amp;"
PLACES = ("#overview", "#tasks", "#errors", "#queues", "#queues/default", "#types", "#workflows", "#workers", "#schedules", "#topics", "#nodes",
          "#nodes/node-1", "#nodes?missing")
CONTROLS = ("button", "link", "searchbox", "combobox", "textbox", "checkbox", "spinbutton", "menuitem")


def test_markup_is_text_everywhere(cluster, page):
    id = cluster.failed(MARKUP, metadata={MARKUP: MARKUP}, submitted_by=MARKUP)
    flow = cluster.ask("node-1", "/api/workflows", {"name": MARKUP, "tasks": [{"ref": MARKUP, "task_type": "echo", "payload": MARKUP}]})["id"]
    page.open(cluster.address["node-1"])
    page.script("window.violations = []; addEventListener('securitypolicyviolation', event => violations.push(event.violatedDirective))")
    quoted = urllib.parse.quote(MARKUP, safe="")
    for place in ("#errors", f"#tasks/{id}", f"#tasks?text={quoted}", f"#tasks?since={quoted}", "#workflows", f"#workflows/{flow}",
                  f"#queues/{quoted}"):
        page.script("location.hash = arguments[0]", place)
        until(lambda: MARKUP in page.script("return document.querySelector('main').textContent"), f"{place} shows it as it is")
        assert not page.find("main img"), place
    assert page.script("return violations") == []
    assert page.errors() == []


def test_only_members_are_asked(cluster, page):
    page.open(cluster.address["node-1"])
    for place in PLACES:
        page.go(place)
    events = [json.loads(e["message"])["message"] for e in page.driver.get_log("performance")]
    urls = [m["params"]["request"]["url"] for m in events if m["method"] == "Network.requestWillBeSent"]
    urls += [m["params"]["url"] for m in events if m["method"] == "Network.webSocketCreated"]
    asked = {urllib.parse.urlsplit(url).netloc for url in urls if url.startswith(("http", "ws"))}
    assert asked and asked <= {urllib.parse.urlsplit(a).netloc for a in cluster.address.values()}


@pytest.mark.parametrize(("link", "view", "field", "value"), [
    ("#now", "Overview", None, None),
    ("#failed?queue=billing", "Errors", "queue", "billing"),
    ("#failed?sort=since", "Errors", "sort", "first-seen"),
    ("#plans", "Schedules", None, None),
    ("#messages", "Topics", None, None),
    ("#tasks?in=register", "Tasks", "in", "archive"),
    ("#queues?sort=run-95", "Queues", "sort", "p95-run-time"),
])
def test_former_links_still_work(cluster, page, link, view, field, value):
    page.open(cluster.address["node-1"], link)
    page.says("#pages [aria-current=page]", view)
    if field:
        assert page.script("return document.getElementsByName(arguments[0])[0].value", field) == value


def test_assets_are_downloaded_compressed(cluster, page):
    page.driver.execute_cdp_cmd("Network.clearBrowserCache", {})
    page.open(cluster.address["node-1"])
    sizes = page.script("""return performance.getEntriesByType("resource").filter(entry => /\\.(js|css)$/.test(entry.name))
        .map(entry => [entry.encodedBodySize, entry.decodedBodySize])""")
    assert len(sizes) > 30 and all(encoded < decoded for encoded, decoded in sizes)


def test_keys_go_anywhere(cluster, page):
    page.open(cluster.address["node-1"])
    page.press("g", "c")
    until(lambda: page.text("h1") == "Nodes", "g c opens the nodes")
    page.press("?")
    until(lambda: page.find("dialog[open]"), "? shows the keys")
    page.press(Keys.ESCAPE)
    until(lambda: not page.find("dialog[open]"), "Escape closes them")
    page.press("p")
    until(lambda: "Paused" in page.text(".source"), "p pauses the page")
    page.press("p", "/")
    assert page.script("return document.activeElement.type") == "search"
    page.press(Keys.ESCAPE, "g", "n")
    until(lambda: page.find(".figures"), "g n goes back")


def test_focus_is_seen_and_controls_have_names(cluster, page):
    page.open(cluster.address["node-1"])
    page.script("""window.rings = [];
        addEventListener("focusin", ({target}) => rings.push([parseFloat(getComputedStyle(target).outlineWidth), target.outerHTML]));""")
    for place in PLACES:
        page.go(place)
        tree = page.driver.execute_cdp_cmd("Accessibility.getFullAXTree", {})["nodes"]
        controls = [n for n in tree if n.get("role", {}).get("value") in CONTROLS and not n["ignored"]]
        assert len(controls) > 8, place
        nameless = [n for n in controls if not n.get("name", {}).get("value")]
        assert not nameless, (place, nameless)
        page.press(Keys.TAB * 14)
        rings = page.script("return rings.splice(0)")
        assert len(rings) > 5 and all(width >= 2 for width, _ in rings), (place, rings)


def test_seven_tabs_of_one_node_are_all_alive(cluster, page):
    """Browsers allow six event streams to a host, but any number of WebSockets."""
    first = page.driver.current_window_handle
    tabs = []
    try:
        for _ in range(7):
            page.driver.switch_to.new_window("tab")
            tabs.append(page.driver.current_window_handle)
            page.open(cluster.address["node-2"], "#nodes")
    finally:
        for tab in tabs:
            page.driver.switch_to.window(tab)
            page.driver.close()
        page.driver.switch_to.window(first)
