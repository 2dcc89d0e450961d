"""The client operations, written once for the blocking and the async client."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import functools
import math
import mimetypes
import os
import time
import typing
import urllib.parse

from apus.aliases import Duration
from apus.codec import current_codec
from apus.definition import Call
from apus.errors import Refused, TaskFailed, Unavailable
from apus.key_templates import with_unescaped_keys
from apus.keys import TaskKind, generated_key_window, task_kind
from apus.limits import FILE_TRANSFER_SECONDS, FINAL_STATUSES, MAX_FILE_BYTES
from apus.options import TaskId, option_to_json, options_to_json, path_segment
from apus.process_state import active_lease, process_state
from apus.tracing import submission_headers
from apus.transport.blocking import Transport
from apus.transport.http import RAW_RESPONSE, RawBody
from apus.transport.nodes import AdvisedDocument, resolved
from apus.transport.streams import AsyncTransport
from apus.transport.timeouts import check_timeout, default_timeout

#: A long poll hides a silent node for as long as it lasts. The first one is shorter, because the node has not responded yet.
_FIRST_POLL_SECONDS = 0.5
_POLL_SECONDS = 5
#: How long after the end of a wait its last response may arrive.
_RESPONSE_GRACE_SECONDS = 0.5
#: How long a client does without `GET /api/results` after a node has rejected it. The cluster may be upgraded meanwhile.
_RESULTS_ROUTE_PAUSE_SECONDS = 600


class _UnavailableWhileWaiting(Unavailable, TimeoutError):
    """The timeout of a wait expired while no node responded. Callers may handle it as either exception."""


class Operations:
    """The operations that take and return ids and JSON. Handles are built on them. `nodes` is a blocking or an async transport."""

    def __init__(self, nodes: typing.Any, timeout: Duration | None = None) -> None:
        self._nodes = nodes
        self.timeout = timeout
        self._results_route_paused_until = -math.inf

    @property
    def timeout(self) -> float:
        """How many seconds a request may take, including its retries, before it raises `Unavailable`."""
        return self._timeout

    @timeout.setter
    def timeout(self, timeout: Duration | None) -> None:
        self._timeout = default_timeout() if timeout is None else check_timeout(timeout, "timeout", allow_zero=True)

    async def _request(self, method: str, path: str, body: typing.Any = None, **options: typing.Any) -> typing.Any:
        return current_codec().read(await self._request_raw(method, path, body, **options))

    async def _request_raw(self, method: str, path: str, body: typing.Any, **options: typing.Any) -> typing.Any:
        options.setdefault("timeout", self._timeout)
        if method == "POST" and (lease := active_lease.get()):
            # A full queue then accepts the submissions of a running task, without which it could never drain.
            options["headers"] = {**(options.get("headers") or {}), "Apus-Caller-Lease": lease}
        return await resolved(self._nodes.request(method, path, body, **options))

    async def _sleep(self, seconds: float) -> None:
        await resolved(self._nodes.sleep(seconds))

    def _with_idempotency_keys(self, bodies: list[dict[str, typing.Any]], timeout: float) -> list[dict[str, typing.Any]]:
        """Makes submissions safe to retry. The codec runs only once, so that every retry has the same bytes."""
        bodies, window = list(map(current_codec().write_tasks, bodies)), generated_key_window(timeout)
        keys: dict[TaskKind, collections.abc.Iterator[str]] = {}
        for index, body in enumerate(bodies):
            if "idempotency_key" not in body:
                if (kind := task_kind(body)) not in keys:
                    keys[kind] = self._nodes.keys.keys_for(kind)
                bodies[index] = {"idempotency_key": next(keys[kind]), "idempotency_window": window, **body}
        return bodies

    async def _post_tasks(self, path: str, body: typing.Any, **options: typing.Any) -> typing.Any:
        """Submits a task or a list of tasks, and follows the node's advice on their next idempotency keys."""
        response = await self._request_raw("POST", path, body, **options)
        if isinstance(response, AdvisedDocument):
            self._nodes.keys.follow(response.key_shards, map(task_kind, body if isinstance(body, list) else [body]))
        return response

    async def _submit(self, body: dict[str, typing.Any], submit_timeout: Duration | None, *, is_declared: bool) -> str:
        timeout = self._timeout if submit_timeout is None else check_timeout(submit_timeout, "submit_timeout")
        (body,) = self._with_idempotency_keys([body], timeout)
        with submission_headers([body["task_type"]], are_declared=is_declared) as headers:
            response = await self._post_tasks(
                "/api/tasks", body, timeout=timeout, is_idempotent=body["idempotency_key"] is not None, headers=headers, required={"id": str}
            )
        return str(response["id"])

    async def submit(self, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task, and returns its id once the cluster has stored it.

        `options` are the fields of `POST /api/tasks`, such as `priority`, `queue` and `delay`, and `submit_timeout`, which replaces the
        client's timeout. Retries use an idempotency key, so a lost response creates no duplicate. Nodes keep your own key for a day and
        a generated key for 10 minutes, unless `idempotency_window` is set.
        """
        body = {"task_type": task_type, "payload": payload} | options_to_json(options)
        return await self._submit(body, options.get("submit_timeout"), is_declared=False)

    async def task(self, id: str, wait: float = 0) -> dict[str, typing.Any]:
        """Returns all fields of a task. With `wait`, it first waits up to that many seconds for the task to end."""
        return await self._poll(id, min(wait, 60))

    async def _poll(self, id: str, wait: float, deadline: float = math.inf) -> dict[str, typing.Any]:
        wait = max(0, min(wait, deadline - time.monotonic()))
        return await self._get_before(deadline, f"/api/tasks/{path_segment(id)}?wait={wait:g}", wait)

    async def _get_before(self, deadline: float, path: str, wait: float = 0) -> dict[str, typing.Any]:
        """Gets a task or a workflow for a caller that waits until `deadline`."""
        # Even a wait of 0 s needs time for a response, and for one failover.
        limit = max(deadline - time.monotonic(), _RESPONSE_GRACE_SECONDS) + _RESPONSE_GRACE_SECONDS
        try:
            response = await self._request("GET", path, wait=wait, limit=limit, is_idempotent=True, required={"status": str})
        except Unavailable as error:
            if limit > self._timeout and time.monotonic() < deadline:
                raise
            raise _UnavailableWhileWaiting(f"the wait timed out while no node was available: {error}") from error
        return typing.cast(dict[str, typing.Any], response)

    async def ended(self, id: str, timeout: float | None = 60) -> dict[str, typing.Any]:
        """Waits for a task to finish, and returns all of its fields. Raises `TimeoutError` after `timeout` seconds; None means no limit."""
        timeout = math.inf if timeout is None else timeout
        deadline = time.monotonic() + timeout
        wait: float = _FIRST_POLL_SECONDS
        while (task := await self._poll(id, wait, deadline))["status"] not in FINAL_STATUSES:
            if time.monotonic() >= deadline:
                raise TimeoutError(f"task {id} is still {task['status']} after {round(timeout, 2):g} s{await self._reason(id)}")
            wait = _POLL_SECONDS
        return task

    async def _reason(self, id: str) -> str:
        """Explains why a task has not ended, if the first attempt to find out succeeds."""
        with contextlib.suppress(Refused, Unavailable):
            response = await resolved(self._nodes.request("GET", f"/api/tasks/{path_segment(id)}/why", timeout=0, required={"detail": str}))
            return f": {response['detail']}"
        return ""

    async def result(self, id: str, timeout: float | None = 60) -> typing.Any:
        """Waits for the result of a task. `timeout=None` means no limit.

        Raises `TaskFailed` if the task ends without a result, `TimeoutError` if it does not end in time, and `Unavailable` if the cluster,
        or the nodes that store a large result, do not respond.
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
                raise TaskFailed(task | {"error": {"type": "result_lost", "message": f"its result ({size} bytes) is no longer stored on any node"}})
            if time.monotonic() >= deadline:
                raise Unavailable(f"task {id} is completed, but the nodes that store its result do not respond: {task['result_holders']}")
            await self._sleep(0.2)

    async def _completed_results(self, ids: list[str], limit: float) -> dict[str, typing.Any]:
        """The undecoded results that a node has at hand, by ID. It tries once, for at most `limit` seconds, and never waits for a task."""
        if time.monotonic() < self._results_route_paused_until:
            return {}
        path = f"/api/results?ids={','.join(ids)}"
        try:
            response = await self._request_raw("GET", path, None, timeout=0, limit=limit, is_idempotent=True, required={"results": list})
        except Refused:
            # Nodes that run Apus 1.4 do not have the route.
            self._results_route_paused_until = time.monotonic() + _RESULTS_ROUTE_PAUSE_SECONDS
            return {}
        return {entry["id"]: entry["result"] for entry in response["results"]}

    async def call(self, method: str, path: str, body: typing.Any = None) -> typing.Any:
        """Sends any request of the HTTP API: `client.call("PATCH", "/api/queues/mail", {"rate_limit": 5})`."""
        if path.startswith("/api/subscriptions/"):
            body = with_unescaped_keys(body)
        return await self._request(method, path, current_codec().write_tasks(body, path))

    async def cancel(self, id: str) -> None:
        """Cancels a task. If it is running, its worker interrupts the attempt."""
        await self._request("DELETE", f"/api/tasks/{path_segment(id)}")

    async def complete(self, id: TaskId, result: typing.Any = None) -> bool:
        """Completes a task of type `apus.wait`. Returns False if it had already finished, possibly through an earlier try of this request."""
        return bool((await self.call("POST", f"/api/tasks/{path_segment(id)}/complete", {"result": result}))["recorded"])

    async def fail(self, id: TaskId, message: str = "", *, type: str = "rejected") -> bool:
        """Like `complete`, but fails the task."""
        return bool((await self.call("POST", f"/api/tasks/{path_segment(id)}/fail", {"type": type, "message": message}))["recorded"])

    async def signal(self, name: str, value: typing.Any = True, *, ttl: Duration | None = None) -> bool:
        """Sends a signal to the tasks that wait for it now or within `ttl` (default: one week).

        Returns False if the signal had already been sent, in which case the new value is ignored.
        """
        query = "" if ttl is None else f"?ttl={math.ceil(option_to_json(ttl))}"
        return bool((await self.call("POST", f"/api/signals/{path_segment(name)}{query}", value))["recorded"])

    async def upload(
        self,
        file: bytes | str | os.PathLike[str],
        *,
        name: str | None = None,
        content_type: str | None = None,
        ttl: Duration | None = None,
    ) -> str:
        """Stores bytes, or the file at a path, in the cluster for `ttl` (default: one day). Returns an ID for `download`."""
        if not isinstance(file, (bytes, bytearray, memoryview)):
            with open(file, "rb") as opened:  # noqa: ASYNC230  The size is limited.
                name, file = name or os.path.basename(file), opened.read(MAX_FILE_BYTES + 1)
        return str((await self._upload_file(file, name=name, content_type=content_type, ttl=ttl))["id"])

    async def _upload_file(
        self, file: bytes, *, name: str | None, ttl: Duration | None, content_type: str | None = None, lease: str | None = None
    ) -> dict[str, typing.Any]:
        """With a `lease`, the file belongs to the leased task if the response has `task`. Otherwise `ttl` applies."""
        if len(content := RawBody(file)) > MAX_FILE_BYTES:
            raise Refused(413, {"status": 413, "detail": f"the file exceeds the limit of {MAX_FILE_BYTES} bytes"})
        query = {"name": name, "ttl": None if ttl is None else math.ceil(option_to_json(ttl))}
        path = "/api/files?" + urllib.parse.urlencode({key: value for key, value in query.items() if value is not None}, quote_via=urllib.parse.quote)
        guessed_type, encoding = mimetypes.guess_type(name or "")
        headers = {"Content-Type": content_type or (None if encoding else guessed_type) or "application/octet-stream"}
        headers |= {"Apus-Lease": lease} if lease else {}
        return dict(await self._request("POST", path.rstrip("?"), content, headers=headers, wait=FILE_TRANSFER_SECONDS, required={"id": str}))

    async def download(self, id: str) -> bytes:
        """Returns the content of a file that `upload` stored."""
        return bytes(await self._request("GET", f"/api/files/{path_segment(id)}", wait=FILE_TRANSFER_SECONDS, required=RAW_RESPONSE))

    async def retry(self, id: TaskId, payloads: collections.abc.Mapping[str, typing.Any] | None = None, /, **more: typing.Any) -> None:
        """Retries a task, or the steps of a workflow that have not completed, optionally with new payloads or calls.

        Name a workflow's steps by their refs, as in `client.retry(order, pay=13)`, and a single task's payload as `payload=13`.
        """
        await _retry_with_payloads(self, option_to_json(id), {**(payloads or {}), **more})


async def _retry_with_payloads(client: Operations, id: str, payloads: dict[str, typing.Any]) -> None:
    task = await client.task(id)
    id = task["id"]

    def encoded(task_type: str | None, payload: typing.Any, ref: str) -> dict[str, typing.Any]:
        if isinstance(payload, Call):
            if task_type not in (None, payload.definition.name, *payload.definition.former):
                raise TypeError(f"step {ref} has task type {task_type!r}, but the new payload is a call to {payload.definition.name}")
            task_type, payload = payload.definition.name, payload.body["payload"]
        if task_type is None and process_state.codec is not None:
            raise ValueError(f"the codec needs the task type of step {ref!r}, which is unknown: pass a .call() object, or retry the step by its ID")
        return {"payload": current_codec().write(task_type or "", payload, "payload")}

    if task["workflow"] != task["id"]:
        if payloads.keys() - {"payload"}:
            raise TypeError(f"{id} is not a workflow: pass its new payload as payload=")
        await client._request("POST", f"/api/tasks/{id}/retry", encoded(task["task_type"], payloads["payload"], id) if payloads else None)
        return
    listed = (await client._request("GET", f"/api/workflows/{id}"))["tasks"] if payloads else []
    types = {step["ref"]: step["task_type"] for step in listed if step["role"] == "step"}
    steps = {ref: encoded(types.get(ref), payload, ref) for ref, payload in payloads.items()}
    await client._request("POST", f"/api/workflows/{id}/retry", {"tasks": steps})


@functools.cache
def _cached_operations(is_async: bool, *settings: str | None) -> Operations:
    """`settings` is only the cache key, so that a change of the environment takes effect."""
    return Operations((AsyncTransport if is_async else Transport)((), None))


def default_operations(*, is_async: bool = False) -> Operations:
    """The operations on the nodes in `APUS_URL`, for typed calls and handles. Unless `is_async` is set, pass their coroutines to `run_blocking`."""
    return _cached_operations(is_async, *map(os.environ.get, ("APUS_URL", "APUS_TOKEN", "APUS_TIMEOUT", "APUS_PROXY")))
