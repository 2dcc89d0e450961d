"""Sends one request at a time to one node, without retries, and records it in the history."""

import dataclasses
import hashlib
import http.client
import json

from .history import Operation, Outcome

TASK_TYPE = "job"
#: Longer than the 2 s that a settings change takes while a node is unreachable.
TIMEOUT_SECONDS = 5


@dataclasses.dataclass
class Response:
    #: The HTTP status, or None if no response arrived.
    code: int | None
    #: A JSON object, or the text of any other response.
    body: dict | str
    was_sent: bool = True


def send(address, method, path, body=None, headers=None):
    connection = http.client.HTTPConnection(*address, timeout=TIMEOUT_SECONDS)
    was_sent = False
    try:
        connection.connect()
        was_sent = True
        connection.request(method, path, None if body is None else json.dumps(body).encode(), {"Content-Type": "application/json", **(headers or {})})
        response = connection.getresponse()
        content = response.read()
    except (OSError, http.client.HTTPException) as error:
        return Response(None, {"detail": repr(error)}, was_sent)
    finally:
        connection.close()
    is_json = "json" in response.headers.get("Content-Type", "")
    return Response(response.status, json.loads(content) if is_json else content.decode())


def outcome_of(response):
    """A 503 counts as unknown, because a node may lose its quorum or a replica after it has passed the change on."""
    if response.code is None:
        return Outcome.UNKNOWN if response.was_sent else Outcome.REFUSED
    if response.code < 300:
        return Outcome.ACKNOWLEDGED
    return Outcome.REFUSED if response.code < 500 else Outcome.UNKNOWN


def digest(result):
    return None if result is None else hashlib.sha256(json.dumps(result).encode()).hexdigest()[:12]


def payload_digest(task):
    return digest(task["payload"]) or "null"


def part_of(batch, task, error):
    """The operation for one entry of a batch, given the entry's problem document or None."""
    code = error["status"] if error else 200
    return dataclasses.replace(batch, subject=task, code=code, outcome=outcome_of(Response(code, {})), detail=error["detail"] if error else "")


