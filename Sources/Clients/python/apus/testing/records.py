"""The task records of the in-memory cluster, and their JSON documents."""

from __future__ import annotations

import dataclasses
import re
import typing

from .fields import DAY, RetryPolicy, rfc3339
from .problems import JSON, written

#: The name of the only node.
NODE = "memory"
ENDS = ("completed", "failed", "cancelled", "expired")
STATUSES = ("scheduled", "blocked", "pending", "processing", *ENDS)
#: The names of statuses in messages, where they differ from those in JSON.
DISPLAY_NAMES = {"pending": "ready", "processing": "running"}
PAYLOAD_BYTES = 1 << 20
#: The cluster's own types that clients may submit.
WAIT, NESTED = "apus.wait", "apus.workflow"
#: Prefixes a signal's name in `depends_on`, until it is replaced by the id of the signal's task.
SIGNAL = "\0"
#: The step that keeps a workflow open for more parts.
GATE = "(more)"
#: The largest result that is passed to dependents inline. They must request a larger one.
_INLINE_RESULT_BYTES = 64 << 10
#: The total size of the inline results that one task receives from its dependencies.
_INLINE_RESULTS_BYTES = 256 << 10
#: How many of a task's retried attempts keep their log lines.
_RETRIED_ATTEMPTS_WITH_LOGS = 3
UNKNOWN_END: JSON = {"status": None, "result_bytes": 0, "error": None}
_PLACE = re.compile(r"  at (.+:\d+ in [^,\n]+)(?:, (.+))?(?:\n|$)")


def explained(error: JSON | None, *, has_logs: bool = False) -> JSON | None:
    """Adds the fields that a node parses from an error message. Errors are not grouped here."""
    if error is None:
        return None
    error = {name: value for name, value in error.items() if has_logs or name != "logs"}
    cause, _, rest = error["message"].partition("\n")
    found = _PLACE.match(rest)
    place, version = found.groups() if found else (None, None)
    trace = rest[found.end() if found else 0 :].lstrip("\n")
    return error | {"cause": cause, "place": place, "version": version, "trace": trace or None, "group": None}


@dataclasses.dataclass
class Unique:
    """How later submissions with the same key are merged into a task. Times are in milliseconds."""

    key: str = ""
    on_repeat: str = "keep"
    until: str | int = "start"
    at_most: int | None = None
    size: int = 1_000_000
    #: When its tumbling window ends, or 0 without a window.
    window: int = 0


@dataclasses.dataclass
class Awaited:
    """A task or a signal that an attempt has waited for."""

    id: str
    signal: str | None = None
    outcome: JSON | None = None
    is_open: bool = True

    @property
    def document(self) -> JSON:
        return (self.outcome or {"id": self.id} | UNKNOWN_END) | ({"signal": self.signal} if self.signal else {})


@dataclasses.dataclass
class Spec:
    """A task as it was submitted. Times are in milliseconds."""

    task_type: str = ""
    #: JSON text as submitted.
    payload: str = "null"
    priority: int = 5
    queue: str = "default"
    max_retries: int = 3
    retry: RetryPolicy = RetryPolicy()
    timeout: int = 300_000
    delay: int = 0
    expiry: int | None = None
    delivery: str = "at_least_once"
    result_ttl: int = DAY * 1000
    metadata: dict[str, str] = dataclasses.field(default_factory=dict)
    key: str | None = None
    window: int = DAY * 1000
    #: Identifies a repeated request.
    fingerprint: str = ""
    ordering_key: str | None = None
    fairness_key: str | None = None
    submitted_by: str | None = None
    depends_on: list[str] = dataclasses.field(default_factory=list)
    on_dependency_failure: str = "fail"
    #: How many of `depends_on` must complete; None means all.
    needed: int | None = None
    schedule: str | None = None
    scheduled_for: int | None = None
    unique: Unique | None = None
    #: It takes its place under `ordering_key` when it waits for nothing else, instead of when it is accepted.
    claims_key: bool = False
    group: str | None = None
    after_group: str | None = None
    #: For a task that starts a workflow: the types of that workflow's tasks, at any depth.
    nested_types: list[str] = dataclasses.field(default_factory=list)
    #: For such a task, the ids of the existing tasks on which that workflow's steps will depend.
    nested_dependencies: list[str] = dataclasses.field(default_factory=list)
    #: With an `expiry` of 0, the JSON pointer of the `expires_at` that has passed.
    expired_pointer: str = "/expires_at"
    #: The policy for a step of `after_group` that does not complete, and how long the task waits for the group.
    on_group_failure: str = "cancel"
    wait_timeout: int | None = None
    #: Its parents must be requested page by page.
    is_paged: bool = False

    @property
    def initial_lane(self) -> str | None:
        """The key under which the task takes its place when it is accepted."""
        return f"\0schedule/{self.schedule}" if self.schedule else None if self.claims_key else self.ordering_key


