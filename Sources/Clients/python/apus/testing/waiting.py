"""Extends the ledger with unique keys, tasks that a client completes, and suspended attempts."""

from __future__ import annotations

import dataclasses

from .fields import DAY, HORIZON
from .ledger import Ledger
from .problems import JSON, Problem, quoted, written
from .records import NESTED, PAYLOAD_BYTES, SIGNAL, WAIT, Awaited, Spec, Task, Unique

_AWAITED = 100
_YEAR = HORIZON * 1000
#: How much longer a signal's task lives than the waits for it.
_GRACE = 600_000


class WaitingLedger(Ledger):
    # Unique keys

    def merge(self, spec: Spec) -> Task | None:
        unique, lane = spec.unique, spec.ordering_key
        if not unique or not lane:
            return None
        last = self.tasks[self.lanes[lane][-1]] if self.lanes[lane] else None
        last = last if last and last.is_open and not last.is_cancel_requested and (last.expires is None or last.expires > self.now) else None
        if unique.on_repeat == "keep" and unique.until != "start":
            held = self.bound(("\0", lane))
            holder = self.tasks[held[1]] if held else None
            return last if last and unique.until == "end" else holder if holder and holder.status not in ("cancelled", "expired") else None
        own = last.spec.unique if last else None
        if not last or not own or last.run > 1 or last.attempt:
            return None
        if unique.on_repeat == "keep":
            return last
        if own.on_repeat != unique.on_repeat:
            return None
        if own.on_repeat == "replace":
            last.spec.payload = spec.payload
            last.expires = None if spec.expiry is None else self.now + spec.expiry
            self._start(last, min(self.now + spec.delay, last.created_at + (_YEAR * 2 if own.at_most is None else own.at_most)))
        elif last.requests >= own.size or unique.window > own.window:
            return None
        elif len(last.spec.payload) + len(spec.payload) - 2 >= PAYLOAD_BYTES:
            self._start(last, self.now)
            return None
        else:
            last.spec.payload = f"{last.spec.payload[:-1]},{spec.payload[1:]}"
            last.expires = None if spec.expiry is None or last.expires is None else max(last.expires, self.now + spec.expiry)
            self.schedule(last)
            if last.requests + 1 == own.size:
                self._start(last, self.now)
        last.requests += 1
        return last

    def _start(self, task: Task, time: int) -> None:
        task.due = time if time > self.now else None
        if task.status != "blocked":
            task.status = "scheduled" if task.due else "pending"
        self.schedule(task)

    def accept(self, spec: Spec, **more: object) -> Task:
        spec.depends_on = [self.signal(id[1:], spec.expiry).id if id.startswith(SIGNAL) else id for id in spec.depends_on]
        task = super().accept(spec, **more)
        if not spec.claims_key:
            self._start_period(task)
        return task

    def _start_period(self, task: Task) -> None:
        if task.spec.unique and isinstance(task.spec.unique.until, int) and task.run == 1:
            self.keys["\0", task.spec.ordering_key] = "", task.id, self.now + task.spec.unique.until

    def claim_key(self, task: Task) -> bool:
        key = task.spec.ordering_key or ""
        if task.merged_into or not task.is_open:
            return False
        if task.id not in self.lanes[key]:
            if task.run == 1 and (other := self.merge(task.spec)):
                task.merged_into = other.id
                self.children[other.id].append(task.id)
                self._follow_duplicate(task, other)
                return False
            self.lanes[key].append(task.id)
            self._start_period(task)
        task.is_behind = self._lane_head(key) is not task
        return not task.is_behind

    def _follow_duplicate(self, task: Task, other: Task) -> None:
        """Gives a merged task the outcome of the other task, once that has ended."""
        has_own_payload = task.spec.unique and task.spec.unique.on_repeat == "keep"
        if other.is_open:
            task.expires = task.expires if has_own_payload else None
        elif other.status == "completed" or other.status == "failed" and has_own_payload:
            task.result, task.error = other.result, other.error
            self.end(task, other.status)
        elif has_own_payload:
            task.merged_into = None
            self._release(task)
        else:
            self.end(task, "cancelled")

    def retry(self, task: Task, payload: str | None = None) -> None:
        is_signal = task.spec.task_type == WAIT and task.spec.unique is not None
        if not task.is_open and task.status != "completed" and (is_signal or not payload) and self._is_superseded(task, is_signal):
            successor = "task for the same signal" if is_signal else "submission with the same deduplication key"
            raise Problem("wrong-state", f"task {task.id} is obsolete: a newer {successor} replaced it", id=task.id)
        super().retry(task, payload)

    def _is_superseded(self, task: Task, is_signal: bool) -> bool:
        """Whether a new run would hide a signal's value, or override a newer payload of a `replace` key."""
        unique, lane = task.spec.unique, task.spec.initial_lane
        if not unique or not lane:
            return False
        if is_signal:
            return bool(self.lanes[lane] or self.bound(("\0", lane)))
        return unique.on_repeat == "replace" and any(
            other.spec.ordering_key == lane and other.id > task.id and (other.is_open or other.attempt > 0) for other in self.tasks.values()
        )

    # Tasks that a client completes

    def signal(self, name: str, wait_timeout: int | None) -> Task:
        """The task that represents a signal. The first waiter or sender creates it."""
        expiry = min((_YEAR if wait_timeout is None else wait_timeout) + _GRACE, _YEAR)
        spec = Spec(
            WAIT,
            queue="signals",
            expiry=expiry,
            result_ttl=7 * DAY * 1000,
            metadata={"signal": name},
            ordering_key=f"\0signal/{name}",
            unique=Unique(name, until="end"),
        )
        task = self.merge(spec) or self.accept(spec)
        if task.is_open and (task.expires or 0) < self.now + expiry:
            task.expires = self.now + expiry
            self.schedule(task)
        return task

    def start_run(self, task: Task) -> None:
        """A new run looks up by name the signals that have no value yet: the task that represented one may have failed or expired."""
        for position, id in enumerate(task.spec.depends_on):
            parent = self.tasks.get(id)
            if parent and id not in task.parents and parent.spec.task_type == WAIT and parent.spec.unique:
                current = task.spec.depends_on[position] = self.signal(parent.spec.metadata["signal"], task.spec.expiry).id
                self.children[current].append(task.id)
        super().start_run(task)

    def has_met_dependencies(self, task: Task) -> bool:
        return self._verdict(task) == "runs"

    def resolve(self, task: Task, result: str | None, error: JSON | None = None) -> None:
        """`result` is JSON text, or None to fail the task."""
        task.result, task.error = result, error
        if task.spec.unique and result is not None:
            self.keys["\0", task.spec.ordering_key] = "", task.id, self.now + task.spec.result_ttl
        self.end(task, "failed" if result is None else "completed")

    # Attempts that wait

    def apply_outcome(self, task: Task, outcome: JSON, result: str | None) -> None:
        if "wait" not in outcome or not task.is_open:
            return super().apply_outcome(task, outcome, result)
        if task.is_cancel_requested and task.spec.task_type != NESTED:
            return self.end(task, "cancelled", of_attempt=True)
        wait = outcome["wait"]
        delay = int(wait["seconds"] * 1000 + 0.5) if "seconds" in wait else None
        new = [Awaited(id.lower()) for id in wait["tasks"]] + [Awaited(self.signal(name, delay).id, name) for name in wait["signals"]]
        awaited = {each.signal or (each.id,): each for each in task.awaited}
        awaited = {name: each for name, each in awaited.items() if name not in {one.signal or (one.id,) for one in new}}
        awaited |= {each.signal or (each.id,): each for each in new}
        deadlocks = [reason for each in new if (reason := self._deadlock(task, each))]
        problem = (
            "an at-most-once task cannot wait, because resuming would start it a second time"
            if task.spec.delivery == "at_most_once"
            else "a task cannot wait for itself"
            if any(each.id == task.id for each in new)
            else deadlocks[0]
            if deadlocks and (not wait["any"] or len(deadlocks) == len(new))
            else f"a task can wait for at most {_AWAITED} different tasks and signals in one run"
            if len(awaited) > _AWAITED
            else None
        )
        if problem:
            return self._fail(task, {"type": "cannot_wait", "message": problem, "retryable": False})
        if "checkpoint" in wait:
            task.checkpoint = written(wait["checkpoint"])
        task.awaited, task.awaits_any, task.error = list(awaited.values()), wait["any"], None
        task.status, task.due = "blocked" if new else "scheduled", self.now + (_YEAR if delay is None else delay)
        task.note("suspended", self.now, of_attempt=True)
        self.schedule(task)
        for each in new:
            self.children[each.id].append(task.id)
            other = self.find(each.id)
            if not other or not other.is_open:
                self._record_awaited(task, other.outcome if other else {"id": each.id, "status": "lost", "result_bytes": 0, "error": None})
        if task.is_cancel_requested and task.awaits_nested_workflow:
            self.cancel_nested_workflow(task)

    def _deadlock(self, task: Task, awaited: Awaited) -> str | None:
        """Explains why the awaited task cannot end before `task`, which keeps its key while it waits. None if it can."""
        unvisited, visited = [awaited.id], set()
        while unvisited and task.spec.task_type != NESTED:
            if (id := unvisited.pop()) in (task.id, task.workflow):
                return f"task {awaited.id} cannot finish before this task has, so this task cannot wait for it"
            if id in visited or not (other := self.find(id)) or not other.is_open:
                continue
            visited.add(id)
            if (key := task.spec.ordering_key) and key == other.spec.ordering_key and not other.merged_into:
                name = f"deduplication key {quoted(task.spec.unique.key)}" if task.spec.unique else f"ordering key {quoted(key)}"
                return f"task {id} needs {name}, which is held until this task has finished, so this task cannot wait for it; give it another key"
            if other.role == "root":
                unvisited += [step.id for step in self.tasks.values() if step.workflow == id]
            elif other.status == "blocked":
                unvisited += [other.merged_into] if other.merged_into else [] if other.spec.needed else other.spec.depends_on
        return None

    def _record_parent(self, task: Task, parent: Task) -> None:
        if task.is_suspended:
            self._record_awaited(task, parent.outcome)
        elif task.is_open and task.merged_into == parent.id:
            self._follow_duplicate(task, parent)
        else:
            super()._record_parent(task, parent)

    def _record_awaited(self, task: Task, outcome: JSON) -> None:
        for each in task.awaited if task.is_suspended else ():
            if each.is_open and each.id == outcome["id"]:
                each.outcome, each.is_open = outcome, False
                if task.is_cancel_requested and not task.awaits_nested_workflow:
                    self.end(task, "cancelled")
                elif task.awaits_any or not task.is_suspended:
                    self.wake(task)

    def wake(self, task: Task) -> None:
        if any(each.is_open or each.outcome for each in task.awaited):
            task.awaited = [dataclasses.replace(each, is_open=False) for each in task.awaited]
            task.due = None
        task.has_met_group = True
        if self._verdict(task) == "runs":
            task.note("released", self.now)
        self._release(task)
