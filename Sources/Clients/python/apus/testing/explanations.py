"""Why a task of a cluster in memory does not run."""

from __future__ import annotations

from .fields import rfc3339
from .ledger import Ledger
from .problems import JSON
from .records import NODE, Task

REASONS = ("free", "delayed", "retrying", "paused", "limit", "breaker", "others", "unserved", "moving")
_WORDS = {"next": "free", "not_due": "delayed", "retry_rest": "retrying", "queue_paused": "paused", "order": "others", "dependencies": "others"}


def waiting(task: Task, ledger: Ledger) -> str | None:
    """The reason under which lists and sums have it."""
    return _WORDS.get(explain(task, ledger)["reason"])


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
        what = f"of the schedule {task.spec.schedule}" if task.spec.schedule else "with the same ordering key"
        reason, detail = "order", f"{ahead} {'task' if ahead == 1 else 'tasks'} {what} must end first"
    elif task.status == "blocked":
        waits_for = [id for id in task.spec.depends_on if id not in task.parents]
        reason, detail = "dependencies", f"it waits for the end of {len(waits_for)} of the {len(task.spec.depends_on)} tasks that it depends on"
    elif ledger.queues.get(task.spec.queue, {}).get("paused"):
        reason, detail = "queue_paused", f'its queue "{task.spec.queue}" is paused: nothing of it starts until somebody resumes it'
    else:
        ahead = 0
        reason, detail = "next", f"it is ready: {NODE} runs it when the test says so"
    return {
        "id": task.id, "status": task.status, "node": NODE, "reason": reason, "detail": detail, "ahead": ahead, "until": until,
        "waits_for": waits_for, "waiting": _WORDS.get(reason)}
