"""Builds workflows of calls, sends them in parts, and mends them.

A step may be an argument of a later call. The payload of that call then has the member `apus:results`, which tells for each such parameter
where its value is: a position among the task's parents, a list of positions, or "group".
"""

from __future__ import annotations

import collections
import collections.abc
import dataclasses
import time
import typing
import uuid

from apus.aliases import R
from apus.async_client import AsyncClient
from apus.client import blocking, default_client
from apus.codec import PlainCodec, current_codec
from apus.context import Context
from apus.definition import Call, Definition, Placeholder, permanent_failure
from apus.encoding import to_json
from apus.errors import Refused
from apus.limits import FINAL_STATUSES, RESULTS_MEMBER
from apus.operations import Operations
from apus.options import as_list, check_option_names, option_to_json, options_to_json
from apus.tasks import TaskHandle
from apus.tracing import submission_headers
from apus.transport.nodes import backoff_delays

JSON = dict[str, typing.Any]

#: Steps of one request, and steps outside of groups. A workflow in parts has one more of the cluster's own.
_MAX_STEPS = 1000
_MAX_GROUPED_STEPS = 100_000
_MAX_GROUPS = 32
_MAX_PARENTS = 100
#: Nodes take 4 MiB, and count more for a step than its JSON.
_PART_BYTES = 3 << 20
_GROUP = "group"
#: A workflow has one key for all its steps.
_SINGLE_TASK_OPTIONS = ("idempotency_key", "idempotency_window")
_FOLLOW_UPS = ("on_success", "on_failure", "always")
_WORKFLOW_OPTIONS = (*_FOLLOW_UPS, *_SINGLE_TASK_OPTIONS, "on_task_failure", "callback_url")


@dataclasses.dataclass(frozen=True)
class _Signal(Placeholder):
    name: str


@dataclasses.dataclass(eq=False, repr=False)
class Step(Placeholder, typing.Generic[R]):
    """A task of a workflow. As an argument of a later call it stands for its result."""

    ref: str
    _workflow: Workflow
    _number: int
    #: As nodes get it, but for what it waits for.
    _body: JSON
    _definition: Definition | None
    _promised: dict[str, typing.Any]
    #: Steps, signals, and the ids of other tasks.
    _parents: list[typing.Any]
    #: The parameter that gets the results of the group that it waits for.
    _joining: str | None = None
    #: What `apus:results` has, once it is known in which part each step is.
    _places: JSON = dataclasses.field(default_factory=dict)

    @property
    def result(self) -> R:
        """The step itself, under the type of its result: so mypy can check it as an argument."""
        return typing.cast(R, self)

    def __repr__(self) -> str:
        return f"<step {self.ref}>"

    @property
    def _may_be_grouped(self) -> bool:
        return not self._body.keys() & {"group", "after_group", "compensate"}

    def _written(self, part: collections.abc.Container[Step[typing.Any]]) -> JSON:
        """Nodes put the parents of a task in this order: steps of the same request, other tasks, signals."""
        parents = sorted(self._parents, key=lambda parent: (isinstance(parent, _Signal), parent not in part))
        self._places = {
            name: _GROUP if name == self._joining else [parents.index(each) for each in value] if isinstance(value, list) else parents.index(value)
            for name, value in self._promised.items()}
        body: JSON = {"ref": self.ref} | self._body
        if parents:
            body["depends_on"] = [
                {"signal": parent.name} if isinstance(parent, _Signal) else parent.ref if isinstance(parent, Step) else parent for parent in parents]
        if self._places:
            body["payload"] = body["payload"] | {RESULTS_MEMBER: self._places}
        return body

    def _mended(self, call: typing.Any) -> typing.Any:
        """A call in its place may have the steps as arguments that it had."""
        if not isinstance(call, Call) or not call.promised:
            return call
        if not _listed(call.promised).items() <= self._promised.items():
            raise ValueError(f"{self.ref}: a step that runs again can have only those steps as arguments that it had")
        places = {name: self._places[name] for name in call.promised}
        return dataclasses.replace(call, payload=call.payload | {RESULTS_MEMBER: places}, promised={})


def _listed(promised: dict[str, typing.Any]) -> dict[str, typing.Any]:
    """With copies of the lists, which their owner may go on filling."""
    return {name: value if isinstance(value, Placeholder) else list(value) for name, value in promised.items()}


