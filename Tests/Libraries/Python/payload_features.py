"""One scenario for each feature that reads or changes a payload, for `test_disk_payloads.py`.

A scenario submits its tasks, and yields while the test moves their payloads to disk. It then uses the feature.
"""

import collections.abc
import contextlib
import http.server
import json
import queue
import random
import threading
import typing

from clusters import Nodes
from harness import until

Scenario = collections.abc.Iterator[None]
JSON = {"Content-Type": "application/json"}
MAX_PAYLOAD_BYTES = 1 << 20
#: The size from which a payload may leave memory.
DISK_PAYLOAD_BYTES = 4096
#: The node that receives the tasks.
OWNER = "a"


def text(name: object, size: int = 20_000) -> str:
    """A string that depends on `name`, and takes `size` bytes as JSON."""
    return random.Random(str(name)).randbytes(size // 2).hex()[: size - 2]


class Features:
    """The public methods are the scenarios. `sqs` is a boto3 client, and `disk_reads` counts the payloads read from disk for tasks."""

    def __init__(self, nodes: Nodes, sqs: typing.Any, disk_reads: collections.abc.Callable[[], float] | None) -> None:
        self.nodes, self.sqs, self.disk_reads = nodes, sqs, disk_reads

    def get(self) -> Scenario:
        sizes = (DISK_PAYLOAD_BYTES - 1, DISK_PAYLOAD_BYTES, DISK_PAYLOAD_BYTES + 1, MAX_PAYLOAD_BYTES)
        tasks = {self._submit("get", text(size, size)): text(size, size) for size in sizes}
        yield
        with self._reading_from_disk():
            for name in self.nodes.processes:
                for id, payload in tasks.items():
                    assert self.nodes.call("GET", f"/api/tasks/{id}", at=name)["payload"] == payload

    def list_and_search(self) -> Scenario:
        ids = [self._submit("search", text(f"search {number}")) for number in range(5)]
        yield
        assert self._find("task_type=search") == self._find("ids=" + ",".join(ids)) == set(ids)
        word = text("search 2")[-30:]
        assert not self._find(f"task_type=search&text={word}")
        with self._reading_from_disk():
            assert self._find(f"task_type=search&text={word}&in=payload") == {ids[2]}
        cancel = lambda cursor: self.nodes.call(
            "DELETE", f"/api/tasks?task_type=search&text={word}&in=payload" + (cursor and f"&cursor={cursor}"), at="b"
        )
        cursor = ""
        while cursor is not None:
            cursor = cancel(cursor).get("next_cursor")
        assert self._find("task_type=search&status=cancelled") == {ids[2]}
        for route in ("why", "events"):
            self.nodes.call("GET", f"/api/tasks/{ids[0]}/{route}")

    def node_slots(self) -> Scenario:
        yield from self._echo_in_queue("slots")

    def work_stealing(self) -> Scenario:
        """The owner does not serve this queue."""
        yield from self._echo_in_queue("stolen")

    def workers(self) -> Scenario:
        """Each task is leased twice, because its first attempt fails, is released or suspends itself."""
        reports = {"fail": {"type": "busy", "message": "later", "retry_after": 0}, "release": {}, "wait": {"seconds": 0.1}}
        for action in reports:
            self._submit(f"worker-{action}", text(action))
        yield
        for action, body in reports.items():
            with self._reading_from_disk():
                lease, task = self.nodes.lease(f"worker-{action}")
            assert task["payload"] == text(action)
            self.nodes.call("POST", f"/api/leases/{lease}/{action}", body)
            self._complete(f"worker-{action}", text(action))

    def ordering_keys(self) -> Scenario:
        for number in range(3):
            self._submit("ordered", text(f"ordered {number}"), ordering_key="key")
        yield
        with self._reading_from_disk():
            for number in range(3):
                self._complete("ordered", text(f"ordered {number}"))

    def change_cancel_and_retry(self) -> Scenario:
        id = self._submit("cancelled", text("cancelled"), delay=3600)
        yield
        with self._reading_from_disk():
            self.nodes.call("PATCH", f"/api/tasks/{id}", {"priority": 9}, at="b")
            assert self.nodes.call("DELETE", f"/api/tasks/{id}", at="c")["status"] == "cancelled"
            self.nodes.call("POST", f"/api/tasks/{id}/retry", {})
            self._complete("cancelled", text("cancelled"))

    def expiry(self) -> Scenario:
        id = self._submit("expiring", text("expiring"), expires_in=8)
        yield
        task = self.nodes.wait_for_task(id)
        assert (task["status"], task["payload"]) == ("expired", text("expiring"))

    def dead_letters(self) -> Scenario:
        ids = {name: self._submit(name, text(name)) for name in ("dead-same", "dead-new", "dead-purged")}
        for name in ids:
            self._fail(name)
        yield
        listed = json.dumps(self.nodes.call("GET", "/api/dead-letters"))
        assert all(id in listed for id in ids.values())
        self.nodes.call("GET", "/api/errors")
        with self._reading_from_disk():
            self.nodes.call("POST", "/api/dead-letters/retry", {"ids": [ids["dead-same"]]})
            self._complete("dead-same", text("dead-same"))
        self.nodes.call("POST", f"/api/tasks/{ids['dead-new']}/retry", {"payload": text("corrected")})
        self._complete("dead-new", text("corrected"))
        self.nodes.call("POST", "/api/dead-letters/purge", {"ids": [ids["dead-purged"]]})
        assert ids["dead-purged"] not in json.dumps(self.nodes.call("GET", "/api/dead-letters"))

    def payload_from_a_retry(self) -> Scenario:
        id = self._submit("corrected", text("wrong"))
        self._fail("corrected")
        self.nodes.call("POST", f"/api/tasks/{id}/retry", {"payload": text("right")})
        yield
        self._complete("corrected", text("right"))

    def deduplication(self) -> Scenario:
        modes = {"keep": "keep", "replace": "replace", "replaced-early": "replace", "append": "append"}
        submit = lambda name, number: self._submit(name, text((name, number)), unique={"key": "key", "on_repeat": modes[name]})
        ids = {name: submit(name, 1) for name in modes}
        assert {name: submit(name, 2) for name in modes} == ids
        yield
        for name in ("keep", "replace", "append"):
            assert submit(name, 3) == ids[name]
        with self._reading_from_disk():
            self._complete("keep", text(("keep", 1)))
        self._complete("replaced-early", text(("replaced-early", 2)))
        self._complete("replace", text(("replace", 3)))
        self._complete("append", [text(("append", number)) for number in (1, 2, 3)])

    def idempotent_repeats(self) -> Scenario:
        """A repeat that is not byte-identical is compared with the stored task."""
        payload = {"first": text("repeated"), "second": 2}
        id = self._submit("noop", payload, idempotency_key="repeated", delay=3600)
        yield
        assert self._submit("noop", payload, idempotency_key="repeated", delay=3600) == id
        request = {"idempotency_key": "repeated", "delay": 3600, "task_type": "noop", "payload": dict(reversed(payload.items()))}
        with self._reading_from_disk():
            assert self.nodes.call("POST", "/api/tasks", request, at="b")["id"] == id
        assert self.nodes.call("POST", "/api/tasks/batch", [request], at="c")["results"][0]["id"] == id
        assert self.nodes.expect_rejection("POST", "/api/tasks", request | {"payload": payload | {"second": 3}})[0] == 422

    def dependencies(self) -> Scenario:
        self._submit("child", text("child"), depends_on=[self._submit("parent", text("parent"))])
        yield
        with self._reading_from_disk():
            self._complete("parent", text("parent"))
            self._complete("child", text("child"))

    def workflow_with_compensation_and_retry(self) -> Scenario:
        step = lambda name, **fields: {"task_type": name, "payload": text(name), **fields}
        steps = [step("pay", ref="pay", compensate=step("refund")), step("ship", ref="ship", depends_on=["pay"])]
        id = self._post("/api/workflows", {"tasks": steps, "on_failure": step("apologize")}, "pay, refund, ship, apologize")
        yield
        for path in ("", f"/{id}", f"/{id}/graph"):
            self.nodes.call("GET", f"/api/workflows{path}", at="b")
        with self._reading_from_disk():
            self._complete("pay", text("pay"))
        self._fail("ship")
        self._complete("refund", text("refund"))
        self._complete("apologize", text("apologize"))
        assert self.nodes.wait_for_workflow(id)["status"] == "failed"
        self.nodes.call("POST", f"/api/workflows/{id}/retry", {"tasks": {"ship": {"payload": text("new address")}}})
        self._complete("pay", text("pay"))
        self._complete("ship", text("new address"))
        assert self.nodes.wait_for_workflow(id)["status"] == "completed"

    def dynamic_steps_and_nested_workflow(self) -> Scenario:
        nested = {"tasks": [{"ref": "inner", "task_type": "echo", "payload": text("inner")}]}
        steps = [
            {"ref": "gate", "task_type": "gate"},
            {"ref": "each", "task_type": "for_each", "payload": {"task_type": "echo", "items": [text("item")]}, "depends_on": ["gate"]},
            {"ref": "nested", "task_type": "apus.workflow", "payload": nested, "depends_on": ["gate"]},
        ]
        id = self._post("/api/workflows", {"tasks": steps}, "gate")
        yield
        with self._reading_from_disk():
            self._complete("gate", None)
            results = {step["ref"]: self.nodes.task(step["id"])["result"] for step in self.nodes.wait_for_workflow(id)["tasks"]}
        assert results["each-0"] == text("item") and results["nested"]["results"] == {"inner": text("inner")}

    def webhooks(self) -> Scenario:
        """The first task finishes early, so that the payload of its delivery, which contains the result, is on disk too."""
        with webhook_receiver() as (url, received):
            self._pause("callbacks", True)
            early = self.nodes.wait_for_task(self._submit("echo", text("early"), callback_url=url))["id"]
            late = self._submit("hooked", text("late"), callback_url=url)
            yield
            with self._reading_from_disk():
                self._pause("callbacks", False)
                task = received.get(timeout=60)
            assert (task["id"], task["result"]) == (early, text("early"))
            self._complete("hooked", text("late"))
            assert received.get(timeout=60)["id"] == late

    def restricted_tokens(self) -> Scenario:
        own, foreign = (self._submit("tenant", text(name), queue=name) for name in ("own", "foreign"))
        yield
        token = self.nodes.call("POST", "/api/tokens/tenant", {"scopes": ["read", "submit", "work"], "queues": ["own"]})["token"]
        send = lambda *request: self.nodes.send(*request, at="b", headers=JSON | {"Authorization": f"Bearer {token}"})
        with self._reading_from_disk():
            assert send("GET", f"/api/tasks/{own}")[1]["payload"] == text("own")
        assert send("GET", f"/api/tasks/{foreign}")[0] == 404
        assert not send("GET", f"/api/tasks?queue=own&in=payload&text={text('foreign')[:30]}")[1]["tasks"]
        assert send("DELETE", f"/api/tasks/{own}")[0] == 200
        assert send("POST", f"/api/tasks/{own}/retry", {})[0] < 300
        [lease] = send("POST", "/api/leases", {"worker": "tenant", "task_types": ["tenant"], "queues": ["own"], "wait": 30})[1]["leases"]
        assert lease["task"]["payload"] == text("own")

    def sqs_dead_letters(self) -> Scenario:
        self._send_message("mail")
        yield
        with self._reading_from_disk():
            self._exhaust_message("mail")
        assert until(lambda: self._receive("mail-dead", 600), "the dead letter arrives") == [text("mail")]

    def sqs_redrive(self) -> Scenario:
        self._send_message("orders")
        self._exhaust_message("orders")
        yield
        with self._reading_from_disk():
            self.sqs.start_message_move_task(SourceArn=self._attribute("orders-dead", "QueueArn"))
            assert until(lambda: self._receive("orders", 600), "the message returns") == [text("orders")]

    def _send_message(self, name: str) -> None:
        """Creates the queue, whose messages move to `NAME-dead` after one receive."""
        self.sqs.create_queue(QueueName=f"{name}-dead")
        policy = {"deadLetterTargetArn": self._attribute(f"{name}-dead", "QueueArn"), "maxReceiveCount": 1}
        self.sqs.create_queue(QueueName=name, Attributes={"RedrivePolicy": json.dumps(policy)})
        self.sqs.send_message(QueueUrl=name, MessageBody=text(name))

    def _exhaust_message(self, name: str) -> None:
        assert until(lambda: self._receive(name, 0), "the message arrives") == [text(name)]
        until(lambda: not self._receive(name, 0) and self._attribute(f"{name}-dead", "ApproximateNumberOfMessages") == "1", "the message moves")

    def _receive(self, name: str, hidden_seconds: int) -> list[str]:
        return [message["Body"] for message in self.sqs.receive_message(QueueUrl=name, VisibilityTimeout=hidden_seconds).get("Messages", [])]

    def _attribute(self, name: str, attribute: str) -> str:
        return self.sqs.get_queue_attributes(QueueUrl=name, AttributeNames=[attribute])["Attributes"][attribute]

    def _find(self, query: str, cursor: str = "") -> set[str]:
        page = self.nodes.call("GET", f"/api/tasks?{query}" + (cursor and f"&cursor={cursor}"), at="b")
        rest = self._find(query, page["searched_until"]) if page.get("searched_until") else set()
        return {task["id"] for task in page["tasks"]} | rest

    def _echo_in_queue(self, name: str) -> Scenario:
        self._pause(name, True)
        tasks = {self._submit("echo", payload, queue=name): payload for payload in (text((name, number)) for number in range(10))}
        yield
        with self._reading_from_disk():
            self._pause(name, False)
            for id, payload in tasks.items():
                task = self.nodes.wait_for_task(id)
                assert task["result"] == task["payload"] == payload

    @contextlib.contextmanager
    def _reading_from_disk(self) -> collections.abc.Iterator[None]:
        before = self.disk_reads() if self.disk_reads else 0
        yield
        assert not self.disk_reads or self.disk_reads() > before, "the payload was still in memory, so the scenario has checked nothing"

    def _post(self, path: str, body: object, task_types: str) -> str:
        at = OWNER if OWNER in self.nodes.processes else None
        status, response, _ = self.nodes.send("POST", path, body, at=at, headers=JSON | {"Apus-Declared": task_types})
        assert status < 300, response
        return response["id"]

    def _submit(self, task_type: str, payload: object, **fields: object) -> str:
        return self._post("/api/tasks", {"task_type": task_type, "payload": payload, **fields}, task_type)

    def _pause(self, name: str, is_paused: bool) -> None:
        self.nodes.call("PATCH", f"/api/queues/{name}", {"paused": is_paused})

    def _complete(self, task_type: str, payload: object) -> None:
        lease, task = self.nodes.lease(task_type)
        assert task["payload"] == payload
        assert self.nodes.call("POST", f"/api/leases/{lease}/complete", {"result": 1})["status"] == "completed"
        assert self.nodes.wait_for_task(task["id"])["payload"] == payload

    def _fail(self, task_type: str) -> None:
        lease, _ = self.nodes.lease(task_type)
        self.nodes.call("POST", f"/api/leases/{lease}/fail", {"type": "broken", "message": "on purpose", "retryable": False})


SCENARIOS = [method for name, method in vars(Features).items() if not name.startswith("_")]


@contextlib.contextmanager
def webhook_receiver() -> collections.abc.Iterator[tuple[str, queue.Queue[typing.Any]]]:
    """Yields a URL, and a queue of the tasks that are posted to it."""
    received: queue.Queue[typing.Any] = queue.Queue()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.put(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["data"])
            self.send_response(204)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/", received
        finally:
            server.shutdown()
