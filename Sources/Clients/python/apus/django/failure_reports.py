"""Makes each permanent failure of a Django task one email to `ADMINS` and one Sentry event.

Two loggers see a failure. Django's logs `task_finished` at ERROR if the status is `FAILED`, which by default sends the email. The
worker's logs it for Sentry, and also sees the failures that send no signal, such as a crash or an exception in an `around` hook.
"""

from __future__ import annotations

import collections.abc
import contextlib
import contextvars
import logging
import threading

import apus
from apus.django.attempt_end import AttemptEnd
from apus.django.framework import signals
from apus.sentry import hidden_from_sentry

#: An entry is normally removed within moments, when the other logger sees the same attempt.
_MAX_CLAIMS = 1000

_lock = threading.Lock()
#: By task id and attempt number, the logger that reports the failure to `ADMINS`.
_claims: dict[tuple[str, int], logging.Logger] = {}
_task_types: set[str] = set()
_is_error_muted: contextvars.ContextVar[bool] = contextvars.ContextVar("apus.django.is_error_muted", default=False)


def watch(task_types: collections.abc.Iterable[str]) -> None:
    """Uses filters because, unlike handlers, they survive `dictConfig`."""
    _task_types.update(task_types)
    apus.log.addFilter(_forward_failure)
    signals.logger.addFilter(_mute_error)


def claim(task_id: str, attempt: int, logger: logging.Logger = signals.logger) -> bool:
    """Returns False if the other logger was first. Either may be: a thread keeps running after the worker has logged its timeout."""
    with _lock:
        if _claims.pop((task_id, attempt), logger) is not logger:
            return False
        _claims[task_id, attempt] = logger
        if len(_claims) > _MAX_CLAIMS:
            del _claims[next(iter(_claims))]
        return True


@contextlib.contextmanager
def reporting(end: AttemptEnd, *, is_claimed: bool) -> collections.abc.Iterator[None]:
    """Wraps the sending of `task_finished`. A cancelled task has the status `FAILED`, but nobody needs to be alerted."""
    token = _is_error_muted.set(end.is_cancelled or not is_claimed)
    try:
        with hidden_from_sentry(signals.logger.name) if end.is_logged_as_error else contextlib.nullcontext():
            yield
    finally:
        _is_error_muted.reset(token)


def _mute_error(record: logging.LogRecord) -> bool:
    """Only the first error is about this attempt. Later ones come from tasks that signal receivers run on other backends."""
    if record.levelno < logging.ERROR or not _is_error_muted.get():
        return True
    _is_error_muted.set(False)
    record.levelno, record.levelname = logging.INFO, "INFO"
    return bool(signals.logger.isEnabledFor(logging.INFO))


def _forward_failure(record: logging.LogRecord) -> bool:
    """Repeats a permanent failure on Django's logger, unless `task_finished` covers it."""
    fields = vars(record)
    if fields.get("apus_task_type") not in _task_types or "apus_error_type" not in fields:
        return True
    if record.levelno < logging.ERROR:
        with _lock:
            _claims.pop((fields["apus_task"], fields["apus_attempt"]), None)
    elif claim(fields["apus_task"], fields["apus_attempt"], apus.log):
        with hidden_from_sentry(signals.logger.name):
            signals.logger.error("%s", record.getMessage(), exc_info=record.exc_info)
    return True
