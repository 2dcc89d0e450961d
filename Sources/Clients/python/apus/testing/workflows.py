"""What follows in workflows when one of their tasks ends, and how nodes show them."""

from __future__ import annotations

import dataclasses

from .fields import rfc3339
from .graphs import Graph, Step
from .ledger import Ledger
from .problems import JSON, Problem, unknown_types
from .records import NODE, Spec, Task, explained

_LEAVES = 100
_TASKS = 1000


@dataclasses.dataclass
class Workflow:
    root: Task
    name: str | None
    stops_on_failure: bool
    callbacks: dict[str, Spec]
    #: In the order in which they came.
    tasks: list[Task] = dataclasses.field(default_factory=list)
    #: In the order in which they ended: all of that may be at one moment.
    ended: list[Task] = dataclasses.field(default_factory=list)
    failed_by: Task | None = None

    @property
    def steps(self) -> list[Task]:
        return [task for task in self.tasks if task.role == "step"]

    @property
    def refs(self) -> dict[str, str]:
        return {step.ref: step.id for step in self.steps}

    @property
    def status(self) -> str:
        roles = {task.role for task in self.tasks}
        if not self.root.is_open:
            return self.root.status
        if "callback" in roles:
            return "calling_back"
        if "compensation" in roles:
            return "compensating"
        return "failing" if self.failed_by or self.root.is_cancel_requested else "running"

    def summary(self) -> JSON:
        root = self.root
        status = root.status if not root.is_open else "failing" if root.is_cancel_requested else "running"
        finished = rfc3339(root.finished_at) if root.finished_at else None
        return {"id": root.id, "name": self.name, "status": status, "node": NODE, "created_at": rfc3339(root.created_at), "finished_at": finished}

    def document(self) -> JSON:
        names = {step.id: step.ref for step in self.steps}
        tasks: list[JSON] = [{
            "ref": task.ref, "id": task.id, "role": task.role, "task_type": task.spec.task_type, "status": task.status,
            "depends_on": [names.get(id, id) for id in task.spec.depends_on], "attempt": task.attempt, "worker": NODE if task.attempt else None,
            "started_at": rfc3339(task.started_at) if task.started_at else None,
            "finished_at": rfc3339(task.finished_at) if task.finished_at else None, "error": explained(task.error),
        } for task in self.tasks]
        steps = [task["status"] for task in tasks if task["role"] == "step"]

        def count(*statuses: str) -> int:
            return sum(status in statuses for status in steps)

        return self.summary() | {
            "status": self.status, "on_task_failure": "stop" if self.stops_on_failure else "continue",
            "cancel_requested": self.root.is_cancel_requested, "failed_by": self.failed_by.ref if self.failed_by else None,
            "error": explained(self.root.error), "callback": None,
            "progress": {
                "total": len(steps), "completed": count("completed"), "failed": count("failed", "expired"), "cancelled": count("cancelled"),
                "running": count("processing"), "waiting": count("blocked", "scheduled", "pending")},
            "tasks": tasks,
            "edges": [{"from": name, "to": task["ref"]} for task in tasks if task["role"] == "step" for name in task["depends_on"]],
        }


