"""Many clients of one node at once: some wait for a task, some send and read slowly, and some say nothing."""

import asyncio
import json
import time


class Crowd:
    """Stays until the task ends that its members wait for; the slow ones come again and again until then."""

    def __init__(self, port: int, task: str) -> None:
        self.port = port
        self.task = task
        self.answered: list[float] = []
        self.accepted = 0
        self.failed = 0
        # Idle connections that are open now, and how many the node has ended.
        self.idle = 0
        self.sent_away = 0

    async def run(self, waiting: int, slow: int, idle: int = 0) -> None:
        polls = [asyncio.create_task(self.wait()) for _ in range(waiting)]
        others = [asyncio.create_task(self.trickle()) for _ in range(slow)]
        for _ in range(idle):
            others.append(asyncio.create_task(self.say_nothing()))
            await asyncio.sleep(0)
        await asyncio.gather(*polls)
        for other in others:
            other.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    async def ask(self, pieces: list[bytes], rest: float = 0) -> bytes:
        """Sends one piece after the other, and reads as slowly as it has sent."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        try:
            for piece in pieces:
                writer.write(piece)
                await writer.drain()
                await asyncio.sleep(rest)
            answer = b""
            while part := await reader.read(10 if rest else 1 << 20):
                answer += part
                await asyncio.sleep(rest / 10)
            return answer
        finally:
            writer.close()

    async def wait(self) -> None:
        answer = await self.ask([f"GET /api/tasks/{self.task}?wait=60 HTTP/1.1\r\nhost: apus\r\nconnection: close\r\n\r\n".encode()])
        if b'"status":"completed"' in answer:
            self.answered.append(time.time())
        else:
            self.failed += 1

    async def say_nothing(self) -> None:
        """Comes again five seconds after it was sent away, so the node stays full."""
        while True:
            self.idle += 1
            await self.ask([])
            self.idle -= 1
            self.sent_away += 1
            await asyncio.sleep(5)

    async def trickle(self) -> None:
        body = json.dumps({"task_type": "noop", "payload": "x" * 97}).encode()
        request = (b"POST /api/tasks HTTP/1.1\r\nhost: apus\r\nconnection: close\r\ncontent-type: application/json\r\n"
                   b"content-length: %d\r\n\r\n%s" % (len(body), body))
        while True:
            answer = await self.ask([request[start:start + 10] for start in range(0, len(request), 10)], rest=0.1)
            if answer.startswith(b"HTTP/1.1 202"):
                self.accepted += 1
            else:
                self.failed += 1
