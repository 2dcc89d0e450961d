"""Parses submitted workflows."""

from __future__ import annotations

import collections.abc
import copy
import dataclasses
import json
import typing

from .fields import DAY, HORIZON, NAME_BYTES, Reader, kind
from .key_context import PLAIN_SUBMISSION, KeyContext, TaskSource
from .problems import JSON, NotInMemory, Problem, hint, quoted, written
from .records import GATE, SIGNAL, WAIT, Spec
from .submissions import NO_KEY, Defaults, Submission, is_id

_TASKS = 1000
_DEPENDENCIES = 100
GROUPS, GROUPED_STEPS = 32, 100_000
GROUP_RULE = f"a workflow can have at most 1000 ungrouped steps, and at most {GROUPS} groups with {GROUPED_STEPS} steps in total"
CYCLE_RULE = "would create a dependency cycle: a step must not depend, even indirectly, on its workflow or on a step that waits for its group"
_MEMBERS = (
    "name",
    "tasks",
    "chain",
    "gather",
    "on_task_failure",
    "on_success",
    "on_failure",
    "always",
    "idempotency_key",
    "idempotency_window",
    "callback_url",
    "more",
)
OCCASIONS = ("on_success", "on_failure", "always")
#: The fields that a compensation or callback can set.
_FOLLOW_UP_FIELDS = (
    "task_type",
    "payload",
    "queue",
    "priority",
    "max_retries",
    "retry",
    "timeout",
    "delivery",
    "result_ttl",
    "fairness_key",
    "ordering_key",
)
#: Fields that only workflow steps have, or that mean something else for them.
_OWN = ("ref", "depends_on", "on_dependency_failure", "compensate", "gather", "policy", "group", "after_group", "wait_at_most")


@dataclasses.dataclass
class Step:
    ref: str
    spec: Spec
    place: str
    #: Refs, or ids of existing tasks.
    needs: list[str] = dataclasses.field(default_factory=list)
    policy: str | None = None
    gather: typing.Any = None
    compensation: Spec | None = None
    group: str | None = None
    after_group: str | None = None
    wait_timeout: int | None = None
    #: The indexes of the steps that it depends on. Tasks outside this request are in `spec.depends_on`.
    parents: list[int] = dataclasses.field(default_factory=list)


