"""Client timeouts. If a timeout is not enforced, its test hangs."""

import asyncio
import contextlib
import datetime
import math
import socket
import sqlite3
import threading

import pytest
from faulty_servers import CLIENTS, Server, accepting, apus, full_backlog, silent, trickling
from harness import free_port

pytestmark = pytest.mark.portable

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
        assert apus.Client().timeout == apus.AsyncClient().timeout == apus.operations.default_operations().timeout == 30
        monkeypatch.setenv("APUS_TIMEOUT", "0.2")
        assert apus.Client().timeout == apus.AsyncClient().timeout == apus.operations.default_operations().timeout == 0.2
        assert apus.Client(timeout=7).timeout == 7
        with pytest.raises(apus.Unavailable):
            unbounded.submit()


@pytest.mark.parametrize("value", [0, -1, math.nan, "2", True, lambda: 2, datetime.timedelta(seconds=-1)])
def test_a_bad_timeout_is_rejected_by_name(value, monkeypatch):
    monkeypatch.setenv("APUS_URL", f"http://127.0.0.1:{free_port()}")
    for use in (
        lambda: unbounded.with_options(submit_timeout=value),
        lambda: apus.Registry().task(submit_timeout=value)(print),
        lambda: apus.Workflow(submit_timeout=value),
        lambda: apus.submit_many([], submit_timeout=value),
        lambda: apus.Client().submit("echo", submit_timeout=value),
        lambda: apus.Workflow().add("echo", submit_timeout=value),
    ):
        with pytest.raises((TypeError, ValueError), match="submit_timeout must be"):
            use()
    if value in (0, -1, datetime.timedelta(seconds=-1)):
        assert apus.Client("127.0.0.1:1", timeout=value).timeout == 0
    else:
        with pytest.raises((TypeError, ValueError), match="^timeout must be"):
            apus.AsyncClient(timeout=value)


@pytest.mark.parametrize("text", ["0", "-1", "nan", "2s"])
def test_a_bad_variable_is_rejected_by_name(text, monkeypatch):
    monkeypatch.setenv("APUS_TIMEOUT", text)
    with pytest.raises(ValueError, match=f"APUS_TIMEOUT must be a positive number of seconds.*{text}"):
        apus.Client("127.0.0.1:1")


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
