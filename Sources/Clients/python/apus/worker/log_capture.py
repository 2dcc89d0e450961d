"""Collects the last log lines of an attempt, which the worker reports if the attempt fails."""

from __future__ import annotations

import collections
import collections.abc
import contextvars
import functools
import logging
import time
import typing

from apus.codec import current_codec
from apus.context import Context, active_context
from apus.encoding import safe_text, to_json
from apus.limits import MAX_ENCODED_LOG_BYTES
from apus.logs import log

MAX_LOG_LINES = 100
MAX_LOG_LINE_BYTES = 1000
#: As JSON. Half of a node's limit, which leaves room for a codec and base64.
MAX_LOG_BYTES = 8 << 10

active_log: contextvars.ContextVar[AttemptLog | None] = contextvars.ContextVar("apus.log", default=None)


@functools.cache
def install_log_capture() -> None:
    """Passes every record that is logged in an attempt to that attempt's `active_log`, after the application's handlers.

    A handler would not do: it would disable `basicConfig` and the last resort, miss loggers that do not propagate, and be removed by
    `dictConfig`. A record factory would see records before filters have dropped or redacted them.
    """
    call_handlers = logging.Logger.callHandlers

    def call_handlers_and_capture(self: logging.Logger, record: logging.LogRecord) -> None:
        call_handlers(self, record)
        # The worker's own record of the failure would only repeat the error and its traceback.
        if (captured := active_log.get()) and not hasattr(record, "apus_error_type"):
            captured.add(record)

    logging.Logger.callHandlers = call_handlers_and_capture  # type: ignore[method-assign]


class AttemptLog:
    """The last lines of one call of a task function. It has no lock, because a signal handler may raise or log at any point."""

    def __init__(self, context: Context, declared_type: str) -> None:
        self._context = context
        #: They differ if the task was submitted under a former name of the function.
        self._task_types = (declared_type, context.task_type)
        self._lines: collections.deque[str] = collections.deque(maxlen=MAX_LOG_LINES)
        #: Receives each line that may be reported unencoded, for when this process cannot report it.
        self.mirror: collections.abc.Callable[[str], None] | None = None
        #: The latest lines that were serialized, and the result. All tasks of a chunk share one call of the codec.
        self._serialized: tuple[list[str], bytes] = [], b""

    @staticmethod
    def of(tasks: collections.abc.Iterable[dict[str, typing.Any]], context: Context, declared_type: str) -> AttemptLog | None:
        """None for a chunk with several queues or types: a line may be about any of its tasks, and a token may read only some of them."""
        for task in tasks:
            if task["queue"] != context.queue or task["task_type"] != context.task_type:
                return None
        return AttemptLog(context, declared_type)

    def add(self, record: logging.LogRecord) -> None:
        lines = _record_lines(record)
        self._lines.extend(lines)
        if self.mirror and not self._encoded_type():
            for line in lines:
                self.mirror(line)

    def serialize(self) -> bytes:
        """The JSON of the error's member `logs`, or nothing. It calls the application's codec, and never raises."""
        lines, serialized = last_log_lines(list(self._lines)), self._serialized
        if lines != serialized[0]:
            serialized = self._serialized = lines, contextvars.copy_context().run(self._encode, lines)
        return serialized[1]

    @property
    def last_serialized(self) -> bytes:
        """The latest result of `serialize`, for a thread that must not call the codec."""
        return self._serialized[1]

    def _encoded_type(self) -> str | None:
        return next(filter(current_codec().covers, self._task_types), None)

    def _encode(self, lines: list[str]) -> bytes:
        if not (task_type := self._encoded_type()):
            return to_json(lines)
        active_log.set(None)
        # A codec may choose its key by `apus.current`.
        active_context.set(self._context)
        try:
            while lines:
                text = to_json(current_codec().write(task_type, lines, "logs"))
                if len(text) <= MAX_ENCODED_LOG_BYTES:
                    return text
                lines = lines[(len(lines) + 1) // 2 :]
        except BaseException as error:  # noqa: BLE001  The attempt needs its outcome, whatever the codec raises.
            log.warning("the log lines of a %s task are not reported, because the codec raised %s", task_type, type(error).__name__)
        return b""


def last_log_lines(lines: list[str]) -> list[str]:
    """The longest suffix that is within `MAX_LOG_LINES` and `MAX_LOG_BYTES`."""
    lines, size = lines[-MAX_LOG_LINES:], len("[")
    for index in reversed(range(len(lines))):
        size += len(to_json(lines[index])) + len(",")
        if size > MAX_LOG_BYTES:
            return lines[index + 1 :]
    return lines


def _record_lines(record: logging.LogRecord) -> list[str]:
    """Continuation lines are indented, so that a message cannot imitate another record."""
    try:
        clock = time.strftime("%H:%M:%S", time.gmtime(record.created))
        trace = record.exc_text or record.exc_info and logging.Formatter().formatException(record.exc_info)
        parts = (f"{clock}.{int(record.msecs):03d} {record.levelname} {record.name}: {record.getMessage()}", trace, record.stack_info)
        text = "\n".join([part for part in parts if part])
    except Exception as error:  # noqa: BLE001  `logging` does not raise for a bad format string either.
        text = f"a record of the logger {record.name} cannot be formatted: {type(error).__name__}"
    first, *rest = text.rstrip("\r\n").rsplit("\n", MAX_LOG_LINES)
    lines = [first, *[f"  {line}" for line in rest]][-MAX_LOG_LINES:]
    return [safe_text(line.removesuffix("\r")[:MAX_LOG_LINE_BYTES]).encode()[:MAX_LOG_LINE_BYTES].decode(errors="ignore") for line in lines]