class Graph:
    """A new workflow, or additional tasks for an existing one. Raises `Problem` with all validation errors."""

    def __init__(
        self,
        body: typing.Any,
        now: int,
        defaults: Defaults,
        known: dict[str, str] | None = None,
        *,
        is_message: bool = False,
        context: KeyContext = PLAIN_SUBMISSION,
    ) -> None:
        self.context = context
        self.reader = Reader()
        self.now = now
        self.defaults = defaults
        self.known = known
        self.is_message = is_message
        self.name: str | None = None
        self.key: str | None = None
        self.window: int | None = None
        self.on_task_failure = "stop"
        #: Whether more parts follow, and whether this is the last part.
        self.has_more = self.is_last = False
        self.added_by: str | None = None
        self.callbacks: dict[str, Spec] = {}
        self.steps: list[Step] = []
        self.fingerprint = written(body)
        last: Step | None = None
        if isinstance(body, dict):
            given = {name: value for name, value in body.items() if value is not None}
            for name, value, place in self.reader.members(given, _MEMBERS if known is None else (*_MEMBERS, "last", "added_by")):
                if known is not None and name not in ("tasks", "last", "added_by"):
                    self.reader.report(place, 'is not allowed when adding to a workflow; use only "tasks", "last" and "added_by"')
                elif name == "gather":
                    last = self._step(value, place, "gather") if self.reader.a(dict, value, place, "an object") else None
                else:
                    self._read(name, value, place)
        else:
            self.reader.report("", f'must be an object with "tasks", got {kind(body)}')
        if self.steps or not is_message:
            self._connect(body if isinstance(body, dict) else {}, last)
        if self.window is not None and self.key is None:
            self.reader.report("/idempotency_window", NO_KEY)
        if self.reader.errors:
            raise Problem.of(self.reader.errors, "workflow", "nothing was accepted")

    def _read(self, name: str, value: typing.Any, place: str) -> None:
        reader = self.reader
        if name == "name":
            self.name = reader.string(value, place)
            if self.name is not None and not 1 <= len(self.name.encode()) <= 512:
                reader.report(place, "must be 1 to 512 bytes long")
        elif name == "on_task_failure":
            self.on_task_failure = reader.word(value, place, ["stop", "continue", "pause"]) or "stop"
        elif name == "more":
            self.has_more = bool(reader.boolean(value, place))
        elif name == "added_by":
            self.added_by = reader.string(value, place)
        elif name == "last":
            self.is_last = bool(reader.boolean(value, place))
        elif name == "idempotency_key":
            self.key = reader.key(value, place)
        elif name == "idempotency_window":
            self.window = reader.seconds(value, place, HORIZON, allows_zero=False)
        elif name == "callback_url":
            raise NotInMemory("callback_url")
        elif name in OCCASIONS:
            if reader.a(dict, value, place, "an object") and (callback := self._deferred_task(value, place)):
                self.callbacks[name] = callback
        elif reader.a(list, value, place, "an array of tasks"):
            self._read_steps(value, place, is_chain=name == "chain")

    def _read_steps(self, values: list[typing.Any], place: str, *, is_chain: bool) -> None:
        if len(values) > _TASKS:
            self.reader.report(place, f'must have at most {_TASKS} tasks; for more, put them in a "group" and submit the workflow in parts')
        for position, value in enumerate(values[:_TASKS]):
            entry = f"{place}/{position}"
            if not isinstance(value, dict):
                self.reader.report(entry, 'must be an object with "task_type"')
                continue
            error_count = len(self.reader.errors)
            step = self._step(value, entry, str(position + 1) if is_chain else None)
            if step.ref in (self.known or {}):
                # A repeated step may have become invalid, for example after its `expires_at`.
                del self.reader.errors[error_count:]
            if is_chain and step.needs:
                self.reader.report(f"{entry}/depends_on", "is not allowed in a chain, where each step waits for the previous one")
            if is_chain and self.steps:
                step.needs = [self.steps[-1].ref]
            self.steps.append(step)

    def _step(self, value: JSON, place: str, default_ref: str | None) -> Step:
        """Without a `default_ref`, the step must have an explicit ref."""
        reader = self.reader
        step = Step("", Spec(), place)
        for name, member in value.items():
            inner = f"{place}/{name}"
            match name:
                case "ref":
                    step.ref = reader.string(member, inner) or ""
                    if member == "" or len(step.ref.encode()) > NAME_BYTES:
                        reader.report(inner, f"must be 1 to {NAME_BYTES} bytes long")
                        step.ref = ""
                case "depends_on":
                    step.needs = self._refs(member, inner)
                case "on_dependency_failure":
                    step.policy = reader.word(member, inner, ["fail", "run", "cancel"])
                case "group" | "after_group":
                    setattr(step, name, reader.text(member, inner, NAME_BYTES))
                case "wait_at_most":
                    step.wait_timeout = reader.seconds(member, inner, HORIZON)
                case "compensate":
                    step.compensation = self._deferred_task(member, inner) if reader.a(dict, member, inner, "an object") else None
                case "gather" | "policy":
                    is_count = isinstance(member, (int, float)) and not isinstance(member, bool)
                    step.gather = reader.whole(member, inner, 1, _DEPENDENCIES) if is_count else reader.word(member, inner, ["all", "any"])
        if not step.ref:
            if default_ref is None:
                reader.report(f"{place}/ref", "is required")
            step.ref = default_ref or ""
        step.spec = self._spec({name: member for name, member in value.items() if name not in _OWN}, place, "step") or step.spec
        return step

    def _refs(self, value: typing.Any, place: str) -> list[str]:
        if not self.reader.a(list, value, place, "an array of refs"):
            return []
        refs: list[str] = []
        if len(value) > _DEPENDENCIES:
            self.reader.report(place, f"must list at most {_DEPENDENCIES} tasks")
        for position, entry in enumerate(value[:_DEPENDENCIES]):
            if isinstance(entry, dict):
                ref = SIGNAL + (self.reader.signal(entry, f"{place}/{position}") or "")
            else:
                ref = self.reader.string(entry, f"{place}/{position}", "a step ref") or ""
            if ref in refs:
                self.reader.report(f"{place}/{position}", "must not appear more than once")
            refs.append(ref)
        return refs

    def _spec(self, body: JSON, place: str, source: TaskSource) -> Spec | None:
        submission = read_submission(body, self.now, self.defaults, dataclasses.replace(self.context, source=source))
        for error in submission.reader.errors:
            self.reader.report(place + error["pointer"], error["detail"])
        if submission.reader.errors:
            return None
        if submission.spec.key:
            self.reader.report(place, 'must not set "idempotency_key"; set the idempotency key on the workflow')
            return None
        return submission.spec

    def _deferred_task(self, body: JSON, place: str) -> Spec | None:
        """Parses a compensation or callback, which is enqueued later."""
        spec = self._spec(body, place, "follow_up")
        if not spec:
            return None
        if spec.task_type == WAIT:
            self.reader.report(f"{place}/task_type", "cannot be apus.wait in a compensation or an on_success, on_failure or always task")
            return None
        derived = ("claims_key", "fingerprint", "nested_types", "nested_dependencies")
        if spec == Spec(**{name: getattr(spec, name) for name in (*_FOLLOW_UP_FIELDS, *derived)}):
            return spec
        self.reader.report(place, f"can only set {', '.join(_FOLLOW_UP_FIELDS[:-1])} and {_FOLLOW_UP_FIELDS[-1]}")
        return None

    def _connect(self, body: JSON, last: Step | None) -> None:
        reader = self.reader
        has_chain = body.get("chain") is not None
        if has_chain and body.get("tasks") is not None:
            reader.report("/chain", 'cannot be combined with "tasks"')
        if not self.steps and not reader.errors and not self.is_last:
            reader.report("/chain" if has_chain else "/tasks", "must have at least one task")
        if last:
            self._gather(last)
        if self.has_more:
            self.steps.append(Step(GATE, Spec(WAIT, expiry=DAY * 1000), "/more"))
            if len(self.steps) > _TASKS:
                reader.report("/more", f"limits the first part of a workflow to {_TASKS - 1} tasks")
        self._check_groups()
        if self.known is not None:
            self.steps = [step for step in self.steps if step.ref not in self.known]
        places: dict[str, int] = {}
        for place, step in enumerate(self.steps):
            if step.ref in places:
                reader.report(f"{step.place}/ref", f"must be unique, but another step also has the ref {quoted(step.ref)}")
            if step.ref:
                places.setdefault(step.ref, place)
        for step in self.steps:
            self._find_parents(step, places)
            self._check_unique(step)
        cycle = None if reader.errors else self._cycle()
        if cycle:
            path = " -> ".join(self.steps[place].ref for place in cycle)
            reader.report(f"{self.steps[cycle[0]].place}/depends_on", f"creates a dependency cycle: {path}")

    def _gather(self, last: Step) -> None:
        needed = {ref for step in self.steps for ref in step.needs}
        leaves = [] if last.needs or last.after_group else [step for step in self.steps if step.ref not in needed]
        if len(leaves) <= _DEPENDENCIES:
            last.needs = last.needs or [step.ref for step in leaves]
            last.gather = last.gather or ("all" if last.needs else None)
        elif last.gather not in (None, "all") or any(step.compensation or step.group or step.after_group for step in leaves):
            self.reader.report(
                "/gather",
                (
                    f"would wait for {len(leaves)} steps; more than {_DEPENDENCIES} are allowed only if all must complete and none uses "
                    '"compensate", "group" or "after_group"'
                ),
            )
        else:
            for step in leaves:
                step.group = last.ref
            last.after_group, last.gather = last.ref, None
        self.steps.append(last)
        if len(self.steps) > _TASKS:
            self.reader.report("/gather", f"exceeds the limit of {_TASKS} tasks per workflow, which includes the gather task")

    def _check_groups(self) -> None:
        report, groups = self.reader.report, {step.group for step in self.steps if step.group}
        if len(groups) > GROUPS:
            report("/tasks", GROUP_RULE)
        for step in self.steps:
            if step.group and step.compensation:
                report(f"{step.place}/compensate", "is not allowed on a step in a group; set it on the step that waits for the group")
            if not step.after_group:
                if step.wait_timeout is not None:
                    report(f"{step.place}/wait_at_most", 'requires "after_group"')
                continue
            if step.group:
                report(f"{step.place}/group", 'cannot be combined with "after_group"')
            if step.spec.task_type == WAIT:
                report(f"{step.place}/after_group", "is not allowed for a task of type apus.wait; add a step between the group and this task")
            if step.after_group not in groups and self.known is None and not self.has_more and not step.needs:
                report(
                    f"{step.place}/after_group",
                    (f"refers to the group {quoted(step.after_group)}, which has no steps") + hint(step.after_group, sorted(groups)),
                )

    def _find_parents(self, step: Step, places: dict[str, int]) -> None:
        step.spec = copy.copy(step.spec)
        step.spec.depends_on = []
        step.spec.group, step.spec.after_group, step.spec.wait_timeout = step.group, step.after_group, step.wait_timeout
        step.spec.is_paged = bool(step.after_group)
        step.spec.on_group_failure = step.policy or ("cancel" if step.wait_timeout is None else "run")
        for position, ref in enumerate(step.needs):
            place = f"{step.place}/depends_on/{position}"
            elsewhere = (self.known or {}).get(ref) or (ref.lower() if is_id(ref) else None)
            if ref in places:
                step.parents.append(places[ref])
            elif elsewhere in step.spec.depends_on:
                self.reader.report(place, "must not appear more than once")
            elif elsewhere:
                step.spec.depends_on.append(elsewhere)
            elif ref and not ref.startswith(SIGNAL):
                self.reader.report(place, f"refers to {quoted(ref)}, which is not a step of this workflow" + hint(ref, sorted(places)))
        step.spec.depends_on += [ref for ref in step.needs if ref.startswith(SIGNAL)]
        if step.needs:
            # By default a step is cancelled when a dependency fails, because the failure is not its own.
            step.spec.on_dependency_failure = step.policy or "cancel"
            count = 1 if step.gather == "any" else step.gather
            if isinstance(count, int):
                if count > len(step.needs):
                    self.reader.report(f"{step.place}/gather", f"must not exceed the number of dependencies ({len(step.needs)}), got {count}")
                step.spec.needed = count
                step.spec.on_dependency_failure = step.policy or "fail"
        elif step.gather or step.policy and not step.after_group:
            self.reader.report(f"{step.place}/{'gather' if step.gather else 'on_dependency_failure'}", 'requires at least one task in "depends_on"')

    def _check_unique(self, step: Step) -> None:
        """The dependencies of a chain's steps and of the gather step are known only after all steps are parsed."""
        conflict = step.spec.unique and KeyContext("step").conflict(
            step.spec.task_type, step.spec.unique, has_dependencies=bool(step.needs or step.after_group), has_compensation=bool(step.compensation)
        )
        if conflict:
            self.reader.report(step.place + conflict[0], conflict[1])

    def _cycle(self) -> list[int] | None:
        """The indexes of the steps in a cycle, with the first one repeated at the end."""
        before = [
            step.parents + [place for place, other in enumerate(self.steps) if other.group == step.after_group] if step.after_group else step.parents
            for step in self.steps
        ]
        waiting = {place: set(parents) for place, parents in enumerate(before)}
        while ready := [place for place, parents in waiting.items() if not parents & waiting.keys()]:
            for place in ready:
                del waiting[place]
        path: list[int] = []
        if not waiting:
            return None
        place = min(waiting)
        while place not in path:
            path.append(place)
            place = next(parent for parent in before[place] if parent in waiting)
        return [*path[path.index(place) :], place][::-1]


