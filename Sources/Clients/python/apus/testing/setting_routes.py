"""Routes for queues, schedules and workflows."""

from __future__ import annotations

import typing

from .explanations import REASONS, waiting
from .fields import DAY, NAME, NAME_RULE, RETRIES, Reader, RetryPolicy, kind
from .graphs import Graph, read_submission
from .problems import JSON, NotInMemory, Problem, quoted, written
from .records import NODE, STATUSES
from .route_base import Query, Response, RouteBase
from .schedules import Schedule
from .submissions import is_id
from .workflow_retries import new_payloads, retry_workflow
from .workflows import Workflow

_SETTINGS = ("paused", "max_length", "max_bytes", "max_retries", "retry", "timeout", "weight", "rate_limit", "concurrency")
_KEY_LIMITS = ("concurrency", "rate_limit")
_LARGEST = 2**32 - 1
_PAGE = 1000


class SettingRoutes(RouteBase):
    def declare(self, kind: str, name: str, body: JSON) -> None:
        """Applies one declaration of an app, as a deploy does."""
        if kind == "schedules":
            self.schedules.put(name, body)
        elif kind == "queues":
            self.PATCH_queues_x(name, {}, body)
        else:
            spec = read_submission({"task_type": name} | body, self.ledger.now, lambda _, __: {}).spec
            self.types[name] = {field: getattr(spec, field) for field in body}

    # Queues

    def GET_queues(self, query: Query, _: typing.Any) -> Response:
        self.check(query)
        names = sorted({*self.ledger.queues, *(task.spec.queue for task in self.ledger.tasks.values() if task.role != "root")})
        return 200, {"queues": [self._queue(name) for name in names], "aging_seconds": 30, "overtaken_at_most_seconds": 270}

    def GET_queues_x(self, name: str, query: Query, _: typing.Any) -> Response:
        queue = next((queue for queue in self.GET_queues(query, None)[1]["queues"] if queue["name"] == name), None)
        if queue:
            return 200, queue
        raise Problem("not-found", f"queue {quoted(name)} not found; a queue exists once it has tasks or settings")

    def _queue(self, name: str) -> JSON:
        tasks = [task for task in self.ledger.tasks.values() if task.spec.queue == name and task.role != "root"]
        ready = [self.ledger.now - task.created_at for task in tasks if task.status == "pending"]
        reasons = [waiting(task, self.ledger) for task in tasks]
        times = dict.fromkeys(("p50", "p95", "p99", "mean"))
        return {
            "name": name,
            "depth": {status: sum(task.status == status for task in tasks) for status in STATUSES},
            "waiting": {reason: reasons.count(reason) for reason in REASONS},
            "oldest_age_seconds": max(ready) / 1000 if ready else None,
            "settings": self._settings(name),
            "recent": {"seconds": 0, "arrival_rate": 0, "completion_rate": 0, "wait": times, "run": times},
            "held_task_types": [],
            "missing": [],
        }

    def _settings(self, name: str) -> JSON:
        settings: JSON = {"paused": False, "weight": 1} | self.ledger.queues.get(name, {})
        values: JSON = {name: settings.get(name) for name in _SETTINGS}
        if "per_key" in settings:
            values["per_key"] = {limit: settings["per_key"].get(limit) for limit in _KEY_LIMITS}
        return values | {
            "retry": values["retry"].document if values["retry"] else None,
            "timeout": values["timeout"] / 1000 if values["timeout"] else None,
        }

    def PATCH_queues_x(self, name: str, query: Query, body: typing.Any) -> Response:
        self.check(query)
        if not NAME.fullmatch(name):
            raise Problem.at("queue", f"{NAME_RULE}, got {quoted(name)}")
        reader, listed = Reader(), ", ".join((*_SETTINGS, "per_key"))
        changes: JSON = {}
        if not isinstance(body, dict):
            reader.report("", f"must be an object with any of {listed}, got {kind(body)}")
        elif not body:
            reader.report("", f"must set at least one of {listed}")
        else:
            changes = {
                member: None if value is None else self._setting(member, value, place, reader)
                for member, value, place in reader.members(body, (*_SETTINGS, "per_key"))
            }
        if reader.errors:
            raise Problem.of(reader.errors, "settings")
        if changes.get("per_key"):
            limits = self.ledger.queues.get(name, {}).get("per_key", {}) | changes["per_key"]
            changes["per_key"] = {limit: value for limit, value in limits.items() if value is not None} or None
        known = self.ledger.queues.pop(name, {}) | changes
        settings = {member: value for member, value in known.items() if value is not None and value is not False}
        if settings:
            self.ledger.queues[name] = settings
        self.ledger.resume()
        return 200, self._settings(name)

    @staticmethod
    def _setting(member: str, value: typing.Any, place: str, reader: Reader) -> typing.Any:
        match member:
            case "paused":
                return reader.boolean(value, place)
            case "max_length":
                return reader.whole(value, place, 0, _LARGEST)
            case "max_retries":
                return reader.whole(value, place, 0, RETRIES)
            case "retry":
                return reader.retry(value, place, RetryPolicy())
            case "timeout":
                return reader.seconds(value, place, DAY, allows_zero=False)
            case "weight":
                return reader.whole(value, place, 1, 1000)
            case "rate_limit":
                return reader.fraction(value, place, 0.001, 1_000_000)
            case "concurrency":
                return reader.whole(value, place, 1, _LARGEST)
            case "per_key":
                if not reader.a(dict, value, place, "an object"):
                    return None
                if not value:
                    reader.report(place, "must set concurrency or rate_limit, or be null to remove the limits")
                return {
                    limit: None if number is None else SettingRoutes._setting(limit, number, inner, reader)
                    for limit, number, inner in reader.members(value, _KEY_LIMITS, place)
                }
        raise NotInMemory("the queue setting max_bytes")

    # Schedules

    def _schedule(self, name: str) -> Schedule:
        if name in self.schedules.all:
            return self.schedules.all[name]
        raise Problem("not-found", f"schedule {quoted(name)} not found")

    def GET_schedules(self, query: Query, _: typing.Any) -> Response:
        self.check(query)
        return 200, {"schedules": [schedule.document(self.ledger.now) for _, schedule in sorted(self.schedules.all.items())]}

    def GET_schedules_x(self, name: str, query: Query, _: typing.Any) -> Response:
        self.check(query)
        return 200, self._schedule(name).document(self.ledger.now)

    def PUT_schedules_x(self, name: str, query: Query, body: typing.Any) -> Response:
        self.check(query)
        is_new = self.schedules.put(name, body)
        # A node responds before the schedule's home node has reported on it.
        return 201 if is_new else 200, self._schedule(name).document(self.ledger.now) | {"home": None}

    def DELETE_schedules_x(self, name: str, query: Query, _: typing.Any) -> Response:
        self.check(query)
        self._schedule(name)
        del self.schedules.all[name]
        return 204, None

    # Workflows

    def _workflow(self, id: str) -> Workflow:
        if not is_id(id):
            raise Problem("not-found", f"{quoted(id)} is not a valid ID; task and workflow IDs are UUIDs")
        if id.lower() in self.workflows.all:
            return self.workflows.all[id.lower()]
        raise Problem("not-found", f"workflow {id} not found", id=id)

    def GET_workflows(self, query: Query, _: typing.Any) -> Response:
        others = ("cursor", "status", "text", "messages", "created_after", "created_before")
        self.check(query, "limit", *others)
        if any(name in query for name in others):
            raise NotInMemory("paging or filtering the workflow list")
        found = [workflow.summary() for _, workflow in sorted(self.workflows.all.items(), reverse=True)]
        return 200, {"workflows": found[: int(query.get("limit", _PAGE))], "next_cursor": None, "missing": []}

    def GET_workflows_x(self, id: str, query: Query, _: typing.Any) -> Response:
        self.check(query)
        return 200, self._workflow(id).document()

    def POST_workflows(self, query: Query, body: typing.Any) -> Response:
        self.check(query)
        key = body.get("idempotency_key") if isinstance(body, dict) else None
        if isinstance(key, str) and (earlier := self.workflows.accepted_earlier(key, written(body))):
            return 200, earlier.document()
        workflow, _ = self.workflows.submit(Graph(body, self.ledger.now, self.defaults))
        return 202, {
            "id": workflow.root.id,
            "status": "running",
            "node": NODE,
            "durability": {"level": "local", "holders": [NODE]},
            "tasks": [{"ref": ref, "id": id} for ref, id in workflow.refs.items()],
        }

    def POST_workflows_x_tasks(self, id: str, query: Query, body: typing.Any) -> Response:
        workflow = self._workflow(id)
        self.check(query)
        return 202, self.extend(workflow, body)

    def extend(self, workflow: Workflow, body: typing.Any) -> JSON:
        self.workflows.extend(workflow, Graph(body, self.ledger.now, self.defaults, known=workflow.refs))
        named = {ref for task in body.get("tasks") or [] for ref in (task["ref"], *(task.get("depends_on") or [])) if isinstance(ref, str)}
        named |= {task["ref"] for task in workflow.document()["tasks"]}
        steps = sorted((step.ref, step.id) for step in workflow.steps if step.ref in named)
        return {"id": workflow.root.id, "tasks": [{"ref": ref, "id": id} for ref, id in steps]}

    def POST_workflows_x_retry(self, id: str, query: Query, body: typing.Any) -> Response:
        self.check(query)
        payloads = new_payloads(body)
        workflow = self._workflow(id)
        retry_workflow(self.ledger, workflow, payloads)
        self.workflows.advance(workflow)
        return 202, workflow.document()

    def DELETE_workflows_x(self, id: str, query: Query, _: typing.Any) -> Response:
        workflow = self._workflow(id)
        self.check(query)
        if not workflow.root.is_open:
            raise Problem("already-finished", f"workflow {id} has already finished and cannot be cancelled", id=id)
        self.cancel(workflow.root)
        return 202, workflow.document()
