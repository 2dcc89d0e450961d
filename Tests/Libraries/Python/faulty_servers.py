"""Loopback servers that misbehave in ways that a real node cannot be made to, and a wrapper that runs a test against both clients."""

import asyncio
import contextlib
import json
import socket
import socketserver
import threading

import apus


class Server(socketserver.ThreadingTCPServer):
    """Calls `serve(server, connection)` in a thread for each connection."""

    daemon_threads = True
    request_queue_size = 256

    def __init__(self, serve, scheme="http"):
        super().__init__(("127.0.0.1", 0), None)
        self.serve = serve
        self.url = f"{scheme}://127.0.0.1:{self.server_address[1]}"
        self.connections = []
        self.requests = []
        self.stopped = threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def finish_request(self, connection, _):
        self.connections.append(connection)
        with contextlib.suppress(OSError, EOFError):
            self.serve(self, connection)

    @property
    def open_connections(self):
        return sum(connection.fileno() >= 0 for connection in self.connections)

    def read_request(self, connection):
        """Records and returns the head and the body. Raises `EOFError` once the client has closed the connection."""
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            if not (byte := connection.recv(1)):
                raise EOFError
            head += byte
        length = int(head.partition(b"Content-Length: ")[2].partition(b"\r")[0] or 0)
        self.requests.append((head.decode(), connection.recv(length, socket.MSG_WAITALL) if length else b""))
        return self.requests[-1]

    def __exit__(self, *_):
        self.stopped.set()
        self.shutdown()
        self.server_close()


def response(document):
    body = json.dumps(document).encode()
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)


ACCEPTED = response({"id": "1"})


def accepting(server, connection):
    while server.read_request(connection):
        connection.sendall(ACCEPTED)


def silent(server, connection):
    server.stopped.wait()


def trickling(server, connection):
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n")
    while not server.stopped.wait(0.02):
        connection.sendall(b" ")


@contextlib.contextmanager
def full_backlog():
    """Yields the URL of a port at which `connect` hangs."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener, socket.create_connection(listener.getsockname()):
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


class BlockingAsyncClient:
    """An `AsyncClient` with the interface of `Client`. Its event loop runs only during a call."""

    def __init__(self, *nodes, **options):
        self._operations = apus.AsyncClient(*nodes, **options)
        self.loop = asyncio.new_event_loop()

    def __getattr__(self, name):
        return lambda *args, **kwargs: self.loop.run_until_complete(getattr(self._operations, name)(*args, **kwargs))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.aclose()
        self.loop.run_until_complete(self.loop.shutdown_asyncgens())
        self.loop.close()


def start_at_first_node(client):
    """Makes the client try its first node first. By default it starts at a random node."""
    client._operations._nodes.current = 0
    return client


CLIENTS = {"blocking": apus.Client, "async": BlockingAsyncClient}
