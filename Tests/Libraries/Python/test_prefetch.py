"""A worker whose tasks are quick leases more than it has slots, and no task suffers from that."""

import asyncio
import json
import math
import os
import signal
import time
import unittest.mock
import urllib.request

import pytest
from apus.transport.nodes import NodeList
from apus.worker import frames
from apus.worker.attempt import Attempt
from apus.worker.isolation import RunLimit
from apus.worker.outcomes import Outcome
from apus.worker.prefetch import HOLD_SECONDS, PrefetchWindow
from apus.worker.process_sessions import SyncSession
from apus.worker.processes import Process
from apus.worker.session import SessionConfig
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
        if action.startswith("release") and not os.path.exists(action):
            open(action, "w").close()
            raise apus.Stopped("shutdown")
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


def test_a_prefetched_task_that_starts_and_is_released_gets_the_next_attempt_number(node, start_worker):  # noqa: F811
    start_worker(TASKS, "--slots", "1")
    for round in range(3):
        warm_up(node)
        ids = submit(node, *[{"payload": {"action": f"release-{round}-{index}"}} for index in range(10)])
        assert [node.wait_for_task(id)["result"] for id in ids] == [2] * 10


SHORT_TASKS = """
    import asyncio, os, time
    import apus

    def record(start):
        with open("runs", "a") as runs:
            runs.write(f"{start} {time.monotonic()}\\n")
        return apus.current.attempt

    def plain() -> int:
        start = time.monotonic()
        time.sleep(0.02)
        return record(start)

    async def awaiting() -> int:
        start = time.monotonic()
        await asyncio.sleep(0.02)
        return record(start)
"""


@pytest.mark.parametrize("definition", ['("short")(plain)', '("short", runs="thread")(plain)', '("short")(awaiting)'])
def test_a_backlog_of_short_tasks_is_prefetched_within_the_slots(node, start_worker, definition):  # noqa: F811
    worker = start_worker(f"{SHORT_TASKS}\n    apus.task{definition}\n", "--slots", "2", "--async-slots", "2")
    node.wait_for_task(node.submit("short", {}))

    def run_round():
        most_held = 0
        for id in submit(node, *[{"task_type": "short"}] * 40):
            assert node.wait_for_task(id)["result"] == 1
            most_held = max(most_held, len(node.request("GET", "/api/tasks?status=processing&task_type=short")["tasks"]))
        return most_held > 4

    until(run_round, "the worker holds more than twice its slots", 120)
    runs = [tuple(map(float, line.split())) for line in (worker.directory / "runs").read_text().splitlines()]
    assert max(sum(start <= at < end for start, end in runs) for at, _ in runs) == 2


def session_with_two_processes(seconds):
    """Its processes are never started, and it expects each task to take `seconds`."""
    session = SyncSession(SessionConfig("w", ["job"], [], 2, 30, "app", None), NodeList(["http://127.0.0.1:1"]), RunLimit(), None, print)
    session.prefetch.durations["job"] = session.prefetch.slowest = seconds
    session.processes = {Process(session.role, None, session) for _ in range(2)}
    session.available = list(session.processes)
    return session


def close_processes(session):
    for process in session.processes:
        process.close_child_descriptors()
        process.claims.close()
        process.channel.socket.close()


@pytest.mark.parametrize(("seconds", "is_shared"), [(0.01, True), (0.001, False)])
def test_an_idle_process_takes_over_part_of_a_batch_unless_the_tasks_are_very_short(seconds, is_shared):
    """The test plays the part of the child processes, and never yields to the event loop, so no timer rebalances the batch."""

    async def run():
        session = session_with_two_processes(seconds)
        for number in range(16):
            task = {"id": f"{number}", "task_type": "job", "priority": 5}
            session._accept(Attempt(f"{number}", task, math.inf, is_prefetched=True))
        session.dispatch()
        slow = session.attempts["0"].executor
        (fast,) = session.processes - {slow}
        first_batch = session.attempts_of(slow)
        assert len(first_batch) > 2
        while batch := session.attempts_of(fast):
            fast.claims.take(len(batch))
            session.handle_outcomes(fast, frames.OUTCOMES, [(Outcome.returned(each.lease, 1), seconds) for each in batch])
        assert list(session.attempts.values()) == (first_batch[:1] if is_shared else first_batch)
        close_processes(session)

    asyncio.run(run())


@pytest.mark.parametrize(("seconds", "is_delayed"), [(0.01, False), (0.0001, True)])
def test_a_worker_with_a_free_slot_delays_its_next_request_only_for_very_short_tasks(seconds, is_delayed):
    async def run():
        session = session_with_two_processes(seconds)
        session._accept(Attempt("lease", {"id": "1", "task_type": "job", "priority": 5}, math.inf))
        session.dispatch()
        session.pacer.sleep = unittest.mock.AsyncMock()
        await session.pacer.wait_for_next_request()
        assert session.pacer.sleep.called == is_delayed
        close_processes(session)

    asyncio.run(run())


@pytest.mark.parametrize("is_prefetched", [True, False])
def test_the_time_that_a_prefetched_task_may_wait_does_not_count_toward_its_timeout(is_prefetched):
    async def run():
        session = session_with_two_processes(0.01)
        session.last_response_at = time.monotonic() - 10
        task = {"id": "1", "task_type": "job", "priority": 5, "timeout": 2}
        session._receive_leases([{"lease": "lease", "task": task, "prefetched": is_prefetched}])
        assert session.attempts["lease"].deadline - session.last_response_at == pytest.approx(2 + HOLD_SECONDS * is_prefetched)
        close_processes(session)

    asyncio.run(run())


def respond(window, count, *, free, has_delivery=True, seconds=0.01):
    """Returns the prefetch of a request, to which a node with `count` ready tasks responds."""
    prefetch = window.next_size()
    task = {"delivery": "at_least_once"} if has_delivery else {}
    leases = [{"task": task, "prefetched": index >= free} for index in range(min(count, free + prefetch))]
    window.record_response(leases, free=free, prefetch=prefetch, seconds=seconds)
    return prefetch


def window_for(seconds):
    window = PrefetchWindow(slots=4)
    window.durations["job"] = seconds / 0.8
    window.record_run("job", seconds)
    return window


@pytest.mark.parametrize(("seconds", "sizes"), [(0.0099, [0, 4, 16, 40, 40, 40]), (0.00001, [100] * 6), (0.12, [0, 3, 3, 3, 3, 3]), (0.13, [0] * 6)])
def test_the_window_grows_with_a_backlog_and_closes_without_one(seconds, sizes):
    window = window_for(seconds)
    assert [respond(window, 1000, free=4) for _ in sizes] == sizes
    respond(window, 0, free=4)
    assert window.next_size() == sizes[0]


@pytest.mark.parametrize("has_delivery", [True, False])
def test_only_a_node_that_knows_unstarted_leases_is_asked_ahead(has_delivery):
    window = window_for(0.01)
    for _ in range(6):
        respond(window, 1000, free=4, has_delivery=has_delivery)
    assert bool(window.low_water_mark) == has_delivery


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