def read_submission(body: typing.Any, now: int, defaults: Defaults, context: KeyContext = PLAIN_SUBMISSION) -> Submission:
    """Parses a task, including any workflow in its payload."""
    return Submission(body, now, defaults, _read_nested, context)


def _read_nested(spec: Spec, now: int, defaults: Defaults, context: KeyContext) -> list[JSON]:
    """Parses the payload of a task that starts a workflow, sets the task's `nested_*` fields, and returns the payload's errors."""
    try:
        graph = Graph(json.loads(spec.payload), now, defaults, context=context)
    except Problem as problem:
        return typing.cast(list[JSON], problem.document["errors"])
    specs = [each for step in graph.steps for each in (step.spec, step.compensation) if each] + list(graph.callbacks.values())
    spec.nested_types = [task_type for each in specs for task_type in (each.task_type, *each.nested_types)]
    spec.nested_dependencies = [id for each in specs for id in (*each.depends_on, *each.nested_dependencies) if is_id(id)]
    detail = 'must not set "idempotency_key" or "more" in a nested workflow'
    return [{"pointer": "", "detail": detail}] if graph.key or graph.has_more else []


def cost(specs: collections.abc.Iterable[Spec]) -> int:
    return sum(len(spec.payload) + len(spec.task_type) for spec in specs)