class Workflow:
    """Steps that wait for each other:

        order = apus.Workflow("order", on_failure=alert.call(7))
        paid = order.add(charge.call(7), undo=refund)
        boxes = [order.add(pack.call(item)) for item in items]
        order.add(ship.call(paid, boxes))
        order.submit().wait()

    `options` are members of `POST /api/workflows`. `on_success`, `on_failure` and `always` take calls.
    """

    def __init__(self, name: str | None = None, **options: typing.Any) -> None:
        self._types: set[str] = set()
        self._head = ({"name": name} if name else {}) | {
            member: self._errand(value) if member in _FOLLOW_UPS else option_to_json(value)
            for member, value in check_option_names(options, _WORKFLOW_OPTIONS, "apus.Workflow").items() if value is not None}
        self._steps: dict[str, Step[typing.Any]] = {}
        #: The lists that steps wait for as groups, by the names of these.
        self._joined: dict[str, list[Step[typing.Any]]] = {}
        #: Once it is submitted: its requests, encoded, so that each repeat has the same bytes.
        self._parts: list[JSON] = []

    # Building

    @typing.overload
    def add(self, task: Call[R], /, **options: typing.Any) -> Step[R]: ...
    @typing.overload
    def add(self, task: Workflow | str, payload: typing.Any = None, /, **options: typing.Any) -> Step[typing.Any]: ...

    def add(self, task: typing.Any, payload: typing.Any = None, /, **options: typing.Any) -> Step[typing.Any]:
        """Adds a step: a call, another workflow, or a type and a payload. `options` are the fields of a step, and:

        - `after`: a step, a signal or a task that it waits for besides its arguments, or a list of them.
        - `undo`: what undoes it if the workflow fails: a call, or a function whose first parameter gets the step's result.

        A list of steps that is too long to be named becomes a group.
        """
        if self._parts:
            raise RuntimeError("this workflow is submitted: it takes no more steps")
        if "depends_on" in options:
            raise TypeError("a step names what it waits for in `after`")
        body, number = self._task(task, payload), len(self._steps)
        ref = options.pop("ref", None) or f"{body['task_type'].encode()[:50].decode(errors='ignore')}#{number}"
        if ref in self._steps:
            raise ValueError(f"two steps are called {ref!r}")
        if undo := options.pop("undo", None):
            body["compensate"] = self._errand(undo)
        after = options.pop("after", ())
        call = task if isinstance(task, Call) else None
        step: Step[typing.Any] = Step(
            ref, self, number, body | options_to_json(options), call.definition if call else None, _listed(call.promised) if call else {}, [])
        self._connect(step, [after] if isinstance(after, Placeholder) else as_list(after))
        self._steps[ref] = step
        return step

    def approval(self, ref: str, **options: typing.Any) -> Step[typing.Any]:
        """Adds a step that waits until somebody calls `client.complete` or `client.fail`. `expires_in` counts from its turn."""
        return self.add("apus.wait", options.pop("payload", None), ref=ref, **options)

    @staticmethod
    def signal(name: str) -> typing.Any:
        """Stands for the value of a signal, as an argument or in `after`."""
        return _Signal(name)

    def _task(self, task: typing.Any, payload: typing.Any = None) -> JSON:
        if isinstance(task, Workflow):
            self._types |= task._types
            return {"task_type": "apus.workflow", "payload": task.body}
        if isinstance(task, str):
            return {"task_type": task, "payload": payload}
        if not isinstance(task, Call):
            raise TypeError(f"a step is a call such as add.call(1), a workflow, or the name of a type, got {task!r:.80}")
        self._types.add(task.definition.name)
        options = {name: value for name, value in task.options.items() if name not in _SINGLE_TASK_OPTIONS}
        return {"task_type": task.definition.name, "payload": task.payload} | options

    def _errand(self, task: typing.Any) -> JSON:
        """A task that the workflow submits by itself."""
        if isinstance(task, dict):
            return task
        if isinstance(task, Call) and task.promised:
            raise TypeError(f"{task.definition.name}: cannot have steps as arguments here. It may read apus.current.results()")
        if isinstance(task, (Call, Workflow, str)) or not hasattr(task, "call"):
            return self._task(task)
        call = task.call(_Signal("")) if task.definition.parameters and not task.definition.has_payload else task.call()
        # The step that it undoes is its only parent.
        return self._task(call) | ({"payload": {RESULTS_MEMBER: dict.fromkeys(call.promised, 0)}} if call.promised else {})

    def _connect(self, step: Step[typing.Any], after: list[typing.Any]) -> None:
        lists: dict[str | None, list[typing.Any]] = {name: value if isinstance(value, list) else [value] for name, value in step._promised.items()}
        lists[None] = option_to_json(after)

        def parents() -> list[typing.Any]:
            return list(dict.fromkeys(parent for each in lists.values() for parent in each))

        if stranger := next((parent for parent in parents() if isinstance(parent, Step) and parent._workflow is not self), None):
            raise ValueError(f"{step.ref}: waits for {stranger.ref}, which is a step of another workflow")
        if "after_group" not in step._body and (len(parents()) > _MAX_PARENTS or "wait_at_most" in step._body):
            longest = max(lists, key=lambda name: (name is None or isinstance(step._promised[name], list)) * len(lists[name]))
            step._joining, step._body["after_group"] = longest, self._group(lists.pop(longest), step.ref)
        step._parents = parents()
        if len(step._parents) > _MAX_PARENTS:
            raise ValueError(f"{step.ref}: waits for {len(step._parents)} tasks; it may wait for one list of any length, and {_MAX_PARENTS} others")

    def _group(self, steps: list[typing.Any], ref: str) -> str:
        """Returns its name."""
        if known := next((name for name, members in self._joined.items() if members == steps), None):
            return known
        if not steps or not all(isinstance(step, Step) for step in steps) or any(a._number >= b._number for a, b in zip(steps, steps[1:])):
            raise ValueError(f"{ref}: waits for a group, which takes a list of steps in the order in which they were added")
        name: str = steps[0]._body.get("group", ref)
        if unfit := next((step for step in steps if not step._may_be_grouped and step._body.get("group") != name), None):
            raise ValueError(f"{ref}: waits for a group, in which {unfit.ref} cannot be: it has `undo`, another group, or waits for a group")
        if name in self._joined:
            raise ValueError(f"{ref}: waits for some steps of the group {name!r}, and can wait only for all of them")
        for step in steps:
            step._body["group"] = name
        self._joined[name] = steps
        return name

    # Sending

    @property
    def body(self) -> JSON:
        """As one request, for a schedule or a subscription: the payload of a task of the type `apus.workflow`."""
        first, *rest = self._requests()
        if rest:
            raise ValueError(f"a workflow that is the payload of a task must fit one request: {_MAX_STEPS} steps")
        return first

    def _requests(self) -> list[JSON]:
        steps = list(self._steps.values())
        if sum("group" not in step._body for step in steps) >= _MAX_STEPS < len(steps):
            for step in steps:
                if step._may_be_grouped:
                    step._body["group"] = "(others)"
        self._check(collections.Counter(step._body.get("group") for step in steps))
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
        requests: list[JSON] = [{"tasks": [step._written(members) for step in part]} for part, members in zip(parts, map(set, parts))]
        if len(requests) > 1:
            requests[0]["more"] = requests[-1]["last"] = True
        return [self._head | requests[0], *requests[1:]]

    def _check(self, sizes: collections.Counter[str | None]) -> None:
        """Nodes would refuse it only at a later part, when the first steps have run."""
        single = sizes.pop(None, 0)
        if single + (len(self._steps) > _MAX_STEPS) > _MAX_STEPS:
            raise ValueError(f"{single} steps have `undo` or wait for a group; a workflow in parts may have {_MAX_STEPS - 1} such")
        if sizes.total() > _MAX_GROUPED_STEPS or len(sizes) > _MAX_GROUPS:
            raise ValueError(f"a workflow may have {_MAX_GROUPED_STEPS} steps in {_MAX_GROUPS} groups, this one has {sizes.total()} in {len(sizes)}")
        if name := next((name for name, members in self._joined.items() if len(members) != sizes[name]), None):
            raise ValueError(f"a step waits for some steps of the group {name!r}, and can wait only for all of them")

    def submit(self) -> WorkflowHandle:
        """Sends it to the nodes of `APUS_URL`, in parts if it is large. Its first steps may run before its last part is there.

        If that is cut off, call it again: what the cluster has is not added twice. Another process can do so under the same `idempotency_key`.
        """
        return typing.cast(WorkflowHandle, default_client().submit_workflow(self))

    async def asubmit(self) -> WorkflowHandle:
        return await self._send(default_client(AsyncClient))

    async def _send(self, client: Operations) -> WorkflowHandle:
        if not self._parts:
            first, *rest = self._requests()
            self._parts = [current_codec().write_tasks(part) for part in ({"idempotency_key": f"{uuid.uuid4()}"} | first, *rest)]
        with submission_headers(self._types, are_declared=bool(self._types)) as headers:
            answer = await client._request("POST", "/api/workflows", self._parts[0], headers=headers, required={"id": str, "tasks": list})
            handle = WorkflowHandle(answer["id"], _workflow=self, _ids={task["ref"]: task["id"] for task in answer["tasks"]})
            await handle._send_rest(client, headers)
        return handle


