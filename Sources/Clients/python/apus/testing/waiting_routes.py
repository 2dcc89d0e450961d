"""Routes for tasks that a client completes: approvals, signals and files."""

from __future__ import annotations

import base64
import json
import typing

from .fields import DAY, HORIZON, KEY_BYTES, SIGNAL_RULE, Reader, is_signal, rfc3339
from .problems import JSON, Problem, quoted, written
from .records import WAIT, Spec
from .route_base import Query, Response, RouteBase

_FILE_BYTES = 12_000_000


def _lifetime(query: Query, default: int) -> int:
    """`?ttl`, in seconds."""
    seconds = query.get("ttl", f"{default}")
    if not seconds.isdecimal() or not 1 <= int(seconds) <= HORIZON:
        raise Problem.at("?ttl", f"must be from 1 to {HORIZON} seconds, got {quoted(seconds)}")
    return int(seconds)


class WaitingRoutes(RouteBase):
    def POST_tasks_x_complete(self, id: str, query: Query, body: typing.Any) -> Response:
        return self._resolve(id, query, written(self._members(body, "result", "result").get("result")), None)

    def POST_tasks_x_fail(self, id: str, query: Query, body: typing.Any) -> Response:
        given = self._members(body, "error", "type", "message", "retryable", "retry_after", "logs")
        logs = {"logs": given["logs"]} if given.get("logs") else {}
        return self._resolve(
            id, query, None, {"type": given.get("type") or "rejected", "message": given.get("message") or "", "retryable": False} | logs
        )

    @staticmethod
    def _members(body: typing.Any, what: str, *names: str) -> JSON:
        reader = Reader()
        given = {name: value for name, value, _ in reader.members(body, names)} if reader.a(dict, body, "", "an object") else {}
        if reader.errors:
            raise Problem.of(reader.errors, what, "nothing was changed")
        return given

    def _resolve(self, id: str, query: Query, result: str | None, error: JSON | None) -> Response:
        task = self.task(id)
        self.check(query)
        if task.spec.task_type != WAIT:
            raise Problem("wrong-state", f"task {task.id} is run by a handler; only {WAIT} tasks can be completed or failed manually", id=task.id)
        if is_recorded := task.is_open:
            if not self.ledger.has_met_dependencies(task):
                raise Problem("wrong-state", f"task {task.id} cannot be completed or failed until its dependencies have finished", id=task.id)
            self.ledger.resolve(task, result, error)
        return 200, {"id": task.id, "status": task.status, "recorded": is_recorded}

    def POST_signals_x(self, name: str, query: Query, body: typing.Any) -> Response:
        self.check(query, "ttl")
        seconds = _lifetime(query, 7 * DAY)
        if not is_signal(name):
            raise Problem.at("signal", f"{SIGNAL_RULE}, got {quoted(name)}")
        task = self.ledger.signal(name, 0)
        if task.is_open:
            task.spec.result_ttl = seconds * 1000
        return self._resolve(task.id, {}, written(body), None)

    def POST_files(self, query: Query, content: bytes) -> Response:
        self.check(query, "name", "ttl")
        seconds, name = _lifetime(query, DAY), query.get("name")
        if name is not None and not 1 <= len(name.encode()) <= KEY_BYTES:
            raise Problem.at("?name", f"must be 1 to {KEY_BYTES} bytes long, got {len(name.encode())}")
        if len(content) > _FILE_BYTES:
            raise Problem("content-too-large", f"the request body must be at most {_FILE_BYTES} bytes")
        owner, content_type = self._leased_task(), self.headers.get("Content-Type") or "application/json"
        task = self.ledger.accept(Spec(WAIT, queue="files", result_ttl=seconds * 1000, metadata={"name": name} if name else {}), owner=owner)
        self.ledger.resolve(task, written({"name": name, "content_type": content_type, "base64": base64.b64encode(content).decode()}))
        expires_at = None if owner else rfc3339(self.ledger.now + task.spec.result_ttl)
        return 201, {"id": task.id, "bytes": len(content), "content_type": content_type, "expires_at": expires_at, "task": owner}

    def _leased_task(self) -> str | None:
        """The id of the task whose lease is in the header `Apus-Lease`."""
        lease = self.headers.get("Apus-Lease")
        if lease is None:
            return None
        task = self.ledger.tasks.get(lease.partition(".")[0])
        if not task or task.lease != lease:
            raise Problem("lease-lost", "the lease is no longer valid, so the file was not stored")
        return task.id

    def GET_files_x(self, id: str, query: Query, _: typing.Any) -> Response:
        self.check(query)
        task = self.ledger.tasks.get(id.lower())
        file = json.loads(task.result) if task and task.result else None
        if not isinstance(file, dict) or not file.keys() >= {"content_type", "base64"}:
            raise Problem("not-found", f"file {id} not found; the ID is wrong, or the file has expired", id=id)
        if not self.ledger.find(id.lower()):
            raise Problem("result-expired", f"file {id} is no longer stored", id=id)
        return 200, base64.b64decode(file["base64"])
