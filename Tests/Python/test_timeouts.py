"""Client timeouts and failover. A bound that does not hold makes a test hang, or leaves no time for the failover that it expects."""

import asyncio
import contextlib
import datetime
import json
import math
import signal
import socket
import sqlite3
import threading

import pytest
from conftest import free_port
from faulty_servers import ACCEPTED, CLIENTS, Server, accepting, apus, full_backlog, response, silent, start_at_first_node, trickling

both_clients = pytest.mark.parametrize("new_client", CLIENTS.values(), ids=CLIENTS)
registry = apus.Registry()


@registry.task(submit_timeout=0.2, schedule=apus.every(3600))
def bounded(text: str = "") -> None:
    pass


@registry.task
def unbounded(text: str = "") -> None:
    pass


def workflow(call, **options):
    flow = apus.Workflow(**options)
    flow.add(call)
    return flow


def submissions(*servers):
    return [body for server in servers for head, body in server.requests if head.startswith("POST")]


@pytest.fixture(params=["silent", "trickling", "tls handshake", "full backlog", "refusing"])
def broken_url(request):
    with contextlib.ExitStack() as stack:
        if request.param == "refusing":
            yield f"http://127.0.0.1:{free_port()}"
        elif request.param == "full backlog":
            yield stack.enter_context(full_backlog())
        else:
            scheme = "https" if request.param == "tls handshake" else "http"
            yield stack.enter_context(Server(trickling if request.param == "trickling" else silent, scheme)).url


@both_clients
def test_submit_timeout_is_a_deadline(new_client, broken_url):
    with new_client(broken_url, timeout=math.inf) as client, pytest.raises(apus.Unavailable, match=broken_url.partition("//")[2]):
        client.submit("echo", submit_timeout=0.2)


@both_clients
def test_submit_fails_over_within_its_timeout(new_client, broken_url):
    with Server(accepting) as healthy, new_client(broken_url, healthy.url, timeout=8) as client:
        assert start_at_first_node(client).submit("echo") == "1"


@both_clients
def test_a_stalled_dns_lookup_does_not_outlast_the_timeout(new_client, monkeypatch):
    real, released = socket.getaddrinfo, threading.Event()

    def stalling(host, port, family=0, type=0, proto=0, flags=0):
        if not flags & socket.AI_NUMERICHOST:
            released.wait()
        return real(host, port, family, type, proto, flags)

    monkeypatch.setattr(socket, "getaddrinfo", stalling)
    with Server(accepting) as server, new_client(server.url.replace("127.0.0.1", "localhost")) as client:
        try:
            with pytest.raises(apus.Unavailable, match="timed out"):
                client.submit("echo", submit_timeout=0.2)
        finally:
            released.set()
        assert client.submit("echo") == "1"


SUBMISSIONS = {
    "decorator": bounded.submit,
    "with_options": lambda: unbounded.with_options(submit_timeout=datetime.timedelta(seconds=0.2)).submit(),
    "asubmit": lambda: asyncio.run(bounded.asubmit()),
    "calls of submit_many": lambda: apus.submit_many([unbounded.call(), bounded.call()]),
    "submit_many": lambda: apus.submit_many([unbounded.call()], submit_timeout=0.2),
    "body beyond the socket buffers": lambda: apus.submit_many([bounded.call("x" * 900_000)] * 4),
    "workflow": lambda: workflow(unbounded.call(), submit_timeout=0.2).submit(),
    "calls of a workflow": lambda: asyncio.run(workflow(bounded.call()).asubmit()),
}


@pytest.mark.parametrize("submit", SUBMISSIONS.values(), ids=SUBMISSIONS)
def test_every_typed_submission_has_a_timeout(submit, monkeypatch):
    with Server(silent) as server:
        monkeypatch.setenv("APUS_URL", server.url)
        monkeypatch.setenv("APUS_TIMEOUT", "inf")
        with pytest.raises(apus.Unavailable, match="timed out"):
            submit()


