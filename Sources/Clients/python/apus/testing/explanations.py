"""Explains why a task of the in-memory cluster is not running. The texts match those of a node."""

from __future__ import annotations

import typing

from .fields import rfc3339
from .ledger import Ledger
from .problems import JSON
from .records import GATE, NODE, WAIT, Task, explained

REASONS = ("free", "delayed", "retrying", "paused", "limit", "breaker", "others", "unserved", "moving")
_WAITING_REASONS = {
    "next": "free",
    "not_due": "delayed",
    "retry_rest": "retrying",
    "queue_paused": "paused",
    "order": "others",
    "dependencies": "others",
}
#: How many blockers an explanation lists, and how many of them its `detail` names.
_MAX_BLOCKERS = 10
_MAX_NAMED_BLOCKERS = 3


class _Blocker(typing.NamedTuple):
    document: JSON
    #: A noun phrase, such as `task ID (charge, running)`.
    text: str


def waiting(task: Task, ledger: Ledger) -> str | None:
    """The category under which task lists and summaries count the task."""
    return _WAITING_REASONS.get(_reason(task, ledger))


def awaits_approval(task: Task) -> bool:
    """Whether a client can complete or fail the task now."""
    return task.status == "blocked" and task.spec.task_type == WAIT and task.ref != GATE and not _signal_name(task) and not _awaited_ids(task)


def explain(task: Task, ledger: Ledger) -> JSON:
    reason = _reason(task, ledger)
    until = rfc3339(task.due or 0) if task.status == "scheduled" or task.is_suspended else None
    ahead: int | None = None
    blockers: list[_Blocker] = []
    if reason == "ended":
        detail = f"The task has finished with status {task.status}."
    elif reason == "running":
        detail = f"Running on {NODE}."
    elif reason == "not_due":
        attempt_events = [event["event"] for event in task.events if event["attempt"] and event["run"] == task.run]
        state = "Sleeping, and scheduled to resume" if attempt_events[-1:] == ["suspended"] else "Scheduled to start"
        detail = f"{state} {_time_until(task, ledger)}."
    elif reason == "retry_rest":
        detail = f"The last attempt failed ({_error_text(task)}). Next retry {_time_until(task, ledger)}."
    elif reason == "order":
        lane, scope = ledger.lanes[task.spec.ordering_key or ""], _ordering_scope(task)
        if task.id not in lane:
            lane, scope = ledger.lanes[task.spec.initial_lane or ""], f'of schedule "{task.spec.schedule}"'
        ahead, head = lane.index(task.id), ledger.tasks[lane[0]]
        blockers = [_blocker(head, ledger, with_wait_reason=True)]
        earlier = f"1 earlier task {scope}:" if ahead == 1 else f"{ahead} earlier tasks {scope}, starting with"
        detail = f"Waiting for {earlier} {blockers[0].text}."
    elif reason == "dependencies":
        detail, blockers = _explain_dependencies(task, ledger)
    elif reason == "queue_paused":
        detail = f'Queue "{task.spec.queue}" is paused. Resume it to run the task.'
        blockers = [_Blocker({"kind": "limit", "name": reason, "queue": task.spec.queue}, "")]
    else:
        ahead, detail = 0, "Ready to run when the test calls run() or advance()."
    return {
        "id": task.id,
        "status": task.status,
        "node": NODE,
        "reason": reason,
        "detail": detail,
        "ahead": ahead,
        "until": until,
        "waits_for": _awaited_ids(task) if reason == "dependencies" else [],
        "waiting": _WAITING_REASONS.get(reason),
        "blockers": [blocker.document for blocker in blockers],
    }


def _reason(task: Task, ledger: Ledger) -> str:
    if not task.is_open:
        return "ended"
    if task.status == "processing":
        return "running"
    if task.status == "scheduled":
        return "retry_rest" if task.failures and task.error else "not_due"
    if task.is_behind:
        return "order"
    if task.status == "blocked":
        return "dependencies"
    return "queue_paused" if ledger.queues.get(task.spec.queue, {}).get("paused") else "next"


def _explain_dependencies(task: Task, ledger: Ledger) -> tuple[str, list[_Blocker]]:
    if task.merged_into and task.spec.unique:
        other = _blocker(ledger.tasks[task.merged_into], ledger)
        return f'Merged by deduplication key "{task.spec.unique.key}" into {other.text}.', [other]
    if awaited := [ledger.tasks[id] for id in _awaited_ids(task)]:
        blockers = [_signal(each) if _signal_name(each) else _blocker(each, ledger) for each in awaited[:_MAX_BLOCKERS]]
        needed = len(awaited)
        if task.is_suspended:
            needed = 1 if task.awaits_any else needed
        elif task.spec.needed:
            needed = task.spec.needed - sum(parent["status"] == "completed" for parent in task.parents.values())
        subset = f"{needed} of these {len(awaited)} dependencies: " if 1 < needed < len(awaited) else ""
        return f"Waiting for {subset}{_listed(blockers, len(awaited), 'or' if needed == 1 else 'and')}.", blockers
    if _signal_name(task):
        return f"Waiting for {_signal(task).text} to be sent.", [_signal(task)]
    if task.role == "root":
        steps = [step for step in _unfinished_steps(task.id, ledger) if not _waits_for_steps(step, ledger)]
        blockers = [_blocker(step, ledger) for step in steps[:_MAX_BLOCKERS]]
        return f"Waiting for {_listed(blockers, len(steps))}." if steps else "Waiting for the workflow's steps to finish.", blockers
    if task.awaits_group:
        steps = [step for step in _unfinished_steps(task.workflow, ledger) if step.spec.group == task.spec.after_group]
        blockers = [_blocker(step, ledger, with_wait_reason=True) for step in steps[:_MAX_BLOCKERS]]
        examples = f", including {_listed(blockers, min(len(steps), _MAX_NAMED_BLOCKERS))}" if steps else ""
        return f'Waiting for the steps of group "{task.spec.after_group}"{examples}.', blockers
    if task.ref == GATE:
        return "Waiting for the last part of the workflow to be submitted.", []
    return f"Waiting for approval. Run `apus approve {task.id}` or `apus reject {task.id}`.", []


