"""The backend for Django's `@task` and `enqueue()`."""

from __future__ import annotations

import datetime
import json
import time
import typing
import urllib.parse

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

import apus
from apus.codec import current_codec
from apus.django import enqueued, handlers, priorities, results, testing
from apus.django.apps import install
from apus.django.framework import BaseTaskBackend, base, exceptions, normalize_json, signals
from apus.django.task_options import submission_options
from apus.limits import KEY_CONFLICT

#: A task in the outbox has no id yet, so its result id is this prefix followed by its idempotency key.
_OUTBOX_PREFIX = "outbox-"

_Submitter: typing.TypeAlias = "apus.Task[..., typing.Any, ..., typing.Any]"


class Backend(BaseTaskBackend):  # type: ignore[misc]
    """`OPTIONS` are fields of `POST /api/tasks`. With `OUTBOX`, `enqueue()` joins the open transaction of that database."""

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, typing.Any]) -> None:
        super().__init__(alias, params)
        #: The alias of the database that has the outbox table.
        self.outbox: str | None = params.get("OUTBOX")
        if self.outbox and self.outbox not in connections:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]['OUTBOX'] must be a key of DATABASES, such as 'default', got {self.outbox!r}")
        #: The Apus priority of a task that has Django's default priority.
        self.default_priority = priorities.level_of(self.options.get("priority"))
        install()

    def validate_task(self, task: typing.Any) -> None:
        """Django calls this for every function decorated with `@task`, so it is where workers learn about the task."""
        super().validate_task(task)
        handlers.register(task, self)

    def default_options(self, task: typing.Any) -> dict[str, typing.Any]:
        """The priority and the queue in `OPTIONS` apply only to tasks that have Django's defaults."""
        priority = priorities.to_apus(task.priority, self.default_priority) if task.priority else self.options.get("priority", priorities.NORMAL)
        return {**self.options, "priority": priority, "queue": self.queue_of(task.queue_name)}

    def queue_of(self, queue_name: str) -> str:
        """The Apus queue for one of Django's queue names."""
        return typing.cast(str, self.options.get("queue", queue_name)) if queue_name == base.DEFAULT_TASK_QUEUE_NAME else queue_name

    def enqueue(self, task: typing.Any, args: typing.Any, kwargs: typing.Any) -> typing.Any:
        self.validate_task(task)
        handler = handlers.register(task, self)
        payload = normalize_json({"task": task.module_path, "args": args, "kwargs": kwargs})
        options = self.default_options(task) | submission_options(task, args, kwargs)
        # The other computed options are evaluated by `submit`, but these are needed now.
        options |= {name: options[name](payload) for name in ("metadata", "queue") if callable(options.get(name))}
        if task.run_after:
            options.pop("delay", None)
            options["run_at"] = task.run_after
        submitter: _Submitter = apus.Task(handler.definition, enqueued.with_record(options, task, handler.task, self))
        if self.outbox and not connections[self.outbox].get_autocommit():
            with connections[self.outbox].cursor() as cursor:
                result_id, created_at = _OUTBOX_PREFIX + submitter.submit_in(cursor, payload), time.time()
        else:
            result_id = self._submit(submitter, payload, options | self._options_in_release_1_3(task))
            created_at = results.creation_time(result_id)
        document = {"id": result_id, "status": "pending", "payload": payload, "created_at": results.format_time(created_at)}
        result = results.to_result(enqueued.copy_task(task, backend=self.alias), document)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def _options_in_release_1_3(self, task: typing.Any) -> dict[str, typing.Any]:
        priority = priorities.to_apus_in_release_1_3(task.priority)
        return {"priority": self.options.get("priority", priority), "queue": self.options.get("queue", task.queue_name)}

    def _submit(self, submitter: _Submitter, payload: typing.Any, earlier_options: dict[str, typing.Any]) -> str:
        """If release 1.3 has used the idempotency key, only a request with that release's options counts as a repetition."""
        try:
            return submitter.submit(payload).id
        except apus.Refused as error:
            if not str(error.problem.get("type")).endswith(KEY_CONFLICT) or earlier_options == submitter.options:
                raise
        earlier: _Submitter = apus.Task(submitter.definition, earlier_options)
        return earlier.submit(payload).id

    def get_result(self, result_id: str) -> typing.Any:
        try:
            if self.outbox and result_id.startswith(_OUTBOX_PREFIX):
                key = result_id.removeprefix(_OUTBOX_PREFIX)
                # The table comes first, because the relay deletes a row only after the cluster has its task.
                document = self._find_in_outbox(key) or _find_in_cluster(key)
            else:
                document = apus.Client().task(result_id)
        except apus.Refused as error:
            # With a rejected token, the task may well exist.
            if error.status in (401, 403):
                raise
            document = None
        if not document or not (task := handlers.find_task(document)):
            raise exceptions.TaskResultDoesNotExist(result_id)
        if document["status"] == "completed" and document["result"] is None and (document.get("result_bytes") or 0) > len("null"):
            # The document omits a large result.
            document["result"] = apus.Client().result(document["id"])
        task, _ = enqueued.restore(task, document, self)
        try:
            return results.to_result(task, document | {"id": result_id})
        except ValueError as error:
            raise exceptions.TaskResultDoesNotExist(result_id) from error

    def _find_in_outbox(self, key: str) -> results.Document | None:
        with connections[self.outbox].cursor() as cursor:
            # A key that the application chose is stored in the task, not in the column.
            query = "SELECT key, task, is_refused, problem, created_at FROM apus_outbox WHERE key = %s OR task LIKE %s"
            cursor.execute(query, [key, '%"idempotency_key"%'])
            rows = cursor.fetchall()
        for row_key, text, is_refused, problem, created_at in rows:
            body = json.loads(text)
            if body.get("idempotency_key", row_key) == key:
                return {
                    **{name: body.get(name) for name in ("task_type", "queue", "priority", "metadata")},
                    "created_at": _format_column_time(created_at, connections[self.outbox].vendor),
                    "payload": current_codec().decoded(body.get("payload"), "payload"),
                    "status": "failed" if is_refused else "pending",
                    "error": {"type": "apus.Refused", "message": problem} if is_refused else None,
                }
        return None


def _format_column_time(value: datetime.datetime | str, vendor: str) -> str:
    """A value without an offset is in UTC on SQLite. On PostgreSQL it is local time, because `USE_TZ` is off."""
    parsed = datetime.datetime.fromisoformat(value.replace("Z", "+00:00")) if isinstance(value, str) else value
    return (parsed.replace(tzinfo=datetime.timezone.utc) if vendor == "sqlite" and not parsed.tzinfo else parsed).isoformat()


def _find_in_cluster(key: str) -> results.Document | None:
    client, query = apus.Client(), {"text": key}
    if key in testing.relayed_ids:
        return dict(client.task(testing.relayed_ids[key]))
    while True:
        page = client.call("GET", f"/api/tasks?{urllib.parse.urlencode(query)}")
        for match in page["tasks"]:
            if (document := client.task(match["id"])).get("idempotency_key") == key:
                return dict(document)
        if not page.get("next_cursor"):
            if page.get("missing"):
                raise apus.Unavailable(f"the task may be on nodes that did not respond: {page['missing']}")
            return None
        query["cursor"] = page["next_cursor"]
