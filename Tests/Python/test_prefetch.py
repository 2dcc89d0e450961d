"""A worker whose tasks are quick leases more than it has slots, and no task suffers from that."""

import json
import os
import signal
import urllib.request

import pytest
from harness import until
from test_process_worker import start_worker  # noqa: F401

pytestmark = pytest.mark.second_tier

TASKS = """
    import os, signal, time
    import apus

    @apus.task
    def quick(action: str = "") -> int:
        if action == "kill":
            os.kill(os.getppid(), signal.SIGKILL)
        while action and not os.path.exists(action):
            time.sleep(0.01)
        return apus.current.attempt
"""


def submit(node, *tasks):
    response = node.request("POST", "/api/tasks/batch", [{"task_type": "quick", "payload": {}, "max_retries": 0} | task for task in tasks])
    node.submitted += (ids := [result["id"] for result in response["results"]])
    return ids


def was_leased(node, id):
    events = node.request("GET", f"/api/tasks/{id}/events")["events"]
    return any(value in ("leased", "interrupted") for event in events for value in event.values())


def warm_up(node):
    node.wait_for_task(node.submit("quick", {}))
    node.wait_for_task(submit(node, *[{}] * 100)[-1])


def test_tasks_behind_a_slow_task_are_returned_and_lose_no_attempt(node, start_worker):  # noqa: F811
    worker = start_worker(TASKS, "--slots", "1")

    def run_round():
        """Returns whether the worker prefetched. On a busy machine, it may have paused prefetching."""
        warm_up(node)
        gate = worker.directory / "gate"
        gate.unlink(missing_ok=True)
        slow, *others, once = submit(node, {"payload": {"action": "gate"}}, {}, {}, {"delivery": "at_most_once"})
        until(lambda: node.task(slow)["attempt"] == 1, "the slow task starts")
        until(lambda: all(node.task(id)["status"] == "pending" for id in others), "the other tasks are back in their queue")
        was_prefetched = was_leased(node, others[0])
        assert not was_leased(node, once)
        gate.touch()
        assert [node.wait_for_task(id)["result"] for id in (slow, *others, once)] == [1, 1, 1, 1]
        return was_prefetched

    until(run_round, "the worker prefetches", 120)


def test_prefetched_tasks_of_a_killed_worker_use_no_retry(node, start_worker):  # noqa: F811
    def run_round():
        worker = start_worker(TASKS, "--slots", "1")
        warm_up(node)
        killer, *others = submit(node, {"payload": {"action": "kill"}}, {}, {})
        assert worker.wait_for_exit() == -signal.SIGKILL
        worker.kill()
        node.request("DELETE", f"/api/tasks/{killer}")
        return node.task(others[0])["status"] == "processing" and others

    others = until(run_round, "the worker prefetches", 120)
    start_worker(TASKS)
    for task in map(node.wait_for_task, others):
        assert (task["status"], task["attempt"]) == ("completed", 1)


@pytest.mark.parametrize("value", ["101", "-1", "many", ""])
def test_an_invalid_header_is_rejected(nodes, value):
    request = {"worker": f"w{os.getpid()}", "task_types": ["unused"]}
    status, problem, _ = nodes.send("POST", "/api/leases", request, headers={"Content-Type": "application/json", "Apus-Prefetch": value})
    assert (status, problem["detail"]) == (400, "Apus-Prefetch: must be an integer from 0 to 100")
    assert nodes.send("POST", "/api/leases", request, headers={"Content-Type": "application/json", "Apus-Prefetch": "100"})[0] == 200


def test_a_restricted_token_prefetches_and_returns_only_tasks_of_its_queues(node):
    token = node.request("POST", "/api/tokens/mailer", {"scopes": ["work"], "queues": ["mail"]})["token"]

    def post(path, body):
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}", "Apus-Prefetch": "8"}
        with urllib.request.urlopen(urllib.request.Request(node.url + path, json.dumps(body).encode(), headers), timeout=30) as response:
            return json.load(response)

    try:
        request = {"worker": "mailer", "task_types": ["restricted"], "queues": ["mail"], "max": 1}
        post("/api/leases", request)
        first, _, last = (node.submit("restricted", queue=queue) for queue in ("mail", "default", "mail"))
        leases = post("/api/leases", request)["leases"]
        assert [(each["task"]["id"], each.get("prefetched")) for each in leases] == [(first, None), (last, True)]
        post("/api/leases/outcomes", [{"lease": leases[1]["lease"], "release": True}])
        assert node.task(last)["status"] == "pending"
    finally:
        node.request("DELETE", "/api/tokens/mailer")
        node.cancel_all()
