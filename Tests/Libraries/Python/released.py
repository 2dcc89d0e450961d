"""A program of a user of the first release: it has every public name of `apus`, with each of its parameters.

It runs unchanged with every later version: it may only grow.
"""

import dataclasses
import inspect
import logging
import sys
import threading
import time

import apus
from apus import Client, Context, Failure, Refused, Stopped, TaskFailed, Unavailable, Worker, task, work

url = sys.argv[1]
logging.basicConfig(level=logging.INFO)
assert apus.log is logging.getLogger("apus") and apus.__version__[0].isdigit()
assert set(apus.__all__) >= {"Client", "Context", "Failure", "Refused", "Stopped", "TaskFailed", "Unavailable", "Worker", "task", "work"}
assert apus.Handler and apus.H


@dataclasses.dataclass
class Item:
    name: str
    price: float = 1


@dataclasses.dataclass
class Order:
    items: list[Item]
    note: str | None = None


#
# A worker that functions at the top of a module belong to. It runs in a process of its own.
#


@task("total")
def total(order: Order):
    return sum(item.price for item in order.items)


@task("nothing")
def nothing():
    pass


if sys.argv[2:] == ["work"]:
    work(url, url.removeprefix("http://"), slots=3, name="released-work", queues=["default", "released"], lease_seconds=20, stop_seconds=5)
    print("work has returned")
    sys.exit()

#
# A worker of its own, in a thread.
#

worker = Worker(url, slots=2, name="released", queues=(), lease_seconds=30.5, stop_seconds=10)
assert (worker.slots, worker.name, worker.queues, worker.lease_seconds, worker.stop_seconds) == (2, "released", [], 30.5, 10)
unnamed = [Worker(url), Worker(url)]
assert unnamed[0].name != unnamed[1].name and unnamed[0].queues == [] and unnamed[0].slots == 4
assert (unnamed[0].lease_seconds, unnamed[0].stop_seconds) == (30, 25)
begun = threading.Event()


@worker.task("about")
async def about(payload, context: Context):
    assert isinstance(context, Context) and context.deadline > time.monotonic() and context.stopped is None
    context.check()
    context.sleep(0.01)
    context.progress(0.5)
    context.progress(0.75, "three quarters")
    return {
        "payload": payload,
        "id": context.id,
        "task_type": context.task_type,
        "queue": context.queue,
        "attempt": context.attempt,
        "token": context.token,
        "metadata": context.metadata,
        "parents": len(context.parents),
        "results": context.results(),
    }


@worker.task("twice")
def twice(payload, context):
    if context.checkpoint is None:
        context.save({"row": 3})
        raise Failure("once more", type="again", retryable=True, retry_after=0.05)
    return context.checkpoint


@worker.task("never")
def never(payload):
    raise Failure("no", type="hopeless", retryable=False)


@worker.task("long")
def long(payload, context):
    begun.set()
    try:
        context.sleep(60)
    except Stopped as stopped:
        print("stopped:", stopped, context.stopped)
        raise


assert list(worker.handlers) == ["about", "twice", "never", "long"] and worker.handlers["never"] is never
assert worker.call("about", [1], attempt=2, metadata={"a": "b"})["attempt"] == 2
failure = Failure("text")
assert (str(failure), failure.type, failure.retryable, failure.retry_after) == ("text", "failure", True, None)

with worker.running() as same:
    assert same is worker
    client = Client(url, url, timeout=20)
    assert client.timeout == 20
    first = client.submit("about", {"a": 1}, queue="default", priority="high", metadata={"customer": "7"}, max_retries=2, timeout=30)
    answer = client.result(first, timeout=30)
    assert answer["payload"] == {"a": 1} and answer["id"] == first and answer["metadata"] == {"customer": "7"}, answer
    assert (answer["task_type"], answer["queue"], answer["attempt"], answer["parents"]) == ("about", "default", 1, 0)
    second = client.submit("about", depends_on=[first])
    assert client.result(second)["results"] == [answer]
    large = client.submit("echo", "x" * 100_000)
    assert client.result(client.submit("about", depends_on=[large]))["results"] == ["x" * 100_000]
    assert client.result(client.submit("twice")) == {"row": 3}
    assert client.task(first)["status"] == "completed" and client.task(id=first, wait=1.5)["result"] == answer

    try:
        client.result(client.submit("never"))
        raise AssertionError("it has failed")
    except TaskFailed as failed:
        assert failed.task["error"]["type"] == "hopeless" and "hopeless: no" in str(failed)
    try:
        client.submit("about", delay=-1)
        raise AssertionError("it is refused")
    except Refused as refused:
        assert refused.status == 422 and "delay" in str(refused) and refused.problem["errors"][0]["pointer"] == "/delay", refused.problem

    waiting = client.submit("long")
    assert begun.wait(30)
    try:
        client.result(waiting, timeout=0.1)
        raise AssertionError("it runs")
    except TimeoutError:
        pass
    client.cancel(waiting)
    assert client.task(waiting, wait=20)["status"] == "cancelled"
    assert client.submit("about", 1, idempotency_key="released-1") == client.submit("about", 1, idempotency_key="released-1")
    assert client.call("PATCH", "/api/queues/released", {"paused": False}) is not None
    assert client.call("GET", "/api/queues")

nobody = Client("http://127.0.0.1:1", timeout=0.1)
try:
    nobody.submit("about")
    raise AssertionError("nobody is there")
except Unavailable as unavailable:
    assert "127.0.0.1" in str(unavailable)

#
# `run` until `stop`.
#

other = Worker(url)
other.task("other")(lambda payload: payload)
threading.Timer(0.5, other.stop).start()
other.run(signals=True)
again = Worker(url)
again.task(name="other")(lambda payload: payload)
again.stop()
again.run(signals=False)

# Positions and names of parameters.
for function, names in {
    Client.submit: "self task_type payload options",
    Client.task: "self id wait",
    Client.result: "self id timeout",
    Client.call: "self method path body",
    Client.cancel: "self id",
    Context.progress: "self fraction note",
    Context.save: "self checkpoint",
    Context.sleep: "self seconds",
    Worker.call: "self task_type payload context",
    Worker.run: "self signals",
    Refused: "status problem",
    TaskFailed: "task",
    Failure: "message type retryable retry_after",
}.items():
    assert list(inspect.signature(function).parameters) == names.split(), function
print("all of it works")
