"""Predicts what the end of an attempt means for its task.

Django's `task_finished` signal is sent inside the attempt, before the worker reports the outcome. Its status must nevertheless be
the one that `get_result` returns afterwards, so this module applies the rules of `Job` and of the node.
"""

from __future__ import annotations

import dataclasses
import json
import typing

import apus
from apus.codec import current_codec
from apus.context import Context
from apus.django.results import Document
from apus.worker.job import timeout_error
from apus.worker.outcomes import Outcome, error_document

Status = typing.Literal["SUCCESSFUL", "FAILED", "READY"]


@dataclasses.dataclass(frozen=True)
class AttemptEnd:
    #: None if the task is suspended, which does not finish it.
    status: Status | None
    #: The error that the task gets, in the format of an outcome.
    error: Document | None = None
    #: Whether the worker logs this attempt at ERROR.
    is_logged_as_error: bool = False
    is_cancelled: bool = False


@dataclasses.dataclass(frozen=True)
class Attempt:
    context: Context
    definition: apus.Definition
    #: The `delivery` in the options of the task or its backend.
    declared_delivery: str | None

    @property
    def leased(self) -> Document:
        """The task as in the response of `POST /api/leases`."""
        return typing.cast(Document, self.context._known["leased"])

    def returned(self, value: typing.Any) -> AttemptEnd:
        """A node accepts the result of an attempt that was told to stop, as long as the task is unfinished."""
        if self.context.stopped == "timeout" and (end := self._failed(timeout_error(self.leased))).status == "FAILED":
            return dataclasses.replace(end, is_logged_as_error=False)
        state = self.context._state
        if state.suspension and state.is_suspension_binding:
            return self.raised(state.suspension)
        try:
            result = current_codec().write(self.definition.name, value, "result")
        except apus.NotJSON as error:
            return self._failed(error_document("result_not_json", error, retryable=False))
        outcome = Outcome.returned("", result)
        return AttemptEnd("SUCCESSFUL") if outcome.kind == "result" else self._failed(json.loads(outcome.text)["error"])

    def raised(self, error: BaseException) -> AttemptEnd:
        """`error` is the exception that the worker receives."""
        reason = self.context.stopped
        if reason == "timeout":
            return self._failed(timeout_error(self.leased))
        if reason == "cancelled":
            return AttemptEnd("FAILED", is_cancelled=True)
        outcome = Outcome.released("") if reason else Outcome.raised("", error, self.definition.final)
        if outcome.kind == "error":
            return self._failed(json.loads(outcome.text)["error"])
        if not self._is_at_most_once():
            return AttemptEnd(None if outcome.kind == "wait" else "READY")
        if outcome.kind == "wait":
            return AttemptEnd("FAILED", error_document("cannot_wait", "an at-most-once task cannot wait"))
        # Unless the lease names the delivery mode, the worker releases the task, and only the node knows that this fails it.
        return AttemptEnd("FAILED", error_document("interrupted", "the attempt was interrupted"), is_logged_as_error="delivery" in self.leased)

    def _failed(self, error: Document) -> AttemptEnd:
        if not error["retryable"] or self.leased.get("last_attempt"):
            return AttemptEnd("FAILED", error, is_logged_as_error=True)
        return AttemptEnd("FAILED" if "last_attempt" not in self.leased and self._has_used_all_retries() else "READY", error)

    def _is_at_most_once(self) -> bool:
        """Nodes of release 1.3 and earlier do not send `delivery` with a lease."""
        if self.leased.get("last_attempt") is False:
            return False
        return bool((self.leased.get("delivery") or self.declared_delivery or self._fetch("").get("delivery")) == "at_most_once")

    def _has_used_all_retries(self) -> bool:
        """Nodes of release 1.2 do not send `last_attempt`. The attempt number is not enough, because waits and interruptions use no retry."""
        if not (task := self._fetch("")):
            return False
        events = self._fetch("/events").get("events", [])
        earlier = [event for event in events if event["run"] == task["run"] and 0 < (event["attempt"] or 0) < self.context.attempt]
        # A long history loses its oldest attempts, which are assumed to have failed.
        dropped = min((event["attempt"] for event in earlier), default=1) - 1
        failures = dropped + sum(event["event"] == "attempt_failed" for event in earlier)
        return bool(task["delivery"] == "at_most_once" or failures >= task["max_retries"])

    def _fetch(self, suffix: str) -> Document:
        """Gets a resource of the task. It is empty if that fails, and the task is then assumed to run again."""
        # `Worker.call` runs a function without a lease or a node.
        if self.context._client and self.context._lease:
            try:
                return dict(self.context._client.call("GET", f"/api/tasks/{self.context.id}{suffix}"))
            except (apus.Refused, apus.Unavailable) as error:
                apus.log.info("cannot tell whether task %s will run again: %s", self.context.id, error)
        return {}
