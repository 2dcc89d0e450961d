"""Runs again what has not completed in a workflow of a cluster in memory."""

from __future__ import annotations

import typing

from .fields import Reader
from .ledger import Ledger
from .problems import Problem, written
from .records import PAYLOAD_BYTES, Task
from .workflows import Workflow

_MENDS = 100
_PAYLOADS = 100


def new_payload(body: typing.Any, reader: Reader, place: str = "") -> str | None:
    """JSON; None: the task keeps its own."""
    text = None
    if reader.a(dict, body, place, 'an object with "payload"', or_null=False):
        for _, value, inner in reader.members(body, ["payload"], place):
            if len(text := written(value)) > PAYLOAD_BYTES:
                reader.report(inner, f"must be at most {PAYLOAD_BYTES} bytes, got {len(text)}")
    return text


def new_payloads(body: typing.Any) -> dict[str, str]:
    """By refs."""
    reader = Reader()
    payloads: dict[str, str] = {}
    for _, steps, place in reader.members(body, ["tasks"]) if reader.a(dict, body, "", 'an object with "tasks"') else ():
        if reader.a(dict, steps, place, "an object with a member for each ref"):
            payloads = {ref: text for ref, step, inner in reader.members(steps, steps, place) if (text := new_payload(step, reader, inner))}
            if len(payloads) > _PAYLOADS:
                reader.report(place, f"may name {_PAYLOADS} steps")
    if reader.errors:
        raise Problem.of(reader.errors, "retry")
    return payloads


def mend(ledger: Ledger, workflow: Workflow, payloads: dict[str, str]) -> None:
    root, steps = workflow.root, workflow.steps
    failed = {step.ref: step for step in steps if not step.is_open and step.status != "completed"}
    if not root.is_open and root.status != "failed":
        raise Problem("already-finished", f"workflow {root.id} is {root.status}: submit it again", id=root.id)
    if root.is_open and (not failed or workflow.status not in ("running", "paused")):
        raise Problem("wrong-state", f"workflow {root.id} has no failed step, or is undoing its steps: ask when it has ended", id=root.id)
    if root.run > _MENDS:
        raise Problem("wrong-state", f"workflow {root.id} was retried {_MENDS} times: submit it again", id=root.id)
    if payloads.keys() - failed.keys():
        raise Problem.at("/tasks", "names a step that the workflow does not have, or that has not failed")
    for ref, payload in payloads.items():
        failed[ref].spec.payload = payload
    undone = _undone(workflow)
    again = [step for step in steps if step.ref in failed or step.id in undone and not step.is_open]
    ids = {step.id for step in again}
    workflow.tasks, workflow.failed_by, workflow.broken = steps, None, {}
    workflow.ended = [task for task in workflow.ended if task.role == "step" and task.id not in ids]
    for task in (root, *again):
        ledger.renew(task)
        task.parents = {id: end for id, end in task.parents.items() if id not in ids}
        if task.spec.group:
            workflow.open[task.spec.group].add(task.id)
    # None hears of an earlier end of another one.
    for step in again:
        ledger.go_on(step)


def _undone(workflow: Workflow) -> set[str]:
    """The steps that a compensation has undone, and those outside of groups that came after these."""
    children: dict[str, list[Task]] = {}
    for step in workflow.steps:
        for parent in () if step.spec.group else step.spec.depends_on:
            children.setdefault(parent, []).append(step)
    left = [task.undoes for task in workflow.tasks if task.undoes and task.status == "completed"]
    undone: set[str] = set()
    while left:
        if (id := left.pop()) not in undone:
            undone.add(id)
            left += [child.id for child in children.get(id, [])]
    return undone
