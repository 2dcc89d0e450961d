"""A backend for the tasks of Django 6: `@task` and `enqueue()` as ever, run by workers of an Apus cluster.

    TASKS = {"default": {"BACKEND": "apus.django.Backend", "QUEUES": [], "OPTIONS": {"max_retries": 5}}}

`OPTIONS` are fields of `POST /api/tasks`. The nodes are those of APUS_URL. This runs the functions of each module `tasks` of the project:

    DJANGO_SETTINGS_MODULE=shop.settings python -m apus worker apus.django_tasks

With `"OUTBOX": "default"` beside `OPTIONS`, a task that is enqueued in a transaction of that database is a part of the transaction.
"""

from __future__ import annotations

import datetime
import hashlib
import inspect
import json
import typing
import urllib.parse

from django.db import close_old_connections, connections
from django.tasks import TaskContext, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TaskError
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils.json import normalize_json
from django.utils.module_loading import import_string

import apus
from apus import outbox
from apus.codec import current_codec
from apus.encoding import safe_text
from apus.errors import RenamedFailure
from apus.registry import default_registry

_STATUSES = {"completed": "SUCCESSFUL", "processing": "RUNNING"} | dict.fromkeys(("failed", "cancelled", "expired"), "FAILED")
_NAME_BYTES = 63
#: Before the idempotency key, in the id of a result whose task goes through the outbox.
_BY_KEY = "outbox-"


def _type_of(task: typing.Any) -> str:
    """The path of its function. Of a long one the end, and a digest that tells it from others."""
    path = str(task.module_path)
    return path if len(path) <= _NAME_BYTES else f"{hashlib.sha256(path.encode()).hexdigest()[:8]}.{path[9 - _NAME_BYTES:]}"


def _traceback(message: str) -> str:
    """Django wants it without the cause and the place, which stand before it."""
    head, _, trace = message.partition("\n\n")
    return trace if head.partition("\n")[2].startswith("  at ") else message