def _awaited_ids(task: Task) -> list[str]:
    """The unfinished tasks that the task waits for, including those that represent signals."""
    if task.merged_into:
        return [task.merged_into]
    if task.is_suspended:
        return [each.id for each in task.awaited if each.is_open]
    return [id for id in task.spec.depends_on if id not in task.parents]


def _unfinished_steps(workflow: str | None, ledger: Ledger) -> list[Task]:
    return [task for task in ledger.tasks.values() if task.workflow == workflow and task.role != "root" and task.is_open]


def _waits_for_steps(step: Task, ledger: Ledger) -> bool:
    """Whether the step waits only because of other steps, so that it is not what holds up its workflow."""
    return step.awaits_group or any(ledger.tasks[id].workflow == step.workflow for id in _awaited_ids(step))


def _signal_name(task: Task) -> str | None:
    """The name of the signal that the task represents, if any."""
    return task.spec.unique.key if task.spec.task_type == WAIT and task.spec.unique else None


def _signal(task: Task) -> _Blocker:
    return _Blocker({"kind": "signal", "id": task.id, "name": _signal_name(task)}, f'signal "{_signal_name(task)}"')


def _blocker(task: Task, ledger: Ledger, *, with_wait_reason: bool = False) -> _Blocker:
    """With `with_wait_reason`, a ready task in a paused queue is described as paused."""
    name = task.ref if task.workflow and task.role == "step" else None
    fields = {
        "kind": "task",
        "id": task.id,
        "name": name,
        "task_type": task.spec.task_type,
        "queue": task.spec.queue,
        "status": task.status,
        "error": explained(task.error),
        "run_at": rfc3339(task.due or 0) if task.status == "scheduled" else None,
    }
    if awaits_approval(task):
        text = f'approval of step "{name}" (task {task.id})' if name else f"approval of task {task.id}"
    else:
        subject = f'step "{name}" (task {task.id}' if name else f"task {task.id} ({task.spec.task_type}"
        last_error = f"; last error: {_error_text(task)}" if task.error else ""
        text = f"{subject}, {_activity(task, ledger, with_wait_reason)}{last_error})"
    return _Blocker({field: value for field, value in fields.items() if value is not None}, text)


def _activity(task: Task, ledger: Ledger, with_wait_reason: bool) -> str:
    if task.status == "pending":
        return "paused" if with_wait_reason and _reason(task, ledger) == "queue_paused" else "ready"
    if task.status == "processing" or task.role == "root":
        return "running"
    if task.status == "scheduled":
        return f"{'retrying' if task.error else 'starting'} {_time_until(task, ledger)}"
    if task.merged_into or task.spec.claims_key and task.is_behind and task.id in ledger.lanes[task.spec.ordering_key or ""]:
        return f"waiting for other tasks {_ordering_scope(task)}"
    signals = [ledger.tasks[id] for id in _awaited_ids(task) if _signal_name(ledger.tasks[id])]
    return f"waiting for {_signal(signals[0]).text if signals else 'other tasks'}"


def _ordering_scope(task: Task) -> str:
    if task.spec.unique:
        return f'{"for signal" if _signal_name(task) else "with deduplication key"} "{task.spec.unique.key}"'
    return f'with ordering key "{task.spec.ordering_key}"'


def _error_text(task: Task) -> str:
    error = explained(task.error) or {}
    return ": ".join(error[field] for field in ("type", "cause") if error.get(field))


def _listed(blockers: list[_Blocker], total: int, conjunction: str = "and") -> str:
    names = [blocker.text for blocker in blockers[:_MAX_NAMED_BLOCKERS]]
    *others, last = names + ([f"{total - len(names)} more"] if total > len(names) else [])
    return f"{', '.join(others)} {conjunction} {last}" if others else last


def _time_until(task: Task, ledger: Ledger) -> str:
    seconds = ((task.due or 0) - ledger.now + 999) // 1000
    if seconds <= 0:
        return "now"
    for unit, length, limit in (("s", 1, 120), ("m", 60, 7200), ("h", 3600, 172_800)):
        if seconds < limit:
            return f"in {seconds // length}{unit}"
    return f"in {seconds // 86_400}d"
