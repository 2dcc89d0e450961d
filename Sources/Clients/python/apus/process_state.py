"""Process-wide state that low-level modules read and high-level modules set. It imports nothing, so that any module can import it."""

from __future__ import annotations

import contextvars
import dataclasses
import typing


@dataclasses.dataclass
class ProcessState:
    #: The codec that `use_codec` has installed, or None. Read it with `current_codec`.
    codec: typing.Any = None
    #: The built-in task types for which this program defines its own function.
    replaced_types: frozenset[str] = frozenset()


process_state = ProcessState()
#: The id of the task that runs in this thread or coroutine. It is empty outside a task, and in a function with `chunk`.
active_task_id: contextvars.ContextVar[str] = contextvars.ContextVar("apus.task_id", default="")
#: The lease of that task, or None.
active_lease: contextvars.ContextVar[str | None] = contextvars.ContextVar("apus.lease", default=None)
