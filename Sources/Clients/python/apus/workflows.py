"""Builds workflows from calls, submits them in parts, and retries them.

A step can be an argument of a later call. That call's payload then has the field `apus:results`, which maps each such parameter to the
source of its value: an index into the task's parents, a list of indexes, or "group".
"""

from __future__ import annotations

import collections
import collections.abc
import dataclasses
import time
import typing
import uuid

from apus.aliases import Duration, R
from apus.codec import current_codec
from apus.definition import Call, Definition
from apus.encoding import to_json
from apus.errors import Refused
from apus.keys import generated_key_window
from apus.limits import FINAL_STATUSES, RESULTS_MEMBER
from apus.operations import Operations, default_operations
from apus.options import as_list, check_option_names, option_to_json, options_to_json
from apus.payloads import GROUP_SOURCE
from apus.placeholders import Placeholder, UncomputableOption
from apus.process_state import process_state
from apus.tasks import TaskHandle
from apus.tracing import submission_headers
from apus.transport.nodes import TimeBudget, backoff_delays, run_blocking
from apus.transport.timeouts import shortest_submit_timeout

JSON = dict[str, typing.Any]

#: The limit on steps per request, and on ungrouped steps. The cluster adds one step to a workflow that is sent in parts.
_MAX_STEPS = 1000
_MAX_GROUPED_STEPS = 100_000
_MAX_GROUPS = 32
_MAX_PARENTS = 100
#: Nodes accept 4 MiB, but count a step as larger than its JSON.
_PART_BYTES = 3 << 20
#: A workflow has one key for all its steps.
_SINGLE_TASK_OPTIONS = ("idempotency_key", "idempotency_window")
_FOLLOW_UPS = ("on_success", "on_failure", "always")
_WORKFLOW_OPTIONS = (*_FOLLOW_UPS, *_SINGLE_TASK_OPTIONS, "on_task_failure", "callback_url", "submit_timeout")

_UndoneResult = typing.TypeVar("_UndoneResult", contravariant=True)


class _UndoWithResult(typing.Protocol[_UndoneResult]):
    def call(self, result: _UndoneResult, /) -> Call[typing.Any]: ...


class _UndoWithoutResult(typing.Protocol):
    def call(self) -> Call[typing.Any]: ...


#: What can undo a step whose result has type `R`.
_Undo: typing.TypeAlias = "_UndoWithResult[R] | _UndoWithoutResult | Call[typing.Any] | Workflow | str | JSON | None"


@dataclasses.dataclass(frozen=True, repr=False)
class _Signal(Placeholder):
    name: str

    @property
    def _source(self) -> str:
        return f"signal {self.name}"


@dataclasses.dataclass(eq=False, repr=False)
class Step(Placeholder, typing.Generic[R]):
    """A task of a workflow. As an argument of a later call it stands for its result."""

    ref: str
    _workflow: Workflow
    _number: int
    #: The step as it is sent, except for its ref and its dependencies.
    _body: JSON
    _definition: Definition | None
    #: The arguments that are steps or signals, by parameter name.
    _step_arguments: dict[str, typing.Any]
    #: Steps, signals, and the ids of other tasks.
    _parents: list[typing.Any]
    #: The parameter that receives the results of the group that this step waits for.
    _group_parameter: str | None = None
    #: The value of `apus:results`. It is set once the steps are divided into parts.
    _result_sources: JSON = dataclasses.field(default_factory=dict)

    @property
    def result(self) -> R:
        """The step itself, typed as its result, so that mypy can check it as an argument."""
        return typing.cast(R, self)

    @property
    def _source(self) -> str:
        return f"step {self.ref}"

    @property
    def _may_be_grouped(self) -> bool:
        return not self._body.keys() & {"group", "after_group", "compensate"}

    def _to_json(self, part: collections.abc.Container[Step[typing.Any]]) -> JSON:
        """Nodes order the parents of a task like this: steps of the same request, other tasks, signals."""
        parents = sorted(self._parents, key=lambda parent: (isinstance(parent, _Signal), parent not in part))
        self._result_sources = {
            name: GROUP_SOURCE
            if name == self._group_parameter
            else [parents.index(each) for each in value]
            if isinstance(value, list)
            else parents.index(value)
            for name, value in self._step_arguments.items()
        }
        body: JSON = {"ref": self.ref} | self._body
        if parents:
            body["depends_on"] = [
                {"signal": parent.name} if isinstance(parent, _Signal) else parent.ref if isinstance(parent, Step) else parent for parent in parents
            ]
        if self._result_sources:
            body["payload"] = body["payload"] | {RESULTS_MEMBER: self._result_sources}
        return body

    def _replacement(self, call: typing.Any) -> typing.Any:
        """Prepares the call that replaces this step in a retry. It can use only the step arguments of the original call."""
        if not isinstance(call, Call) or not call.promised:
            return call
        if not _copy_lists(call.promised).items() <= self._step_arguments.items():
            raise ValueError(f"{self.ref}: when a step is retried, any steps passed as arguments must be the same as in the original call")
        sources = {name: self._result_sources[name] for name in call.promised}
        return dataclasses.replace(call, payload=call.payload | {RESULTS_MEMBER: sources}, promised={})


