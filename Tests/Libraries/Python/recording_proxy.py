"""A proxy in front of a real node, which records the requests of a worker."""

import collections.abc
import contextlib
import re
import socket
import threading
import urllib.parse

from faulty_servers import Server


def recording_proxy(url: str, rewrite: collections.abc.Callable[[bytes], bytes] = bytes) -> Server:
    """Its `requests` has each head and body as the worker sent them. `rewrite` changes request bodies, but not their length."""

    def forward_responses(node: socket.socket, worker: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := node.recv(65536):
                worker.sendall(data)
            worker.shutdown(socket.SHUT_RDWR)

    def serve(server: Server, worker: socket.socket) -> None:
        with socket.create_connection(("127.0.0.1", urllib.parse.urlsplit(url).port)) as node, worker.makefile("rb") as reader:
            threading.Thread(target=forward_responses, args=(node, worker), daemon=True).start()
            try:
                head = b""
                for line in reader:
                    head += line
                    if line == b"\r\n":
                        length = re.search(rb"(?im)^content-length: (\d+)", head)
                        body = reader.read(int(length[1]) if length else 0)
                        server.requests.append((head.decode(), body))
                        node.sendall(head + rewrite(body))
                        head = b""
            finally:
                node.shutdown(socket.SHUT_RDWR)

    return Server(serve)
