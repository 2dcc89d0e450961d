"""Behavior common to all views: escaping of user text, no third-party requests, and keyboard accessibility."""

import json
import urllib.parse

import pytest
from dashboard import wait_until
from selenium.webdriver.common.keys import Keys

MARKUP = "<img src=x onerror=alert(1)><b>&amp;"
VIEWS = (
    "#overview",
    "#tasks",
    "#errors",
    "#queues",
    "#queues/default",
    "#types",
    "#workflows",
    "#workers",
    "#schedules",
    "#topics",
    "#nodes",
    "#nodes/node-1",
    "#nodes?missing",
)
CONTROLS = ("button", "link", "searchbox", "combobox", "textbox", "checkbox", "spinbutton", "menuitem")


def test_markup_in_user_data_is_rendered_as_text(cluster, page):
    id = cluster.create_dead_letter(MARKUP, metadata={MARKUP: MARKUP}, submitted_by=MARKUP)
    flow = cluster.request("node-1", "/api/workflows", {"name": MARKUP, "tasks": [{"ref": MARKUP, "task_type": "echo", "payload": MARKUP}]})["id"]
    page.open(cluster.address["node-1"])
    page.script("window.violations = []; addEventListener('securitypolicyviolation', event => violations.push(event.violatedDirective))")
    quoted = urllib.parse.quote(MARKUP, safe="")
    for fragment in (
        "#errors",
        f"#tasks/{id}",
        f"#tasks?text={quoted}",
        f"#tasks?since={quoted}",
        "#workflows",
        f"#workflows/{flow}",
        f"#queues/{quoted}",
    ):
        page.script("location.hash = arguments[0]", fragment)
        wait_until(lambda: MARKUP in page.script("return document.querySelector('main').textContent"), f"{fragment} shows it as it is")
        assert not page.find("main img"), fragment
    assert page.script("return violations") == []
    assert page.errors() == []


def test_requests_go_only_to_cluster_members(cluster, page):
    page.open(cluster.address["node-1"])
    for fragment in VIEWS:
        page.navigate(fragment)
    events = [json.loads(e["message"])["message"] for e in page.driver.get_log("performance")]
    urls = [m["params"]["request"]["url"] for m in events if m["method"] == "Network.requestWillBeSent"]
    urls += [m["params"]["url"] for m in events if m["method"] == "Network.webSocketCreated"]
    hosts = {urllib.parse.urlsplit(url).netloc for url in urls if url.startswith(("http", "ws"))}
    assert hosts and hosts <= {urllib.parse.urlsplit(a).netloc for a in cluster.address.values()}


@pytest.mark.parametrize(
    ("link", "view", "field", "value"),
    [
        ("#now", "Overview", None, None),
        ("#failed?queue=billing", "Errors", "queue", "billing"),
        ("#failed?sort=since", "Errors", "sort", "first-seen"),
        ("#plans", "Schedules", None, None),
        ("#messages", "Topics", None, None),
        ("#tasks?in=register", "Tasks", "in", "archive"),
        ("#queues?sort=run-95", "Queues", "sort", "p95-run-time"),
    ],
)
def test_former_links_still_work(cluster, page, link, view, field, value):
    page.open(cluster.address["node-1"], link)
    page.await_text("#pages [aria-current=page]", view)
    if field:
        assert page.script("return document.getElementsByName(arguments[0])[0].value", field) == value


def test_assets_are_downloaded_compressed(cluster, page):
    page.driver.execute_cdp_cmd("Network.clearBrowserCache", {})
    page.open(cluster.address["node-1"])
    sizes = page.script("""return performance.getEntriesByType("resource").filter(entry => /\\.(js|css)$/.test(entry.name))
        .map(entry => [entry.encodedBodySize, entry.decodedBodySize])""")
    assert len(sizes) > 30 and all(encoded < decoded for encoded, decoded in sizes)


def test_global_keyboard_shortcuts_work(cluster, page):
    page.open(cluster.address["node-1"])
    page.press("g", "c")
    wait_until(lambda: page.text("h1") == "Nodes", "g c opens the nodes")
    page.press("?")
    wait_until(lambda: page.find("dialog[open]"), "? shows the keys")
    page.press(Keys.ESCAPE)
    wait_until(lambda: not page.find("dialog[open]"), "Escape closes them")
    page.press("p")
    wait_until(lambda: "Paused" in page.text(".source"), "p pauses the page")
    page.press("p", "/")
    assert page.script("return document.activeElement.type") == "search"
    page.press(Keys.ESCAPE, "g", "n")
    wait_until(lambda: page.find(".stats"), "g n goes back")


def test_focus_is_visible_and_controls_have_accessible_names(cluster, page):
    page.open(cluster.address["node-1"])
    page.script("""window.rings = [];
        addEventListener("focusin", ({target}) => rings.push([parseFloat(getComputedStyle(target).outlineWidth), target.outerHTML]));""")
    for fragment in VIEWS:
        page.navigate(fragment)
        tree = page.driver.execute_cdp_cmd("Accessibility.getFullAXTree", {})["nodes"]
        controls = [n for n in tree if n.get("role", {}).get("value") in CONTROLS and not n["ignored"]]
        assert len(controls) > 8, fragment
        nameless = [n for n in controls if not n.get("name", {}).get("value")]
        assert not nameless, (fragment, nameless)
        page.press(Keys.TAB * 14)
        rings = page.script("return rings.splice(0)")
        assert len(rings) > 5 and all(width >= 2 for width, _ in rings), (fragment, rings)


def test_seven_tabs_can_connect_to_one_node(cluster, page):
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
