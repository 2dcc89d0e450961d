"""A web application that receives tasks as an endpoint."""

import asyncio
import json

from .servers import Server, header, read_message
from .trial import record_start


class Endpoint(Server):
    """Records each start, and responds once `gate` is set. With `accepts`, it responds with 202 until then."""

    def __init__(self, accepts):
        self.accepts = accepts
        self.gate = asyncio.Event()
        self.accepted_leases = []

    async def serve(self, reader, writer):
        head, body = await read_message(reader)
        record_start(json.loads(body))
        if self.accepts and not self.gate.is_set():
            writer.write(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            # The node closes the connection when it has read the response.
            await reader.read()
            self.accepted_leases.append(header(head, "apus-lease"))
        else:
            await self.gate.wait()
            writer.write(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