class Backend(BaseTaskBackend):  # type: ignore[misc]
    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, typing.Any]) -> None:
        super().__init__(alias, params)
        #: The alias of the database that has the outbox.
        self.outbox: str | None = params.get("OUTBOX")

    def validate_task(self, task: typing.Any) -> None:
        """Django calls this for each function that has `@task`: from then on a worker runs it."""
        super().validate_task(task)
        if _type_of(task) not in default_registry.handlers:
            is_async = inspect.iscoroutinefunction(task.func)
            apus.task(_type_of(task))(self._run_async if is_async else self._run)

    def enqueue(self, task: typing.Any, args: typing.Any, kwargs: typing.Any) -> typing.Any:
        self.validate_task(task)
        payload = normalize_json({"task": task.module_path, "args": args, "kwargs": kwargs})
        # -100...100 are 1...10, and 0 is 5.
        options = {"priority": 5 + int(task.priority * (5 if task.priority > 0 else 4) / 100), "queue": task.queue_name} | self.options
        if task.run_after:
            options["run_at"] = task.run_after
        call = default_registry.definition(_type_of(task)).call(options, (payload,), {})
        if self.outbox and not connections[self.outbox].get_autocommit():
            with connections[self.outbox].cursor() as cursor:
                id = _BY_KEY + outbox.insert_task(cursor, call.body)
        else:
            id = apus.submit_many([call])[0].id
        now = datetime.datetime.now(datetime.timezone.utc).isoformat()
        result = self._result(task, payload, {"id": id, "status": "pending", "created_at": now})
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> typing.Any:
        try:
            told = self._by_key(result_id) if self.outbox and result_id.startswith(_BY_KEY) else apus.Client().task(result_id)
            return self._result(import_string(told["payload"]["task"]), told["payload"], told)
        except (apus.Refused, KeyError, TypeError):
            raise TaskResultDoesNotExist(result_id) from None

    def _by_key(self, result_id: str) -> dict[str, typing.Any]:
        """The table is asked first: a row is deleted only once its task is there. Raises `KeyError` if neither has it."""
        key = result_id.removeprefix(_BY_KEY)
        with connections[self.outbox].cursor() as cursor:
            cursor.execute("SELECT task, is_refused, problem FROM apus_outbox WHERE key = %s", [key])
            row = cursor.fetchone()
        if row:
            error = {"type": "apus.Refused", "message": row[2]} if row[1] else None
            payload = current_codec().decoded(json.loads(row[0])["payload"], "payload")
            return {"id": result_id, "status": "failed" if error else "pending", "payload": payload, "error": error}
        client, query = apus.Client(), {"text": key}
        while True:
            page = client.call("GET", f"/api/tasks?{urllib.parse.urlencode(query)}")
            for found in page["tasks"]:
                if (told := client.task(found["id"])).get("idempotency_key") == key:
                    return told | {"id": result_id}
            if not page.get("next_cursor"):
                if page.get("missing"):
                    raise apus.Unavailable(f"these nodes do not answer, and may have the task: {page['missing']}")
                raise KeyError(key)
            query["cursor"] = page["next_cursor"]

    def _result(self, task: typing.Any, payload: dict[str, typing.Any], told: dict[str, typing.Any]) -> typing.Any:
        """`told`: the task as the cluster tells it."""
        times = {name: told.get(name) and datetime.datetime.fromisoformat(told[name]) for name in ("created_at", "started_at", "finished_at")}
        error = told.get("error")
        result = TaskResult(
            task=task, id=told["id"], status=TaskResultStatus(_STATUSES.get(told["status"], "READY")), enqueued_at=times["created_at"],
            started_at=times["started_at"], finished_at=times["finished_at"], last_attempted_at=times["started_at"], args=payload["args"],
            kwargs=payload["kwargs"], backend=self.alias,
            errors=[TaskError(exception_class_path=error["type"], traceback=_traceback(error["message"]))] if error else [],
            worker_ids=[told["worker"] or ""] * told["attempt"] if told.get("attempt") else [])
        object.__setattr__(result, "_return_value", told.get("result"))
        return result

    # In the worker

    def _begin(self, payload: dict[str, typing.Any], context: apus.Context) -> tuple[typing.Any, list[typing.Any]]:
        """The attempt as Django knows it, and the arguments."""
        task = import_string(payload["task"])
        now = datetime.datetime.now(datetime.timezone.utc).isoformat()
        result = self._result(task, payload, {
            "id": context.id, "status": "processing", "created_at": now, "started_at": now, "attempt": context.attempt, "worker": "this"})
        task_started.send(type(self), task_result=result)
        return result, [TaskContext(task_result=result), *payload["args"]] if task.takes_context else payload["args"]

    def _end(self, result: typing.Any, error: Exception | None = None) -> None:
        object.__setattr__(result, "status", TaskResultStatus.FAILED if error else TaskResultStatus.SUCCESSFUL)
        task_finished.send(type(self), task_result=result)
        if isinstance(error, (apus.Failure, apus.Stopped)):
            raise error
        if error:
            raise RenamedFailure(safe_text(error), type=f"{type(error).__module__}.{type(error).__qualname__}") from error

    def _run(self, payload: dict[str, typing.Any], context: apus.Context) -> typing.Any:
        close_old_connections()
        result, arguments = self._begin(payload, context)
        try:
            returned = normalize_json(result.task.func(*arguments, **payload["kwargs"]))
        except Exception as error:  # noqa: BLE001  `_end` raises what comes of it.
            return self._end(result, error)
        finally:
            close_old_connections()
        self._end(result)
        return returned

    async def _run_async(self, payload: dict[str, typing.Any], context: apus.Context) -> typing.Any:
        result, arguments = self._begin(payload, context)
        try:
            returned = normalize_json(await result.task.func(*arguments, **payload["kwargs"]))
        except Exception as error:  # noqa: BLE001  `_end` raises what comes of it.
            return self._end(result, error)
        self._end(result)
        return returned
