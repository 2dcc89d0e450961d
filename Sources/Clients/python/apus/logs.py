"""The library's logger, and the logging defaults of a worker whose application configures none."""

from __future__ import annotations

import collections.abc
import contextlib
import functools
import logging
import time
import typing

from apus.process_state import active_task_id

log = logging.getLogger("apus")


class _DefaultHandler(logging.StreamHandler):  # type: ignore[type-arg]
    """Writes to stderr in UTC, because the processes of one worker may have different time zones."""

    def __init__(self) -> None:
        super().__init__()
        formatter = logging.Formatter("%(asctime)s.%(msecs)03d UTC %(levelname)s %(name)s [%(apus_task)s]: %(message)s", "%Y-%m-%d %H:%M:%S")
        formatter.converter = time.gmtime
        self.setFormatter(formatter)

    def emit(self, record: logging.LogRecord) -> None:
        # The application may have replaced the record factory.
        vars(record).setdefault("apus_task", "-")
        logger = logging.getLogger(record.name)
        while logger.parent:
            if any(isinstance(handler, logging.StreamHandler) and not handler.filters for handler in logger.handlers):
                return
            logger = logger.parent
        super().emit(record)


@functools.cache
def add_task_id_to_records() -> None:
    """Gives every log record the attribute `apus_task`: the id of the running task, or "-"."""
    make_record = logging.getLogRecordFactory()

    def make_record_with_task(*arguments: typing.Any, **named: typing.Any) -> logging.LogRecord:
        record = make_record(*arguments, **named)
        record.apus_task = active_task_id.get() or "-"
        return record

    logging.setLogRecordFactory(make_record_with_task)


@contextlib.contextmanager
def default_logging(level: str = "") -> collections.abc.Iterator[None]:
    """Wraps the start of an application. If that installs no root handler, records go to stderr from then on.

    The root logger has no handler meanwhile, because `logging.basicConfig` would otherwise do nothing. A `level` overrides the application's.
    """
    add_task_id_to_records()
    root, handler, last_resort = logging.getLogger(), _DefaultHandler(), logging.lastResort
    if not log.hasHandlers():
        root.setLevel(level or "INFO")
    logging.lastResort = handler
    try:
        yield
    finally:
        logging.lastResort = last_resort
        if level:
            root.setLevel(level)
        if not root.handlers:
            root.addHandler(handler)
        enable_library_logger()


def enable_library_logger() -> None:
    """`dictConfig` and `fileConfig` disable all existing loggers by default, which would hide every failure."""
    log.disabled = False


def log_to_stderr(level: str) -> None:
    """For a program that has no application code left to load."""
    with default_logging(level):
        pass
