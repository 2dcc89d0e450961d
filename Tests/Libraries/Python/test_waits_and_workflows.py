"""Unique keys, waits, files and the workflow builder, tested against both the in-memory cluster and a real node."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import asyncio
import base64
import dataclasses
import datetime
import decimal
import os
import time
import uuid

import apus
import pytest
from apus.process_state import process_state
from backends import cluster, module_node, wait_for_task  # noqa: F401
from harness import until
from test_process_worker import start_worker  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

calls = []


@dataclasses.dataclass
class Box:
    item: int


@apus.task(delay=600, unique={"key": lambda customer, note: f"{customer}", "on_repeat": "replace", "at_most": datetime.timedelta(hours=1)})
def flow_sync(customer: int, note: str = "") -> str:
    return note


@apus.task(delay=600, max_retries=1, retry=apus.exponential(0.01), unique={"key": "boxes", "on_repeat": "append", "size": 3})
def flow_index(boxes: list[Box]) -> list[int]:
    calls.append([box.item for box in boxes])
    apus.current.again(box for box in boxes if box.item < 0 or box.item == 13 and len(boxes) > 1)
    if apus.current.attempt == 1 and len(boxes) > 1:
        raise OSError("once more, with nothing submitted twice")
    return [box.item for box in boxes]


@apus.task(max_retries=0)
def flow_paid(name: str, seconds: float | None = None) -> list[object]:
    try:
        return [apus.current.wait(signal=name, seconds=seconds), apus.current.attempt]
    except Exception:  # noqa: BLE001  This clause must not catch the suspension.
        return []


@apus.task(max_retries=0)
async def flow_parent(items: list[int]) -> list[int]:
    children = [await flow_pack.with_options(idempotency_key=f"{apus.current.id}-{item}").asubmit(item) for item in items]
    return [box.item for box in apus.current.wait(task=children)]


@apus.task(max_retries=0)
def flow_first(names: list[str]) -> list[object]:
    return [apus.current.wait(names, any=True), apus.current.wait(names[0])]


@apus.task(max_retries=0)
def flow_rows() -> int:
    sums = {"sum": 0}
    for row in apus.resume(range(6), sums):
        if row == 2 * apus.current.attempt:
            raise apus.Later(datetime.timedelta(milliseconds=10))
        calls.append(row)
        sums["sum"] += row
    return sums["sum"]


@apus.task(max_retries=0)
def flow_pack(item: int) -> Box:
    if item < 0:
        raise ValueError("there is no such item")
    return Box(item)


@apus.task(idempotency_key=lambda amount: f"{amount}")
def flow_charge(amount: decimal.Decimal) -> decimal.Decimal:
    calls.append("charge")
    return amount


@apus.task
def flow_refund(amount: decimal.Decimal) -> None:
    calls.append(amount)


@apus.task(max_retries=0)
def flow_ship(paid: decimal.Decimal, boxes: list[Box], to: object = "home") -> list[object]:
    if to == "nowhere":
        raise LookupError(to)
    return [f"{paid}", [box.item for box in boxes], to]


@apus.task("flow_total")
def flow_total(_, context):
    return sum(context.each_result())


@pytest.fixture(autouse=True)
def clear_calls():
    calls.clear()


def result(cluster, handle):
    wait_for_task(cluster, handle.id)
    return handle.result()


def unique_signal_name():
    return f"order {uuid.uuid4()}/paid?"


def test_calls_with_one_key_are_one_task(cluster):
    key = uuid.uuid4().int % 10**9
    first, other = flow_sync.submit(key, "first"), flow_sync.submit(key + 1)
    assert flow_sync.with_options(delay=0).submit(key, note="latest") == first != other and first.result() == "latest"
    other.cancel()
    with pytest.raises(TypeError, match="exactly one parameter, a list"):
        flow_sync.with_options(unique={"key": "k", "on_repeat": "append"}).call(1)


def test_failing_items_of_a_batch_are_resubmitted_individually(cluster):
    (batch,) = {flow_index.submit([Box(item) for item in items]) for items in ([1, 13], [-1], [2])}
    assert result(cluster, batch) == [1, 13, -1, 2]
    tasks = cluster.client.call("GET", "/api/tasks?task_type=flow_index&limit=3")["tasks"]
    alone = [wait_for_task(cluster, task["id"]) for task in tasks if task["id"] != batch.id]
    assert sorted((task["payload"]["boxes"][0]["item"], task["status"], task["attempt"]) for task in alone) == [
        (-1, "failed", 2),
        (13, "completed", 1),
    ]
    assert sorted(calls) == [[-1], [-1], [1, 13, -1, 2], [1, 13, -1, 2], [13]]


def test_a_function_waits_for_a_signal_or_its_timeout(cluster):
    early, late = unique_signal_name(), unique_signal_name()
    assert cluster.client.signal(early, {"amount": 12}) and not cluster.client.signal(early, 13)
    waiting = flow_paid.submit(late)
    until(lambda: cluster.client.task(waiting.id, wait=0.05)["status"] == "blocked", "the task is blocked")
    cluster.client.signal(late)
    assert [result(cluster, task) for task in (flow_paid.submit(early), waiting, flow_paid.submit(unique_signal_name(), 0.05))] == [
        [{"amount": 12}, 2],
        [True, 2],
        [None, 2],
    ]


def test_a_function_waits_for_child_tasks_or_for_any_of_several_signals(cluster):
    assert flow_parent.submit([3, 1, 2]).result() == [3, 1, 2] and flow_parent.submit([]).result() == []
    with pytest.raises(apus.TaskFailed, match="no such item"):
        flow_parent.submit([1, -1]).result()
    names = [unique_signal_name(), unique_signal_name()]
    first = flow_first.submit(names)
    cluster.client.signal(names[1], "b")
    until(lambda: (task := cluster.client.task(first.id, wait=0.05))["attempt"] == 2 and task["status"] == "blocked", "the task is blocked again")
    cluster.client.signal(names[0], "a")
    assert first.result() == [["a", "b"], "a"]


def test_a_suspended_loop_resumes_at_the_same_row(cluster):
    assert result(cluster, flow_rows.submit()) == 15 and calls == list(range(6))


def test_an_invalid_wait_raises_at_the_call_site():
    for wrong in ({"seconds": 31_536_001}, {"signal": "s" * 201}, {"signal": [f"{n}" for n in range(101)]}):
        with pytest.raises(ValueError):
            apus.Later(**wrong)
    apus.Later(31_536_000, signal=[f"{n:200}" for n in range(100)])
    with pytest.raises(TypeError, match=r"raise apus.Later\(seconds\)"):
        apus.current.wait(seconds=5)
    with pytest.raises(RuntimeError, match="cannot wait outside a task"):
        flow_first(["a"])


def test_both_clients_complete_tasks_and_transfer_files(cluster, tmp_path):
    client = cluster.client
    (file := tmp_path / "ä b.json").write_bytes(b'{"detail": 1}')
    id = client.upload(file, ttl=datetime.timedelta(minutes=5))
    assert client.download(id) == file.read_bytes() and client.download(client.upload(b"")) == b""
    assert (client.task(id)["result"]["name"], client.task(id)["result"]["content_type"]) == (file.name, "application/json")
    with pytest.raises(apus.Refused, match="12000000 bytes"):
        client.upload(bytes(12_000_001))
    with pytest.raises(apus.Refused, match="file .* not found"):
        client.download(client.submit("noop"))

    async def main():
        other, content = apus.AsyncClient(), os.urandom(300_000)
        assert await other.download(await other.upload(content)) == content and await other.signal(unique_signal_name())
        yes, no = await other.submit("apus.wait"), await other.submit("apus.wait")
        assert await other.complete(yes, [1]) and await other.fail(no, "too dear") and not client.fail(yes) and not client.complete(no)
        assert await other.result(yes) == [1] and client.task(no)["error"]["message"] == "too dear"
        broken = await other.submit("fail", max_retries=0)
        await other.ended(broken)
        await other.retry(broken, payload={"times": 0})
        assert await other.result(broken) == {"attempt": 1}
        flow = apus.Workflow()
        step = flow.add(flow_pack.call(7))
        assert await (await flow.asubmit())[step].aresult() == Box(7)

    asyncio.run(main())


def test_steps_signals_and_approvals_can_be_passed_as_arguments(cluster):
    inner = apus.Workflow()
    inner.add("echo", 7, ref="seven")
    order, signal = apus.Workflow("order", on_success=flow_refund.call(decimal.Decimal(0))), unique_signal_name()
    boss = order.approval("boss", expires_in=datetime.timedelta(days=1), after=flow_pack.submit(1))
    boxes = [order.add(flow_pack.call(item)) for item in (1, 2)]
    ship = order.add(flow_ship.call(boss, boxes[::-1], to=order.signal(signal)), after=[flow_pack.submit(2)])
    nested = order.add(flow_ship.call(decimal.Decimal(1), [], to=order.add(inner)))
    handle = order.submit()
    assert handle[nested].result()[2]["results"] == {"seven": 7} and handle.status() == "running"
    cluster.client.signal(signal, "Bern")
    until(lambda: "Waiting for approval" in cluster.client.call("GET", f"/api/tasks/{handle[boss].id}/why")["detail"], "the step awaits approval")
    cluster.client.complete(handle["boss"], "12.50")
    assert handle.wait() == "completed" and handle[ship].result() == ["12.50", [2, 1], "Bern"] and calls == [0]
    assert order.submit() == handle and calls == [0]


def test_waiting_for_a_pausable_workflow_lasts_the_full_timeout(cluster, monkeypatch):
    """A node may end a long poll early, for example when it shuts down."""
    order = apus.Workflow(on_task_failure="pause")
    order.approval("boss")
    handle, poll = order.submit(), apus.operations.Operations._poll
    monkeypatch.setattr(apus.operations.Operations, "_poll", lambda client, id, wait, deadline: poll(client, id, 0, deadline))
    started_at = time.monotonic()
    with pytest.raises(TimeoutError, match="still running after 0.7 s"):
        handle.wait(0.7)
    assert time.monotonic() - started_at >= 0.7
    handle.cancel()


def test_a_step_can_depend_on_3000_steps(cluster):
    order = apus.Workflow("numbers")
    total = order.add("flow_total", after=[order.add("echo", n) for n in range(3000)])
    assert order.submit()[total].result(120) == sum(range(3000))


def test_resending_workflow_parts_adds_no_duplicate_steps(cluster, monkeypatch):
    monkeypatch.setattr("apus.workflows._MAX_STEPS", 40)
    order = apus.Workflow()
    paid = order.add(flow_charge.call(decimal.Decimal(5)))
    numbers = [order.add("echo", n) for n in range(101)]
    boxes = [order.add(flow_pack.call(number)) for number in numbers]
    ship = order.add(flow_ship.call(paid, boxes, to=boxes[-1]))
    real_request, sent = apus.operations.Operations._request, []

    async def interrupt_third_request(steps, method, path, *more, **options):
        response = await real_request(steps, method, path, *more, **options)
        sent.append(path)
        if len(sent) == 3:
            raise KeyboardInterrupt
        return response

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(apus.operations.Operations, "_request", interrupt_third_request)
        order.submit()
    handle = order.submit()
    assert handle.wait() == "completed" and handle[ship].result() == ["5", list(range(101)), {"item": 100}]
    assert handle.state()["progress"]["total"] == 205 and calls == ["charge"]


@pytest.mark.parametrize("policy, status, expected", [("stop", "failed", ["charge", 5, "charge"]), ("pause", "paused", ["charge"])])
def test_a_retried_step_accepts_other_steps_as_arguments(cluster, policy, status, expected):
    order = apus.Workflow(on_task_failure=policy)
    paid = order.add(flow_charge.call(decimal.Decimal(5)), undo=flow_refund)
    box = order.add(flow_pack.call(1))
    ship = order.add(flow_ship.call(paid, [box], "nowhere"), ref="ship")
    handle = order.submit()
    assert handle.wait() == status
    with pytest.raises(TypeError, match="has task type 'flow_ship'"):
        cluster.client.retry(handle, ship=flow_pack.call(1))
    handle.retry({ship: flow_ship.call(paid, [box], "Bern")})
    assert handle.wait() == "completed" and handle[ship].result() == ["5", [1], "Bern"] and calls == expected


def test_a_retry_sends_the_remaining_parts_of_a_workflow_that_failed_midway(cluster, monkeypatch):
    monkeypatch.setattr("apus.workflows._MAX_STEPS", 5)
    order = apus.Workflow()
    boxes = [order.add(flow_pack.call(item), group="boxes") for item in (-1, *range(1, 12))]
    ship = order.add(flow_ship.call(decimal.Decimal(1), boxes), wait_at_most=600)
    send_rest = apus.WorkflowHandle._send_rest

    async def late(handle, *more):
        apus.TaskHandle(handle.id).wait()
        await send_rest(handle, *more)

    with monkeypatch.context() as patch:
        patch.setattr(apus.WorkflowHandle, "_send_rest", late)
        handle = order.submit()
    assert handle.wait() == "failed"
    handle.retry({boxes[0]: flow_pack.call(0)})
    assert handle.wait() == "completed" and handle[ship].result()[1] == list(range(12))


def test_an_invalid_workflow_is_rejected_before_any_part_is_sent(monkeypatch):
    monkeypatch.setattr("apus.workflows._MAX_GROUPED_STEPS", 2000)

    def build(count, **options):
        flow = apus.Workflow()
        return flow, [flow.add("noop", **options) for _ in range(count)]

    assert len(build(1000, undo="noop")[0].body["tasks"]) == 1000
    assert [len(part["tasks"]) for part in build(2000)[0]._requests()] == [999, 1000, 1]
    for flow, message in ((build(1001, undo="noop")[0], "limited to 999 such"), (build(2001)[0], "2000 steps"), (build(1001)[0], "one request")):
        with pytest.raises(ValueError, match=message):
            flow.body  # noqa: B018
    flow, steps = build(102)
    flow.add("noop", after=steps[1:])
    for after, message in ((steps[::-1], "in the order"), (steps, "another group"), (build(1)[1], "another workflow")):
        with pytest.raises(ValueError, match=message):
            flow.add("noop", after=after)
    with pytest.raises(TypeError, match="add the call to that workflow"):
        flow_pack.call(steps[0]).body  # noqa: B018


def test_a_codec_encodes_batches_signals_nested_workflows_and_retry_payloads(cluster, monkeypatch):
    monkeypatch.setattr(process_state, "codec", None)
    # Like a real cipher, this codec produces different bytes on every call.
    apus.use_codec(lambda text: os.urandom(4) + base64.b85encode(text), lambda data: base64.b85decode(data[4:]))
    (batch,) = {flow_index.submit([Box(item)]) for item in (4711001, 13, 4711002)}
    assert result(cluster, batch) == [4711001, 13, 4711002]
    until(lambda: [13] in calls, "the item has run by itself")
    waiting = flow_paid.submit(signal := unique_signal_name())
    cluster.client.signal(signal, "sesame")
    assert waiting.result()[0] == "sesame"
    inner, outer = apus.Workflow(), apus.Workflow()
    inner.add(flow_ship.call(decimal.Decimal(1), [], "sesame"), ref="ship")
    last = outer.add(flow_ship.call(decimal.Decimal(1), [], outer.add(inner)))
    broken = outer.add(flow_pack.call(-1), ref="pack", after=last)
    handle = outer.submit()
    assert handle.wait() == "failed"
    cluster.client.retry(handle.id, pack={"item": 4711003})
    assert handle[broken].result() == Box(4711003) and handle[last].result()[2]["results"]["ship"][2] == "sesame"
    with pytest.raises(ValueError, match="payload is encoded"):
        cluster.client.submit("flow_total", {"a": 1}, unique="{{payload.a}}")
    with pytest.raises(ValueError, match="use client.retry"):
        cluster.client.call("POST", f"/api/workflows/{handle.id}/retry", {"tasks": {}})

    monkeypatch.setattr(process_state, "codec", None)
    for task in cluster.client.call("GET", "/api/tasks?limit=12")["tasks"]:
        kept = cluster.client.task(task["id"])
        assert not any(secret in f"{[kept['payload'], kept['result']]}" for secret in ("sesame", "471100"))
    with pytest.raises(apus.Undecodable):
        apus.codec.current_codec().decoded(cluster.client.task(batch.id)["payload"], "payload")


def test_functions_wait_in_the_processes_of_a_worker(start_worker, node):
    start_worker("""
        import apus

        @apus.task("waits-in-child")
        def child(name, context):
            return [context.wait(name), context.results()]

        @apus.task("waits-on-loop")
        async def loop(name, context):
            if context.attempt == 1:
                raise apus.Later(0.01)
            return [context.wait(name), context.results()]
        """)
    client, flow = apus.Client(node.url), apus.Workflow()
    flow.add("echo", 7, group="one")
    for kind in ("waits-in-child", "waits-on-loop"):
        node.submit(kind, "in-worker")
        flow.add(kind, "in-worker", ref=kind, after_group="one", max_retries=0)
    handle = client.submit_workflow(flow)
    client.signal("in-worker", 1)
    assert [client.result(handle[kind].id) for kind in ("waits-in-child", "waits-on-loop")] == [[1, [7]]] * 2
