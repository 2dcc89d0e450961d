"""The outcome of an attempt, as it is reported to the cluster."""

from __future__ import annotations

import dataclasses
import datetime
import math
import typing

from apus.context import Later
from apus.encoding import safe_text, to_json, truncate_middle
from apus.errors import Failure, NotJSON, Refused, RenamedFailure, Stopped, leaf_exceptions
from apus.limits import MAX_ERROR_BYTES, MAX_NAME_BYTES, MAX_RESULT_BYTES, MAX_RETRY_AFTER_SECONDS
from apus.logs import log
from apus.worker.tracebacks import format_error

_UNSTARTED_RELEASE = b'"release":true,"started":false'
_STARTED_RELEASE = b'"release":true,"started":true'
#: Precedes the last member of an error. It cannot occur in a JSON string, where quotes are escaped.
_LOGS_PREFIX = b',"logs":'
#: By the first bytes of `Outcome.member`.
_KINDS = {f'"{kind}'.encode()[:4]: kind for kind in ("result", "error", "wait", "release")}


def is_at_most_once(task: dict[str, typing.Any]) -> bool:
    """Nodes that run Apus 1.3 do not send a task's delivery mode."""
    return task.get("delivery") == "at_most_once"


def error_document(type: typing.Any, message: typing.Any, retryable: typing.Any = True, retry_after: typing.Any = None) -> dict[str, typing.Any]:
    """Fits any input to what nodes accept, so that the text of a failure never decides the fate of its task."""
    document = {
        "type": safe_text(type or "failure").encode()[:MAX_NAME_BYTES].decode(errors="ignore"),
        "message": truncate_middle(safe_text(message), MAX_ERROR_BYTES),
        "retryable": bool(retryable),
    }
    if retry_after is not None:
        try:
            delay = float(retry_after.total_seconds() if isinstance(retry_after, datetime.timedelta) else retry_after)
        except (TypeError, ValueError, OverflowError):
            delay = math.nan
        if math.isnan(delay):
            log.warning("retry_after must be a number of seconds, got %r: the task's retry policy applies instead", retry_after)
        else:
            document["retry_after"] = min(max(delay, 0), MAX_RETRY_AFTER_SECONDS)
    return document