class Client:
    """Each method returns the `Operation` that it recorded, unless it says otherwise."""

    def __init__(self, node, address, history):
        self.node, self.address, self.history = node, address, history

    def submit(self, fields):
        operation, body = self._send("submit", None, "POST", "/api/tasks", {"task_type": TASK_TYPE, **fields}, {"Apus-Declared": TASK_TYPE})
        task = body["id"] if operation.is_acknowledged else None
        return self._record(operation, subject=task, value=fields.get("idempotency_key"), payload=payload_digest(fields))

    def submit_batch(self, task_type, tasks):
        """Records and returns one operation for each task."""
        request = [{"task_type": task_type, **fields} for fields in tasks]
        batch, body = self._send("submit", None, "POST", "/api/tasks/batch", request, {"Apus-Declared": task_type})
        operations = [batch] * len(tasks)
        if "results" in body:
            operations = [part_of(batch, result.get("id"), result.get("error")) for result in body["results"]]
        return [self._record(operation, payload=payload_digest(fields)) for operation, fields in zip(operations, tasks, strict=True)]

    def cancel(self, task):
        """A 202 promises nothing, because a running task may still complete."""
        operation, body = self._send("cancel", task, "DELETE", f"/api/tasks/{task}")
        return self._record(operation, value=body["status"] if operation.code == 200 else None)

    def poll(self, worker, holding, task_type=TASK_TYPE, count=5):
        """Returns the operation and the leases that it received."""
        request = {"worker": worker, "task_types": [task_type], "max": len(holding) + count, "holding": holding, "lease_seconds": 5}
        operation, body = self._send("poll", None, "POST", "/api/leases", request)
        leases = body["leases"] if operation.is_acknowledged else []
        for lease in leases:
            task = lease["task"]
            options = {name: (task["payload"] or {}).get(name) for name in ("key", "delivery")}
            self._record(operation, kind="lease", subject=task["id"], value=options, detail=lease["lease"], payload=payload_digest(task))
        return self._record(operation, value=len(leases)), leases

    def complete(self, task, lease, result):
        operation, body = self._send("complete", task, "POST", f"/api/leases/{lease}/complete", {"result": result})
        is_completed = operation.is_acknowledged and body["recorded"] and body["status"] == "completed"
        return self._record(operation, value=digest(result) if is_completed else None)

    def complete_batch(self, tasks):
        """`tasks` maps leases to task IDs. Returns the task's status, or None after its eviction, for each lease that was answered."""
        if not tasks:
            return {}
        batch, body = self._send("complete", None, "POST", "/api/leases/outcomes", [{"lease": lease, "result": lease} for lease in tasks])
        if not batch.is_acknowledged:
            self._record(batch)
            return {}
        statuses = {}
        for (lease, task), reply in zip(tasks.items(), body["outcomes"], strict=True):
            is_completed = reply.get("recorded") and reply["status"] in ("completed", None)
            operation = self._record(part_of(batch, task, reply.get("error")), value=digest(lease) if is_completed else None)
            if operation.outcome is not Outcome.UNKNOWN:
                statuses[lease] = "rejected" if reply.get("error") else reply["status"]
        return statuses

    def read_task(self, task):
        operation, body = self._send("read task", task, "GET", f"/api/tasks/{task}")
        if not operation.is_acknowledged:
            return self._record(operation)
        return self._record(operation, value=(body["status"], digest(body["result"])), payload=payload_digest(body))

    def read_status(self):
        operation, body = self._send("status", None, "GET", "/api/cluster")
        return self._record(operation, value=(body["status"], (body["view"] or {}).get("number")) if operation.is_acknowledged else None)

    def put_schedule(self, path, number):
        schedule = {"cron": "0 0 1 1 *", "task": {"task_type": "noop", "payload": number}}
        return self._record(self._send("write setting", path, "PUT", path, schedule)[0], value=number)

    def change_queue(self, path, number):
        return self._record(self._send("write setting", path, "PATCH", path, {"max_length": number})[0], value=number)

    def create_token(self, path):
        """Returns the token's secret, or None."""
        operation, body = self._send("write setting", path, "POST", path, {"scopes": ["read"]})
        return body["token"] if self._record(operation, value="valid").is_acknowledged else None

    def delete_setting(self, path):
        """A 404 tells the client that the schedule or token does not exist, so it is recorded as a read."""
        operation, _ = self._send("write setting", path, "DELETE", path)
        return self._record(operation, kind="read setting", outcome=Outcome.ACKNOWLEDGED) if operation.code == 404 else self._record(operation)

    def read_setting(self, path, secret):
        start = self.history.now()
        if path.startswith("/api/queues/"):
            # This is a monitoring route, which a node without a quorum serves too. Such a node refuses tokens.
            probe, _ = self._send_with_token(path, secret)
            if not probe.is_acknowledged:
                return self._record(probe)
        operation, body = self._send("read setting", path, "GET", path)
        operation = dataclasses.replace(operation, start=start)
        if not operation.is_acknowledged:
            return self._record(operation, outcome=Outcome.ACKNOWLEDGED if operation.code == 404 else operation.outcome)
        return self._record(operation, value=body["task"]["payload"] if "task" in body else body["settings"]["max_length"])

    def use_token(self, path, secret):
        operation, _ = self._send_with_token(path, secret)
        if operation.code == 401:
            return self._record(operation, outcome=Outcome.ACKNOWLEDGED)
        return self._record(operation, value="valid" if operation.is_acknowledged else None)

    def _send_with_token(self, subject, secret):
        """The route needs the scope `read`, because a node without a quorum still accepts tokens for `watch`."""
        return self._send("read setting", subject, "GET", "/api/subscriptions", headers={"Authorization": f"Bearer {secret}"})

    def _send(self, kind, subject, method, path, body=None, headers=None):
        start = self.history.now()
        response = send(self.address, method, path, body, headers)
        detail = response.body.get("detail", "") if isinstance(response.body, dict) else ""
        return Operation(kind, subject, None, self.node, start, self.history.now(), outcome_of(response), response.code, detail), response.body

    def _record(self, operation, **changes):
        operation = dataclasses.replace(operation, **changes)
        self.history.operations.append(operation)
        return operation
