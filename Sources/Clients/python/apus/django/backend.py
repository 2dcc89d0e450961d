"""The backend for Django's `@task` and `enqueue()`."""

from __future__ import annotations

import json
import typing
import urllib.parse

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

import apus
from apus.codec import current_codec
from apus.django import handlers, results, testing
from apus.django.apps import install
from apus.django.framework import BaseTaskBackend, exceptions, normalize_json, signals
from apus.django.task_options import submission_options

#: A task in the outbox has no id yet, so its result id is this prefix followed by its idempotency key.
_OUTBOX_PREFIX = "outbox-"


class Backend(BaseTaskBackend):  # type: ignore[misc]
    """`OPTIONS` are fields of `POST /api/tasks`. With `OUTBOX`, `enqueue()` joins the open transaction of that database."""

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, typing.Any]) -> None:
        super().__init__(alias, params)
        #: The alias of the database that has the outbox table.
        self.outbox: str | None = params.get("OUTBOX")
        if self.outbox and self.outbox not in connections:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]['OUTBOX'] must be a key of DATABASES, such as 'default', got {self.outbox!r}")
        install()

    def validate_task(self, task: typing.Any) -> None:
        """Django calls this for every function decorated with `@task`, so it is where workers learn about the task."""
        super().validate_task(task)
        handlers.register(task, self)

    def default_options(self, task: typing.Any) -> dict[str, typing.Any]:
        """Django's priorities -100, 0 and 100 map to 1, 5 and 10."""
        priority = 5 + int(task.priority * (5 if task.priority > 0 else 4) / 100)
        return {"priority": priority, "queue": task.queue_name, **self.options}

    def enqueue(self, task: typing.Any, args: typing.Any, kwargs: typing.Any) -> typing.Any:
        self.validate_task(task)
        payload = normalize_json({"task": task.module_path, "args": args, "kwargs": kwargs})
        options = self.default_options(task) | submission_options(task, args, kwargs)
        if task.run_after:
            options.pop("delay", None)
            options["run_at"] = task.run_after
        submitter: apus.Task[..., typing.Any, ..., typing.Any] = apus.Task(handlers.register(task, self).definition, options)
        if self.outbox and not connections[self.outbox].get_autocommit():
            with connections[self.outbox].cursor() as cursor:
                result_id = _OUTBOX_PREFIX + submitter.submit_in(cursor, payload)
        else:
            result_id = submitter.submit(payload).id
        document = {"id": result_id, "status": "pending", "payload": payload, "created_at": results.now().isoformat()}
        result = results.to_result(task, self.alias, document)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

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
        try:
            return results.to_result(task, self.alias, document | {"id": result_id})
        except ValueError as error:
            raise exceptions.TaskResultDoesNotExist(result_id) from error

    def _find_in_outbox(self, key: str) -> results.Document | None:
        with connections[self.outbox].cursor() as cursor:
            # A key that the application chose is stored in the task, not in the column.
            cursor.execute("SELECT key, task, is_refused, problem FROM apus_outbox WHERE key = %s OR task LIKE %s", [key, '%"idempotency_key"%'])
            rows = cursor.fetchall()
        for row_key, text, is_refused, problem in rows:
            body = json.loads(text)
            if body.get("idempotency_key", row_key) == key:
                return {
                    "task_type": body["task_type"],
                    "payload": current_codec().decoded(body.get("payload"), "payload"),
                    "status": "failed" if is_refused else "pending",
                    "error": {"type": "apus.Refused", "message": problem} if is_refused else None,
                }
        return None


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