def test_submit_timeout_never_reaches_a_node(node, monkeypatch):
    """A node rejects unknown fields."""
    from apus import declare

    monkeypatch.setenv("APUS_URL", node.url)
    relaxed = bounded.with_options(submit_timeout=30, metadata={"submit_timeout": "kept"})
    flow = apus.Workflow(submit_timeout=30, always=bounded.call())
    flow.add(relaxed.call(), undo=bounded, submit_timeout=30)
    with apus.Client() as client, contextlib.closing(sqlite3.connect(":memory:")) as database:
        ids = [relaxed.submit().id, apus.submit_many([relaxed.call()])[0].id, flow.submit().id, client.submit("bounded", submit_timeout=30)]
        node.submitted += ids
        assert client.task(ids[0])["metadata"] == {"submit_timeout": "kept"}
        node.cancel_all()
        apus.create_outbox(cursor := database.cursor())
        bounded.submit_in(cursor)
        client.submit_in(cursor, "bounded", submit_timeout=1)
        rows = [task for (task,) in cursor.execute("SELECT task FROM apus_outbox")]
    assert len(rows) == 2 and "submit_timeout" not in f"{rows} {declare.read(registry)}"


def test_the_environment_sets_the_timeout_of_all_clients(monkeypatch):
    with Server(silent) as server:
        monkeypatch.setenv("APUS_URL", server.url)
        assert apus.Client().timeout == apus.AsyncClient().timeout == apus.client.default_client().timeout == 30
        monkeypatch.setenv("APUS_TIMEOUT", "0.2")
        assert apus.Client().timeout == apus.AsyncClient().timeout == apus.client.default_client().timeout == 0.2
        assert apus.Client(timeout=7).timeout == 7
        with pytest.raises(apus.Unavailable):
            unbounded.submit()


@pytest.mark.parametrize("value", [0, -1, math.nan, "2", True, lambda: 2, datetime.timedelta(seconds=-1)])
def test_a_bad_timeout_is_rejected_by_name(value, monkeypatch):
    monkeypatch.setenv("APUS_URL", f"http://127.0.0.1:{free_port()}")
    for use in (
        lambda: unbounded.with_options(submit_timeout=value), lambda: apus.Registry().task(submit_timeout=value)(print),
        lambda: apus.Workflow(submit_timeout=value), lambda: apus.submit_many([], submit_timeout=value),
        lambda: apus.Client().submit("echo", submit_timeout=value), lambda: apus.Workflow().add("echo", submit_timeout=value),
    ):
        with pytest.raises((TypeError, ValueError), match="submit_timeout must be"):
            use()
    if value != 0:
        with pytest.raises((TypeError, ValueError), match="^timeout must be"):
            apus.AsyncClient(timeout=value)


@pytest.mark.parametrize("text", ["0", "-1", "nan", "2s"])
def test_a_bad_variable_is_rejected_by_name(text, monkeypatch):
    monkeypatch.setenv("APUS_TIMEOUT", text)
    with pytest.raises(ValueError, match=f"APUS_TIMEOUT must be a positive number of seconds.*{text}"):
        apus.Client("127.0.0.1:1")


@both_clients
def test_a_slow_cluster_succeeds_and_then_gets_each_request_once(new_client):
    def slow(server, connection):
        while server.read_request(connection) and not server.stopped.wait(0.9):
            connection.sendall(ACCEPTED)

    with Server(slow) as one, Server(slow) as other, new_client(one.url, other.url) as client:
        assert client.submit("echo") == "1"
        bodies = submissions(one, other)
        assert len(bodies) > 1 and len(set(bodies)) == 1
        client.submit("echo")
        assert len(submissions(one, other)) == len(bodies) + 1


@both_clients
@pytest.mark.parametrize("held_seconds, tries", [(0.8, 1), (None, 2)])
def test_a_node_that_passes_the_liveness_probe_gets_more_time_once(new_client, held_seconds, tries):
    def holding(server, connection):
        if server.read_request(connection)[0].startswith("GET /livez ") or not server.stopped.wait(held_seconds):
            connection.sendall(ACCEPTED)

    with Server(holding) as busy, Server(accepting) as spare, new_client(busy.url, spare.url, timeout=8) as client:
        assert start_at_first_node(client).submit("echo") == "1" and len(submissions(busy, spare)) == tries


