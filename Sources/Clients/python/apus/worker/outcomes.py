"""The outcome of an attempt, as it is reported to the cluster."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import math
import typing

from apus.context import Later
from apus.encoding import safe_text, to_json, truncate_middle
from apus.errors import Failure, NotJSON, Refused, RenamedFailure, Stopped
from apus.limits import MAX_ERROR_BYTES, MAX_NAME_BYTES, MAX_RESULT_BYTES, MAX_RETRY_AFTER_SECONDS
from apus.logs import log
from apus.worker.tracebacks import format_error, user_traceback


def error_document(
    type: typing.Any, message: typing.Any, retryable: typing.Any = True, retry_after: typing.Any = None,
) -> dict[str, typing.Any]:
    """A failure in a form that each node takes. How a failure is told never decides what becomes of its task."""
    failure = {
        "type": safe_text(type or "failure").encode()[:MAX_NAME_BYTES].decode(errors="ignore"),
        "message": truncate_middle(safe_text(message), MAX_ERROR_BYTES), "retryable": bool(retryable),
    }
    if retry_after is not None:
        try:
            rest = float(retry_after.total_seconds() if isinstance(retry_after, datetime.timedelta) else retry_after)
        except (TypeError, ValueError, OverflowError):
            rest = math.nan
        if math.isnan(rest):
            log.warning("retry_after is no number of seconds: %r. The task is tried again as its own policy says", retry_after)
        else:
            failure["retry_after"] = min(max(rest, 0), MAX_RETRY_AFTER_SECONDS)
    return failure


@dataclasses.dataclass(frozen=True)
class Outcome:
    """How an attempt has ended, as the cluster is told."""

    lease: str
    #: JSON: the object without its first member, which is the lease.
    end: bytes
    #: Whether its task may be tried again, should no node take the outcome as it is.
    is_retryable: bool = False
    #: It says only that the real outcome was refused.
    is_refusal: bool = False

    @property
    def text(self) -> bytes:
        return b'{"lease":"' + self.lease.encode() + b'",' + self.end + b"}"

    @staticmethod
    def released(lease: str) -> Outcome:
        return Outcome(lease, b'"release":true')

    @staticmethod
    def failed(lease: str, failure: dict[str, typing.Any], *, is_refusal: bool = False) -> Outcome:
        return Outcome(lease, b'"error":' + to_json(failure), is_retryable=failure["retryable"], is_refusal=is_refusal)

    @staticmethod
    def returned(lease: str, result: typing.Any) -> Outcome:
        try:
            text = to_json(result, "result")
        except NotJSON as error:
            return Outcome.failed(lease, error_document("result_not_json", error, retryable=False))
        if len(text) > MAX_RESULT_BYTES:
            message = f"the result has {len(text)} bytes, more than the {MAX_RESULT_BYTES} that are kept"
            return Outcome.failed(lease, error_document("result_too_large", message, retryable=False))
        return Outcome(lease, b'"result":' + text)

    @staticmethod
    def raised(lease: str, error: BaseException, final: tuple[type[BaseException], ...] = (), app: str = "") -> Outcome:
        """`final`: what no retry can help, as the definition of the function says. `app`: the version of the code."""
        if isinstance(error, Stopped):
            return Outcome.released(lease)
        if isinstance(error, Later):
            return Outcome(lease, b'"wait":' + to_json(error._wait))
        name = type(error).__name__
        if not getattr(error, "_apus_is_told", False):
            # One exception may end a whole chunk.
            with contextlib.suppress(Exception):
                setattr(error, "_apus_is_told", True)  # noqa: B010
            log.warning("an attempt of task %s has failed", lease.partition(".")[0],
                        exc_info=error.with_traceback(user_traceback(error.__traceback__)))
        try:
            if isinstance(error, RenamedFailure):
                failure = error_document(error.type, format_error(error.__cause__ or error, app))
            elif isinstance(error, Failure):
                failure = error_document(error.type, error, error.retryable, error.retry_after)
            else:
                failure = error_document(name, format_error(error, app), not isinstance(error, final))
        except Exception as another:  # noqa: BLE001  An exception of a user may have faults of its own.
            failure = error_document(name, f"{name}, which cannot be shown: {safe_text(another)}")
        return Outcome.failed(lease, failure)

    def refused(self, refusal: Refused) -> Outcome:
        """The task has to end all the same."""
        return Outcome.failed(self.lease, error_document("result_refused", refusal, self.is_retryable), is_refusal=True)
