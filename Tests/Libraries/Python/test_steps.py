"""Steps and durable sleep, tested against both the in-memory cluster and a real node."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import asyncio
import base64
import collections
import dataclasses
import datetime
import decimal
import functools
import inspect
import json
import sys
import threading
import uuid

import apus
import pytest
from apus.process_state import process_state
from backends import cluster, module_node, wait_for_task  # noqa: F401
from harness import ATTEMPT_TIMEOUT_SECONDS, until

pytestmark = pytest.mark.python_versions

effects = collections.Counter()
observed = []
bodies = {}
needs_task_group = pytest.mark.skipif(sys.version_info < (3, 11), reason="needs Python 3.11")


@dataclasses.dataclass
class Receipt:
    amount: decimal.Decimal
    lines: tuple[int, ...]


@apus.task(max_retries=1, retry=apus.exponential(0.01))
def steps_run(body: str, argument: object = None) -> object:
    return bodies[body]() if argument is None else bodies[body](argument)


@apus.task(max_retries=1, retry=apus.exponential(0.01))
async def steps_arun(body: str) -> object:
    return await bodies[body]()


@apus.task(chunk=2, within=0.01, max_retries=0)
def steps_chunk(rows: list[int]) -> None:
    apus.step("insert", effect, "insert")


def effect(name, result=None):
    effects[name] += 1
    return result


async def async_effect(name, result=None):
    await asyncio.sleep(0)
    return effect(name, result)


def fail_first_attempt():
    if apus.current.attempt == 1:
        raise OSError("try again")


@pytest.fixture(autouse=True)
def reset():
    effects.clear()
    observed.clear()


def submit(body, *arguments, **options):
    """Submits a task that runs `body`. The worker runs in this process, so a test can pass any function."""
    bodies[key := f"{uuid.uuid4()}"] = body
    return (steps_arun if inspect.iscoroutinefunction(body) else steps_run).with_options(**options).submit(key, *arguments)


def run(cluster, body, **options):
    return wait_for_task(cluster, submit(body, **options).id)


def step_file_sizes(cluster, task):
    """Returns the size of each of the task's step files, by file id."""
    files = cluster.client.call("GET", f"/api/tasks?queue=files&metadata.name=steps-{task['id']}.json&limit=1000")["tasks"]
    return {file["id"]: len(cluster.client.download(file["id"])) for file in files}


def test_a_replay_returns_the_same_values_as_the_first_attempt(cluster):
    def charge(amount, *, lines) -> Receipt:
        effects[apus.current.step_key] += 1
        return Receipt(amount, lines)

    class Clock:
        def __call__(self, zone: "OnlyForTypeCheckers" = None) -> "datetime.date":  # noqa: F821
            return datetime.date(2030, 1, 31)

    def body():
        mutable = apus.step("untyped", lambda: {"1": (2, 3)})
        observed.append(
            [
                apus.step("charge", charge, decimal.Decimal("1.50"), lines=(1, 2)),
                f"{mutable}",
                apus.step("partial", functools.partial(charge, decimal.Decimal(2)), lines=()),
                apus.step("class", Receipt, decimal.Decimal(3), ()),
                apus.step("object", Clock()),
                apus.step("none", effect, "none"),
                apus.step("keywords", lambda **named: named, name="a", function="b"),
            ]
        )
        mutable.clear()
        apus.step("last", effect, "last")
        fail_first_attempt()

    task = run(cluster, body)
    assert observed == 2 * [
        [
            Receipt(decimal.Decimal("1.50"), (1, 2)),
            "{'1': [2, 3]}",
            Receipt(2, ()),
            Receipt(3, ()),
            datetime.date(2030, 1, 31),
            None,
            {"name": "a", "function": "b"},
        ]
    ]
    assert effects == {f"{task['id']}/charge": 1, f"{task['id']}/partial": 1, "none": 1, "last": 1}


def test_a_step_that_raises_runs_again_with_the_same_key_and_steps_are_found_by_name(cluster):
    def flaky():
        observed.append(apus.current.step_key)
        fail_first_attempt()

    def body():
        for name in "ab" if apus.current.attempt == 1 else "cba":
            apus.step(name, effect, name)
        apus.step("flaky", flaky)

    task = run(cluster, body)
    assert (task["status"], effects, observed) == ("completed", dict.fromkeys("abc", 1), [f"{task['id']}/flaky"] * 2)