def _copy_lists(arguments: dict[str, typing.Any]) -> dict[str, typing.Any]:
    """Copies the lists of steps, because the caller may append to them later."""
    return {name: value if isinstance(value, Placeholder) else list(value) for name, value in arguments.items()}


def _require_computed(task: JSON) -> JSON:
    """Raises if one of the task's final options could not be computed."""
    for value in task.values():
        if isinstance(value, UncomputableOption):
            raise TypeError(f"{value}")
    return task


class Workflow:
    """A graph of steps that depend on each other:

        order = apus.Workflow("order", on_failure=alert.call(7))
        paid = order.add(charge.call(7), undo=refund)
        boxes = [order.add(pack.call(item)) for item in items]
        order.add(ship.call(paid, boxes))
        order.submit().wait()

    `options` are fields of `POST /api/workflows`. `on_success`, `on_failure` and `always` take calls. `submit_timeout` bounds
    all requests of `submit` together. Without it, each request has the shortest `submit_timeout` of the calls, or the client's timeout.
    """

    def __init__(self, name: str | None = None, **options: typing.Any) -> None:
        self._types: set[str] = set()
        check_option_names(options, _WORKFLOW_OPTIONS, "apus.Workflow")
        self._submit_timeout = shortest_submit_timeout(options.pop("submit_timeout", None))
        self._call_timeouts: set[Duration | None] = set()
        self._options: JSON = {"name": name} if name else {}
        for member, value in options.items():
            if value is not None:
                self._options |= {member: self._follow_up(value)} if member in _FOLLOW_UPS else options_to_json({member: value})
        self._steps: dict[str, Step[typing.Any]] = {}
        #: The members of each group that a step waits for, by group name.
        self._awaited_groups: dict[str, list[Step[typing.Any]]] = {}
        #: The encoded requests, kept from the first `submit` so that every retry has the same bytes.
        self._parts: list[JSON] = []

    # Building

    @typing.overload
    def add(self, task: Call[R], /, *, undo: _Undo[R] = None, **options: typing.Any) -> Step[R]: ...
    @typing.overload
    def add(
        self,
        task: Workflow | str,
        payload: typing.Any = None,
        /,
        *,
        undo: _Undo[typing.Any] = None,
        **options: typing.Any,
    ) -> Step[typing.Any]: ...

    def add(self, task: typing.Any, payload: typing.Any = None, /, **options: typing.Any) -> Step[typing.Any]:
        """Adds a step: a call, another workflow, or a type and a payload. `options` are the fields of a step, and:

        - `after`: a step, signal or task to wait for in addition to the arguments, or a list of them.
        - `undo`: the compensation if the workflow fails: a call, or a function whose first parameter receives the step's result.

        A list of steps that exceeds the limit on dependencies becomes a group.
        """
        if self._parts:
            raise RuntimeError("cannot add a step to a workflow that was already submitted")
        if "depends_on" in options:
            raise TypeError("use `after` instead of `depends_on` for the dependencies of a step")
        body, number = self._task(task, payload), len(self._steps)
        ref = options.pop("ref", None) or f"{body['task_type'].encode()[:50].decode(errors='ignore')}#{number}"
        if ref in self._steps:
            raise ValueError(f"two steps have the ref {ref!r}")
        if undo := options.pop("undo", None):
            body["compensate"] = self._follow_up(undo)
        self._call_timeouts.add(shortest_submit_timeout(options.get("submit_timeout")))
        after = options.pop("after", ())
        call = task if isinstance(task, Call) else None
        body = _require_computed(body | options_to_json(options))
        step: Step[typing.Any] = Step(ref, self, number, body, call.definition if call else None, _copy_lists(call.promised) if call else {}, [])
        self._set_parents(step, [after] if isinstance(after, Placeholder) else as_list(after))
        self._steps[ref] = step
        return step

    def approval(self, ref: str, **options: typing.Any) -> Step[typing.Any]:
        """Adds a step that waits for `client.complete` or `client.fail`. `expires_in` counts from when its dependencies have ended."""
        return self.add("apus.wait", options.pop("payload", None), ref=ref, **options)

    @staticmethod
    def signal(name: str) -> typing.Any:
        """Returns a placeholder for the value of a signal, to use as an argument of a step or in `after`."""
        return _Signal(name)

    def _task(self, task: typing.Any, payload: typing.Any = None) -> JSON:
        if isinstance(task, Workflow):
            self._types |= task._types
            self._call_timeouts |= task._call_timeouts
            return {"task_type": "apus.workflow", "payload": task.body}
        if isinstance(task, str):
            self._types |= process_state.replaced_types & {task}
            return {"task_type": task, "payload": payload}
        if not isinstance(task, Call):
            raise TypeError(f"a step must be a call such as add.call(1), a workflow, or the name of a type, got {task!r:.80}")
        self._types.add(task.definition.name)
        self._call_timeouts.add(task.submit_timeout)
        options = {name: value for name, value in task.options.items() if name not in _SINGLE_TASK_OPTIONS}
        return {"task_type": task.definition.name, "payload": task.payload} | options

    def _follow_up(self, task: typing.Any) -> JSON:
        """The body of a compensation, or of a task that runs when the workflow ends."""
        if isinstance(task, dict):
            return task
        if isinstance(task, Call) and task.promised:
            raise TypeError(f"{task.definition.name}: cannot take steps as arguments here: call apus.current.results() in the task instead")
        if isinstance(task, (Call, Workflow, str)) or not hasattr(task, "call"):
            return self._task(task)
        call = task.call(_Signal("")) if task.definition.parameters and not task.definition.has_payload else task.call()
        # The step that it undoes is its only parent.
        return _require_computed(self._task(call)) | ({"payload": {RESULTS_MEMBER: dict.fromkeys(call.promised, 0)}} if call.promised else {})

    def _set_parents(self, step: Step[typing.Any], after: list[typing.Any]) -> None:
        lists: dict[str | None, list[typing.Any]] = {
            name: value if isinstance(value, list) else [value] for name, value in step._step_arguments.items()
        }
        lists[None] = option_to_json(after)

        def parents() -> list[typing.Any]:
            return list(dict.fromkeys(parent for each in lists.values() for parent in each))

        if foreign := next((parent for parent in parents() if isinstance(parent, Step) and parent._workflow is not self), None):
            raise ValueError(f"{step.ref}: waits for {foreign.ref}, which is a step of another workflow")
        if "after_group" not in step._body and (len(parents()) > _MAX_PARENTS or "wait_at_most" in step._body):
            longest = max(lists, key=lambda name: (name is None or isinstance(step._step_arguments[name], list)) * len(lists[name]))
            step._group_parameter, step._body["after_group"] = longest, self._group(lists.pop(longest), step.ref)
        step._parents = parents()
        if len(step._parents) > _MAX_PARENTS:
            raise ValueError(
                f"{step.ref}: waits for {len(step._parents)} tasks, but the limit is {_MAX_PARENTS} individual tasks plus one list of steps"
            )

    def _group(self, steps: list[typing.Any], ref: str) -> str:
        """Puts the steps into a group, and returns its name."""
        if known := next((name for name, members in self._awaited_groups.items() if members == steps), None):
            return known
        if not steps or not all(isinstance(step, Step) for step in steps) or any(a._number >= b._number for a, b in zip(steps, steps[1:])):
            raise ValueError(f"{ref}: a group to wait for must be a non-empty list of steps, in the order in which they were added")
        name: str = steps[0]._body.get("group", ref)
        if ineligible := next((step for step in steps if not step._may_be_grouped and step._body.get("group") != name), None):
            raise ValueError(f"{ref}: {ineligible.ref} cannot join the awaited group, as it has `undo`, is in another group, or waits for one")
        if name in self._awaited_groups:
            raise ValueError(f"{ref}: waits for some steps of the group {name!r}, but must wait for all of them")
        for step in steps:
            step._body["group"] = name
        self._awaited_groups[name] = steps
        return name

    # Sending

    @property
    def body(self) -> JSON:
        """The workflow as the payload of a task of type `apus.workflow`, for a schedule or a subscription."""
        first, *rest = self._requests()
        if rest:
            raise ValueError(f"a workflow that is the payload of a task must fit in one request: at most {_MAX_STEPS} steps")
        return first

    def _requests(self) -> list[JSON]:
        steps = list(self._steps.values())
        if sum("group" not in step._body for step in steps) >= _MAX_STEPS < len(steps):
            for step in steps:
                if step._may_be_grouped:
                    step._body["group"] = "(others)"
        self._check_limits(collections.Counter(step._body.get("group") for step in steps))
        parts: list[list[Step[typing.Any]]] = [[]]
        size = 0
        for step in steps:
            # A codec may make a payload a third larger.
            cost = 2 * len(to_json(step._body, step.ref)) + 80 * len(step._parents) + 512
            if len(parts[-1]) == _MAX_STEPS - (len(parts) == 1) and len(steps) > _MAX_STEPS or parts[-1] and size + cost > _PART_BYTES:
                parts.append([])
                size = 0
            parts[-1].append(step)
            size += cost
        requests: list[JSON] = [{"tasks": [step._to_json(members) for step in part]} for part, members in zip(parts, map(set, parts))]
        if len(requests) > 1:
            requests[0]["more"] = requests[-1]["last"] = True
        return [self._options | requests[0], *requests[1:]]

    def _check_limits(self, sizes: collections.Counter[str | None]) -> None:
        """Checks limits that a node would enforce only at a later part, after the first steps have run."""
        ungrouped = sizes.pop(None, 0)
        if ungrouped + (len(self._steps) > _MAX_STEPS) > _MAX_STEPS:
            raise ValueError(
                f"{ungrouped} steps have `undo` or wait for a group, but a workflow that is sent in several requests is limited to "
                f"{_MAX_STEPS - 1} such steps"
            )
        if sizes.total() > _MAX_GROUPED_STEPS or len(sizes) > _MAX_GROUPS:
            raise ValueError(
                f"a workflow is limited to {_MAX_GROUPED_STEPS} steps in {_MAX_GROUPS} groups, but this one has {sizes.total()} steps in "
                f"{len(sizes)} groups"
            )
        if name := next((name for name, members in self._awaited_groups.items() if len(members) != sizes[name]), None):
            raise ValueError(f"a step waits for some steps of the group {name!r}, but must wait for all of them")

    def submit(self) -> WorkflowHandle:
        """Submits the workflow to the nodes in `APUS_URL`, in parts if it is large. The first steps may run before the last part arrives.

        If this is interrupted, call it again: no step is added twice. Another process can do so with the same `idempotency_key`. Without
        that option, call it within 10 minutes, or within a day if the workflow is sent in parts.
        """
        return run_blocking(self._send(default_operations()))

    async def asubmit(self) -> WorkflowHandle:
        return await self._send(default_operations(is_async=True))

    async def _send(self, client: Operations) -> WorkflowHandle:
        total = self._total_budget()
        if not self._parts:
            first, *rest = self._requests()
            if "idempotency_key" not in first:
                # A workflow in parts keeps its key for the default of a day, so that a later `submit` can send the missing parts.
                window = {} if rest else {"idempotency_window": generated_key_window((total or self._part_budget(client)).seconds)}
                first = {"idempotency_key": f"{uuid.uuid4()}"} | window | first
            self._parts = [current_codec().write_tasks(part) for part in (first, *rest)]
        with submission_headers(self._types, are_declared=bool(self._types)) as headers:
            response = await client._request(
                "POST",
                "/api/workflows",
                self._parts[0],
                timeout=(total or self._part_budget(client)).remaining(),
                is_idempotent=True,
                headers=headers,
                required={"id": str, "tasks": list},
            )
            handle = WorkflowHandle(response["id"], _workflow=self, _ids={task["ref"]: task["id"] for task in response["tasks"]})
            await handle._send_rest(client, headers, total)
        return handle

    def _total_budget(self) -> TimeBudget | None:
        return TimeBudget(self._submit_timeout) if self._submit_timeout else None

    def _part_budget(self, client: Operations) -> TimeBudget:
        return TimeBudget(shortest_submit_timeout(*self._call_timeouts) or client.timeout)


