"""The parts that the proxy and the endpoint share."""

import asyncio
import contextlib
import re


async def read_message(reader):
    """Returns the head and the body of an HTTP request or response."""
    head = await reader.readuntil(b"\r\n\r\n")
    if header(head, "transfer-encoding") != "chunked":
        return head, await reader.readexactly(int(header(head, "content-length") or 0))
    body = b""
    while size := int(await reader.readuntil(b"\r\n"), 16):
        body += (await reader.readexactly(size + 2))[:-2]
    await reader.readexactly(2)
    return head, body


def write_message(writer, head, body):
    """Sends an uncompressed message in one piece, however `head` framed it."""
    head = re.sub(rb"(?im)^(content-length|transfer-encoding|accept-encoding):.*\n", b"", head)
    writer.write(head[:-2] + b"Content-Length: %d\r\n\r\n" % len(body) + body)


def header(head, name):
    match = re.search(rf"(?im)^{name}: *(.*)\r$", head.decode())
    return match and match[1]


class Server:
    """Calls `serve` for each connection, and closes the connection when that returns or is cancelled."""

    async def start(self):
        self._connections = set()
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    async def serve(self, reader, writer):
        raise NotImplementedError

    async def _accept(self, reader, writer):
        self._connections.add(asyncio.current_task())
        with contextlib.suppress(OSError, EOFError, asyncio.CancelledError), contextlib.closing(writer):
            await self.serve(reader, writer)
        self._connections.discard(asyncio.current_task())

    async def break_connections(self):
        connections = list(self._connections)
        for connection in connections:
            connection.cancel()
        await asyncio.gather(*connections, return_exceptions=True)

    async def close(self):
        self._server.close()
        await self.break_connections()