def test_a_retried_dead_letter_keeps_its_steps_even_with_a_new_payload(cluster):
    def body(address):
        paid = apus.step("charge", effect, "charge", address * 1000)
        return [paid[:7], apus.step("ship", {"Bern": "shipped"}.__getitem__, address)]

    handle = submit(body, "nowhere")
    key = wait_for_task(cluster, handle.id)["payload"]["body"]
    cluster.client.call("POST", f"/api/dead-letters/{handle.id}/retry")
    assert wait_for_task(cluster, handle.id)["status"] == "failed"
    cluster.client.retry(handle, payload=steps_run.call(key, "Bern"))
    assert (wait_for_task(cluster, handle.id)["result"], effects) == (["nowhere", "shipped"], {"charge": 1})


def test_a_retried_workflow_keeps_the_steps_of_the_failed_task_but_not_of_an_undone_one(cluster):
    def ship():
        apus.step("pack", effect, "pack")
        assert observed

    bodies.update(pay=lambda: apus.step("charge", effect, "charge"), refund=lambda: effect("refund"), ship=ship)
    order = apus.Workflow()
    paid = order.add(steps_run.call("pay"), undo=steps_run.call("refund"))
    order.add(steps_run.with_options(max_retries=0).call("ship"), after=paid)
    handle = order.submit()
    assert handle.wait() == "failed"
    observed.append("fixed")
    handle.retry()
    assert (handle.wait(), effects) == ("completed", {"charge": 2, "refund": 1, "pack": 1})


@pytest.mark.second_tier
def test_1000_steps_upload_each_result_once(cluster):
    def body():
        total = sum(apus.step(f"row {n}", effect, n, n) for n in range(1000))
        fail_first_attempt()
        return total

    task = run(cluster, body)
    assert (task["result"], task["attempt"], effects) == (sum(range(1000)), 2, dict.fromkeys(range(1000), 1))
    sizes = step_file_sizes(cluster, task).values()
    # A result takes up to 16 bytes, and its times up to 30.
    assert 1 <= len(sizes) <= 15 and sum(sizes) < 46_000
    uploaded = [name for id in step_file_sizes(cluster, task) for name in json.loads(cluster.client.download(id))["steps"]]
    assert len(uploaded) == len(set(uploaded))


def test_a_result_of_1_mb_survives_a_sleep(cluster):
    def body():
        text = apus.step("large", effect, "large", "ä" * 10 + "x" * 1_000_000)
        apus.step("small", effect, "small")
        apus.sleep("pause", 0.05)
        return [text[:11], len(text)]

    task = run(cluster, body)
    assert (task["result"], effects, len(step_file_sizes(cluster, task))) == (["ä" * 10 + "x", 1_000_010], {"large": 1, "small": 1}, 1)


def test_a_file_belongs_to_the_task_whose_lease_uploaded_it(cluster):
    def upload(lease):
        return cluster.client._upload_file(b"a", name=None, ttl=1, lease=lease)

    def body():
        apus.step("large", effect, "large", "x" * 5000)
        observed.extend([apus.current._lease.id, apus.current._state.steps.store.has_expiring_files])
        return upload(apus.current._lease.id).get("task")

    task = run(cluster, body)
    lease, has_expiring_files = observed
    assert (task["result"], has_expiring_files) == (task["id"], False)
    with pytest.raises(apus.Refused) as raised:
        upload(lease)
    assert raised.value.status == 410


def test_steps_sleeps_and_signals_mix_without_using_retries(cluster):
    signal = f"{uuid.uuid4()}"

    def body():
        apus.step("ask", effect, "ask", "x" * 5000)
        try:
            apus.sleep("first", datetime.timedelta(milliseconds=300))
            approval = apus.current.wait(signal)
        except Exception:  # noqa: BLE001  This clause must not catch the suspension.
            return "swallowed"
        finally:
            apus.step("clean up", effect, f"clean up in attempt {apus.current.attempt}")
        apus.step("nested", lambda: apus.sleep("inside a step", 0.3))
        apus.sleep("over", -1)
        return approval

    handle = submit(body, max_retries=0)
    until(lambda: cluster.advance_clock() or cluster.client.task(handle.id)["status"] == "blocked", "the task waits for the signal")
    waiting = cluster.client.task(handle.id)["attempt"]
    cluster.client.signal(signal, "yes")
    assert (wait_for_task(cluster, handle.id)["result"], effects) == ("yes", {"ask": 1, f"clean up in attempt {waiting + 1}": 1})


def test_concurrent_steps_have_their_own_keys_and_each_runs_once(cluster):
    async def fetch(n) -> Receipt:
        await asyncio.sleep(0.001)
        effects[apus.current.step_key.partition("/")[2]] += 1
        return Receipt(decimal.Decimal(n), (n,) * 20)

    async def body():
        receipts = await asyncio.gather(*(apus.astep(f"{n}", fetch, n) for n in range(300)))
        thread = await apus.astep("blocking", threading.get_ident)
        assert thread != threading.get_ident() and await apus.astep("lambda", lambda: async_effect("lambda", 7)) == 7
        fail_first_attempt()
        return int(sum(receipt.amount for receipt in receipts))

    task = run(cluster, body)
    assert (task["result"], task["attempt"], effects) == (sum(range(300)), 2, dict.fromkeys([*map(str, range(300)), "lambda"], 1))


