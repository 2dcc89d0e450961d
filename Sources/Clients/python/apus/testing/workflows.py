"""Advances workflows when their tasks end, and renders them as a node does."""

from __future__ import annotations

import collections
import dataclasses
import graphlib

from .fields import rfc3339
from .graphs import CYCLE_RULE, GROUP_RULE, GROUPED_STEPS, GROUPS, Graph, Step
from .problems import JSON, NotInMemory, Problem, unknown_types
from .records import GATE, NODE, UNKNOWN_END, Spec, Task, explained
from .waiting import WaitingLedger

_LEAVES = 100
_TASKS = 1000
#: How many steps of each group a workflow's document shows, and the order in which they are selected.
_SHOWN = 20
_URGENCY = {"failed": 0, "expired": 0, "processing": 1, "blocked": 2, "scheduled": 2, "pending": 2, "cancelled": 3, "completed": 4}


def _counts(steps: list[Task]) -> JSON:
    of = collections.Counter(step.status for step in steps)
    return {
        "total": len(steps),
        "completed": of["completed"],
        "failed": of["failed"] + of["expired"],
        "cancelled": of["cancelled"],
        "running": of["processing"],
        "waiting": of["blocked"] + of["scheduled"] + of["pending"],
    }


@dataclasses.dataclass
class Workflow:
    root: Task
    name: str | None
    on_task_failure: str
    callbacks: dict[str, Spec]
    #: In submission order.
    tasks: list[Task] = dataclasses.field(default_factory=list)
    #: In the order in which they ended, which their timestamps may not show.
    ended: list[Task] = dataclasses.field(default_factory=list)
    failed_by: Task | None = None
    #: By group: its steps, the ids of those whose end has not been processed, and the first one that did not complete.
    groups: dict[str, list[Task]] = dataclasses.field(default_factory=dict)
    open: dict[str, set[str]] = dataclasses.field(default_factory=dict)
    broken: dict[str, Task] = dataclasses.field(default_factory=dict)
    #: Its steps are the deliveries of a topic message, which are retried individually.
    is_message: bool = False
    #: The step that added each step, by id.
    added_by: dict[str, str] = dataclasses.field(default_factory=dict)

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
        return "failing" if self.failed_by or self.root.is_cancel_requested else self._open_status

    @property
    def _open_status(self) -> str:
        return "paused" if self.on_task_failure == "pause" and not any(step.is_open for step in self.steps) else "running"

    def parents(self, task: Task) -> list[JSON]:
        """The steps of the group that the task waited for. For a callback, all steps without dependents."""
        if task.spec.after_group:
            steps = self.groups.get(task.spec.after_group, [])
        else:
            single = [step for step in self.steps if not step.spec.group and step.ref != GATE]
            needed, joined = {id for step in single for id in step.spec.depends_on}, {step.spec.after_group for step in single}
            steps = [step for step in single if step.id not in needed]
            steps += [step for name, members in self.groups.items() if name not in joined for step in members]
        return [
            ({"id": step.id} | UNKNOWN_END if step.is_open else step.outcome) | {"ref": step.ref} for step in sorted(steps, key=lambda step: step.id)
        ]

    def summary(self) -> JSON:
        root = self.root
        status = root.status if not root.is_open else "failing" if root.is_cancel_requested else self._open_status
        finished = rfc3339(root.finished_at) if root.finished_at else None
        return {"id": root.id, "name": self.name, "status": status, "node": NODE, "created_at": rfc3339(root.created_at), "finished_at": finished}

    def document(self) -> JSON:
        shown = {step.id for steps in self.groups.values() for step in sorted(steps, key=lambda step: _URGENCY[step.status])[:_SHOWN]}
        listed = [task for task in self.tasks if not task.spec.group or task.id in shown]
        names = {step.id: step.ref for step in listed if step.role == "step"}
        tasks: list[JSON] = [
            {
                "ref": task.ref,
                "id": task.id,
                "role": task.role,
                "task_type": task.spec.task_type,
                "status": task.status,
                "depends_on": [names.get(id, id) for id in task.spec.depends_on],
                "attempt": task.attempt,
                "worker": task.worker,
                "started_at": rfc3339(task.started_at) if task.started_at else None,
                "finished_at": rfc3339(task.finished_at) if task.finished_at else None,
                "error": explained(task.error),
            }
            | {name: group for name in ("group", "after_group") if (group := getattr(task.spec, name))}
            for task in listed
        ]
        groups = [{"name": name, "steps": _counts(steps)} for name, steps in self.groups.items()]
        return (
            self.summary()
            | ({"groups": groups} if groups else {})
            | {
                "status": self.status,
                "on_task_failure": self.on_task_failure,
                "cancel_requested": self.root.is_cancel_requested,
                "failed_by": self.failed_by.ref if self.failed_by else None,
                "error": explained(self.root.error),
                "callback": None,
                "progress": _counts(self.steps),
                "tasks": tasks,
                "edges": [{"from": name, "to": task["ref"]} for task in tasks if task["role"] == "step" for name in task["depends_on"]],
            }
        )


