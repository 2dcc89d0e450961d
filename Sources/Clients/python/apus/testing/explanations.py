"""Explains why a task of the in-memory cluster is not running. The texts match those of a node."""

from __future__ import annotations

from .fields import rfc3339
from .ledger import Ledger
from .problems import JSON
from .records import GATE, NODE, WAIT, Task

REASONS = ("free", "delayed", "retrying", "paused", "limit", "breaker", "others", "unserved", "moving")
_WAITING_REASONS = {
    "next": "free", "not_due": "delayed", "retry_rest": "retrying", "queue_paused": "paused", "order": "others", "dependencies": "others"}


def waiting(task: Task, ledger: Ledger) -> str | None:
    """The category under which task lists and summaries count it."""
    return _WAITING_REASONS.get(explain(task, ledger)["reason"])


def _blocker(task: Task, open: list[str]) -> str:
    """What a blocked task waits for."""
    if task.role == "root":
        return "its steps to finish"
    if task.is_suspended:
        names = [f'the signal "{each.signal}"' if each.signal else f"task {each.id}" for each in task.awaited if each.is_open]
        return f"{len(names)} tasks and signals" if len(names) > 3 else (" or " if task.awaits_any else " and ").join(names)
    if not open and task.awaits_group:
        return f'the steps of the group "{task.spec.after_group}"'
    if not open and task.spec.task_type == WAIT:
        if task.ref == GATE:
            return "the last part of its workflow"
        return f'somebody to send the signal "{task.spec.unique.key}"' if task.spec.unique else "somebody to complete it"
    return f"the end of {len(open)} of the {len(task.spec.depends_on)} tasks that it depends on"


def explain(task: Task, ledger: Ledger) -> JSON:
    until: str | None = None
    waits_for: list[str] = []
    ahead: int | None = None
    if not task.is_open:
        reason, detail = "ended", f"it is {task.status}: it does not run any more"
    elif task.status == "processing":
        reason, detail = "running", f"it runs at {NODE}"
    elif task.status == "scheduled":
        until = rfc3339(task.due or 0)
        reason, detail = "not_due", "it is not due yet: it may start at run_at"
        if task.failures and task.error:
            reason, detail = "retry_rest", f"its last attempt failed ({task.error['type']}): it rests until the next, at run_at"
    elif task.is_behind and task.spec.ordering_key:
        ahead = ledger.lanes[task.spec.ordering_key].index(task.id)
        what = f"of the schedule {task.spec.schedule}" if task.spec.schedule else f"with the same {'unique' if task.spec.unique else 'ordering'} key"
        reason, detail = "order", f"{ahead} {'task' if ahead == 1 else 'tasks'} {what} must end first"
    elif task.status == "blocked":
        waits_for = [id for id in task.spec.depends_on if id not in task.parents]
        if task.is_suspended:
            waits_for, until = [each.id for each in task.awaited if each.is_open], rfc3339(task.due or 0)
        reason, detail = "dependencies", f"it waits for {_blocker(task, waits_for)}"
    elif ledger.queues.get(task.spec.queue, {}).get("paused"):
        reason, detail = "queue_paused", f'its queue "{task.spec.queue}" is paused: nothing of it starts until somebody resumes it'
    else:
        ahead = 0
        reason, detail = "next", f"it is ready: {NODE} runs it when the test says so"
    return {
        "id": task.id, "status": task.status, "node": NODE, "reason": reason, "detail": detail, "ahead": ahead, "until": until,
        "waits_for": waits_for, "waiting": _WAITING_REASONS.get(reason)}