@both_clients
def test_a_response_that_keeps_arriving_is_not_cut_off(new_client):
    def slow_network(server, connection):
        server.read_request(connection)
        data = response({"status": "completed", "result": "x" * 500_000})
        for start in range(0, len(data), 20_000):
            connection.sendall(data[start:start + 20_000])
            server.stopped.wait(0.04)

    with Server(slow_network) as server, Server(silent) as spare, new_client(server.url, spare.url) as client:
        assert len(start_at_first_node(client).task("1")["result"]) == 500_000 and not spare.connections


@both_clients
@pytest.mark.parametrize("send", [lambda client: client.submit("echo", idempotency_key=None), lambda client: client.call("POST", "/api/topics/a")])
def test_a_request_that_could_take_effect_twice_stays_with_its_node(new_client, send):
    with Server(silent) as quiet, Server(accepting) as healthy, new_client(quiet.url, healthy.url, timeout=0.8) as client:
        with pytest.raises(apus.Unavailable):
            send(start_at_first_node(client))
        assert not healthy.connections
        send(client)
        assert len(quiet.connections) == 1


@both_clients
def test_the_next_request_does_not_start_at_a_silent_node(new_client):
    def overloaded_once(server, connection):
        server.read_request(connection)
        connection.sendall(ACCEPTED if len(server.requests) > 1 else b"HTTP/1.1 503 \r\nContent-Length: 0\r\n\r\n")

    with Server(silent) as quiet, Server(overloaded_once) as other, new_client(quiet.url, other.url, timeout=0) as client:
        start_at_first_node(client)
        for reason in ("timed out", "status 503"):
            with pytest.raises(apus.Unavailable, match=reason):
                client.submit("echo")
        assert client.submit("echo") == "1"


@both_clients
def test_a_batch_retries_a_key_that_an_abandoned_request_still_holds(new_client):
    def pending_once(server, connection):
        pending = {"error": {"status": 409, "type": "/docs#key-pending"}}
        while server.read_request(connection):
            connection.sendall(response({"results": [{"id": "1"}, pending] if len(server.requests) == 1 else [{"id": "2"}]}))

    with Server(pending_once) as server, new_client(server.url) as client:
        assert [task.id for task in client.submit_many([unbounded.call("a"), unbounded.call("b")])] == ["1", "2"]
    first, second = (json.loads(body) for _, body in server.requests)
    assert second == first[1:]


@both_clients
def test_a_wait_keeps_its_own_timeout(new_client):
    with Server(silent) as server, new_client(server.url, timeout=math.inf) as client, pytest.raises(TimeoutError) as raised:
        client.result("1", timeout=0.2)
    assert isinstance(raised.value, apus.Unavailable)


def test_a_wait_for_a_workflow_keeps_its_own_timeout(monkeypatch):
    with Server(silent) as server:
        monkeypatch.setenv("APUS_URL", server.url)
        monkeypatch.setenv("APUS_TIMEOUT", "inf")
        with pytest.raises(TimeoutError):
            apus.WorkflowHandle("1").wait(0.2)


@both_clients
def test_a_wait_fails_over_and_outlasts_the_timeout_of_the_client(new_client, node):
    task = node.submit("sleep", {"seconds": 3})
    with Server(silent) as quiet, new_client(quiet.url, node.url, timeout=1.5) as client:
        start_at_first_node(client).result(task)
    assert node.task(task)["status"] == "completed" and quiet.connections


def test_a_stopped_node_causes_no_duplicate_when_it_resumes(trio):
    stopped = trio.processes[trio.names[0]]
    stopped.send_signal(signal.SIGSTOP)
    try:
        with apus.Client(*trio.urls) as client:
            ids = {start_at_first_node(client).submit("noop", queue="failover")}
        with CLIENTS["async"](*trio.urls) as client:
            call = apus.Call(apus.Definition("noop", print), None, {"queue": "failover"})
            ids |= {task.id for task in start_at_first_node(client).submit_many([call] * 20)}
    finally:
        stopped.send_signal(signal.SIGCONT)
    trio.settle()
    assert len(ids) == 21 and {task["id"] for task in trio.call("GET", "/api/tasks?queue=failover")["tasks"]} == ids
