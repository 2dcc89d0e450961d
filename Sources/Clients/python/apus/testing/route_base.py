"""State and helpers that the routes of the in-memory cluster share."""

from __future__ import annotations

import collections.abc
import typing

from .problems import JSON, Problem, quoted, unknown_name
from .records import NESTED, Task
from .schedules import Schedules
from .submissions import is_id
from .waiting import WaitingLedger
from .workflow_retries import retry_workflow
from .workflows import Workflows

Response = tuple[int, typing.Any]
Query = dict[str, str]
_WAIT = 60


class RouteBase:
    """A route is a method called `METHOD_part_part`, in which `x` stands for a parameter."""

    def __init__(self, ledger: WaitingLedger, stop: collections.abc.Callable[[Task], None]) -> None:
        self.ledger = ledger
        #: Notifies a running handler that its task was cancelled.
        self.stop = stop
        self.workflows = Workflows(ledger)
        self.schedules = Schedules(ledger, self.defaults)
        self.types: dict[str, JSON] = {}
        self.subscriptions: dict[str, JSON] = {}
        #: The task whose end the current request waits for.
        self.awaited: Task | None = None
        #: The headers of the current request.
        self.headers: dict[str, str] = {}

    def defaults(self, kind: str, name: str) -> JSON:
        """The defaults for omitted task fields: from the code for `types`, and from the settings for `queues`."""
        if kind == "types":
            return self.types.get(name, {})
        settings = self.ledger.queues.get(name, {})
        return {name: settings[name] for name in ("max_retries", "retry", "timeout") if settings.get(name) is not None}

    @staticmethod
    def check(query: Query, *names: str) -> None:
        """Rejects query parameters that are not in `names`. A name that ends with a dot is a prefix."""
        for name in query:
            if name not in names and not any(name.startswith(known) for known in names if known.endswith(".")):
                raise Problem.at(f"?{name}", unknown_name("query parameter", name, [known for known in names if not known.endswith(".")]))

    def task(self, id: str) -> Task:
        if not is_id(id):
            raise Problem("not-found", f"{quoted(id)} is not a valid ID; task and workflow IDs are UUIDs")
        id = id.lower()
        task = self.ledger.find(id)
        if task:
            return task
        if id in self.ledger.tasks:
            raise Problem(
                "result-expired", f"task {id} has finished and is no longer stored; its result_ttl passed, or it was purged or evicted", id=id
            )
        raise Problem("not-found", f"task {id} not found; the ID is wrong, or the task finished and was deleted", id=id)

    def await_end(self, query: Query, task: Task) -> None:
        """Marks the request as waiting for the task, if it has `?wait`."""
        text = query.get("wait", "0")
        try:
            seconds = float(text)
        except ValueError:
            seconds = -1
        if not 0 <= seconds <= _WAIT:
            raise Problem.at("?wait", f"must be from 0 to {_WAIT} seconds, got {quoted(text)}")
        if seconds and task.is_open:
            self.awaited = task

    def cancel(self, task: Task) -> bool:
        """Returns False if the task or its workflow is running, in which case its cancellation is only requested."""
        if task.role == "root":
            self.workflows.cancel(self.workflows.all[task.id])
            return False
        is_over = self.ledger.cancel(task)
        if task.status == "processing" and task.spec.task_type != NESTED:
            self.stop(task)
        return is_over

    def retry(self, task: Task, payload: str | None = None) -> None:
        workflow = self.workflows.all.get(task.workflow or "")
        is_failed_step = task.role == "step" and not task.is_open and task.status != "completed"
        if (
            workflow
            and is_failed_step
            and not workflow.is_message
            and (workflow.status == "failed" or workflow.on_task_failure == "pause" and workflow.status in ("running", "paused"))
        ):
            retry_workflow(self.ledger, workflow, {task.ref: payload} if payload else {})
            return self.workflows.advance(workflow)
        if workflow and (task.role == "root" or workflow.root.is_open):
            raise Problem(
                "wrong-state",
                (f"task {task.id} is a workflow, or a step that cannot be changed on its own; retry or cancel the workflow instead"),
                id=task.id,
            )
        if workflow and is_failed_step and workflow.status != "completed" and any(step.compensation for step in workflow.steps):
            raise Problem(
                "wrong-state",
                (f"task {task.id} cannot be retried on its own, because compensations may have undone earlier steps; submit the workflow again"),
                id=task.id,
            )
        self.ledger.retry(task, payload)