@dataclasses.dataclass
class Task:
    id: str
    spec: Spec
    created_at: int
    #: A sequence number in submission order.
    place: int
    status: str = "pending"
    #: A submission with the same unique key got this task instead of one of its own.
    has_merged_submission: bool = False
    #: When the current run began.
    begun_at: int = 0
    due: int | None = None
    expires: int | None = None
    run: int = 1
    attempt: int = 0
    #: The failed attempts of this run that were retried.
    failures: int = 0
    started_at: int | None = None
    finished_at: int | None = None
    is_cancel_requested: bool = False
    #: It has been purged, so requests no longer find it.
    is_purged: bool = False
    #: It waits for earlier tasks with the same ordering key.
    is_behind: bool = False
    error: JSON | None = None
    #: JSON text.
    result: str | None = None
    checkpoint: str | None = None
    progress: JSON | None = None
    #: The outcomes of the tasks in `depends_on`, by id.
    parents: dict[str, JSON] = dataclasses.field(default_factory=dict)
    events: list[JSON] = dataclasses.field(default_factory=list)
    #: Its workflow, its ref there, and its role: `root`, `step`, `compensation` or `callback`.
    workflow: str | None = None
    ref: str = ""
    role: str = "step"
    #: For a compensation, the step that it undoes.
    undoes: str | None = None
    #: The task that undoes this step.
    compensation: Spec | None = None
    #: How many submissions were merged into it, including its own.
    requests: int = 1
    #: The task whose outcome this duplicate takes.
    merged_into: str | None = None
    awaited: list[Awaited] = dataclasses.field(default_factory=list)
    awaits_any: bool = False
    has_met_group: bool = False
    #: For a file that is stored and deleted with another task, the id of that task.
    owner: str | None = None

    @property
    def lease(self) -> str | None:
        """Identifies the running attempt."""
        return f"{self.id}.{self.run}.{self.attempt}" if self.status == "processing" else None

    @property
    def worker(self) -> str | None:
        """The node that ran it, or that accepted a client's result."""
        return NODE if self.attempt or self.result and not self.merged_into else None

    @property
    def display_status(self) -> str:
        return DISPLAY_NAMES.get(self.status, self.status)

    @property
    def is_suspended(self) -> bool:
        return self.status == "blocked" and any(each.is_open for each in self.awaited)

    @property
    def awaits_nested_workflow(self) -> bool:
        """Whether it has started a workflow that is running or has completed. A cancellation or expiry cannot end it then."""
        if self.spec.task_type != NESTED or not (self.is_open and self.attempt and self.awaited):
            return False
        outcome = self.awaited[-1].outcome
        return outcome is None or outcome["status"] == "completed"

    @property
    def awaits_group(self) -> bool:
        return self.status == "blocked" and self.spec.after_group is not None and not self.has_met_group

    @property
    def wait_deadline(self) -> int | None:
        """When a blocked task stops waiting and runs anyway."""
        if self.awaits_group and self.spec.wait_timeout is not None:
            return self.begun_at + self.spec.wait_timeout
        return self.due if self.is_suspended else None

    @property
    def is_open(self) -> bool:
        return self.status not in ENDS

    def note(self, event: str, at: int, *, of_attempt: bool = False, **more: typing.Any) -> None:
        node = NODE if of_attempt or event == "accepted" else None
        self.events.append(
            {
                "at": rfc3339(at),
                "event": event,
                "node": node,
                "run": self.run,
                "attempt": self.attempt if of_attempt else None,
                "term": 1 if of_attempt else None,
                "priority": None,
                "counts": None,
                "error": None,
            }
            | more
        )
        self.events[-1]["error"] = explained(self.events[-1]["error"], has_logs=True)
        if event in ("attempt_failed", "retried"):
            for earlier in [each for each in self.events if "logs" in (each["error"] or ())][:-_RETRIED_ATTEMPTS_WITH_LOGS]:
                del earlier["error"]["logs"]

    @property
    def outcome(self) -> JSON:
        """The outcome as its dependents receive it."""
        size = len(self.result.encode()) if self.result else 0
        outcome: JSON = {"id": self.id, "status": self.status, "result_bytes": size}
        if self.result and size <= _INLINE_RESULT_BYTES:
            outcome["result"] = Raw(self.result)
        return outcome | {"error": explained(self.error) if self.status == "failed" else None}

    def record_parent(self, parent: Task) -> None:
        outcome = parent.outcome
        if outcome["result_bytes"] + sum(each["result_bytes"] for each in self.parents.values() if "result" in each) > _INLINE_RESULTS_BYTES:
            outcome.pop("result", None)
        self.parents[parent.id] = outcome

    def must_fetch_result(self, id: str) -> bool:
        """Whether the result of that dependency or awaited task was too large to be passed inline."""
        outcomes = [self.parents.get(id), *(each.outcome for each in self.awaited if each.id == id)]
        return any(outcome and outcome["result_bytes"] and "result" not in outcome for outcome in outcomes)

    def _parents(self) -> list[JSON]:
        return [self.parents.get(id, {"id": id} | UNKNOWN_END) for id in self.spec.depends_on]

    @property
    def leased(self) -> JSON:
        """The task as a worker receives it."""
        spec = self.spec
        return {
            "id": self.id,
            "task_type": spec.task_type,
            "queue": spec.queue,
            "priority": spec.priority,
            "payload": Raw(spec.payload),
            "run": self.run,
            "attempt": self.attempt,
            "token": f"{self.run}.1.{self.attempt}",
            "timeout": spec.timeout / 1000,
            "delivery": spec.delivery,
            "metadata": spec.metadata,
            "created_at": rfc3339(self.created_at),
            "submitted_by": spec.submitted_by,
            "parents": self._parents(),
            "checkpoint": Raw(self.checkpoint) if self.checkpoint else None,
            "awaited": [each.document for each in self.awaited],
            "paged_parents": spec.is_paged,
            "last_attempt": self.failures >= spec.max_retries or spec.delivery == "at_most_once",
        }

    def document(self, *, is_summary: bool = False) -> JSON:
        """The response of `GET /api/tasks/ID`. A summary, as in task lists, omits the large fields."""
        spec = self.spec
        is_early = spec.task_type == WAIT and len(self.parents) < len(spec.depends_on)

        def time(milliseconds: int | None) -> str | None:
            return None if milliseconds is None else rfc3339(milliseconds)

        document: JSON = {
            "id": self.id,
            "status": self.status,
            "task_type": spec.task_type,
            "queue": spec.queue,
            "priority": spec.priority,
            "node": NODE,
            "attempt": self.attempt,
            "run": self.run,
            "interruptions": 0,
            "created_at": time(self.created_at),
            "run_at": time(self.due),
            "started_at": time(self.started_at),
            "finished_at": time(self.finished_at),
            "expires_at": None if spec.expiry is None or is_early else time(self.created_at + spec.expiry),
            "worker": self.worker,
            "stolen_by": None,
            "retries_used": self.failures,
            "max_retries": spec.max_retries,
            "retry": spec.retry.document,
            "timeout": spec.timeout / 1000,
            "delivery": spec.delivery,
            "result_ttl": spec.result_ttl / 1000,
            "metadata": spec.metadata,
            "idempotency_key": spec.key,
            "ordering_key": None if spec.unique else spec.ordering_key,
            "fairness_key": spec.fairness_key,
            "submitted_by": spec.submitted_by,
            "schedule": spec.schedule,
            "scheduled_for": time(spec.scheduled_for),
            "cancel_requested": self.is_cancel_requested,
            "duplicates_discarded": 0,
            "progress": self.progress if self.status == "processing" else None,
            "error": explained(self.error, has_logs=not is_summary),
            "depends_on": spec.depends_on,
            "workflow": self.workflow,
            "on_dependency_failure": spec.on_dependency_failure if spec.depends_on else None,
            "parents": self._parents(),
            "callback": None,
        }
        unique = spec.unique and {"key": spec.unique.key, "on_repeat": spec.unique.on_repeat, "requests": self.requests}
        if unique and self.merged_into:
            unique["merged_into"] = self.merged_into
        some = {"unique": unique, "awaited": [each.document for each in self.awaited], "group": spec.group, "after_group": spec.after_group}
        document |= {name: value for name, value in some.items() if value}
        if is_summary:
            document["parents"] = [{name: value for name, value in parent.items() if name != "result"} for parent in document["parents"]]
            return document
        return document | {
            "result_bytes": len(self.result.encode()) if self.result else None,
            "result_holders": [],
            "checkpoint": Raw(self.checkpoint) if self.checkpoint else None,
            "payload": Raw(spec.payload),
            "result": Raw(self.result) if self.result else None,
        }


class Raw(str):
    """JSON text that is inserted into a document unchanged."""


def dumped(value: typing.Any) -> str:
    """Encodes a document that may contain `Raw` values."""
    if isinstance(value, Raw):
        return str(value)
    if isinstance(value, dict):
        return "{" + ",".join(f"{written(str(name))}:{dumped(member)}" for name, member in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ",".join(map(dumped, value)) + "]"
    return written(int(value) if isinstance(value, float) and value.is_integer() else value)
