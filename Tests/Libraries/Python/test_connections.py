"""Connection pools of the clients, and the size limit of responses."""

import asyncio
import concurrent.futures
import gc
import os
import socket
import threading
import warnings
import weakref

import pytest
from faulty_servers import ACCEPTED, CLIENTS, Server, accepting, apus, start_at_first_node
from harness import until

pytestmark = pytest.mark.portable

both_clients = pytest.mark.parametrize("new_client", CLIENTS.values(), ids=CLIENTS)
POOL_SIZE = apus.transport.pool.MAX_IDLE_CONNECTIONS
Parser = apus.transport.http.ResponseParser


def respond_in_bursts(count):
    """Returns a connection handler that delays each first response until `count` connections have sent a request."""
    barrier = threading.Barrier(count, timeout=30)

    def serve(server, connection):
        server.read_request(connection)
        barrier.wait()
        connection.sendall(ACCEPTED)
        accepting(server, connection)

    return serve


def close_server_connections(server):
    for connection in server.connections:
        if connection.fileno() >= 0:
            connection.shutdown(socket.SHUT_RDWR)
    until(lambda: not server.open_connections, "the server has closed its connections")


def open_client_socket_count():
    return sum(sock.fileno() >= 0 for sock in apus.forks.fork_guard.sockets)


async def submit_concurrently(client, count):
    await asyncio.gather(*(client.submit("echo") for _ in range(count)))


def test_async_connections_that_the_server_closed_are_released():
    async def main(server):
        client, before = apus.AsyncClient(server.url), open_client_socket_count()
        for _ in range(3):
            await submit_concurrently(client, 10)
            await asyncio.to_thread(close_server_connections, server)
            await asyncio.to_thread(until, lambda: open_client_socket_count() <= before, "the client has closed its sockets", 5)

    with Server(respond_in_bursts(10)) as server:
        asyncio.run(main(server))


def test_the_async_pool_is_bounded_and_closes():
    async def main(server):
        async with apus.AsyncClient(server.url) as client:
            await submit_concurrently(client, POOL_SIZE + 1)
            await asyncio.to_thread(until, lambda: server.open_connections == POOL_SIZE, "the surplus is closed")
        until(lambda: not server.open_connections, "the pool is closed")

    with Server(respond_in_bursts(POOL_SIZE + 1)) as server:
        asyncio.run(main(server))


def test_the_blocking_pool_is_bounded_and_closes():
    with Server(respond_in_bursts(POOL_SIZE + 1)) as server, concurrent.futures.ThreadPoolExecutor(POOL_SIZE + 1) as threads:
        with apus.Client(server.url) as client:
            list(threads.map(client.submit, ["echo"] * (POOL_SIZE + 1)))
            until(lambda: server.open_connections == POOL_SIZE, "the surplus is closed")
        until(lambda: not server.open_connections, "the pool is closed")


def test_short_lived_threads_share_a_connection():
    with Server(accepting) as server, apus.Client(server.url) as client:
        for _ in range(5):
            (thread := threading.Thread(target=client.submit, args=["echo"])).start()
            thread.join()
        assert (len(server.requests), len(server.connections)) == (5, 1)


@pytest.mark.usefixtures("long_attempts")
def test_a_failover_closes_the_connections_to_the_previous_node():
    async def main(first, second):
        client = apus.AsyncClient(first.url, second.url)
        client._nodes.current = 0
        await submit_concurrently(client, 5)
        client._nodes.fail(0)
        await client.submit("echo")
        await asyncio.to_thread(until, lambda: not first.open_connections, "the connections to the first node are closed")

    with Server(respond_in_bursts(5)) as first, Server(accepting) as second:
        asyncio.run(main(first, second))


@both_clients
def test_an_expired_connection_is_not_reused(new_client, monkeypatch):
    with Server(accepting) as server, new_client(server.url) as client:
        client.submit("echo")
        monkeypatch.setattr(apus.transport.pool, "MAX_IDLE_SECONDS", 0)
        client.submit("echo")
        assert len(server.connections) == 2


