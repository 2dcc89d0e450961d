"""Reports final failures to Sentry, if the application has loaded its SDK."""

from __future__ import annotations

import collections.abc
import contextlib
import logging
import sys
import typing

from apus.hooks import NO_SCOPE


def sentry_isolation_scope() -> contextlib.AbstractContextManager[typing.Any]:
    """Keeps the tags, the user and the breadcrumbs of one attempt from reaching the next."""
    sdk: typing.Any = sys.modules.get("sentry_sdk")
    return sdk.isolation_scope() if sdk and hasattr(sdk, "isolation_scope") else NO_SCOPE


@contextlib.contextmanager
def hidden_from_sentry(logger_name: str) -> collections.abc.Iterator[None]:
    """Keeps the records of one logger from becoming events within the block, for a failure that the worker reports itself."""
    sdk: typing.Any = sys.modules.get("sentry_sdk")
    if not sdk:
        yield
        return

    def drop(event: dict[str, typing.Any], _: object) -> dict[str, typing.Any] | None:
        return None if event.get("logger") == logger_name else event

    with (getattr(sdk, "new_scope", None) or sdk.push_scope)() as scope:
        # Error processors run before the SDK remembers the exception, after which it would drop the worker's event as a duplicate.
        scope.add_error_processor(drop)
        scope.add_event_processor(drop)
        yield


@contextlib.contextmanager
def reporting_to_sentry(record: logging.LogRecord) -> collections.abc.Iterator[None]:
    """Wraps the logging of a record. Before version 3 the SDK turns an ERROR record into an event by itself; later only if configured to."""
    sdk: typing.Any = sys.modules.get("sentry_sdk")
    if not sdk or record.levelno < logging.ERROR or getattr(sdk, "VERSION", "1.").startswith(("0.", "1.", "2.")):
        yield
        return
    previous_event = sdk.last_event_id()
    yield
    if sdk.last_event_id() != previous_event:
        return
    with sdk.new_scope() as scope:
        for name, value in vars(record).items():
            if name.startswith("apus_"):
                scope.set_extra(name, value)
        if record.exc_info:
            sdk.capture_exception(record.exc_info)
        else:
            # The message has the task's id, which must not make each event an issue of its own.
            scope.fingerprint = ["apus", getattr(record, "apus_task_type", ""), getattr(record, "apus_error_type", "")]
            sdk.capture_message(record.getMessage(), level="error")