@dataclasses.dataclass(frozen=True)
class WorkflowHandle(TaskHandle[None]):
    """A workflow that the cluster has. `handle[step]` is the task of a step, also by its ref."""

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
        """As `GET /api/workflows/ID` tells it."""
        return typing.cast(JSON, default_client().call("GET", f"/api/workflows/{self.id}"))

    def status(self) -> str:
        return str(self.state()["status"])

    def wait(self, timeout: float | None = 60) -> str:
        """Waits until it has ended or is `paused`, and returns its status then. Raises `TimeoutError` if that does not come in time."""
        if self._workflow._steps and self._workflow._head.get("on_task_failure") != "pause":
            return super().wait(timeout)
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        # A pause wakes nobody.
        while (status := default_client().task(self.id, wait=max(0, min(0.5, deadline - time.monotonic())))["status"]) not in FINAL_STATUSES:
            if (status := self.status()) == "paused":
                break
            if time.monotonic() >= deadline:
                raise TimeoutError(f"workflow {self.id} is still {status} after {timeout:g} s")
        return str(status)

    def cancel(self) -> None:
        """Cancels the steps that wait, and undoes those that have completed."""
        default_client().call("DELETE", f"/api/workflows/{self.id}")

    def retry(self, payloads: collections.abc.Mapping[typing.Any, typing.Any] | None = None, /, **more: typing.Any) -> None:
        """As `Client.retry`, also by steps: `order.retry({paid: charge.call(8)})`. Parts that were not sent before the failure follow."""
        given = {getattr(step, "ref", step): payload for step, payload in {**(payloads or {}), **more}.items()}
        steps, client = self._workflow._steps, default_client()
        client.retry(self.id, {ref: steps[ref]._mended(payload) if ref in steps else payload for ref, payload in given.items()})
        if self._workflow._parts and not self._ids.keys() >= steps.keys():
            blocking(self._send_rest)(client, {})

    async def _send_rest(self, client: Operations, headers: dict[str, str]) -> None:
        path = f"/api/workflows/{self.id}"
        for part in self._workflow._parts[1:]:
            pauses = backoff_delays(time.monotonic() + client.timeout)
            while True:
                try:
                    answer = await client._request("POST", f"{path}/tasks", part, headers=headers, required={"tasks": list})
                    break
                except Refused as error:
                    if error.status != 409 or f"{error.problem.get('type')}".endswith("#older-member"):
                        raise Refused(error.status, error.problem | {"detail": f"a part of workflow {self.id}: {error}", "errors": []}) from None
                    # A step has failed meanwhile, or it has ended before. Else the same part was still on its way.
                    if (await client._request("GET", path))["status"] not in ("running", "paused"):
                        return
                    if (pause := next(pauses, None)) is None:
                        raise
                await client._sleep(pause)
            self._ids.update({task["ref"]: task["id"] for task in answer["tasks"]})


