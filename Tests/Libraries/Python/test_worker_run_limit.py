"""How the lease sessions of one worker obey `max_running`, as a scripted node sees it. The conformance suite has the real crashes."""

import collections.abc
import json
import threading
import time
import typing

import apus
import pytest
from faulty_servers import Server, response
from harness import until
from test_worker_shutdown_requests import leased

pytestmark = pytest.mark.portable

LOST = response({"status": 409, "detail": "the lease is no longer valid"}).replace(b"200 OK", b"409 Conflict")


class IsolatingNode(Server):
    """Grants the leases in `ready` whatever a request's `max` is, and records in `events` what happens to each."""

    def __init__(self) -> None:
        self.ready: list[dict[str, typing.Any]] = []
        self.events: list[str] = []
        #: The `max` of each session's latest request, by its task type.
        self.requested: dict[str, int] = {}
        self.lost: set[str] = set()
        super().__init__(IsolatingNode.serve_connection)

    def grant(self, *leases: tuple[str, str, int | None]) -> None:
        documents = [(leased(lease, "at_least_once"), task_type, limit) for lease, task_type, limit in leases]
        self.ready += [
            each | {"task": each["task"] | {"task_type": task_type, "payload": each["lease"]}} | ({"max_running": limit} if limit else {})
            for each, task_type, limit in documents
        ]

    def wait_for(self, event: str) -> None:
        until(lambda: event in self.events, lambda: f"{event!r} in {self.events}")

    def serve_connection(self, connection: typing.Any) -> None:
        while True:
            head, body = self.read_request(connection)
            path, request = head.split()[1].split("/"), json.loads(body)
            if path[-1] == "extend":
                self.events.append(f"extend {path[-2]}")
                connection.sendall(LOST if path[-2] in self.lost else response({}))
                continue
            outcomes = request if isinstance(request, list) else request.get("outcomes", [])
            if outcomes:
                # Lets a worker that does not wait for the acknowledgment get ahead.
                time.sleep(0.03)
            self.events += [f"{list(outcome)[1]} {outcome['lease']}" for outcome in outcomes]
            leases = self.handle_poll(head, request) if "holding" in request else []
            connection.sendall(response({"leases": leases, "stop": [], "outcomes": [{"error": None} for _ in outcomes]}))

    def handle_poll(self, head: str, request: dict[str, typing.Any]) -> list[dict[str, typing.Any]]:
        unstarted = int(head.partition("Apus-Unstarted: ")[2].partition("\r")[0] or 0)
        self.events += [event for lease in request["holding"][:unstarted] if (event := f"unstarted {lease}") not in self.events]
        (task_type,) = request["task_types"]
        self.requested[task_type] = request["max"]
        time.sleep(min(request["wait"], 0.02))
        leases = [each for each in self.ready if each["task"]["task_type"] == task_type]
        for each in leases:
            self.ready.remove(each)
        return leases


@pytest.fixture
def gate() -> threading.Event:
    """The task `slow` runs until it is set."""
    return threading.Event()


@pytest.fixture
def scripted(gate: threading.Event) -> collections.abc.Iterator[IsolatingNode]:
    def run(names: list[str]) -> None:
        node.events.append(f"start {' '.join(names)}")
        if names == ["slow"]:
            gate.wait(30)

    with IsolatingNode() as node:
        worker = apus.Worker(node.url, stop_seconds=0)
        worker.task("single")(lambda name: run([name]))
        worker.task("chunk", chunk=5, within=600)(run)
        with worker.running():
            yield node
            gate.set()


def test_tasks_that_must_run_alone_are_reported_as_unstarted_and_then_take_turns(scripted: IsolatingNode) -> None:
    scripted.grant(("ordinary", "single", None), ("a", "single", 1), ("b", "single", 1))
    scripted.wait_for("result b")
    assert scripted.events[3:] == ["extend a", "start a", "result a", "extend b", "start b", "result b"]
    assert set(scripted.events[:3]) == {"release ordinary", "unstarted a", "unstarted b"}
    until(lambda: scripted.requested == {"single": 4, "chunk": 5}, "the worker requests tasks again")


def test_the_limit_covers_all_sessions_and_each_task_of_a_chunk(scripted: IsolatingNode, gate: threading.Event) -> None:
    scripted.grant(("slow", "single", None))
    scripted.wait_for("start slow")
    scripted.grant(*[(name, "chunk", 3) for name in "abc"], ("alone", "chunk", 1))
    scripted.wait_for("unstarted alone")
    until(lambda: scripted.requested == {"single": 0, "chunk": 0}, "the worker requests no tasks")
    gate.set()
    scripted.wait_for("result c")
    runs = [event for event in scripted.events if event.startswith(("start", "result"))]
    assert runs[:5] == ["start slow", "result slow", "start alone", "result alone", "start a b c"]


def test_a_task_whose_lease_cannot_be_extended_does_not_start(scripted: IsolatingNode) -> None:
    scripted.lost.add("a")
    scripted.grant(("a", "single", 1), ("b", "single", 1))
    scripted.wait_for("result b")
    assert "start a" not in scripted.events