# Not frozen, because a frozen dataclass takes three times as long to create, and each task needs two.
@dataclasses.dataclass(slots=True)
class Outcome:
    lease: str
    #: The second member of the outcome's JSON object, such as `"result":7`. It is serialized once, in the process that ran the function.
    member: bytes
    #: Whether the task may be retried if a node rejects this outcome.
    is_retryable: bool = False
    #: It replaces an outcome that a node rejected.
    is_replacement: bool = False
    #: Whether lease requests list the lease until this outcome is acknowledged. A node counts a listed lease as started.
    is_listed: bool = True
    #: Called if the task has failed once this outcome is recorded. For an outcome whose effect only the cluster knows.
    on_task_failure: typing.Callable[[], None] | None = None

    @property
    def text(self) -> bytes:
        return b'{"lease":"%b",%b}' % (self.lease.encode(), self.member)

    @property
    def kind(self) -> str:
        """`result`, `error`, `wait` or `release`."""
        return _KINDS[self.member[:4]]

    @staticmethod
    def released(lease: str) -> Outcome:
        return Outcome(lease, b'"release":true')

    @staticmethod
    def unstarted(lease: str, task: dict[str, typing.Any]) -> Outcome:
        """Releases a task whose function was never called. A node needs that assurance to run an at-most-once task elsewhere."""
        return Outcome(lease, _UNSTARTED_RELEASE) if is_at_most_once(task) else Outcome.released(lease)

    @staticmethod
    def interrupted(lease: str, task: dict[str, typing.Any]) -> Outcome:
        """Releases a prefetched task whose function was called. A node would otherwise give its next attempt the same number."""
        return Outcome(lease, _STARTED_RELEASE) if "delivery" in task else Outcome.released(lease)

    @property
    def has_started_field(self) -> bool:
        return self.member in (_UNSTARTED_RELEASE, _STARTED_RELEASE)

    def without_started_field(self) -> Outcome:
        """For nodes that run Apus 1.3, which reject that field."""
        return dataclasses.replace(self, member=Outcome.released(self.lease).member) if self.has_started_field else self

    def with_logs(self, logs: bytes) -> Outcome:
        """For a failure. `logs` is JSON, or empty if there are no lines."""
        return dataclasses.replace(self, member=self.member[:-1] + _LOGS_PREFIX + logs + b"}") if logs else self

    @property
    def has_logs(self) -> bool:
        return self.kind == "error" and _LOGS_PREFIX in self.member

    def without_logs(self) -> Outcome:
        """For nodes that run Apus 1.3, which reject that field."""
        return dataclasses.replace(self, member=self.member.partition(_LOGS_PREFIX)[0] + b"}") if self.has_logs else self

    def would_repeat(self, task: dict[str, typing.Any]) -> bool:
        """Whether this outcome of a started attempt would let an at-most-once task start again."""
        return is_at_most_once(task) and self.kind == "release" and not self.has_started_field

    @staticmethod
    def failed(lease: str, error: dict[str, typing.Any], *, is_replacement: bool = False) -> Outcome:
        return Outcome(lease, b'"error":' + to_json(error), is_retryable=error["retryable"], is_replacement=is_replacement)

    @staticmethod
    def returned(lease: str, result: typing.Any) -> Outcome:
        if result is None:
            return Outcome(lease, b'"result":null')
        try:
            text = to_json(result, "result")
        except NotJSON as error:
            return Outcome.failed(lease, error_document("result_not_json", error, retryable=False))
        if len(text) > MAX_RESULT_BYTES:
            message = f"the result has {len(text)} bytes, more than the limit of {MAX_RESULT_BYTES}"
            return Outcome.failed(lease, error_document("result_too_large", message, retryable=False))
        return Outcome(lease, b'"result":' + text)

    @staticmethod
    def raised(lease: str, error: BaseException, final: tuple[type[BaseException], ...] = (), app: str = "") -> Outcome:
        """`final`: the exceptions that are not retried. `app`: the name and version of the application.

        An exception group, as from `asyncio.TaskGroup`, counts as its members. Errors take precedence over `Stopped` and `Later`.
        """
        leaves = leaf_exceptions(error)
        errors = [leaf for leaf in leaves if not isinstance(leaf, (Stopped, Later))]
        if not errors:
            later = next((leaf for leaf in leaves if isinstance(leaf, Later)), None)
            return Outcome(lease, b'"wait":' + to_json(later._wait)) if later else Outcome.released(lease)
        name = type(error).__name__
        try:
            return Outcome.failed(lease, _describe_failure(error, errors, final, app))
        except Exception as another:  # noqa: BLE001  An application's exception class may itself be faulty.
            return Outcome.failed(lease, error_document(name, f"{name}, which cannot be shown: {safe_text(another)}"))

    def replacement(self, rejection: Refused) -> Outcome:
        """What to report after a node rejected this outcome, since the attempt must end anyway."""
        if self.has_started_field:
            return self.without_started_field()
        if self.has_logs:
            return self.without_logs()
        return Outcome.failed(self.lease, error_document("result_refused", rejection, self.is_retryable), is_replacement=True)


def _describe_failure(error: BaseException, leaves: list[BaseException], final: tuple[type[BaseException], ...], app: str) -> dict[str, typing.Any]:
    def is_final(one: BaseException) -> bool:
        return not one.retryable if isinstance(one, Failure) else isinstance(one, final)

    if isinstance(error, RenamedFailure):
        return error_document(error.type, format_error(error.__cause__ or error, app), error.retryable)
    failures = [leaf for leaf in leaves if isinstance(leaf, Failure)]
    if len(failures) == len(leaves):
        decisive = max(failures, key=is_final)
        return error_document(decisive.type, decisive, decisive.retryable, decisive.retry_after)
    return error_document(type(error).__name__, format_error(error, app), not any(map(is_final, (error, *leaves))))