async def retry_with_payloads(client: Operations, id: str, payloads: JSON) -> None:
    task = await client.task(id)
    id = task["id"]

    def written(task_type: str | None, payload: typing.Any, ref: str) -> JSON:
        if isinstance(payload, Call):
            if task_type not in (None, payload.definition.name, *payload.definition.former):
                raise TypeError(f"{ref} is of the type {task_type!r}, got a call of {payload.definition.name}")
            task_type, payload = payload.definition.name, payload.body["payload"]
        if task_type is None and type(current_codec()) is not PlainCodec:
            raise ValueError(f"the workflow does not show the step {ref!r}, whose type the codec needs: give a call, or retry the step by its id")
        return {"payload": current_codec().write(task_type or "", payload, "payload")}

    if task["workflow"] != task["id"]:
        if payloads.keys() - {"payload"}:
            raise TypeError(f"{id} is no workflow: its new payload is given as payload=")
        await client._request("POST", f"/api/tasks/{id}/retry", written(task["task_type"], payloads["payload"], id) if payloads else None)
        return
    shown = (await client._request("GET", f"/api/workflows/{id}"))["tasks"] if payloads else []
    types = {step["ref"]: step["task_type"] for step in shown if step["role"] == "step"}
    steps = {ref: written(types.get(ref), payload, ref) for ref, payload in payloads.items()}
    await client._request("POST", f"/api/workflows/{id}/retry", {"tasks": steps})


def fill_in_results(payload: JSON, context: Context) -> JSON:
    """The arguments of a step, with the results of others. A list has those that have completed."""

    def value(place: typing.Any) -> typing.Any:
        if isinstance(place, int):
            return context._result(context.parents[place])
        parents = list(context._paged()) if place == _GROUP else [context.parents[each] for each in place]
        numbers = [parent.get("ref", "").rpartition("#")[2] for parent in parents]
        if all(number.isdecimal() for number in numbers):
            # Nodes go by ids, and parts may have come to nodes whose clocks differ.
            parents = [parents[index] for index in sorted(range(len(parents)), key=lambda index: int(numbers[index]))]
        return [context._result(parent) for parent in parents if parent["status"] == "completed"]

    arguments = dict(payload)
    places = arguments.pop(RESULTS_MEMBER)
    try:
        return arguments | {name: value(place) for name, place in places.items()}
    except (AttributeError, IndexError, TypeError):
        raise permanent_failure(f"{RESULTS_MEMBER} does not fit the {len(context.parents)} tasks that this one waits for: {places!a:.80}") from None