@both_clients
@pytest.mark.parametrize("last_bytes", [b"", b"HTTP/1.1 408 Request Timeout\r\nConnection: close\r\n\r\n"])
@pytest.mark.usefixtures("long_attempts")
def test_a_connection_closed_while_idle_costs_no_retry(new_client, last_bytes):
    """`timeout=0` allows only one attempt."""
    with Server(accepting) as server, Server(accepting) as spare, new_client(server.url, spare.url, timeout=0) as client:
        start_at_first_node(client).submit("echo")
        server.connections[0].sendall(last_bytes)
        close_server_connections(server)
        assert client.submit("echo") == "1" and len(server.requests) == 2 and not spare.connections


def test_a_cancelled_request_closes_its_connection():
    def never_responding(server, connection):
        while server.read_request(connection):
            pass

    async def main(server):
        request = asyncio.ensure_future(apus.AsyncClient(server.url).submit("echo"))
        await asyncio.to_thread(until, lambda: server.requests, "the request has arrived")
        request.cancel()
        await asyncio.to_thread(until, lambda: not server.open_connections, "the connection is closed")

    with Server(never_responding) as server:
        asyncio.run(main(server))


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("is_orderly", [True, False])
def test_closed_loops_are_not_retained(is_orderly):
    with Server(accepting) as server:
        client, loops = apus.AsyncClient(server.url), weakref.WeakSet()
        for _ in range(5):
            loops.add(loop := asyncio.new_event_loop())
            loop.run_until_complete(client.submit("echo"))
            if is_orderly:
                loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()
        until(lambda: server.open_connections == (0 if is_orderly else 1), "the connections of closed loops are closed")
        gc.collect()
        assert set(loops) == {loop}
        del client
        gc.collect()


def test_a_dropped_client_closes_its_connections_without_a_warning():
    async def main(server):
        apus.Client(server.url).submit("echo")
        await apus.AsyncClient(server.url).submit("echo")
        await asyncio.to_thread(until, lambda: not server.open_connections, "the connections are closed")

    with Server(accepting) as server, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        asyncio.run(main(server))
    assert not caught


@both_clients
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_child_leaves_the_pool_of_its_parent_alone(new_client):
    with Server(accepting) as server, new_client(server.url, timeout=5) as client:
        client.submit("echo")
        if not (child := os.fork()):
            try:
                gc.collect()
                asyncio.run(client._operations.submit("echo"))
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        client.submit("echo")
        assert (len(server.requests), len(server.connections)) == (3, 2)


FRAMINGS = {
    "length": lambda size: b"Content-Length: %d\r\n\r\n%s" % (size, b"x" * size),
    "chunks": lambda size: b"Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n%x\r\n%s\r\n0\r\n\r\n" % (size - 1, b"x" * (size - 1)),
    "close": lambda size: b"\r\n" + b"x" * size,
}


@both_clients
@pytest.mark.parametrize("framing", FRAMINGS.values(), ids=FRAMINGS)
@pytest.mark.usefixtures("long_attempts")
def test_a_response_body_has_a_limit(new_client, framing, monkeypatch):
    def serve(server, connection):
        head, _ = server.read_request(connection)
        connection.sendall(b"HTTP/1.1 200 OK\r\n" + framing(int(head.split()[1].rpartition("/")[2])))

    monkeypatch.setattr(Parser, "BODY_BYTES", 200_000)
    with Server(serve) as server, new_client(server.url, timeout=0) as client:
        assert len(client.download("200000")) == 200_000
        with pytest.raises(apus.Unavailable, match="exceeds 200000 bytes"):
            client.download("200001")


def test_the_response_body_limit_is_256_mib():
    head = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n"
    assert Parser("GET").take(head % (256 << 20)) is None
    with pytest.raises(ConnectionError, match="exceeds"):
        Parser("GET").take(head % ((256 << 20) + 1))
