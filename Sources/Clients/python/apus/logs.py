"""The library's logger, and the default logging configuration of a worker."""

from __future__ import annotations

import logging
import typing

log = logging.getLogger("apus")


def log_to_stderr(level: str) -> None:
    """Each line has the id of its task. Modules may set it up otherwise: each record has `apus_task`."""
    from apus.context import current

    make = logging.getLogRecordFactory()

    def make_with_task(*arguments: typing.Any, **named: typing.Any) -> logging.LogRecord:
        record = make(*arguments, **named)
        record.apus_task = current.id or "-"
        return record

    logging.setLogRecordFactory(make_with_task)
    logging.basicConfig(level=level, format="%(asctime)s %(levelname)s %(name)s [%(apus_task)s]: %(message)s")
