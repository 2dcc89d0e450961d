"""Log lines in a cluster that still has nodes of the previous release."""

import pytest
from clusters import Nodes
from harness import until


@pytest.mark.thorough
def test_an_earlier_replica_ignores_log_lines_and_keeps_the_task(earlier_binary, tmp_path):
    nodes = Nodes(tmp_path, ["a", "b", "c"])
    try:
        nodes.start("a")
        nodes.start("b", "c", binary=earlier_binary)
        nodes.wait_until_healthy()
        poll = {"worker": "w", "task_types": ["crop"], "max": 5}

        def lease():
            return until(lambda: nodes.call("POST", "/api/leases", poll | {"wait": 5})["leases"], "the task is leased")[0]["lease"]

        nodes.call("POST", "/api/leases", poll)
        task = nodes.call("POST", "/api/tasks", {"task_type": "crop", "timeout": 5, "max_retries": 1})
        assert task["node"] == "a"
        timed_out, running = lease(), lease()
        nodes.call("POST", f"/api/leases/{running}/progress", {"checkpoint": 7})
        nodes.call("POST", f"/api/leases/{timed_out}/fail", {"logs": ["late"]})
        assert nodes.task(task["id"])["error"]["logs"] == ["late"]
        nodes.call("POST", f"/api/leases/{running}/fail", {"type": "broken", "logs": ["last"]})
        assert nodes.call("GET", f"/api/tasks/{task['id']}", at="b")["error"]["type"] == "broken"
        nodes.kill("a")
        task = nodes.task(task["id"])
        assert (task["status"], task["attempt"], task["checkpoint"], task["error"]["type"]) == ("failed", 2, 7, "broken")
    finally:
        nodes.kill(*nodes.processes)
