"""When a client fails over to the next node, and when it must not."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import json
import signal

import pytest
from faulty_servers import ACCEPTED, CLIENTS, Server, accepting, apus, response, silent, start_at_first_node
from harness import until
from test_timeouts import broken_url, unbounded  # noqa: F401

pytestmark = pytest.mark.second_tier

both_clients = pytest.mark.parametrize("new_client", CLIENTS.values(), ids=CLIENTS)


def submissions(*servers):
    return [body for server in servers for head, body in server.requests if head.startswith("POST")]


@both_clients
def test_submit_fails_over_within_its_timeout(new_client, broken_url):
    with Server(accepting) as healthy, new_client(broken_url, healthy.url, timeout=8) as client:
        assert start_at_first_node(client).submit("echo") == "1"


@both_clients
def test_a_client_adapts_to_slow_nodes_and_then_sends_each_request_once(new_client):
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
def test_a_node_that_passes_the_liveness_probe_gets_more_time_once(new_client, held_seconds, tries, monkeypatch):
    monkeypatch.setattr("apus.transport.timeouts._PROBE_SECONDS", 10)

    def holding(server, connection):
        if server.read_request(connection)[0].startswith("GET /livez ") or not server.stopped.wait(held_seconds):
            connection.sendall(ACCEPTED)

    with Server(holding) as busy, Server(accepting) as spare, new_client(busy.url, spare.url) as client:
        assert start_at_first_node(client).submit("echo") == "1" and len(submissions(busy, spare)) == tries


@both_clients
def test_a_response_that_keeps_arriving_is_not_cut_off(new_client):
    def slow_network(server, connection):
        server.read_request(connection)
        data = response({"status": "completed", "result": "x" * 500_000})
        for start in range(0, len(data), 20_000):
            connection.sendall(data[start : start + 20_000])
            server.stopped.wait(0.2)

    with Server(slow_network) as server, Server(silent) as spare, new_client(server.url, spare.url) as client:
        # Far longer than a pause in the response, and shorter than the 5 s that the whole response takes.
        client._operations._nodes.failover_seconds = 3
        assert len(start_at_first_node(client).task("1")["result"]) == 500_000 and not spare.connections


@both_clients
@pytest.mark.parametrize("send", [lambda client: client.submit("echo", idempotency_key=None), lambda client: client.call("POST", "/api/topics/a")])
def test_a_non_idempotent_request_does_not_fail_over(new_client, send):
    with Server(silent) as quiet, Server(accepting) as healthy, new_client(quiet.url, healthy.url, timeout=0.8) as client:
        with pytest.raises(apus.Unavailable):
            send(start_at_first_node(client))
        assert not healthy.connections
        client._operations.timeout = 30
        send(client)
        until(lambda: quiet.connections, "the silent node has accepted the first connection")
        assert len(quiet.connections) == 1


@both_clients
def test_the_next_request_does_not_start_at_a_silent_node(new_client, monkeypatch):
    def overloaded_once(server, connection):
        server.read_request(connection)
        connection.sendall(ACCEPTED if len(server.requests) > 1 else b"HTTP/1.1 503 \r\nContent-Length: 0\r\n\r\n")

    with Server(silent) as quiet, Server(overloaded_once) as other, new_client(quiet.url, other.url, timeout=0) as client:
        start_at_first_node(client)
        with pytest.raises(apus.Unavailable, match="timed out"):
            client.submit("echo")
        # The remaining requests must not time out.
        client._operations._nodes.failover_seconds = 10
        monkeypatch.setattr("apus.transport.nodes._SINGLE_ATTEMPT_SECONDS", 30)
        with pytest.raises(apus.Unavailable, match="status 503"):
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
def test_a_wait_fails_over_and_outlasts_the_timeout_of_the_client(new_client, node):
    task = node.submit("sleep", {"seconds": 3})
    with Server(silent) as quiet, new_client(quiet.url, node.url, timeout=1.5) as client:
        start_at_first_node(client).result(task)
    assert node.task(task)["status"] == "completed" and quiet.connections


def test_a_stopped_node_causes_no_duplicate_when_it_resumes(nodes):
    stopped = nodes.processes[nodes.names[0]]
    stopped.send_signal(signal.SIGSTOP)
    try:
        with apus.Client(*nodes.urls) as client:
            ids = {start_at_first_node(client).submit("noop", queue="failover")}
        with CLIENTS["async"](*nodes.urls) as client:
            call = apus.Call(apus.Definition("noop", print), None, {"queue": "failover"})
            ids |= {task.id for task in start_at_first_node(client).submit_many([call] * 20)}
    finally:
        stopped.send_signal(signal.SIGCONT)
    nodes.wait_until_healthy()
    assert len(ids) == 21 and {task["id"] for task in nodes.call("GET", "/api/tasks?queue=failover")["tasks"]} == ids
