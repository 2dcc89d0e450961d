"""Retries the steps of an in-memory workflow that did not complete."""

from __future__ import annotations

import typing

from .fields import Reader
from .ledger import Ledger
from .problems import Problem, written
from .records import PAYLOAD_BYTES, WAIT, Task
from .workflows import Workflow

_MAX_RETRIES = 100
_PAYLOADS = 100


def new_payload(body: typing.Any, reader: Reader, place: str = "") -> str | None:
    """The replacement payload as JSON text, or None to keep the current one."""
    text = None
    if reader.a(dict, body, place, 'an object with "payload"', or_null=False):
        for _, value, inner in reader.members(body, ["payload"], place):
            if len(text := written(value)) > PAYLOAD_BYTES:
                reader.report(inner, f"must be at most {PAYLOAD_BYTES} bytes, got {len(text)}")
    return text


def new_payloads(body: typing.Any) -> dict[str, str]:
    """The replacement payloads by ref."""
    reader = Reader()
    payloads: dict[str, str] = {}
    for _, steps, place in reader.members(body, ["tasks"]) if reader.a(dict, body, "", 'an object with "tasks"') else ():
        if reader.a(dict, steps, place, "an object keyed by step ref"):
            payloads = {ref: text for ref, step, inner in reader.members(steps, steps, place) if (text := new_payload(step, reader, inner))}
            if len(payloads) > _PAYLOADS:
                reader.report(place, f"must list at most {_PAYLOADS} steps")
    if reader.errors:
        raise Problem.of(reader.errors, "retry request")
    return payloads


def retry_workflow(ledger: Ledger, workflow: Workflow, payloads: dict[str, str], *, is_nested: bool = False) -> None:
    root, steps = workflow.root, workflow.steps
    failed = {step.ref: step for step in steps if not step.is_open and step.status != "completed"}
    if not root.is_open and root.status != "failed" and not (is_nested and root.status == "cancelled"):
        raise Problem("already-finished", f"workflow {root.id} cannot be retried (status {root.status}); submit it again", id=root.id)
    if root.is_open and (not failed or workflow.status not in ("running", "paused")):
        raise Problem(
            "wrong-state", (f"workflow {root.id} has no failed step or is still running compensations; retry after it has finished"), id=root.id
        )
    if root.run > _MAX_RETRIES:
        raise Problem("wrong-state", f"workflow {root.id} has reached the limit of {_MAX_RETRIES} retries; submit it again", id=root.id)
    if payloads.keys() - failed.keys():
        raise Problem.at("/tasks", "must list only failed steps of this workflow")
    for ref, payload in payloads.items():
        failed[ref].spec.payload = payload
    undone = _undone(workflow)
    obsolete = {id for id, adder in workflow.added_by.items() if adder in undone}
    steps = [step for step in steps if step.id not in obsolete]
    workflow.groups = {name: [step for step in members if step.id not in obsolete] for name, members in workflow.groups.items()}
    for task in workflow.tasks:
        task.is_purged |= task.status == "failed" and (task.id in obsolete or task.role != "step")
    again = [step for step in steps if step.ref in failed or step.id in undone and not step.is_open]
    ids = {step.id for step in again}
    workflow.tasks, workflow.failed_by, workflow.broken = steps, None, {}
    workflow.ended = [task for task in workflow.ended if task.role == "step" and task.id not in ids and task.id not in obsolete]
    for task in (root, *again):
        _reset(ledger, task)
        task.parents = {id: end for id, end in task.parents.items() if id not in ids}
        if task.spec.group:
            workflow.open[task.spec.group].add(task.id)
    # All steps are reset before any starts, so that none sees another's outcome from the previous run.
    for step in again:
        ledger.start_run(step)


def _reset(ledger: Ledger, task: Task) -> None:
    """A step that never started keeps its start time and its deadline, and an approval its `expires_in`."""
    had_turn, has_expired, expires, expiry = task.attempt > 0, task.status == "expired", task.expires, task.spec.expiry
    ledger.renew(task)
    if task.spec.task_type == WAIT:
        task.spec.expiry = expiry
    elif not had_turn:
        task.due = task.created_at + task.spec.delay if task.created_at + task.spec.delay > ledger.now else None
        if not has_expired:
            task.expires, task.spec.expiry = expires, expiry
            ledger.schedule(task)


def _undone(workflow: Workflow) -> set[str]:
    """The steps that a compensation has undone, and all their descendants."""
    children: dict[str, list[Task]] = {}
    for step in workflow.steps:
        members = [member.id for member in workflow.groups.get(step.spec.after_group or "", [])]
        for parent in (*step.spec.depends_on, *members, workflow.added_by.get(step.id, "")):
            children.setdefault(parent, []).append(step)
    left = [task.undoes for task in workflow.tasks if task.undoes and task.status == "completed"]
    undone: set[str] = set()
    while left:
        if (id := left.pop()) not in undone:
            undone.add(id)
            left += [child.id for child in children.get(id, [])]
    return undone
