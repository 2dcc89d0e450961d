"""The dashboard during a rolling upgrade. `APUS_TEST_EARLIER_BINARY` is the executable of the previous release."""

import os

import pytest
from dashboard import BINARY, Cluster, wait_until

pytestmark = pytest.mark.thorough


@pytest.fixture
def mixed_cluster(tmp_path):
    """A cluster in which only node-1 runs the current build."""
    if not (earlier := os.environ.get("APUS_TEST_EARLIER_BINARY")):
        pytest.skip("APUS_TEST_EARLIER_BINARY is not set")
    started = Cluster(tmp_path, binary=os.path.abspath(earlier))
    try:
        started.binary = BINARY
        started.run("restart", "1")
        yield started
    finally:
        started.run("down", "--wipe")


def test_dashboard_works_after_failing_over_to_an_older_node(mixed_cluster, page):
    mixed_cluster.create_dead_letter("no such account", queue="billing")
    steps = [{"ref": "pay", "task_type": "echo"}, {"ref": "send", "task_type": "noop", "depends_on": ["pay"], "delay": 600}]
    flow = mixed_cluster.request("node-2", "/api/workflows", {"name": "order", "tasks": steps})["id"]
    later = mixed_cluster.request("node-2", "/api/tasks", {"task_type": "sleep", "payload": {"seconds": 0}, "delay": 600})["id"]
    page.open(mixed_cluster.address["node-1"], "#tasks")
    page.await_text(".toolbar", "Waiting")
    mixed_cluster.signal_node("node-1")
    wait_until(lambda: page.text(".source").endswith(("node-2", "node-3")), "the page connects to an older node")
    page.await_row("sleep", "Starts in")
    mixed_cluster.request("node-2", f"/api/tasks/{later}", {"run_at": None}, "PATCH")
    page.await_row("Completed", "sleep")
    for fragment, text in {
        "#overview": "billing",
        "#tasks?text=fail": "no such account",
        "#errors": "Retry 1",
        "#queues/billing": "Last minute",
        "#types": "sleep",
        "#types/sleep": "Served by",
        "#workflows": "order",
        f"#workflows/{flow}": "2 steps",
        "#workers": "No worker",
        "#nodes/node-1": "New owner",
    }.items():
        page.navigate(fragment)
        page.await_text("main", text)
        wait_until(lambda: not page.find("main [role=alert]"), f"{fragment} sends no request that the older node rejects")
    assert page.errors() == []
