"""Routes for single tasks."""

from __future__ import annotations

import typing

from apus.limits import MAX_RESULTS_PER_REQUEST

from .explanations import explain
from .fields import HORIZON, Reader, kind, rfc3339
from .graphs import read_submission
from .problems import JSON, NotInMemory, Problem
from .records import NODE, Raw, Task
from .route_base import Query, Response, RouteBase
from .submissions import is_id
from .workflow_retries import new_payload

_BATCH = 10_000
_PAGE = 1000
_RESULTS_BYTES = 1 << 20


class TaskRoutes(RouteBase):
    def POST_tasks(self, query: Query, body: typing.Any) -> Response:
        self.check(query, "wait")
        submission = read_submission(body, self.ledger.now, self.defaults)
        if submission.reader.errors:
            raise Problem.of(submission.reader.errors, "task", "nothing was accepted")
        task, is_repeated = self.ledger.submit(submission.spec)
        accepted = self._accepted(task)
        if submission.spec.unique and not submission.spec.claims_key and not is_repeated:
            accepted["taken_in"] = task.spec is not submission.spec
        if not is_repeated:
            self.ledger.settle(task)
        self.await_end(query, task)
        return (200, task.document()) if not task.is_open and (is_repeated or "wait" in query) else (200 if is_repeated else 202, accepted)

    @staticmethod
    def _accepted(task: Task) -> JSON:
        return {
            "id": task.id,
            "status": task.status,
            "task_type": task.spec.task_type,
            "queue": task.spec.queue,
            "priority": task.spec.priority,
            "node": NODE,
            "durability": {"level": "local", "holders": [NODE]},
            "created_at": rfc3339(task.created_at),
        }

    def POST_tasks_batch(self, query: Query, body: typing.Any) -> Response:
        self.check(query)
        # A body that is not an array is NDJSON with a single line.
        body = body if isinstance(body, list) else [body]
        if len(body) > _BATCH:
            raise Problem("content-too-large", f"a batch can contain at most {_BATCH} tasks; nothing was accepted")
        results: list[JSON] = []
        for entry in body:
            submission = read_submission(entry, self.ledger.now, self.defaults)
            try:
                if submission.reader.errors:
                    raise Problem.of(submission.reader.errors[:4], "task", "nothing was accepted")
                task, is_repeated = self.ledger.submit(submission.spec)
                results.append({"id": task.id})
                if not is_repeated:
                    self.ledger.settle(task)
            except Problem as problem:
                results.append({"error": problem.document})
        rejected = sum("error" in result for result in results)
        return 207 if rejected else 202, {
            "accepted": len(results) - rejected,
            "rejected": rejected,
            "durability": "local" if rejected < len(results) else None,
            "results": results,
        }

    def GET_tasks_x(self, id: str, query: Query, _: typing.Any) -> Response:
        if "at" in query:
            raise NotInMemory("GET /api/tasks/ID?at=")
        self.check(query, "wait", "at")
        task = self.task(id)
        self.await_end(query, task)
        return 200, task.document()

    def GET_results(self, query: Query, _: typing.Any) -> Response:
        self.check(query, "ids")
        ids = query.get("ids", "").lower().split(",")
        if len(ids) > MAX_RESULTS_PER_REQUEST or not all(map(is_id, ids)):
            raise Problem.at("?ids", f"must be 1 to {MAX_RESULTS_PER_REQUEST} task IDs, separated by commas")
        results, size = [], 0
        for task in filter(None, map(self.ledger.find, dict.fromkeys(ids))):
            if task.status == "completed" and size + len(result := task.result or "null") <= _RESULTS_BYTES:
                results.append({"id": task.id, "result": Raw(result)})
                size += len(result)
        return 200, {"results": results}

    def DELETE_tasks_x(self, id: str, query: Query, _: typing.Any) -> Response:
        task = self.task(id)
        self.check(query)
        if not task.is_open:
            raise Problem(
                "already-finished", f"task {task.id} has already finished (status {task.display_status}) and cannot be cancelled", id=task.id
            )
        return 200 if self.cancel(task) else 202, task.document()

    def PATCH_tasks_x(self, id: str, query: Query, body: typing.Any) -> Response:
        task = self.task(id)
        self.check(query)
        reader = Reader()
        given: JSON = {}
        if isinstance(body, dict):
            for name, value, place in reader.members(body, ("priority", "run_at")):
                if name == "run_at" and value is None:
                    given[name] = 0
                    continue
                given[name] = reader.priority(value, place) if name == "priority" else reader.time(value, place)
                if name == "run_at" and (given[name] or 0) > self.ledger.now + HORIZON * 1000:
                    reader.report(place, f"must be at most {HORIZON} seconds in the future")
            if not reader.errors and all(value is None for value in given.values()):
                reader.report("", 'must set "priority", "run_at" or both')
        else:
            reader.report("", f'must be an object with "priority" or "run_at", got {kind(body)}')
        if reader.errors:
            raise Problem.of(reader.errors, "change")
        self.ledger.change(task, given.get("priority"), given.get("run_at"))
        return 200, task.document()

    def POST_tasks_x_retry(self, id: str, query: Query, body: typing.Any) -> Response:
        task = self.task(id)
        self.check(query)
        reader = Reader()
        payload = new_payload(body, reader) if isinstance(body, dict) else None
        if reader.errors:
            raise Problem.of(reader.errors, "retry request")
        self.retry(task, payload)
        return 200, task.document()

    def GET_tasks_x_parents(self, id: str, query: Query, _: typing.Any) -> Response:
        task = self.task(id)
        self.check(query, "cursor")
        if not task.spec.is_paged:
            return 200, {"parents": task.document()["parents"], "next_cursor": None}
        workflow = self.workflows.all[task.workflow or ""]
        if not workflow.root.is_open:
            raise Problem(
                "result-expired",
                (f"the dependencies of task {task.id} are no longer stored, because the task or its workflow has finished"),
                id=task.id,
            )
        parents = [parent for parent in workflow.parents(task) if parent["id"] > query.get("cursor", "")]
        return 200, {"parents": parents[:_PAGE], "next_cursor": parents[_PAGE - 1]["id"] if len(parents) > _PAGE else None}

    def GET_tasks_x_events(self, id: str, query: Query, _: typing.Any) -> Response:
        task = self.task(id)
        self.check(query)
        return 200, {"id": task.id, "status": task.status, "events": task.events, "cut": 0}

    def GET_tasks_x_why(self, id: str, query: Query, _: typing.Any) -> Response:
        task = self.task(id)
        self.check(query)
        return 200, explain(task, self.ledger)