@dataclasses.dataclass(frozen=True)
class WorkflowHandle(TaskHandle[None]):
    """A submitted workflow. `handle[step]` and `handle[ref]` return the handle of a step's task."""

    _workflow: Workflow = dataclasses.field(default_factory=Workflow, compare=False, repr=False)
    _ids: dict[str, str] = dataclasses.field(default_factory=dict, compare=False, repr=False)

    @typing.overload
    def __getitem__(self, step: Step[R]) -> TaskHandle[R]: ...
    @typing.overload
    def __getitem__(self, step: str) -> TaskHandle[typing.Any]: ...

    def __getitem__(self, step: typing.Any) -> TaskHandle[typing.Any]:
        ref = getattr(step, "ref", step)
        if ref not in self._ids:
            self._ids.update({task["ref"]: task["id"] for task in self.state()["tasks"] if task["role"] == "step"})
        known = self._workflow._steps.get(ref)
        return TaskHandle(self._ids[ref], known._definition if known else None)

    def state(self) -> JSON:
        """The response to `GET /api/workflows/ID`."""
        return typing.cast(JSON, run_blocking(default_operations()._request("GET", f"/api/workflows/{self.id}", is_idempotent=True)))

    def status(self) -> str:
        return str(self.state()["status"])

    def wait(self, timeout: float | None = 60) -> str:
        """Waits until the workflow finishes or pauses, and returns its status. Raises `TimeoutError` after `timeout` seconds."""
        if self._workflow._steps and self._workflow._options.get("on_task_failure") != "pause":
            return super().wait(timeout)
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        client = default_operations()
        # A pause does not end a long poll, so the polls are short.
        while (status := run_blocking(client._poll(self.id, 0.5, deadline))["status"]) not in FINAL_STATUSES:
            if (status := run_blocking(client._get_before(deadline, f"/api/workflows/{self.id}"))["status"]) == "paused":
                break
            if time.monotonic() >= deadline:
                raise TimeoutError(f"workflow {self.id} is still {status} after {timeout:g} s")
        return str(status)

    def cancel(self) -> None:
        """Cancels the steps that have not started, and compensates the completed steps. Running steps continue."""
        run_blocking(default_operations().call("DELETE", f"/api/workflows/{self.id}"))

    def retry(self, payloads: collections.abc.Mapping[typing.Any, typing.Any] | None = None, /, **more: typing.Any) -> None:
        """Like `Client.retry`, but keys may be steps: `order.retry({paid: charge.call(8)})`. It also sends any parts that are missing."""
        given = {getattr(step, "ref", step): payload for step, payload in {**(payloads or {}), **more}.items()}
        steps, client = self._workflow._steps, default_operations()
        replacements = {ref: steps[ref]._replacement(payload) if ref in steps else payload for ref, payload in given.items()}
        run_blocking(client.retry(self.id, replacements))
        if self._workflow._parts and not self._ids.keys() >= steps.keys():
            run_blocking(self._send_rest(client, {}, self._workflow._total_budget()))

    async def _send_rest(self, client: Operations, headers: dict[str, str], total: TimeBudget | None) -> None:
        path = f"/api/workflows/{self.id}"
        for part in self._workflow._parts[1:]:
            budget = total or self._workflow._part_budget(client)
            pauses = backoff_delays(budget.deadline)
            while True:
                try:
                    response = await client._request(
                        "POST", f"{path}/tasks", part, timeout=budget.remaining(), is_idempotent=True, headers=headers, required={"tasks": list}
                    )
                    break
                except Refused as error:
                    if error.status != 409 or f"{error.problem.get('type')}".endswith("#older-member"):
                        raise Refused(error.status, error.problem | {"detail": f"a part of workflow {self.id}: {error}", "errors": []}) from None
                    # Either the workflow has failed or ended, or an earlier try of this part is still being processed.
                    if (await client._request("GET", path, timeout=budget.remaining(), is_idempotent=True))["status"] not in ("running", "paused"):
                        return
                    if (pause := next(pauses, None)) is None:
                        raise
                await client._sleep(pause)
            self._ids.update({task["ref"]: task["id"] for task in response["tasks"]})
