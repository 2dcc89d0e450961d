"""The requests of a worker that stops, reloads or loses its node, as a scripted node sees them."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import json
import threading
import types

import pytest
from apus.worker.session import LeaseSession
from faulty_servers import Server, response, silent
from harness import until
from test_process_worker import start_worker  # noqa: F401

pytestmark = pytest.mark.second_tier

TASKS = """
    import apus, time

    @apus.task("job")
    def job():
        print("begun", flush=True)
        time.sleep(600)
    """
MAIN = """
    import sys
    apus.work(*sys.argv[1].split(), stop_seconds=float(sys.argv[2]), lease_seconds=9)
    """
#: How a node that runs Apus 1.3 rejects the field.
REJECTION = json.dumps({"status": 422, "detail": "1 error", "errors": [{"pointer": "/0/started", "detail": "is not a known field"}]}).encode()


def leased(lease, delivery):
    task = {"id": lease, "task_type": "job", "queue": "default", "payload": None, "attempt": 1, "token": "1.1.1", "timeout": 300}
    return {"lease": lease, "task": task | {"metadata": {}, "parents": []} | ({"delivery": delivery} if delivery else {})}


class ScriptedNode(Server):
    """Holds a poll for tasks until `ends_needed` requests have asked to end it, and then grants `leases`."""

    def __init__(self, leases, ends_needed=1, knows_started=True):
        self.leases, self.ends_needed, self.knows_started = leases, ends_needed, knows_started
        self.is_polled, self.may_respond = threading.Event(), threading.Event()
        self.ends, self.polls, self.outcomes = [], [], []
        super().__init__(ScriptedNode.serve_connection)

    def serve_connection(self, connection):
        while True:
            request = json.loads(self.read_request(connection)[1])
            outcomes = request if isinstance(request, list) else request.get("outcomes", [])
            if not self.knows_started and any("started" in outcome for outcome in outcomes):
                connection.sendall(b"HTTP/1.1 422 No\r\nContent-Length: %d\r\n\r\n%s" % (len(REJECTION), REJECTION))
                continue
            self.outcomes += outcomes
            leases = [] if isinstance(request, list) else self.handle_poll(request)
            connection.sendall(response({"leases": leases, "stop": [], "outcomes": [{"error": None} for _ in outcomes]}))

    def handle_poll(self, request):
        (self.polls if "holding" in request else self.ends).append(request)
        if len(self.ends) >= self.ends_needed:
            self.may_respond.set()
        if not request["wait"]:
            return []
        if self.is_polled.is_set():
            self.stopped.wait(0.1)
            return []
        self.is_polled.set()
        until(lambda: self.may_respond.is_set() or self.stopped.is_set(), "the worker ends its poll", 120)
        return self.leases


@pytest.fixture(params=["processes", "threads"])
def start(request, start_worker, run):
    def start(node):
        if request.param == "processes":
            worker = start_worker(TASKS, "--slots", "1", "--stop-seconds", "600", url=node.url)
        else:
            worker = run(TASKS + MAIN, "600", url=node.url)
        until(node.is_polled.is_set, "the worker polls")
        return worker

    return start


def test_a_stopping_worker_ends_its_poll_and_releases_the_tasks_of_the_response(start):
    with ScriptedNode([leased("once", "at_most_once"), leased("again", "at_least_once"), leased("old", None)], ends_needed=2) as node:
        worker = start(node)
        worker.process.terminate()
        assert worker.wait_for_exit() == 0 and "begun" not in worker.output, worker.output
        # The worker exits without the response to its last request, so the node may not have read that request yet.
        until(lambda: node.polls[-1]["max"] == 0 and len(node.outcomes) >= 3, "the node has read the worker's last requests")
    assert all((end["max"], end["wait"]) == (0, 0) for end in node.ends)
    assert node.outcomes == [
        {"lease": "once", "release": True, "started": False},
        {"lease": "again", "release": True},
        {"lease": "old", "release": True},
    ]
    assert not any(poll["holding"] for poll in node.polls) and node.polls[-1]["max"] == 0


def test_a_node_that_rejects_the_field_started_gets_plain_releases(start):
    with ScriptedNode([leased("first", "at_most_once"), leased("second", "at_most_once")], knows_started=False) as node:
        worker = start(node)
        worker.process.terminate()
        assert worker.wait_for_exit() == 0 and "ERROR" not in worker.output, worker.output
    assert node.outcomes == [{"lease": "first", "release": True}, {"lease": "second", "release": True}]


def test_a_poll_that_the_node_does_not_end_is_abandoned_before_the_deadline(start):
    with ScriptedNode([], ends_needed=10**6) as node:
        worker = start(node)
        worker.process.terminate()
        # The poll's own timeout is 30 s.
        assert worker.wait_for_exit(25) == 0 and node.ends, worker.output


def test_a_reload_does_not_abandon_a_poll(start_worker):
    with ScriptedNode([leased("once", "at_most_once")]) as node:
        worker = start_worker(TASKS, "--slots", "1", "--reload", url=node.url)
        until(node.is_polled.is_set, "the worker polls")
        with open(worker.directory / "tasks.py", "a") as file:
            file.write("\nVERSION = 2\n")
        worker.wait_for_output("begun")
        assert node.ends


def test_a_poll_with_leases_times_out_before_they_expire(run):
    """Otherwise a frozen node would cost the worker its leases."""
    with ScriptedNode([leased("held", "at_least_once")], ends_needed=0) as node:
        run(TASKS + MAIN, "600", url=node.url)
        poll = until(lambda: next((poll for poll in node.polls if poll["holding"]), None), "the worker lists its lease")
    assert poll["wait"] <= poll["lease_seconds"] / 3


def test_the_connection_to_a_node_stays_open_until_another_node_responds(run):
    """A node gives a worker only 5 s once that connection closes."""
    with ScriptedNode([]) as first, Server(silent) as second:
        program = run(
            """
            import asyncio, json, sys
            from apus.transport.link import Link
            from apus.transport.nodes import NodeList

            async def main():
                link = Link(NodeList(sys.argv[1].split()))
                for link.nodes.current in (0, 1):
                    await link.post("/api/leases/outcomes", b"[]", 600, json.loads)

            asyncio.run(main())
            """,
            url=f"{first.url} {second.url}",
        )
        until(lambda: second.connections and second.connections[0].recv(1), lambda: f"the second request arrives:\n{program.output}")
        assert not first.stopped.wait(0.5) and first.open_connections == 1


@pytest.mark.parametrize("lease_seconds", [9, 15, 29, 30, 600])
@pytest.mark.parametrize(("capacity", "outcomes"), [(0, []), (0, ["outcome"]), (1, []), (1, ["outcome"])])
def test_every_poll_with_leases_leaves_a_third_of_the_lease_for_another_node(lease_seconds, capacity, outcomes):
    session = types.SimpleNamespace(last_response_at=1, is_draining=False, config=types.SimpleNamespace(lease_seconds=lease_seconds))
    wait, timeout = LeaseSession._request_times(session, capacity, ["held"], outcomes)
    assert wait < timeout <= lease_seconds * 2 / 3 + 1e-9