def test_the_loop_keeps_running_while_a_step_is_saved(cluster, monkeypatch):
    upload, uploading, released = apus.Client._upload_file, threading.Event(), threading.Event()

    def slow_upload(*arguments, **named):
        uploading.set()
        observed.append(released.wait(10))
        return upload(*arguments, **named)

    async def release():
        await asyncio.to_thread(uploading.wait, 10)
        released.set()

    async def body():
        await asyncio.gather(apus.astep("large", async_effect, "large", "x" * 5000), release())

    monkeypatch.setattr(apus.Client, "_upload_file", slow_upload)
    assert (run(cluster, body)["status"], observed) == ("completed", [True])


def test_a_sleep_lets_concurrent_steps_finish(cluster):
    async def slow():
        effect("slow")
        await asyncio.sleep(0.3)
        effect("finished")

    async def body():
        await asyncio.gather(apus.asleep("pause", 0.1), apus.astep("slow", slow))

    assert (run(cluster, body, max_retries=0)["status"], effects) == ("completed", {"slow": 1, "finished": 1})


def test_a_swallowed_sleep_still_suspends_the_task(cluster):
    async def body():
        outcomes = await asyncio.gather(apus.asleep("pause", 0.3), return_exceptions=True)
        return [f"{outcome}" for outcome in outcomes]

    assert run(cluster, body, max_retries=0)["result"] == ["None"]


@needs_task_group
def test_a_finished_step_is_saved_when_its_task_group_fails(cluster):
    async def body():
        finished = asyncio.Event()

        async def charge():
            finished.set()
            return effect("charge", "x" * 100_000)

        async def fail():
            if apus.current.attempt == 1:
                await finished.wait()
                raise OSError("try again")

        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
            group.create_task(apus.astep("charge", charge))

    assert (run(cluster, body)["status"], effects) == ("completed", {"charge": 1})


@needs_task_group
@pytest.mark.parametrize("kind", ["resume", "steps"])
def test_a_suspension_inside_an_exception_group_carries_the_checkpoint(kind):
    worker = apus.Worker("http://127.0.0.1:1")

    async def suspend():
        raise apus.Later(5)

    @worker.task("grouped")
    async def grouped(_):
        for row in apus.resume(range(3)) if kind == "resume" else [await apus.astep("one", async_effect, "one", 1)]:
            if row == 1:
                async with asyncio.TaskGroup() as outer, asyncio.TaskGroup() as inner:
                    inner.create_task(suspend())
                    outer.create_task(asyncio.sleep(0))

    with pytest.raises(BaseException) as raised:
        worker.call("grouped")
    later = raised.value
    while not isinstance(later, apus.Later):
        later = later.exceptions[0]
    assert later._wait["checkpoint"] == ({"resume": [0, 1]} if kind == "resume" else {"apus:steps": {}})


@pytest.mark.parametrize("reason", ["cancelled", "timeout"])
def test_no_step_starts_after_a_cancellation_or_timeout(cluster, reason):
    def interrupted():
        effect("interrupted")
        if reason == "cancelled":
            apus.Client().cancel(apus.current.id)
        apus.current.sleep(60)

    def body():
        apus.step("first", effect, "first")
        try:
            apus.step("interrupted", interrupted if not observed else list)
        finally:
            try:
                apus.step("last", effect, "last")
            finally:
                observed.append(apus.current.stopped)

    handle = submit(body, max_retries=0, timeout=ATTEMPT_TIMEOUT_SECONDS if reason == "timeout" else 60)
    assert wait_for_task(cluster, handle.id)["status"] == ("failed" if reason == "timeout" else "cancelled")
    until(lambda: observed, "the function has ended")
    assert effects == {"first": 1, "interrupted": 1}
    cluster.client.retry(handle)
    assert (wait_for_task(cluster, handle.id)["status"], effects) == ("completed", {"first": 1, "interrupted": 1, "last": 1})


