"""The task state machine of the in-memory cluster. It follows the rules of a node, on a clock that the test moves."""

from __future__ import annotations

import collections
import collections.abc
import heapq
import itertools
import math
import threading
import typing

from apus.process_state import active_lease

from .problems import JSON, Problem, quoted, unknown_types
from .records import SIGNAL, WAIT, Spec, Task
from .submissions import must_be_later

#: Waiting for 30 s is worth one priority level.
_AGING = 30_000
_DEAD_LETTER_RETENTION = 30 * 86_400_000
#: How long a result stays after the last task that had to fetch it has completed or was deleted.
_KEPT_RESULT_PERIOD = 20_000
_MAX_RETRY_DELAY = 86_400_000


class _Rank(typing.NamedTuple):
    """The position of a task in the ready queue."""

    enqueued_at: int
    #: How many fairness rounds of its queue come first.
    wait: int
    place: int
    #: Its fairness round, counted from the start of the cluster.
    turn: int

    def sort_key(self, priority: int) -> tuple[int, int, int]:
        """The task with the smallest key runs first."""
        return self.enqueued_at - _AGING * priority, self.wait, self.place


class Ledger:
    def __init__(self, now: int, known: collections.abc.Callable[[], collections.abc.Iterable[str]]) -> None:
        #: In Unix milliseconds.
        self.now = now
        #: The code under test may use threads.
        self.lock = threading.RLock()
        #: Notified whenever an attempt ends.
        self.attempt_ended = threading.Condition(self.lock)
        #: Returns the task types that have a handler.
        self.known = known
        self.tasks: dict[str, Task] = {}
        #: Queue settings by queue name.
        self.queues: dict[str, JSON] = {}
        #: By idempotency key and its scope: the request's fingerprint, its task id, and the key's expiry.
        self.keys: dict[tuple[str, str | None], tuple[str, str, int]] = {}
        self.lanes: collections.defaultdict[str, list[str]] = collections.defaultdict(list)
        #: By task id, the ids of the tasks that wait for it.
        self.children: collections.defaultdict[str, list[str]] = collections.defaultdict(list)
        #: By task id, the `apus.workflow` tasks whose steps will depend on it.
        self._nested_children: collections.defaultdict[str, list[Task]] = collections.defaultdict(list)
        #: Called with each ended task, after its dependents have been notified.
        self.on_ended: collections.abc.Callable[[Task], None] = lambda _: None
        #: Cancels the workflow that an `apus.workflow` task waits for.
        self.cancel_nested_workflow: collections.abc.Callable[[Task], None] = lambda _: None
        self._numbers = itertools.count(1)
        self._ready: list[tuple[int, int, int, str]] = []
        self._alarms: list[tuple[int, str]] = []
        #: Ready tasks in paused queues.
        self._held: list[str] = []
        #: The last round assigned to each fairness key, and the last round started in each queue.
        self._turns: dict[tuple[str, str | None], int] = {}
        self._begun: dict[str, int] = {}
        self._ranks: dict[str, _Rank] = {}
        #: Ended tasks whose dependents have not been notified yet, and whether that is in progress.
        self._is_notifying = False
        self._unnotified: collections.deque[Task] = collections.deque()

    # Submission

    def knows(self, task_type: str) -> bool:
        return task_type in self.known()

    def check_types(self, spec: Spec, place: str = "") -> None:
        """Rejects a task whose type, or a type in its nested workflow, has no handler. `place`: its JSON pointer in the request."""
        for task_type in (spec.task_type, *spec.nested_types):
            if not self.knows(task_type):
                raise unknown_types([task_type], self.known(), place + ("/task_type" if task_type == spec.task_type else "/payload"))

    def new_id(self) -> str:
        """Returns ascending UUIDs."""
        text = f"{self.now:012x}7{0:03x}{0x8000 << 48 | next(self._numbers):016x}"
        return "-".join((text[:8], text[8:12], text[12:16], text[16:20], text[20:]))

    def check(self, specs: collections.abc.Sequence[Spec]) -> None:
        """Rejects unknown task types and missing dependencies."""
        for spec in specs:
            self.check_types(spec)
            missing = [position for position, id in enumerate(spec.depends_on) if not self.exists(id)]
            if missing:
                raise Problem(
                    "invalid-input",
                    "the task depends on tasks that do not exist; nothing was accepted",
                    [
                        {"pointer": f"/depends_on/{position}", "detail": "refers to a task that does not exist or whose result_ttl has passed"}
                        for position in missing
                    ],
                )

    def exists(self, parent: str) -> bool:
        return parent.startswith(SIGNAL) or bool(self.find(parent))

    def submit(self, spec: Spec) -> tuple[Task, bool]:
        """Returns the task, and whether the request was a duplicate."""
        name, other_name = self._key_names(spec)
        earlier = self.bound(other_name)
        if known := (earlier if earlier and earlier[0] == spec.fingerprint else self.bound(name)):
            fingerprint, id, _ = known
            if fingerprint != spec.fingerprint:
                raise Problem(
                    "key-conflict",
                    (
                        f"this idempotency key was already used for a different request (task {id}); use a new key for a new task; nothing was "
                        "accepted"
                    ),
                    id=id,
                )
            return self.tasks[id], True
        # A repeat is recognized first, because it succeeds even if the request is no longer valid.
        self.check([spec])
        if spec.expiry == 0:
            raise Problem.at(spec.expired_pointer, must_be_later(self.now))
        if spec.claims_key or not (task := self.merge(spec)):
            self.check_capacity(spec)
            task = self.accept(spec)
        else:
            task.has_merged_submission = True
        if spec.key:
            self.keys[name] = spec.fingerprint, task.id, self.now + spec.delay + spec.window
        return task, False

    def _key_names(self, spec: Spec) -> tuple[tuple[str, str | None], tuple[str, str | None]]:
        """The idempotency key with its scope now, and with the scope that it had before the queue's `per_key` was added or removed."""
        plain = spec.key or "", spec.initial_lane
        if spec.ordering_key or not spec.fairness_key:
            return plain, plain
        limited = spec.key or "", f"\0limited/{spec.queue}\n{spec.fairness_key}"
        return (limited, plain) if "per_key" in self.queues.get(spec.queue, {}) else (plain, limited)

    def merge(self, spec: Spec) -> Task | None:
        """Merges the submission into a task with the same unique key, and returns that task if there is one."""
        raise NotImplementedError

    def claim_key(self, task: Task) -> bool:
        """Gives the task its place under its key or merges it into a duplicate, and returns whether it holds the key."""
        raise NotImplementedError

    def wake(self, task: Task) -> None:
        """Unblocks a task, whether or not everything it waits for has ended."""
        raise NotImplementedError

    def bound(self, name: tuple[str, str | None]) -> tuple[str, str, int] | None:
        found = self.keys.get(name) if name[0] else None
        return found if found and found[2] > self.now else None

    def check_capacity(self, spec: Spec) -> None:
        limit = self.queues.get(spec.queue, {}).get("max_length")
        if (
            limit is not None
            and not active_lease.get()
            and sum(task.is_open and task.spec.queue == spec.queue for task in self.tasks.values()) >= limit
        ):
            raise Problem("full", f"queue {quoted(spec.queue)} is full (limit: {limit} unfinished task{'' if limit == 1 else 's'}); try again in 1s")

    def accept(self, spec: Spec, **more: typing.Any) -> Task:
        id = more.pop("id", None) or self.new_id()
        task = Task(
            id,
            spec,
            self.now,
            next(self._numbers),
            due=self.now + spec.delay if spec.delay else None,
            expires=None if spec.expiry is None else self.now + spec.expiry,
            begun_at=self.now,
            **more,
        )
        if spec.task_type == WAIT and spec.depends_on:
            # Its `expires_in` counts from when its dependencies have ended.
            task.expires = None
        self.tasks[id] = task
        task.note("accepted", self.now)
        self._enqueue(task)
        is_held = spec.depends_on or spec.after_group or spec.claims_key or spec.task_type == WAIT or task.role == "root"
        task.status = "blocked" if is_held else "scheduled" if task.due else "pending"
        if lane := spec.initial_lane:
            self.lanes[lane].append(id)
            if self.lanes[lane][0] != id:
                task.is_behind, task.status = True, "blocked"
        for parent in spec.depends_on:
            self.children[parent].append(id)
        for parent in spec.nested_dependencies:
            self._nested_children[parent].append(task)
        self.schedule(task)
        return task

    def settle(self, task: Task) -> None:
        """Notifies a new task of the dependencies that have already ended, and lets it claim its key."""
        for parent in task.spec.depends_on:
            if parent in self.tasks and not self.tasks[parent].is_open:
                self._record_parent(task, self.tasks[parent])
        if task.spec.claims_key and task.status == "blocked":
            self._release(task)

    def find(self, id: str) -> Task | None:
        """Returns None if the task is unknown, purged, or past its retention."""
        task = self.tasks.get(id)
        if task and task.is_purged:
            return None
        if task and task.owner:
            return task if self.find(task.owner) else None
        return task if task and (self._retention_end(task) > self.now or self._is_needed(task)) else None

    def _retention_end(self, task: Task) -> float:
        # The `result_ttl` of a step starts when its workflow finishes.
        root = self.tasks[task.workflow] if task.workflow else task
        if task.finished_at is None or root.finished_at is None:
            return math.inf
        return max(task.finished_at, root.finished_at) + (_DEAD_LETTER_RETENTION if task.status == "failed" else task.spec.result_ttl)

    def _is_needed(self, task: Task) -> bool:
        """Whether the task is kept beyond its retention for a dependent task that must fetch its result, or for a nested workflow's step."""
        for child in self._nested_children.get(task.id, ()):
            if not child.awaited and not child.is_purged and self._retention_end(child) > self.now:
                return True
        for child in (self.tasks[id] for id in self.children.get(task.id, ())):
            if not child.is_purged and child.must_fetch_result(task.id):
                needed_until = (child.finished_at or 0) if child.status == "completed" else self._retention_end(child)
                if needed_until + _KEPT_RESULT_PERIOD > self.now:
                    return True
        return False

    # Waiting

    def _enqueue(self, task: Task) -> None:
        """Assigns the task's rank. The fairness keys of a queue take turns."""
        name, begun = (task.spec.queue, task.spec.fairness_key), self._begun.get(task.spec.queue, 0)
        turn = self._turns[name] = max(self._turns.get(name, -1) + 1, begun)
        # Turns of different queues are compared by how far they are away.
        self._ranks[task.id] = _Rank(self.now, turn - begun, task.place, turn)

    def schedule(self, task: Task) -> None:
        """Adds an open task to the ready queue, and sets alarms for its start time, expiry and wait timeout."""
        if task.status == "pending":
            heapq.heappush(self._ready, (*self._ranks[task.id].sort_key(task.spec.priority), task.id))
        for time in (task.due if task.status == "scheduled" else None, task.expires, task.wait_deadline):
            if time is not None:
                heapq.heappush(self._alarms, (time, task.id))

    def next_ready(self) -> Task | None:
        """Removes and returns the next task to run."""
        self._fire_alarms()
        while self._ready:
            *rank, id = heapq.heappop(self._ready)
            task = self.tasks[id]
            if task.status != "pending" or tuple(rank) != self._ranks[id].sort_key(task.spec.priority):
                continue
            if self.queues.get(task.spec.queue, {}).get("paused"):
                self._held.append(id)
                continue
            self._begun[task.spec.queue] = max(self._begun.get(task.spec.queue, 0), self._ranks[id].turn)
            return task
        return None

    def ready_like(self, task: Task, count: int) -> list[Task]:
        """Other ready tasks of the same type, in the order in which they would run."""
        alike = [
            other
            for other in self.tasks.values()
            if other.status == "pending"
            and other.spec.task_type == task.spec.task_type
            and other is not task
            and not self.queues.get(other.spec.queue, {}).get("paused")
        ]
        return sorted(alike, key=lambda other: self._ranks[other.id].sort_key(other.spec.priority))[:count]

    def resume(self) -> None:
        """Reconsiders the tasks that were held back by paused queues."""
        held, self._held = self._held, []
        for id in held:
            self.schedule(self.tasks[id])

    @property
    def next_alarm(self) -> int | None:
        return self._alarms[0][0] if self._alarms else None

    def _fire_alarms(self) -> None:
        while self._alarms and self._alarms[0][0] <= self.now:
            task = self.tasks[heapq.heappop(self._alarms)[1]]
            if task.status not in ("scheduled", "pending", "blocked"):
                continue
            has_expired = task.expires is not None and task.expires <= self.now
            if has_expired and task.awaits_nested_workflow:
                self.cancel_nested_workflow(task)
            elif has_expired:
                self.end(task, "expired")
            elif task.status == "scheduled" and task.due is not None and task.due <= self.now:
                task.status, task.due = "pending", None
                self.schedule(task)
            elif task.wait_deadline is not None and task.wait_deadline <= self.now:
                self.wake(task)

    def _release(self, task: Task) -> None:
        if task.is_behind or self._verdict(task) == "waits":
            return
        if task.spec.task_type == WAIT and task.expires is None and task.spec.expiry is not None:
            task.expires = self.now + task.spec.expiry
        if task.spec.task_type == WAIT or task.awaits_group:
            return self.schedule(task)
        if task.spec.claims_key and not self.claim_key(task):
            return
        task.status = "scheduled" if task.due is not None and task.due > self.now else "pending"
        if task.status == "pending":
            task.due = None
        self.schedule(task)

    def _verdict(self, task: Task) -> str:
        """The decision that follows from the outcomes of its dependencies: `waits`, `runs`, `fail` or `cancel`."""
        ends = [task.parents.get(id, {}).get("status") for id in task.spec.depends_on]
        needed = min(task.spec.needed or len(ends), len(ends))
        open, completed = ends.count(None), ends.count("completed")
        if completed >= needed or task.spec.on_dependency_failure == "run" and not open:
            return "runs"
        is_unreachable = completed + open < needed and task.spec.on_dependency_failure != "run"
        return task.spec.on_dependency_failure if is_unreachable else "waits"

    def _record_parent(self, task: Task, parent: Task) -> None:
        if task.status != "blocked" or parent.id in task.parents:
            return
        task.record_parent(parent)
        match self._verdict(task):
            case "runs":
                if not task.is_behind and task.spec.task_type != WAIT and not task.awaits_group:
                    task.note("released", self.now)
                self._release(task)
            case "fail" | "cancel" as verdict:
                failed = next(id for id in task.spec.depends_on if task.parents.get(id, {}).get("status") not in (None, "completed"))
                task.error = {
                    "type": "dependency_failed",
                    "message": f"task {failed}, which it depends on, is {task.parents[failed]['status']}",
                    "retryable": False,
                }
                self.end(task, "failed" if verdict == "fail" else "cancelled")

    # Running and ending

    def begin(self, task: Task) -> None:
        task.status, task.due, task.started_at, task.progress = "processing", None, self.now, None
        task.attempt += 1
        task.note("leased", self.now, of_attempt=True)
        task.note("started", self.now, of_attempt=True)

    def apply_outcome(self, task: Task, outcome: JSON, result: str | None) -> None:
        """Applies the outcome that a worker reports. `result` is JSON text."""
        if not task.is_open:
            return
        if "result" in outcome:
            task.result, task.checkpoint, task.error = result, None, None
            self.end(task, "completed", of_attempt=True)
        elif "release" in outcome:
            if task.is_cancel_requested:
                self.end(task, "cancelled", of_attempt=True)
            else:
                task.note("interrupted", self.now, of_attempt=True, counts=False)
                task.status = "pending"
                self.schedule(task)
        else:
            self._fail(task, dict(outcome["error"]))

    def _fail(self, task: Task, error: JSON) -> None:
        retry_after = error.pop("retry_after", None)
        if task.is_cancel_requested:
            return self.end(task, "cancelled", of_attempt=True)
        task.error = error
        if not error["retryable"] or task.failures >= task.spec.max_retries or task.spec.delivery == "at_most_once":
            return self.end(task, "failed", of_attempt=True)
        task.failures += 1
        delay = task.spec.retry.delay(task.failures) if retry_after is None else min(int(retry_after * 1000), _MAX_RETRY_DELAY)
        task.note("attempt_failed", self.now, of_attempt=True, error=error)
        task.status, task.due = "scheduled", self.now + delay
        self.schedule(task)

    def end(self, task: Task, status: str, *, of_attempt: bool = False) -> None:
        self._mark(task, status, of_attempt=of_attempt)
        self._notify_all()

    def cancel_together(self, tasks: list[Task]) -> None:
        """Marks all tasks before notifying any, so that none of them fails because of another."""
        nested = [task for task in tasks if task.awaits_nested_workflow]
        for task in tasks:
            if task.awaits_nested_workflow:
                self._request_cancellation(task)
            else:
                self._mark(task, "cancelled")
        for task in nested:
            self.cancel_nested_workflow(task)
        self._notify_all()

    def _mark(self, task: Task, status: str, *, of_attempt: bool = False) -> None:
        task.status, task.finished_at, task.due, task.is_behind = status, self.now, None, False
        task.note(status, self.now, of_attempt=of_attempt, error=task.error if status == "failed" else None)
        self._unnotified.append(task)

    def _notify_all(self) -> None:
        """Uses a queue instead of recursion, because a notification can end further tasks."""
        if self._is_notifying:
            return
        self._is_notifying = True
        try:
            while self._unnotified:
                self._notify(self._unnotified.popleft())
        finally:
            self._is_notifying = False

    def _lane_head(self, key: str) -> Task:
        """The task whose turn it is. A claim passes a task that waits for its dependencies, because the two could deadlock."""
        lane = self.lanes[key]
        first = self.tasks[lane[0]]
        for task in (self.tasks[id] for id in lane) if self._verdict(first) == "waits" else ():
            is_message = task.run == 1 and not task.spec.depends_on and "subscription" in task.spec.metadata
            if task.spec.claims_key and task.is_open and not is_message:
                lane.remove(task.id)
                lane.insert(0, task.id)
                first.is_behind = first.is_open
                return task
        return first

    def _notify(self, task: Task) -> None:
        for key in (task.spec.ordering_key, task.spec.initial_lane):
            if key and task.id in self.lanes[key]:
                self.lanes[key].remove(task.id)
                if self.lanes[key] and (first := self._lane_head(key)).is_behind:
                    first.is_behind = False
                    self._release(first)
        for child in list(self.children[task.id]):
            self._record_parent(self.tasks[child], task)
        self.on_ended(task)

    def cancel(self, task: Task) -> bool:
        """Returns False if the task or its nested workflow is running, in which case its cancellation is only requested."""
        if task.status == "processing":
            self._request_cancellation(task)
            return False
        is_immediate = not task.awaits_nested_workflow
        self.cancel_together([task])
        return is_immediate

    def _request_cancellation(self, task: Task) -> None:
        if not task.is_cancel_requested:
            task.is_cancel_requested = True
            task.note("cancel_requested", self.now)

    def change(self, task: Task, priority: int | None, due: int | None) -> None:
        """A `due` of None keeps the start time, and 0 starts the task immediately."""
        if task.status == "processing":
            raise Problem("wrong-state", f"task {task.id} is running; only a waiting task can be changed", id=task.id)
        if not task.is_open:
            raise Problem("already-finished", f"task {task.id} has status {task.status}; only a waiting task can be changed", id=task.id)
        if due is not None and task.expires is not None and max(due, self.now) >= task.expires:
            detail = f"must be before the expiration time of task {task.id}"
            raise Problem(
                "invalid-input",
                f"/run_at: must be before the expiration time of task {task.id}",
                [{"pointer": "/run_at", "detail": detail}],
                id=task.id,
            )
        task.spec.priority = priority or task.spec.priority
        task.due = task.due if due is None else due if due > self.now else None
        if task.status != "blocked":
            task.status = "scheduled" if task.due else "pending"
        task.note("changed", self.now, priority=task.spec.priority)
        self.schedule(task)

    def retry(self, task: Task, payload: str | None = None) -> None:
        """Starts a new run of a task that ended without completing."""
        if task.is_open:
            raise Problem(
                "wrong-state", f"task {task.id} has not finished (status {task.display_status}); to start it sooner, change its run_at", id=task.id
            )
        if task.status == "completed":
            raise Problem("already-finished", f"task {task.id} has completed; to run it again, submit a new task", id=task.id)
        task.spec.payload = payload or task.spec.payload
        self.renew(task)
        self.start_run(task)

    def renew(self, task: Task) -> None:
        """Resets the task for its next run. It stays blocked until `start_run`."""
        task.run += 1
        # A retry keeps the signals and results that have arrived. A completed step of a workflow starts from scratch.
        arrived = [each for each in task.awaited if each.outcome and each.outcome["status"] == "completed" and task.status != "completed"]
        task.begun_at, task.awaited, task.has_met_group, task.result = self.now, arrived, False, None
        task.attempt = task.failures = 0
        task.expires = task.spec.expiry = task.error = task.started_at = task.finished_at = task.merged_into = None
        task.is_cancel_requested = False
        task.parents = {id: end for id, end in task.parents.items() if end["status"] == "completed"}
        task.note("retried", self.now)
        self._enqueue(task)
        task.status = "blocked"

    def start_run(self, task: Task) -> None:
        if lane := task.spec.initial_lane:
            self.lanes[lane].append(task.id)
            task.is_behind = self.lanes[lane][0] != task.id
        self._release(task)
        self.settle(task)
