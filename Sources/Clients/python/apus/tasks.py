"""What the `task` decorator adds to a function, and the handle of a submitted task."""

from __future__ import annotations

import dataclasses
import typing

from apus.aliases import C, P, R, S
from apus.definition import Call, Definition
from apus.options import Options, TaskReference, check_option_names
from apus.outbox import insert_task, insert_task_async

if typing.TYPE_CHECKING:
    from typing_extensions import Unpack


@dataclasses.dataclass(frozen=True)
class TaskHandle(TaskReference, typing.Generic[R]):
    """A task that the cluster has. Its nodes are those of `APUS_URL`."""

    id: str
    #: What makes a value of the result; None: it is JSON.
    definition: Definition | None = dataclasses.field(default=None, compare=False, repr=False)

    def result(self, timeout: float | None = 60) -> R:
        """Waits for what the function returns; with `timeout=None` for ever. Raises what `Client.result` does."""
        from apus.client import default_client

        return self._back(default_client().result(self.id, timeout))

    async def aresult(self, timeout: float | None = 60) -> R:
        from apus.async_client import AsyncClient
        from apus.client import default_client

        return self._back(await default_client(AsyncClient).result(self.id, timeout))

    def _back(self, result: typing.Any) -> R:
        return typing.cast(R, self.definition.result.load(result, f"the result of {self.definition.name}") if self.definition else result)

    def wait(self, timeout: float | None = 60) -> str:
        """Waits for its end, and returns its status then. Raises `TimeoutError` if it does not end in time."""
        from apus.client import default_client

        return str(default_client()._ended(self.id, timeout)["status"])

    def status(self) -> str:
        from apus.client import default_client

        return str(default_client().task(self.id)["status"])

    def cancel(self) -> None:
        """Has it end without a result. If it runs it is told to stop."""
        from apus.client import default_client

        default_client().cancel(self.id)


class Task(typing.Generic[P, C, S, R]):
    """A function that runs tasks. What is here besides `__call__` is also on the function itself, which its decorator returns."""

    def __init__(self, definition: Definition, options: dict[str, typing.Any]) -> None:
        self.definition = definition
        self.options = options

    def __call__(self, *arguments: P.args, **named: P.kwargs) -> C:
        """Calls the function, here and now."""
        return typing.cast(C, self.definition.function(*arguments, **named))

    def call(self, *arguments: S.args, **named: S.kwargs) -> Call[R]:
        """A call for `submit_many`. Raises `TypeError` if an argument is not as its annotation says."""
        return self.definition.call(self.options, arguments, named)

    def submit(self, *arguments: S.args, **named: S.kwargs) -> TaskHandle[R]:
        """Has a worker call the function. Returns once the task is safe."""
        from apus.client import default_client

        return typing.cast("TaskHandle[R]", default_client().submit_call(self.call(*arguments, **named)))

    async def asubmit(self, *arguments: S.args, **named: S.kwargs) -> TaskHandle[R]:
        from apus.async_client import AsyncClient
        from apus.client import default_client

        return typing.cast("TaskHandle[R]", await default_client(AsyncClient).submit_call(self.call(*arguments, **named)))

    def submit_in(self, cursor: typing.Any, /, *arguments: S.args, **named: S.kwargs) -> str:
        """Has a worker call the function if the cursor's transaction commits. See `Client.submit_in`."""
        return str(insert_task(cursor, self.call(*arguments, **named).body))

    async def asubmit_in(self, cursor: typing.Any, /, *arguments: S.args, **named: S.kwargs) -> str:
        return str(await insert_task_async(cursor, self.call(*arguments, **named).body))

    def with_options(self, **options: Unpack[Options]) -> Task[P, C, S, R]:
        """The same function, whose submissions say this, too."""
        added = check_option_names(dict(options), Options.__annotations__, f"{self.definition.name}.with_options")
        return Task(self.definition, self.options | added)

    def handle(self, id: str) -> TaskHandle[R]:
        """A task that was submitted before, perhaps by another process."""
        return TaskHandle(id, self.definition)
