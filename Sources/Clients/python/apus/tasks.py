"""What the `task` decorator adds to a function, and the handle of a submitted task."""

from __future__ import annotations

import asyncio
import dataclasses
import datetime
import typing

from apus.aliases import C, P, R, S
from apus.definition import Call, Definition
from apus.operations import Operations, default_operations
from apus.options import Options, TaskReference, check_option_names
from apus.outbox import insert_task, insert_task_async
from apus.results import BatchResults
from apus.transport.nodes import run_blocking

if typing.TYPE_CHECKING:
    from typing_extensions import Unpack


@dataclasses.dataclass(frozen=True)
class Progress:
    """The latest report of a running attempt, from `apus.current.progress`."""

    #: From 0 to 1.
    fraction: float
    note: str | None
    #: When the cluster received the report.
    at: datetime.datetime


def _progress_of(task: dict[str, typing.Any]) -> Progress | None:
    if not (report := task.get("progress")):
        return None
    # Python 3.10 does not parse the suffix "Z".
    return Progress(float(report["fraction"]), report["note"], datetime.datetime.fromisoformat(report["at"].replace("Z", "+00:00")))


@dataclasses.dataclass(frozen=True)
class TaskHandle(TaskReference, typing.Generic[R]):
    """A submitted task. Its methods contact the nodes in `APUS_URL`."""

    id: str
    #: Converts the result to the function's return type. If None, the result is plain JSON.
    definition: Definition | None = dataclasses.field(default=None, compare=False, repr=False)
    #: For a handle from `submit_many`: the results of its batch, and its position there. It is not a field, and copies do not have it.
    _batch: typing.ClassVar[tuple[BatchResults, int] | None] = None

    def __getstate__(self) -> dict[str, typing.Any]:
        return {name: value for name, value in vars(self).items() if name != "_batch"}

    def result(self, timeout: float | None = 60) -> R:
        """Waits for the function's return value. See `Client.result` for `timeout` and the exceptions."""
        return self._load_result(run_blocking(self._read_result(default_operations(), timeout, None)))

    async def aresult(self, timeout: float | None = 60) -> R:
        return self._load_result(await self._read_result(default_operations(is_async=True), timeout, asyncio.get_running_loop()))

    async def _read_result(self, client: Operations, timeout: float | None, loop: asyncio.AbstractEventLoop | None) -> typing.Any:
        if not self._batch:
            return await client.result(self.id, timeout)
        results, position = self._batch
        return await results.read(client, position, timeout, loop)

    def _load_result(self, result: typing.Any) -> R:
        return typing.cast(R, self.definition.result.load(result, f"the result of {self.definition.name}") if self.definition else result)

    def wait(self, timeout: float | None = 60) -> str:
        """Waits for the task to finish, and returns its final status. Raises `TimeoutError` if it does not finish in time."""
        return str(run_blocking(default_operations().ended(self.id, timeout))["status"])

    def status(self) -> str:
        return str(run_blocking(default_operations().task(self.id))["status"])

    def progress(self) -> Progress | None:
        """Returns None if the task is not running, or its attempt has not reported progress yet."""
        return _progress_of(run_blocking(default_operations().task(self.id)))

    async def aprogress(self) -> Progress | None:
        return _progress_of(await default_operations(is_async=True).task(self.id))

    def cancel(self) -> None:
        """Cancels the task. If it is running, its worker interrupts the attempt."""
        run_blocking(default_operations().cancel(self.id))


def batch_handles(ids: list[str], calls: list[Call[R]]) -> list[TaskHandle[R]]:
    """Handles that read their results together."""
    results = BatchResults(ids)
    handles: list[TaskHandle[R]] = [TaskHandle(id, call.definition) for id, call in zip(ids, calls)]
    for position, handle in enumerate(handles):
        object.__setattr__(handle, "_batch", (results, position))
    return handles


async def send_call(client: Operations, call: Call[R]) -> TaskHandle[R]:
    return TaskHandle(await client._submit(call.body, call.submit_timeout, is_declared=True), call.definition)


class Task(typing.Generic[P, C, S, R]):
    """A task function. The decorator returns the original function, with these methods added as attributes."""

    def __init__(self, definition: Definition, options: dict[str, typing.Any]) -> None:
        self.definition = definition
        self.options = options

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> C:
        """Calls the function directly, in this process."""
        return typing.cast(C, self.definition.function(*args, **kwargs))

    def call(self, *args: S.args, **kwargs: S.kwargs) -> Call[R]:
        """Builds a call for `submit_many` or a workflow. Raises `TypeError` if an argument does not match its annotation."""
        return self.definition.call(self.options, args, kwargs)

    def submit(self, *args: S.args, **kwargs: S.kwargs) -> TaskHandle[R]:
        """Submits a call for a worker to run. Returns once the cluster has stored the task."""
        return run_blocking(send_call(default_operations(), self.call(*args, **kwargs)))

    async def asubmit(self, *args: S.args, **kwargs: S.kwargs) -> TaskHandle[R]:
        return await send_call(default_operations(is_async=True), self.call(*args, **kwargs))

    def submit_in(self, transaction: typing.Any, /, *args: S.args, **kwargs: S.kwargs) -> str:
        """Submits a call only if the database transaction commits. See `Client.submit_in`."""
        return str(insert_task(transaction, self.call(*args, **kwargs).body))

    async def asubmit_in(self, transaction: typing.Any, /, *args: S.args, **kwargs: S.kwargs) -> str:
        return str(await insert_task_async(transaction, self.call(*args, **kwargs).body))

    def with_options(self, **options: Unpack[Options]) -> Task[P, C, S, R]:
        """Returns a copy whose submissions also have these options."""
        added = check_option_names(dict(options), Options.__annotations__, f"{self.definition.name}.with_options")
        return Task(self.definition, self.options | added)

    def handle(self, id: str) -> TaskHandle[R]:
        """Returns the handle of a task that was submitted earlier, possibly by another process."""
        return TaskHandle(id, self.definition)
