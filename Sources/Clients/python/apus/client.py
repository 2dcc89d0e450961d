"""The blocking client, and the default client of typed calls."""

from __future__ import annotations

import collections
import collections.abc
import functools
import os
import typing

from apus.aliases import A, Async, P, R
from apus.backups import restore_backup, write_backup
from apus.definition import Call
from apus.operations import Operations
from apus.options import options_to_json
from apus.outbox import insert_task
from apus.registry import default_registry
from apus.tasks import TaskHandle
from apus.transport.blocking import Transport


def blocking(
    steps: collections.abc.Callable[typing.Concatenate[Operations, P], Async[A]],
) -> collections.abc.Callable[typing.Concatenate[Client, P], A]:
    """The same in the thread that asks: over `_Nodes` no step ever waits for a loop."""

    @functools.wraps(steps)
    def run(self: Client, /, *arguments: P.args, **named: P.kwargs) -> A:
        try:
            steps(self._operations, *arguments, **named).send(None)
        except StopIteration as end:
            return typing.cast(A, end.value)
        raise RuntimeError("it waits for an event loop")

    return run


class Client:
    """Submits tasks, and gets their results. One for all threads. Without an address it asks the nodes of `APUS_URL`.

    `token` is for a cluster that wants one; without it, that of `APUS_TOKEN` is sent, if there is one.
    """

    def __init__(self, *nodes: str, timeout: float = 30, token: str | None = None) -> None:
        self._operations = Operations(Transport(nodes, token), timeout)

    @classmethod
    def _over(cls, nodes: typing.Any) -> Client:
        made = cls.__new__(cls)
        made._operations = Operations(nodes)
        return made

    @property
    def timeout(self) -> float:
        """For how long nodes are asked until one answers, in seconds."""
        return self._operations.timeout

    @timeout.setter
    def timeout(self, seconds: float) -> None:
        self._operations.timeout = seconds

    submit = blocking(Operations.submit)
    submit_many = blocking(Operations.submit_many)
    submit_call = blocking(Operations.submit_call)
    task = blocking(Operations.task)
    result = blocking(Operations.result)
    call = blocking(Operations.call)
    cancel = blocking(Operations.cancel)
    complete = blocking(Operations.complete)
    fail = blocking(Operations.fail)
    signal = blocking(Operations.signal)
    upload = blocking(Operations.upload)
    download = blocking(Operations.download)
    submit_workflow = blocking(Operations.submit_workflow)
    retry = blocking(Operations.retry)
    _ended = blocking(Operations.ended)

    def submit_in(self, cursor: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task if the transaction of a cursor commits, and else not. Returns the task's idempotency key.

        No node is asked: the task is a row of the table `apus_outbox`, until a `Relay` has sent it.
        """
        return str(insert_task(cursor, {"task_type": task_type, "payload": payload} | options_to_json(options)))

    def backup(self, path: str | os.PathLike[str], *, only_settings: bool = False) -> dict[str, typing.Any]:
        """Writes settings, keys, tasks and workflows to a file, which gets its name when it is whole. Returns its last line: the counts."""
        return dict(write_backup(self._operations._nodes, self.timeout, path, only_settings))

    def restore(
        self, path: str | os.PathLike[str], *, paused: bool = False, keep_settings: bool = False, foreign: bool = False,
    ) -> dict[str, typing.Any]:
        """Takes a backup in, and returns the sums of what `POST /api/import` answers. Known tasks are passed over.

        A task that ended after its line was written runs again. Raises `ValueError`, and changes nothing, if the file is not whole.
        """
        flags = {"paused": paused, "keep_settings": keep_settings, "foreign": foreign}
        return dict(restore_backup(self._operations._nodes, self.timeout, path, **flags))


@functools.cache
def _cached_client(kind: typing.Any, urls: str, token: str) -> typing.Any:
    """One for each value of `APUS_URL` and `APUS_TOKEN`."""
    return kind()


def default_client(kind: typing.Any = Client) -> typing.Any:
    """That of typed calls."""
    if default_registry.nodes is not None:
        return kind._over(default_registry.nodes)
    return _cached_client(kind, os.environ.get("APUS_URL", ""), os.environ.get("APUS_TOKEN", ""))


def submit_many(calls: collections.abc.Iterable[Call[R]]) -> list[TaskHandle[R]]:
    """See `Client.submit_many`; `AsyncClient` has it, too."""
    return typing.cast("list[TaskHandle[R]]", default_client().submit_many(calls))
