"""Background load for one node: clients that long-poll a task, clients that send and read slowly, and idle connections."""

import asyncio
import json
import time


class BackgroundClients:
    """Keeps its clients connected until the polled task finishes. Slow and idle clients reconnect until then."""

    def __init__(self, port: int, task: str) -> None:
        self.port = port
        self.task = task
        self.result_times: list[float] = []
        self.accepted = 0
        self.failed = 0
        # The number of idle connections that are open, and the number that the node has closed.
        self.idle = 0
        self.closed_by_node = 0

    async def run(self, waiting: int, slow: int, idle: int = 0) -> None:
        polls = [asyncio.create_task(self.poll_task()) for _ in range(waiting)]
        others = [asyncio.create_task(self.submit_slowly()) for _ in range(slow)]
        for _ in range(idle):
            others.append(asyncio.create_task(self.hold_idle_connection()))
            await asyncio.sleep(0)
        await asyncio.gather(*polls)
        for other in others:
            other.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    async def exchange(self, pieces: list[bytes], delay: float = 0) -> bytes:
        """Sends a request in pieces, `delay` seconds apart, and reads the response. With a delay, reading is slow too."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        try:
            for piece in pieces:
                writer.write(piece)
                await writer.drain()
                await asyncio.sleep(delay)
            response = b""
            while part := await reader.read(10 if delay else 1 << 20):
                response += part
                await asyncio.sleep(delay / 10)
            return response
        finally:
            writer.close()

    async def poll_task(self) -> None:
        response = await self.exchange([f"GET /api/tasks/{self.task}?wait=60 HTTP/1.1\r\nhost: apus\r\nconnection: close\r\n\r\n".encode()])
        if b'"status":"completed"' in response:
            self.result_times.append(time.time())
        else:
            self.failed += 1

    async def hold_idle_connection(self) -> None:
        """Reconnects five seconds after the node closes the connection, so that the node stays at its connection limit."""
        while True:
            self.idle += 1
            await self.exchange([])
            self.idle -= 1
            self.closed_by_node += 1
            await asyncio.sleep(5)

    async def submit_slowly(self) -> None:
        body = json.dumps({"task_type": "noop", "payload": "x" * 97}).encode()
        request = b"POST /api/tasks HTTP/1.1\r\nhost: apus\r\nconnection: close\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%s" % (
            len(body),
            body,
        )
        while True:
            response = await self.exchange([request[start : start + 10] for start in range(0, len(request), 10)], delay=0.1)
            if response.startswith(b"HTTP/1.1 202"):
                self.accepted += 1
            else:
                self.failed += 1
