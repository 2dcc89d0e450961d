"""The client operations, written once for the blocking and the async client."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import inspect
import math
import mimetypes
import os
import time
import typing
import urllib.parse
import uuid

from apus.aliases import Duration, R
from apus.batches import submit_in_batches
from apus.codec import current_codec
from apus.definition import Call
from apus.errors import Refused, TaskFailed, Unavailable
from apus.limits import FILE_TRANSFER_SECONDS, FINAL_STATUSES, GENERATED_KEY_SECONDS, MAX_FILE_BYTES, MAX_KEY_SECONDS
from apus.options import TaskId, option_to_json, options_to_json
from apus.tasks import TaskHandle
from apus.tracing import submission_headers
from apus.transport.http import RAW_RESPONSE, RawBody, path_segment

if typing.TYPE_CHECKING:
    from apus.workflows import Workflow, WorkflowHandle


class Operations:
    """What clients do, whoever waits for the answers: `ask` and `rest` of `nodes` may be `async` or not."""

    def __init__(self, nodes: typing.Any, timeout: float = 30) -> None:
        self._nodes = nodes
        self.timeout = timeout

    async def _request(self, method: str, path: str, body: typing.Any = None, **options: typing.Any) -> typing.Any:
        answer = self._nodes.request(method, path, body, timeout=self.timeout, **options)
        return current_codec().read(await answer if inspect.isawaitable(answer) else answer)

    async def _sleep(self, seconds: float) -> None:
        rest = self._nodes.sleep(seconds)
        if inspect.isawaitable(rest):
            await rest

    def _keyed(self, body: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """With a key, so that a request can be repeated whose answer is lost. It is encoded once, so each repeat has the same bytes."""
        body = current_codec().write_tasks(body)
        if "idempotency_key" in body:
            return body
        # As long as the request may be repeated, at least.
        window = min(max(GENERATED_KEY_SECONDS, 2 * self.timeout), MAX_KEY_SECONDS)
        return {"idempotency_key": f"{uuid.uuid4()}", "idempotency_window": window} | body

    async def submit(self, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task, and returns its id once it is safe.

        `options` are the fields of `POST /api/tasks`: priority, queue, delay, max_retries ... If an answer is lost the request is
        repeated under an idempotency key, so there is one task all the same. Nodes forget a key of yours after a day, and one that
        this function makes after 10 minutes, unless `idempotency_window` says otherwise.
        """
        body = self._keyed({"task_type": task_type, "payload": payload} | options_to_json(options))
        with submission_headers([task_type], are_declared=False) as headers:
            return str((await self._request("POST", "/api/tasks", body, headers=headers, required={"id": str}))["id"])

    async def submit_many(self, calls: collections.abc.Iterable[Call[R]]) -> list[TaskHandle[R]]:
        """Submits calls of functions: `client.submit_many(resize.call(photo) for photo in photos)`. Returns once all of them are safe.

        They go in batches, of which no answer can be lost either. Raises `Refused`, which names the first call that the cluster does not
        take; others may be submitted then.
        """
        return await submit_in_batches(self, calls)

    async def submit_call(self, call: Call[R]) -> TaskHandle[R]:
        """The same of one call."""
        with submission_headers([call.definition.name]) as headers:
            answer = await self._request("POST", "/api/tasks", self._keyed(call.body), headers=headers, required={"id": str})
        return TaskHandle(answer["id"], call.definition)

    async def task(self, id: str, wait: float = 0) -> dict[str, typing.Any]:
        """All that is known of a task; with `wait`, once it has ended or so many seconds are over."""
        wait = min(wait, 60)
        answer = await self._request("GET", f"/api/tasks/{path_segment(id)}?wait={wait:g}", wait=wait, required={"status": str})
        return typing.cast(dict[str, typing.Any], answer)

    async def ended(self, id: str, timeout: float | None = 60) -> dict[str, typing.Any]:
        """All that is known of a task, once it has ended. Raises `TimeoutError` if it does not in time; None: it may take for ever."""
        timeout = math.inf if timeout is None else timeout
        deadline = time.monotonic() + timeout
        while True:
            task = await self.task(id, wait=max(0, min(20, deadline - time.monotonic())))
            if task["status"] in FINAL_STATUSES:
                return task
            if time.monotonic() >= deadline:
                raise TimeoutError(f"task {id} is still {task['status']} after {round(timeout, 2):g} s{await self._reason(id)}")

    async def _reason(self, id: str) -> str:
        """Why a task has not ended, if a node answers at once."""
        with contextlib.suppress(Refused, Unavailable):
            answer = self._nodes.request("GET", f"/api/tasks/{path_segment(id)}/why", timeout=0, required={"detail": str})
            return f": {(await answer if inspect.isawaitable(answer) else answer)['detail']}"
        return ""

    async def result(self, id: str, timeout: float | None = 60) -> typing.Any:
        """Waits for the result of a task; with `timeout=None` for ever.

        Raises `TaskFailed` if it ends without one, `TimeoutError` if it does not end in time, and `Unavailable` if the nodes that keep a
        large result do not answer.
        """
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        while True:
            task = await self.ended(id, max(0, deadline - time.monotonic()))
            if task["status"] != "completed":
                raise TaskFailed(task)
            size = task.get("result_bytes") or 0
            if task["result"] is not None or size <= len("null"):
                return current_codec().require_decoded(task["result"], "result")
            if not task.get("result_holders"):
                raise TaskFailed(task | {"error": {"type": "result_lost", "message": f"nobody has its result of {size} bytes any more"}})
            if time.monotonic() >= deadline:
                raise Unavailable(f"task {id} is completed, and none of {task['result_holders']}, which keep its result, answers")
            await self._sleep(0.2)

    async def call(self, method: str, path: str, body: typing.Any = None) -> typing.Any:
        """Everything else that nodes can do: `client.call("PATCH", "/api/queues/mail", {"rate_limit": 5})`."""
        return await self._request(method, path, current_codec().write_tasks(body, path))

    async def cancel(self, id: str) -> None:
        """Has a task end without a result. One that runs is told to stop."""
        await self._request("DELETE", f"/api/tasks/{path_segment(id)}")

    async def complete(self, id: TaskId, result: typing.Any = None) -> bool:
        """Ends a task of the type `apus.wait` with a result. False: it had ended before, perhaps by this call, if an answer was lost."""
        return bool((await self.call("POST", f"/api/tasks/{path_segment(id)}/complete", {"result": result}))["recorded"])

    async def fail(self, id: TaskId, message: str = "", *, type: str = "rejected") -> bool:
        """The same with a failure."""
        return bool((await self.call("POST", f"/api/tasks/{path_segment(id)}/fail", {"type": type, "message": message}))["recorded"])

    async def signal(self, name: str, value: typing.Any = True, *, ttl: Duration | None = None) -> bool:
        """Gives a signal its value, for tasks that wait for it now or within `ttl` (a week). False: it had one before, which stays."""
        query = "" if ttl is None else f"?ttl={math.ceil(option_to_json(ttl))}"
        return bool((await self.call("POST", f"/api/signals/{path_segment(name)}{query}", value))["recorded"])

    async def upload(
        self, file: bytes | str | os.PathLike[str], *, name: str | None = None, content_type: str | None = None, ttl: Duration | None = None,
    ) -> str:
        """Stores some bytes, or the file at a path, where each node can hand them out. Returns their id. `ttl`: for how long (a day)."""
        if not isinstance(file, (bytes, bytearray, memoryview)):
            with open(file, "rb") as opened:  # noqa: ASYNC230  It is small.
                name, file = name or os.path.basename(file), opened.read(MAX_FILE_BYTES + 1)
        if len(content := RawBody(file)) > MAX_FILE_BYTES:
            raise Refused(413, {"status": 413, "detail": f"a file may have {MAX_FILE_BYTES} bytes, this one has more"})
        query = {"name": name, "ttl": None if ttl is None else math.ceil(option_to_json(ttl))}
        path = "/api/files?" + urllib.parse.urlencode({key: value for key, value in query.items() if value is not None}, quote_via=urllib.parse.quote)
        guessed, packing = mimetypes.guess_type(name or "")
        headers = {"Content-Type": content_type or (None if packing else guessed) or "application/octet-stream"}
        return str((await self._request("POST", path.rstrip("?"), content, headers=headers, wait=FILE_TRANSFER_SECONDS, required={"id": str}))["id"])

    async def download(self, id: str) -> bytes:
        """What `upload` has stored."""
        return bytes(await self._request("GET", f"/api/files/{path_segment(id)}", wait=FILE_TRANSFER_SECONDS, required=RAW_RESPONSE))

    async def submit_workflow(self, workflow: Workflow) -> WorkflowHandle:
        """See `Workflow.submit`."""
        return await workflow._send(self)

    async def retry(self, id: TaskId, payloads: collections.abc.Mapping[str, typing.Any] | None = None, /, **more: typing.Any) -> None:
        """Runs again what has not completed, of a workflow or of a task, and with other payloads if need be.

        Those of a workflow's steps go by their refs: `client.retry(order, pay=13)`. That of a task is `payload=13`. A call may stand for each.
        """
        from apus.workflows import retry_with_payloads

        await retry_with_payloads(self, option_to_json(id), {**(payloads or {}), **more})
