"""Routes that list tasks, or change all tasks that match a filter."""

from __future__ import annotations

import collections.abc
import typing

from .explanations import REASONS, awaits_approval, waiting
from .fields import HORIZON, NAME, NAME_RULE, Reader, instant, kind, rfc3339
from .problems import JSON, NotInMemory, Problem, quoted
from .records import DISPLAY_NAMES, ENDS, STATUSES, Task
from .route_base import Query, Response, RouteBase
from .submissions import is_id

_FILTERS = ("status", "queue", "task_type", "schedule", "since", "until", "created_after", "created_before", "text", "waiting", "workflow", "group")
_FILTERS_OF_NODES = (
    "status, waiting, queue, task_type, fairness_key, ordering_key, schedule, workflow, error, group, text, since, until, created_after, "
    "created_before"
)
_LETTER_FILTERS = ("queue", "task_type", "age", "since", "until", "error", "group")
_STATUS_FILTERS = {name: status for status in STATUSES for name in (DISPLAY_NAMES.get(status, status), status)}
_PAGE = 1000


class SearchRoutes(RouteBase):
    def _filtered(self, query: Query) -> collections.abc.Iterator[Task]:
        """The matching tasks, newest first."""
        if "text" in query or "group" in query:
            raise NotInMemory("text search or error groups")
        if query.get("waiting", "free") not in REASONS:
            raise Problem.at("?waiting", f"must be one of {', '.join(REASONS)}, got {quoted(query['waiting'])}")
        statuses = [_STATUS_FILTERS.get(status, status) for status in query["status"].split(",")] if "status" in query else STATUSES
        for status in statuses:
            if status not in STATUSES:
                raise Problem.at("?status", f"must be one or more of {', '.join(_STATUS_FILTERS)}, got {quoted(status)}")
        if "schedule" in query and not NAME.fullmatch(query["schedule"]):
            raise Problem.at("?schedule", f"{NAME_RULE}, got {quoted(query['schedule'])}")
        since, until = self._time_range(query, self._name(query, "since", "created_after"), self._name(query, "until", "created_before"))
        labels = {name.removeprefix("metadata."): value for name, value in query.items() if name.startswith("metadata.")}
        names = {name: query[name] for name in ("queue", "task_type", "schedule") if name in query}
        if "cursor" in query and not is_id(query["cursor"]):
            raise Problem.at("?cursor", f"must be the next_cursor of a previous page, got {quoted(query['cursor'])}")
        for task in sorted(self.ledger.tasks.values(), key=lambda task: task.id, reverse=True):
            if (
                task.role != "root"
                and task.status in statuses
                and self.ledger.find(task.id)
                and all(getattr(task.spec, name) == value for name, value in names.items())
                and labels.items() <= task.spec.metadata.items()
                and task.id < query.get("cursor", "g").lower()
                and ("waiting" not in query or waiting(task, self.ledger) == query["waiting"])
                and ("workflow" not in query or task.workflow == query["workflow"].lower())
                and (since is None or task.created_at >= since)
                and (until is None or task.created_at < until)
            ):
                yield task

    @staticmethod
    def _name(query: Query, name: str, alias: str) -> str:
        """The name under which the query has a parameter that has an alias."""
        if name in query and alias in query:
            raise Problem.at(f"?{alias}", f"is an alias of {name}; set only one of them")
        return alias if alias in query else name

    def _time_range(self, query: Query, start: str = "since", end: str = "until") -> tuple[int | None, int | None]:
        since, until = self._time(start, query), self._time(end, query)
        if since is not None and until is not None and until <= since:
            raise Problem.at(f"?{end}", f"must be later than {start} ({rfc3339(since)})")
        return since, until

    def _time(self, name: str, query: Query) -> int | None:
        if name not in query:
            return None
        time = instant(query[name].replace(" ", "+"))
        if time is None:
            raise Problem.at(f"?{name}", f"must be an RFC 3339 timestamp such as {rfc3339(self.ledger.now)}, got {quoted(query[name])}")
        return time

    @staticmethod
    def _limit(query: Query) -> int:
        text = query.get("limit", "50")
        if not text.isdecimal() or not 1 <= int(text) <= _PAGE:
            raise Problem.at("?limit", f"must be an integer from 1 to {_PAGE}, got {quoted(text)}")
        return int(text)

    def _page(self, tasks: collections.abc.Iterable[Task], limit: int) -> Response:
        found = list(tasks)
        return 200, {
            "tasks": [task.document(is_summary=True) | {"waiting": waiting(task, self.ledger)} for task in found[:limit]],
            "next_cursor": found[limit - 1].id if len(found) > limit else None,
            "searched_until": None,
            "missing": [],
        }

    def GET_tasks(self, query: Query, _: typing.Any) -> Response:
        self.check(query, *_FILTERS, "awaiting_approval", "limit", "cursor", "metadata.")
        limit = self._limit(query)
        self._check_flags(query, "awaiting_approval")
        return self._page((task for task in self._filtered(query) if "awaiting_approval" not in query or awaits_approval(task)), limit)

    @staticmethod
    def _check_flags(query: Query, *names: str) -> None:
        for name in names:
            if query.get(name, "true") != "true":
                raise Problem.at(f"?{name}", f"must be true or omitted, got {quoted(query[name])}")

    def DELETE_tasks(self, query: Query, _: typing.Any) -> Response:
        self.check(query, *_FILTERS, "cursor", "all", "dry_run", "metadata.")
        self._check_flags(query, "all", "dry_run")
        is_filtered = any(name in _FILTERS or name.startswith("metadata.") for name in query)
        if "all" in query and is_filtered:
            raise Problem.at("?all", "cannot be combined with a filter")
        if "all" not in query and not is_filtered:
            raise Problem.at("?all", f"must be true to cancel all unfinished tasks; otherwise filter by {_FILTERS_OF_NODES}")
        over = next((status for status in query.get("status", "").split(",") if status in ENDS), None)
        if over:
            raise Problem.at("?status", f"cannot include {over}, because only unfinished tasks can be cancelled")
        tasks = [task for task in self._filtered(query) if task.is_open and not task.is_cancel_requested]
        running = sum(task.status == "processing" or task.awaits_nested_workflow for task in tasks)
        if "dry_run" not in query:
            self.ledger.cancel_together([task for task in tasks[::-1] if task.status != "processing"])
            for task in tasks:
                if task.is_open:
                    self.cancel(task)
        return 200, {"dry_run": "dry_run" in query, "cancelled": len(tasks) - running, "stopping": running, "next_cursor": None, "missing": []}

    # Dead letters

    def GET_dead_letters(self, query: Query, _: typing.Any) -> Response:
        self.check(query, *_LETTER_FILTERS, "limit", "cursor")
        limit = self._limit(query)
        names = {name: value for name, value in query.items() if name in ("queue", "task_type", "cursor")}
        return self._page(self._letters(names, query), limit)

    def _letters(self, names: Query, query: JSON) -> list[Task]:
        error = query.get("error") or ""
        if "*" in error or "group" in query:
            raise NotInMemory("error groups or wildcards in dead-letter filters")
        if query.get("error") == "":
            raise NotInMemory("an empty error filter")
        latest = self.ledger.now - float(query.get("age") or 0) * 1000
        since, until = self._time_range(query)
        return [
            task
            for task in self._filtered(names | {"status": "failed"})
            if (since or 0) <= (task.finished_at or 0) <= latest
            and (until is None or (task.finished_at or 0) < until)
            and task.error
            and (error == task.error["type"] or error in task.error["message"])
        ]

    def GET_dead_letters_x(self, id: str, query: Query, _: typing.Any) -> Response:
        task = self.task(id)
        self.check(query)
        if task.status != "failed":
            raise Problem("not-found", f"task {task.id} is not a dead letter (status {task.display_status})", id=task.id)
        return 200, task.document()

    def POST_dead_letters_x_retry(self, id: str, query: Query, body: typing.Any) -> Response:
        task = self.task(id)
        self._check_no_options(query, body)
        if not task.is_open and task.status != "failed":
            raise self._no_letter(task)
        self.retry(task)
        return 200, task.document()

    def POST_dead_letters_x_purge(self, id: str, query: Query, body: typing.Any) -> Response:
        task = self.task(id)
        self._check_no_options(query, body)
        if task.status != "failed":
            raise self._no_letter(task)
        task.is_purged = True
        return 200, {"id": task.id, "action": "purged"}

    def _check_no_options(self, query: Query, body: typing.Any) -> None:
        self.check(query)
        if body:
            raise NotInMemory("a body in a request for one dead letter")

    @staticmethod
    def _no_letter(task: Task) -> Problem:
        return Problem("wrong-state", f"task {task.id} is not a dead letter (status {task.display_status})", id=task.id)

    def POST_dead_letters_retry(self, query: Query, body: typing.Any) -> Response:
        return self._sweep(query, body, "retried", self.retry)

    def POST_dead_letters_purge(self, query: Query, body: typing.Any) -> Response:
        return self._sweep(query, body, "purged", lambda task: setattr(task, "is_purged", True))

    def _sweep(self, query: Query, body: typing.Any, action: str, do: collections.abc.Callable[[Task], object]) -> Response:
        self.check(query)
        names, reader = ("ids", *_LETTER_FILTERS, "all"), Reader()
        if body is not None and not isinstance(body, dict):
            reader.report("", f'must be an object with "ids", "all" or filters such as "queue", got {kind(body)}')
            body = None
        given: JSON = {}
        for name, value, place in reader.members(body or {}, names):
            if name == "ids":
                given[name] = value if reader.a(list, value, place, "an array of task IDs", or_null=False) else []
            elif name == "all":
                if reader.boolean(value, place) is False:
                    reader.report(place, "must be true or omitted")
            elif name == "group":
                raise NotInMemory("error groups")
            elif name in ("since", "until"):
                given[name] = reader.string(value, place, or_null=False)
            elif name == "age":
                age = reader.seconds(value, place, HORIZON)
                given[name] = None if age is None else age / 1000
            else:
                given[name] = reader.string(value, place)
        filters = {name: value for name, value in given.items() if name != "ids" and value is not None}
        if body and "all" in body and given:
            reader.report("/all", 'cannot be combined with "ids" or a filter')
        if "ids" in given and filters:
            reader.report("/ids", "cannot be combined with a filter")
        try:
            self._time_range({} if reader.errors else filters)
        except Problem as problem:
            reader.errors += [error | {"pointer": "/" + error["pointer"][1:]} for error in problem.document["errors"]]
        if reader.errors:
            raise Problem.of(reader.errors, "filter")
        letters = {task.id: task for task in self._letters({name: filters[name] for name in ("queue", "task_type") if name in filters}, filters)}
        chosen = given.get("ids", list(letters))
        rejected = []
        for id in chosen:
            # The retry of a workflow restarts all of its failed steps.
            if id in letters and letters[id].status == "failed" and not letters[id].is_purged:
                try:
                    do(letters[id])
                except Problem:
                    rejected.append(id)
        count = sum(id in letters for id in chosen) - len(rejected)
        skipped = [id for id in chosen if id not in letters or id in rejected] if "ids" in given else []
        return 200, {
            "action": action,
            "count": count,
            "dry_run": False,
            "left": 0,
            "rejected": 0 if "ids" in given else len(rejected),
            "missing": [],
            "skipped": skipped,
            "id": None,
        }
