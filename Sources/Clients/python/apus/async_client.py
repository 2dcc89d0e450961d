"""The client for event loops."""

from __future__ import annotations

import asyncio
import os
import typing

from apus.client import Client
from apus.operations import Operations
from apus.options import options_to_json
from apus.outbox import insert_task_async
from apus.transport.streams import AsyncTransport


class AsyncClient(Operations):
    """Submits tasks, and gets their results, on event loops. It has the functions of `Client`, which says more of each."""

    def __init__(self, *nodes: str, timeout: float = 30, token: str | None = None) -> None:
        super().__init__(AsyncTransport(nodes, token), timeout)

    @classmethod
    def _over(cls, nodes: typing.Any) -> AsyncClient:
        made = cls.__new__(cls)
        Operations.__init__(made, nodes)
        return made

    async def submit_in(self, cursor: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        return str(await insert_task_async(cursor, {"task_type": task_type, "payload": payload} | options_to_json(options)))

    async def backup(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """In a thread, since files make it wait."""
        return await asyncio.to_thread(self._in_thread().backup, path, **options)

    async def restore(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """In a thread, too."""
        return await asyncio.to_thread(self._in_thread().restore, path, **options)

    def _in_thread(self) -> Client:
        client = Client._over(self._nodes)
        client.timeout = self.timeout
        return client
