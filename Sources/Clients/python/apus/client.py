"""The blocking client, and the operations that it shares with the async client."""

from __future__ import annotations

import collections
import collections.abc
import functools
import os
import typing

from apus.aliases import A, Async, Duration, P, R
from apus.backups import restore_backup, write_backup
from apus.batches import submit_in_batches
from apus.definition import Call
from apus.operations import Operations, default_operations
from apus.options import options_to_json
from apus.outbox import insert_task
from apus.tasks import TaskHandle, send_call
from apus.transport.blocking import Transport
from apus.transport.nodes import run_blocking
from apus.transport.timeouts import shortest_submit_timeout
from apus.workflows import Workflow, WorkflowHandle

_ClientType = typing.TypeVar("_ClientType", bound="Client")


class ClientOperations(Operations):
    """Adds the operations that return handles."""

    async def submit_many(self, calls: collections.abc.Iterable[Call[R]], *, submit_timeout: Duration | None = None) -> list[TaskHandle[R]]:
        """Submits calls in batches: `client.submit_many(resize.call(photo) for photo in photos)`. Returns once all are stored.

        `submit_timeout` bounds all batches together. Without it, each batch has the shortest `submit_timeout` of its calls, or the
        client's timeout. `Refused` names the first call that the cluster rejected. After an exception, some calls may have been submitted.
        """
        return await submit_in_batches(self, calls, shortest_submit_timeout(submit_timeout))

    async def submit_call(self, call: Call[R]) -> TaskHandle[R]:
        """Submits one call."""
        return await send_call(self, call)

    async def submit_workflow(self, workflow: Workflow) -> WorkflowHandle:
        """See `Workflow.submit`."""
        return await workflow._send(self)


def blocking(
    operation: collections.abc.Callable[typing.Concatenate[ClientOperations, P], Async[A]],
) -> collections.abc.Callable[typing.Concatenate[Client, P], A]:
    """Turns an operation into a method of `Client`."""

    @functools.wraps(operation)
    def run(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> A:
        return run_blocking(operation(self._operations, *args, **kwargs))

    return run


class Client:
    """Submits tasks and gets their results. It is safe to share between threads, and to use after a fork.

    `nodes` defaults to `APUS_URL`, `token` to `APUS_TOKEN`, and `timeout` to `APUS_TIMEOUT` or 30 seconds.
    """

    def __init__(self, *nodes: str, timeout: Duration | None = None, token: str | None = None) -> None:
        self._operations = ClientOperations(Transport(nodes, token), timeout)

    @classmethod
    def _from_transport(cls, nodes: typing.Any) -> Client:
        """A client that uses an existing transport."""
        client = cls.__new__(cls)
        client._operations = ClientOperations(nodes)
        return client

    @property
    def timeout(self) -> float:
        """How many seconds a request may take, including its retries, before it raises `Unavailable`. 0 means one attempt of 1 s."""
        return self._operations.timeout

    @timeout.setter
    def timeout(self, timeout: Duration | None) -> None:
        self._operations.timeout = timeout

    def close(self) -> None:
        """Closes the idle connections. The client remains usable."""
        self._operations._nodes.close()

    def __enter__(self: _ClientType) -> _ClientType:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    submit = blocking(ClientOperations.submit)
    submit_many = blocking(ClientOperations.submit_many)
    submit_call = blocking(ClientOperations.submit_call)
    task = blocking(ClientOperations.task)
    result = blocking(ClientOperations.result)
    call = blocking(ClientOperations.call)
    cancel = blocking(ClientOperations.cancel)
    complete = blocking(ClientOperations.complete)
    fail = blocking(ClientOperations.fail)
    signal = blocking(ClientOperations.signal)
    upload = blocking(ClientOperations.upload)
    _upload_file = blocking(ClientOperations._upload_file)
    download = blocking(ClientOperations.download)
    submit_workflow = blocking(ClientOperations.submit_workflow)
    retry = blocking(ClientOperations.retry)

    def submit_in(self, transaction: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task only if the transaction of a database session, connection or cursor commits. Returns the task's idempotency key.

        No node is contacted: the task waits in the table `apus_outbox` until a `Relay` sends it.
        """
        return str(insert_task(transaction, {"task_type": task_type, "payload": payload} | options_to_json(options)))

    def backup(self, path: str | os.PathLike[str], *, only_settings: bool = False) -> dict[str, typing.Any]:
        """Writes settings, keys, tasks and workflows to a file, which is replaced atomically. Returns the counts from its last line."""
        return dict(write_backup(self._operations._nodes, self.timeout, path, only_settings))

    def restore(
        self,
        path: str | os.PathLike[str],
        *,
        paused: bool = False,
        keep_settings: bool = False,
        foreign: bool = False,
    ) -> dict[str, typing.Any]:
        """Imports a backup, skipping tasks that the cluster already has. Returns the totals of the responses to `POST /api/import`.

        A task that ended after its line was written runs again. Raises `ValueError`, and changes nothing, if the file is incomplete.
        """
        flags = {"paused": paused, "keep_settings": keep_settings, "foreign": foreign}
        return dict(restore_backup(self._operations._nodes, self.timeout, path, **flags))


def submit_many(calls: collections.abc.Iterable[Call[R]], *, submit_timeout: Duration | None = None) -> list[TaskHandle[R]]:
    """See `Client.submit_many`. On an event loop, use `AsyncClient.submit_many`."""
    return run_blocking(submit_in_batches(default_operations(), calls, shortest_submit_timeout(submit_timeout)))
