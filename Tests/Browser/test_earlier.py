"""The page in the middle of an upgrade. `APUS_TEST_EARLIER_BINARY` names the program of the last release."""

import os

import pytest
from conftest import BINARY, Cluster, until


@pytest.fixture
def mixed(tmp_path):
    """Only node-1 is of today."""
    if not (earlier := os.environ.get("APUS_TEST_EARLIER_BINARY")):
        pytest.skip("APUS_TEST_EARLIER_BINARY names no program")
    made = Cluster(tmp_path, binary=os.path.abspath(earlier))
    try:
        made.binary = BINARY
        made.run("restart", "1")
        yield made
    finally:
        made.run("down", "--wipe")


def test_the_page_goes_on_at_a_node_of_the_last_release(mixed, page):
    mixed.failed("no such account", queue="billing")
    steps = [{"ref": "pay", "task_type": "echo"}, {"ref": "send", "task_type": "noop", "depends_on": ["pay"], "delay": 600}]
    flow = mixed.ask("node-2", "/api/workflows", {"name": "order", "tasks": steps})["id"]
    later = mixed.ask("node-2", "/api/tasks", {"task_type": "sleep", "payload": {"seconds": 0}, "delay": 600})["id"]
    page.open(mixed.address["node-1"], "#tasks")
    page.says(".toolbar", "Waiting")
    mixed.end("node-1")
    until(lambda: page.text(".source").endswith(("node-2", "node-3")), "the page connects to an older node")
    page.row("sleep", "Starts in")
    mixed.ask("node-2", f"/api/tasks/{later}", {"run_at": None}, "PATCH")
    page.row("Completed", "sleep")
    for place, words in {"#overview": "billing", "#tasks?text=fail": "no such account", "#errors": "Retry 1", "#queues/billing": "Last minute",
                         "#types": "sleep", "#types/sleep": "Served by", "#workflows": "order", f"#workflows/{flow}": "2 steps",
                         "#workers": "No worker", "#nodes/node-1": "New owner"}.items():
        page.go(place)
        page.says("main", words)
        until(lambda: not page.find("main [role=alert]"), f"{place} asks nothing that is refused")
    assert page.errors() == []