class Workflows:
    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.all: dict[str, Workflow] = {}
        ledger.on_told = self._follow_end

    def submit(self, graph: Graph) -> tuple[Workflow, bool]:
        """The workflow, and whether it was there before."""
        self._check(graph.steps, graph.callbacks)
        known = self.ledger.bound((graph.key or "", None))
        if known:
            meaning, id, _ = known
            if meaning != graph.meaning or id not in self.all:
                raise Problem(
                    "key-conflict", f"this idempotency key was used for another request: task {id}; nothing was accepted. Use a new key for "
                    "a new task", id=id)
            return self.all[id], True
        id = self.ledger.new_id()
        metadata = {} if graph.name is None else {"name": graph.name}
        ttl = max((step.spec.result_ttl for step in graph.steps), default=Spec().result_ttl)
        root = self.ledger.accept(Spec("workflow", metadata=metadata, result_ttl=ttl, key=graph.key), id=id, workflow=id, role="root")
        workflow = self.all[id] = Workflow(root, graph.name, graph.stops_on_failure, graph.callbacks)
        if graph.key:
            self.ledger.keys[graph.key, None] = graph.meaning, id, self.ledger.now + (graph.window or root.spec.window)
        self._add(workflow, graph.steps)
        if not graph.steps:
            self.advance(workflow)
        return workflow, False

    def extend(self, workflow: Workflow, graph: Graph) -> None:
        self._check(graph.steps, {})
        if not graph.steps:
            return
        id = workflow.root.id
        if not workflow.root.is_open or workflow.status != "running" or not any(task.is_open for task in workflow.tasks):
            raise Problem("wrong-state", f"workflow {id} is about to end, or has ended: it takes no more tasks", id=id)
        if len(workflow.tasks) + len(graph.steps) > _TASKS:
            raise Problem("full", "no node has room for more tasks; try again in 1 seconds")
        self._add(workflow, graph.steps)

    def _check(self, steps: list[Step], callbacks: dict[str, Spec]) -> None:
        specs = [step.spec for step in steps] + [step.compensation for step in steps if step.compensation] + list(callbacks.values())
        unknown = sorted({spec.task_type for spec in specs if not self.ledger.knows(spec.task_type)})
        if unknown:
            raise unknown_types(unknown, self.ledger.known(), "/tasks", "unknown task types")
        for place, step in enumerate(steps):
            missing = [position for position, id in enumerate(step.spec.depends_on) if not self.ledger.find(id)]
            if missing:
                raise Problem("invalid-input", "a task depends on tasks that do not exist; nothing was accepted", [
                    {"pointer": f"/tasks/{place}/depends_on/{position + len(step.parents)}",
                     "detail": "neither a task of this workflow nor one that exists"} for position in missing])

    def _add(self, workflow: Workflow, steps: list[Step]) -> None:
        ids = [self.ledger.new_id() for _ in steps]
        for step in steps:
            step.spec.depends_on = [ids[parent] for parent in step.parents] + step.spec.depends_on
        for id, step in zip(ids, steps):
            workflow.tasks.append(self.ledger.accept(
                step.spec, id=id, workflow=workflow.root.id, ref=step.ref, compensation=step.compensation))
        for id in ids:
            self.ledger.settle(self.ledger.tasks[id])

    def cancel(self, workflow: Workflow) -> None:
        workflow.root.is_cancel_requested = True
        self.advance(workflow)

    # What follows

    def _follow_end(self, task: Task) -> None:
        workflow = self.all.get(task.workflow or "")
        if workflow and task.role != "root":
            workflow.ended.append(task)
            self.advance(workflow)

    def advance(self, workflow: Workflow) -> None:
        """Decides what is next; whatever ends by that comes here again."""
        root, steps = workflow.root, workflow.steps
        if not root.is_open:
            return
        tolerated = self._tolerated(steps)
        failed = [task for task in workflow.ended if task.role == "step" and task.status != "completed" and task.id not in tolerated]
        if failed and workflow.stops_on_failure and not workflow.failed_by and not root.is_cancel_requested:
            workflow.failed_by = failed[0]
        if workflow.failed_by or root.is_cancel_requested:
            waiting = [step for step in steps if step.is_open and step.status != "processing"]
            if waiting:
                return self.ledger.cancel_together(waiting)
        if sum(task.role == "step" for task in workflow.ended) < len(steps):
            return
        has_failed = bool(workflow.failed_by or failed)
        if (not has_failed or self._compensate(workflow)) and self._call_back(workflow, has_failed=has_failed):
            self._end(workflow, failed, has_failed=has_failed)

    @staticmethod
    def _tolerated(steps: list[Task]) -> set[str]:
        """Steps whose failure is none: all that depends on them needs only some of its parents, or is tolerated itself."""
        if not any(step.spec.needed for step in steps):
            return set()
        children: dict[str, list[Task]] = {}
        for step in steps:
            for parent in step.spec.depends_on:
                children.setdefault(parent, []).append(step)
        tolerated: set[str] = set()
        while more := {id for id, mine in children.items() if all(step.spec.needed or step.id in tolerated for step in mine)} - tolerated:
            tolerated |= more
        return tolerated

    def _compensate(self, workflow: Workflow) -> bool:
        """Whether all is undone: one after the other, what completed last first."""
        undone = {task.undoes: task for task in workflow.tasks if task.role == "compensation"}
        for step in reversed(workflow.ended):
            if step.role != "step" or step.status != "completed" or not step.compensation:
                continue
            if step.id not in undone:
                self._enqueue(workflow, step.compensation, "compensation", step.ref, [step.id], undoes=step.id)
                return False
            if undone[step.id].is_open:
                return False
        return True

    def _call_back(self, workflow: Workflow, *, has_failed: bool) -> bool:
        """Whether all callbacks have ended."""
        fitting = ["always", "on_failure" if has_failed else "on_success"]
        known = {task.ref: task for task in workflow.tasks if task.role == "callback"}
        needed = {parent for step in workflow.steps for parent in step.spec.depends_on}
        leaves = [step.id for step in workflow.steps if step.id not in needed][:_LEAVES]
        if known:
            return not any(task.is_open for task in known.values())
        missing = {occasion: spec for occasion, spec in workflow.callbacks.items() if occasion in fitting}
        for occasion, spec in missing.items():
            self._enqueue(workflow, spec, "callback", occasion, leaves)
        return not missing

    def _enqueue(self, workflow: Workflow, spec: Spec, role: str, ref: str, after: list[str], undoes: str | None = None) -> None:
        spec = dataclasses.replace(spec, depends_on=after, on_dependency_failure="run")
        task = self.ledger.accept(spec, workflow=workflow.root.id, role=role, ref=ref, undoes=undoes)
        workflow.tasks.append(task)
        self.ledger.settle(task)

    def _end(self, workflow: Workflow, failed: list[Task], *, has_failed: bool) -> None:
        root = workflow.root
        if has_failed:
            first = workflow.failed_by or failed[0]
            message = f'step "{first.ref}" ({first.id}) is {first.status}' + (f": {first.error['type']}" if first.error else "")
            broken = [task.ref for task in workflow.tasks if task.role == "compensation" and task.status != "completed"]
            if broken:
                message += f"; not compensated: {', '.join(broken[:20])}"
            root.error = {"type": "compensation_failed" if broken else "step_failed", "message": message, "retryable": False}
        self.ledger.end(root, "completed" if not has_failed else "cancelled" if root.is_cancel_requested else "failed")
