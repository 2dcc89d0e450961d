"""The client for event loops."""

from __future__ import annotations

import asyncio
import os
import typing

from apus.aliases import Duration
from apus.client import Client, ClientOperations
from apus.options import options_to_json
from apus.outbox import insert_task_async
from apus.transport.nodes import resolved
from apus.transport.streams import AsyncTransport

_AsyncClientType = typing.TypeVar("_AsyncClientType", bound="AsyncClient")


class AsyncClient(ClientOperations):
    """The async version of `Client`, with the same methods. It can be shared between event loops."""

    def __init__(self, *nodes: str, timeout: Duration | None = None, token: str | None = None) -> None:
        super().__init__(AsyncTransport(nodes, token), timeout)

    async def aclose(self) -> None:
        """Closes the idle connections of the running event loop. The client remains usable."""
        await resolved(self._nodes.close())

    async def __aenter__(self: _AsyncClientType) -> _AsyncClientType:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def submit_in(self, transaction: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        return str(await insert_task_async(transaction, {"task_type": task_type, "payload": payload} | options_to_json(options)))

    async def backup(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """Runs `Client.backup` in a thread, because file I/O blocks."""
        return await asyncio.to_thread(self._blocking_client().backup, path, **options)

    async def restore(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """Runs `Client.restore` in a thread."""
        return await asyncio.to_thread(self._blocking_client().restore, path, **options)

    def _blocking_client(self) -> Client:
        client = Client._from_transport(self._nodes)
        client.timeout = self.timeout
        return client