def test_a_codec_encodes_the_checkpoint_and_the_files(cluster, monkeypatch):
    def body():
        values = [apus.step("large", effect, "large", "sesame" * 450), apus.step("small", effect, "small", "sesame")]
        assert observed
        return values == ["sesame" * 450, "sesame"]

    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(base64.b85encode, base64.b85decode)
    task = run(cluster, body, max_retries=0)
    with monkeypatch.context() as patch:
        patch.setattr(process_state, "codec", None)
        (file,) = step_file_sizes(cluster, task)
        stored = f"{cluster.client.task(task['id'])['checkpoint']} {cluster.client.download(file)}"
    assert stored.count("apus:encoded") == 2 and "sesame" not in stored and "large" not in stored
    observed.append("fixed")
    cluster.client.retry(task["id"])
    assert (wait_for_task(cluster, task["id"])["result"], effects) == (True, {"large": 1, "small": 1})


def in_loop():
    for _ in apus.resume([1]):
        apus.step("b", effect, "b")


@pytest.mark.parametrize(
    "first, second, message",
    [
        (lambda: apus.step("a", list), lambda: apus.step("a", effect, "b"), "'a' is used twice"),
        (lambda: apus.step("a", list), lambda: apus.sleep("a", 1), "'a' is used twice"),
        (lambda: apus.current.save(1), lambda: apus.step("b", effect, "b"), "step 'b' cannot be combined"),
        (list, in_loop, "step 'b' cannot be combined"),
        (lambda: apus.step("a", list), lambda: apus.current.save(1), "apus.current.save cannot be combined"),
        (lambda: apus.step("a", list), in_loop, "apus.resume cannot be combined"),
        (list, lambda: apus.current.step_key, "only available inside"),
    ],
)
def test_misuse_raises_before_the_call(cluster, first, second, message):
    error = run(cluster, lambda: [first(), second()], max_retries=0)["error"]
    assert (error["type"], effects) == ("RuntimeError", {}) and message in error["message"]


def test_steps_are_rejected_in_a_chunk_function(cluster):
    error = wait_for_task(cluster, steps_chunk.submit(1).id)["error"]
    assert (error["type"], effects) == ("RuntimeError", {}) and "`chunk`" in error["message"]


def wrong_type() -> int:
    return effect("charge", "seven")


def unsupported() -> threading.Event:
    return effect("charge")


@pytest.mark.parametrize(
    "function, calls",
    [
        (lambda: effect("charge", object()), 1),
        (lambda: effect("charge", float("nan")), 1),
        (lambda: effect("charge", "x" * (9 << 20)), 1),
        (wrong_type, 1),
        (unsupported, 0),
    ],
)
def test_a_result_that_cannot_be_saved_fails_the_task_without_a_retry(cluster, function, calls):
    task = run(cluster, lambda: apus.step("charge", function))
    assert (task["status"], task["attempt"], task["error"]["type"], effects["charge"]) == ("failed", 1, "invalid_step_result", calls)
    assert "step 'charge'" in task["error"]["message"]


def test_an_outage_while_saving_is_retried(cluster, monkeypatch):
    upload = apus.Client._upload_file

    def unavailable_once(*arguments, **named):
        if apus.current.attempt == 1:
            raise apus.Unavailable("no capacity for files")
        return upload(*arguments, **named)

    def body():
        apus.step("small", effect, "small")
        apus.step("large", effect, "large", "x" * 5000)

    monkeypatch.setattr(apus.Client, "_upload_file", unavailable_once)
    monkeypatch.setattr(steps_run.definition, "final", (Exception,))
    assert (run(cluster, body)["status"], effects) == ("completed", {"small": 1, "large": 2})


def test_outside_a_task_a_step_is_a_plain_call():
    value = object()
    assert apus.step("a", lambda: value) is value and asyncio.run(apus.astep("a", async_effect, "a", value)) is value
    assert apus.step("key", lambda: apus.current.step_key) != apus.step("key", lambda: apus.current.step_key)
    apus.sleep("a", 0)
    asyncio.run(apus.asleep("a", datetime.timedelta()))
    assert not {"step", "astep", "sleep", "asleep"} & set(apus.__all__)


def test_wrong_arguments_are_explained():
    for call, message in (
        (lambda: apus.step(effect, list), "is its name"),
        (lambda: apus.step("a", effect("a")), "expected a function"),
        (lambda: apus.step("a", async_effect, "a"), "await apus.astep"),
        (lambda: apus.sleep("a", "soon"), "seconds must be"),
        (lambda: apus.sleep(5, 5), "is its name"),
    ):
        with pytest.raises(TypeError, match=message):
            call()


def test_a_wait_in_a_step_suspends_the_task_even_if_gather_swallows_it():
    from apus.testing import Cluster

    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task
    async def approve() -> object:
        approval = apus.astep("approval", lambda: apus.current.wait(signal="approved"))
        return (await asyncio.gather(approval, return_exceptions=True))[0]

    with Cluster(worker) as memory:
        task = approve.submit()
        memory.run()
        assert task.status() == "blocked"
        memory.client.signal("approved", "yes")
        assert task.result() == "yes"