class Workflows:
    def __init__(self, ledger: WaitingLedger) -> None:
        self.ledger = ledger
        self.all: dict[str, Workflow] = {}
        #: The workflow that an `apus.workflow` task has started and not yet completed, by its id and payload.
        self.nested: dict[tuple[str, str], Workflow] = {}
        ledger.on_ended = self._follow_end
        ledger.cancel_nested_workflow = self._cancel_nested

    def accepted_earlier(self, key: str | None, fingerprint: str) -> Workflow | None:
        """The workflow of an identical request. A repeat succeeds even if the request is no longer valid."""
        known = self.ledger.bound((key or "", None))
        return self.all.get(known[1]) if known and known[0] == fingerprint else None

    def submit(self, graph: Graph) -> tuple[Workflow, bool]:
        """Returns the workflow, and whether the request was a duplicate."""
        if earlier := self.accepted_earlier(graph.key, graph.fingerprint):
            return earlier, True
        self._check(graph.steps, graph.callbacks)
        if known := self.ledger.bound((graph.key or "", None)):
            id = known[1]
            raise Problem(
                "key-conflict",
                f"this idempotency key was already used for a different request (task {id}); use a new key for a new task; nothing was accepted",
                id=id,
            )
        id = self.ledger.new_id()
        metadata = {} if graph.name is None else {"name": graph.name}
        ttl = max((step.spec.result_ttl for step in graph.steps), default=Spec().result_ttl)
        root = self.ledger.accept(Spec("workflow", metadata=metadata, result_ttl=ttl, key=graph.key), id=id, workflow=id, role="root")
        workflow = self.all[id] = Workflow(root, graph.name, graph.on_task_failure, graph.callbacks, is_message=graph.is_message)
        if graph.key:
            self.ledger.keys[graph.key, None] = graph.fingerprint, id, self.ledger.now + (graph.window or root.spec.window)
        self._add(workflow, graph.steps)
        return workflow, False

    def extend(self, workflow: Workflow, graph: Graph) -> None:
        self._check(graph.steps, {})
        if graph.steps:
            self._check_capacity(workflow, graph.steps, graph.added_by)
            if self._creates_cycle(workflow, graph.steps):
                raise Problem.at("/tasks", f"{CYCLE_RULE}; nothing was added")
            count = len(workflow.tasks)
            self._add(workflow, graph.steps)
            if graph.added_by:
                workflow.added_by |= {step.id: graph.added_by for step in workflow.tasks[count : count + len(graph.steps)]}
        gate = self.ledger.tasks.get(workflow.refs.get(GATE, ""))
        if graph.is_last and gate and gate.is_open:
            self.ledger.resolve(gate, "null")

    @staticmethod
    def _check_capacity(workflow: Workflow, steps: list[Step], added_by: str | None) -> None:
        id = workflow.root.id
        if not workflow.root.is_open or workflow.status != "running" or not any(task.is_open for task in workflow.tasks):
            raise Problem("wrong-state", f"cannot add tasks to workflow {id}, because it is finishing or has finished", id=id)
        groups = [spec.group for spec in (*(task.spec for task in workflow.tasks), *(step.spec for step in steps))]
        ungrouped = [step for step in steps if not step.group]
        # The `then` step of a `for_each` step may exceed the limit, because a step that waits for a group cannot join one.
        is_then = len(ungrouped) == 1 and any(task.id == added_by and task.spec.task_type == "for_each" for task in workflow.tasks)
        is_then = is_then and bool(ungrouped[0].parents or ungrouped[0].spec.depends_on or ungrouped[0].spec.after_group)
        has_room = not ungrouped or groups.count(None) <= (2 * _TASKS if is_then else _TASKS)
        if not has_room or len(groups) - groups.count(None) > GROUPED_STEPS or len(set(groups) - {None}) > GROUPS:
            raise Problem.at("/tasks", f"{GROUP_RULE}; nothing was added")

    def _creates_cycle(self, workflow: Workflow, steps: list[Step]) -> bool:
        """Whether a new step would wait for itself, possibly through tasks outside the workflow."""

        # A node of the graph is the index of a new step, the id of an existing task, or a workflow's id and a group's name.
        def dependencies(spec: Spec, workflow_id: str | None) -> list[object]:
            return [*spec.depends_on, *spec.nested_dependencies, *([(workflow_id, spec.after_group)] if spec.after_group else [])]

        def awaited(node: object) -> list[object]:
            if isinstance(node, int):
                return [*steps[node].parents, *dependencies(steps[node].spec, workflow.root.id)]
            if isinstance(node, tuple):
                owner, group = self.all[node[0]], node[1]
                return [*owner.open.get(group, ()), *(place for place, step in enumerate(steps) if owner is workflow and step.group == group)]
            task = self.ledger.tasks.get(str(node))
            if not task or not task.is_open:
                return []
            if task.role == "root":
                return list(range(len(steps))) if task is workflow.root else [step.id for step in self.all[task.id].tasks]
            if task.status != "blocked":
                return list(task.spec.nested_dependencies)
            if task.merged_into:
                return [task.merged_into]
            return dependencies(task.spec, task.workflow) + [each.id for each in task.awaited if each.is_open]

        graph: dict[object, list[object]] = {}
        unvisited: list[object] = list(range(len(steps)))
        while unvisited:
            if (node := unvisited.pop()) not in graph:
                graph[node] = awaited(node)
                unvisited += graph[node]
        try:
            graphlib.TopologicalSorter(graph).prepare()
        except graphlib.CycleError:
            return True
        return False

    def _check(self, steps: list[Step], callbacks: dict[str, Spec]) -> None:
        specs = [step.spec for step in steps] + [step.compensation for step in steps if step.compensation] + list(callbacks.values())
        unknown = sorted({name for spec in specs for name in (spec.task_type, *spec.nested_types) if not self.ledger.knows(name)})
        if unknown:
            raise unknown_types(unknown, self.ledger.known(), "/tasks", "names an unknown task type")
        for place, step in enumerate(steps):
            missing = [position for position, id in enumerate(step.spec.depends_on) if not self.ledger.exists(id)]
            if missing:
                raise Problem(
                    "invalid-input",
                    "a step depends on tasks that do not exist; nothing was accepted",
                    [
                        {
                            "pointer": f"/tasks/{place}/depends_on/{position + len(step.parents)}",
                            "detail": "must be a step of this workflow or the ID of an existing task",
                        }
                        for position in missing
                    ],
                )

    def _add(self, workflow: Workflow, steps: list[Step]) -> None:
        ids = [self.ledger.new_id() for _ in steps]
        for step in steps:
            step.spec.depends_on = [ids[parent] for parent in step.parents] + step.spec.depends_on
        for id, step in zip(ids, steps):
            workflow.tasks.append(self.ledger.accept(step.spec, id=id, workflow=workflow.root.id, ref=step.ref, compensation=step.compensation))
            if step.group:
                workflow.groups.setdefault(step.group, []).append(workflow.tasks[-1])
                workflow.open.setdefault(step.group, set()).add(id)
        for id in ids:
            self.ledger.settle(self.ledger.tasks[id])
        self.advance(workflow)

    def cancel(self, workflow: Workflow) -> None:
        workflow.root.is_cancel_requested = True
        self.advance(workflow)

    def _cancel_nested(self, task: Task) -> None:
        inner = self.all[task.awaited[-1].id]
        if inner.root.is_open:
            self.cancel(inner)

    # Advancing

    def _follow_end(self, task: Task) -> None:
        workflow = self.all.get(task.workflow or "")
        if not workflow or task.role == "root" or not workflow.root.is_open:
            return
        workflow.ended.append(task)
        if group := task.spec.group:
            workflow.open[group].discard(task.id)
            is_first_failure = task.status != "completed" and workflow.broken.setdefault(group, task) is task
            # Nothing else can change, and scanning all steps for each group member would take quadratic time.
            if workflow.open[group] and not is_first_failure:
                return
        self.advance(workflow)

    def advance(self, workflow: Workflow) -> None:
        """Takes the workflow's next action. Each task that ends as a result calls this again."""
        root, steps = workflow.root, workflow.steps
        if not root.is_open:
            return
        tolerated = self._tolerated(steps)
        failed = [task for task in workflow.ended if task.role == "step" and task.status != "completed" and task.id not in tolerated]
        if failed and workflow.on_task_failure == "stop" and not workflow.failed_by and not root.is_cancel_requested:
            workflow.failed_by = failed[0]
        if workflow.failed_by or root.is_cancel_requested:
            waiting = [step for step in steps if step.is_open and step.status != "processing" and not step.is_cancel_requested]
            if waiting:
                self._require_unshared(waiting)
                return self.ledger.cancel_together(waiting)
        elif self._join(workflow):
            return
        if sum(task.role == "step" for task in workflow.ended) < len(steps):
            return
        has_failed = bool(workflow.failed_by or failed)
        if has_failed and workflow.on_task_failure == "pause" and not root.is_cancel_requested:
            return
        if (not has_failed or self._compensate(workflow)) and self._call_back(workflow, has_failed=has_failed):
            self._end(workflow, failed, has_failed=has_failed)

    def _require_unshared(self, steps: list[Task]) -> None:
        """A node runs the work that other callers have merged into a withdrawn step. Here, only a task that kept its own payload runs."""
        for step in (step for step in steps if step.spec.unique):
            merged = [task for id in self.ledger.children[step.id] if (task := self.ledger.tasks[id]).merged_into == step.id and task.is_open]
            if step.has_merged_submission or any(
                task.workflow != step.workflow and task.spec.unique and task.spec.unique.on_repeat != "keep" for task in merged
            ):
                raise NotInMemory(f"withdrawing the step {step.ref!r}, into which the work of other callers was merged")

    def _join(self, workflow: Workflow) -> bool:
        """Releases or ends the steps whose groups have ended. Returns True if it ended one, which advances the workflow again."""
        gate = next((step for step in workflow.steps if step.ref == GATE and step.status != "completed"), None)
        for step in workflow.steps:
            if not step.awaits_group or not self.ledger.has_met_dependencies(step):
                continue
            group, policy = step.spec.after_group or "", step.spec.on_group_failure
            failure = gate if gate and not gate.is_open else None if policy == "run" else workflow.broken.get(group)
            if failure:
                message = f"task {failure.id} in the group that this step depends on did not complete"
                step.error = {"type": "dependency_failed", "message": message, "retryable": False} if policy == "fail" else None
                self.ledger.end(step, "failed" if policy == "fail" else "cancelled")
                return True
            if not gate and not workflow.open.get(group):
                self.ledger.wake(step)
        return False

    @staticmethod
    def _tolerated(steps: list[Task]) -> set[str]:
        """The steps that may fail, because each of their dependents needs only some of its parents or may fail itself."""
        if not any(step.spec.needed for step in steps):
            return set()
        children: dict[str, list[Task]] = {}
        for step in steps:
            for parent in step.spec.depends_on:
                children.setdefault(parent, []).append(step)
        tolerated: set[str] = set()
        for group in {step.spec.after_group for step in steps if step.spec.after_group}:
            if all(step.spec.wait_timeout is not None and step.spec.on_group_failure == "run" for step in steps if step.spec.after_group == group):
                tolerated |= {step.id for step in steps if step.spec.group == group}
        while more := {id for id, mine in children.items() if all(step.spec.needed or step.id in tolerated for step in mine)} - tolerated:
            tolerated |= more
        return tolerated

    def _compensate(self, workflow: Workflow) -> bool:
        """Runs the compensations one at a time, in reverse order of completion. Returns whether all have ended."""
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
        """Enqueues the callbacks, and returns whether all have ended."""
        fitting = ["always", "on_failure" if has_failed else "on_success"]
        known = {task.ref: task for task in workflow.tasks if task.role == "callback"}
        single = [step for step in workflow.steps if not step.spec.group]
        needed = {parent for step in single for parent in step.spec.depends_on}
        leaves = [step.id for step in single if step.id not in needed][:_LEAVES]
        if known:
            return not any(task.is_open for task in known.values())
        missing = {occasion: spec for occasion, spec in workflow.callbacks.items() if occasion in fitting}
        for occasion, spec in missing.items():
            self._enqueue(workflow, spec, "callback", occasion, leaves)
        return not missing

    def _enqueue(self, workflow: Workflow, spec: Spec, role: str, ref: str, after: list[str], undoes: str | None = None) -> None:
        is_paged = role == "callback" and (bool(workflow.groups) or len(after) == _LEAVES)
        # The task holds copies of the steps' results, so it is not kept longer than the workflow.
        ttl = min(spec.result_ttl, workflow.root.spec.result_ttl)
        spec = dataclasses.replace(spec, depends_on=after, on_dependency_failure="run", is_paged=is_paged, result_ttl=ttl)
        task = self.ledger.accept(spec, workflow=workflow.root.id, role=role, ref=ref, undoes=undoes)
        workflow.tasks.append(task)
        self.ledger.settle(task)

    def _end(self, workflow: Workflow, failed: list[Task], *, has_failed: bool) -> None:
        root = workflow.root
        if has_failed:
            first = workflow.failed_by or failed[0]
            message = (f'step "{first.ref}" ({first.id}) {"was cancelled" if first.status == "cancelled" else first.status}') + (
                f": {first.error['type']}" if first.error else ""
            )
            broken = [task.ref for task in workflow.tasks if task.role == "compensation" and task.status != "completed"]
            if broken:
                message += f"; not compensated: {', '.join(broken[:20])}"
            root.error = {"type": "compensation_failed" if broken else "step_failed", "message": message, "retryable": False}
        self.ledger.end(root, "completed" if not has_failed else "cancelled" if root.is_cancel_requested else "failed")
