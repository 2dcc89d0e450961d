"""A replay takes the path of the first attempt: caught failures, nested steps and shutdowns, on the in-memory cluster."""

import asyncio
import base64
import collections
import contextlib
import dataclasses
import sys

import apus
import pytest
from apus.process_state import process_state
from apus.testing import Cluster

pytestmark = pytest.mark.python_versions

calls = collections.Counter()
needs_task_group = pytest.mark.skipif(sys.version_info < (3, 11), reason="needs Python 3.11")
each_size = pytest.mark.parametrize("size", [1, 5000])


@dataclasses.dataclass(frozen=True)
class Declined(Exception):
    code: str


class Flaky(Exception):
    pass


@pytest.fixture
def cluster():
    calls.clear()
    with Cluster() as cluster:
        yield cluster


def run(cluster, function, **options):
    cluster.task("job")(function)
    return finish(cluster, cluster.client.submit("job", **{"max_retries": 1} | options))


def finish(cluster, id):
    cluster.advance(hours=1)
    return cluster.client.task(id)


def call(name, failures=0, error=None):
    """Fails the first `failures` calls of that name."""
    calls[name] += 1
    if calls[name] <= failures:
        raise error or Flaky(name)
    return name


def step(name, failures=0, error=None):
    return apus.step(name, call, name, failures, error)


async def astep(name, failures=0, error=None, *, after=None):
    async def function():
        if after:
            await asyncio.wait_for(after.wait(), 20)
        return call(name, failures, error)

    return await apus.astep(name, function)


def once(action):
    if apus.current.attempt == 1:
        action()


def crash():
    """Nothing that the attempt does afterwards reaches the cluster."""
    apus.current._lease.id = "lost"
    apus.current._end("lost")
    apus.current.check()


def stop_worker():
    object.__setattr__(apus.context.active_context.get(), "_is_stopping", lambda: True)


def throw(error):
    raise error


def wait_for_child():
    apus.current.wait(task=apus.Client().submit("echo", 1, idempotency_key="child"))


FALLBACKS = {
    "sleep": lambda: apus.sleep("pause", 60),
    "sleep, error": lambda: [apus.sleep("pause", 60), call("code", 1)],
    "signal": lambda: apus.current.wait("never", 60),
    "child": wait_for_child,
    "Later for a child": lambda: once(lambda: throw(apus.Later(task=apus.Client().submit("echo", 1)))),
    "shutdown": lambda: [once(stop_worker), step("invoice")],
    "Stopped": lambda: once(lambda: throw(apus.Stopped("shutdown"))),
    "crash in a step": lambda: apus.step("invoice", once, crash),
    "crash after a step": lambda: [step("invoice"), once(crash)],
    "failing step": lambda: step("invoice", 1),
    "step, error": lambda: [step("invoice"), call("code", 1)],
    "step, Later": lambda: [step("invoice"), once(lambda: throw(apus.Later(60)))],
}


@each_size
@pytest.mark.parametrize("fallback", FALLBACKS)
def test_a_caught_failure_is_replayed(cluster, fallback, size):
    def job(_):
        try:
            return step("card", 1, Declined("x" * size))
        except Declined as error:
            FALLBACKS[fallback]()
            return len(error.code)

    task = run(cluster, job)
    assert (task["result"], calls["card"]) == (size, 1) and task["attempt"] > 1


ENDINGS = {
    "raise": throw,
    "from": lambda error: raise_from(apus.Failure("wrapped"), error),
    "from None": lambda _: raise_from(apus.Failure("wrapped"), None),
    "argument": lambda error: throw(RuntimeError([error])),
    "Later from": lambda error: raise_from(apus.Later(60), error),
}


def raise_from(error, cause):
    raise error from cause


@each_size
@pytest.mark.parametrize("cleanup", [list, lambda: step("clean up"), lambda: apus.sleep("pause", 60)], ids=["nothing", "step", "sleep"])
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_failure_that_ends_the_attempt_runs_again(cluster, ending, cleanup, size):
    def job(_):
        try:
            return step("card", 1, Flaky("x" * size))
        except Flaky as error:
            cleanup()
            ENDINGS[ending](error)

    assert (run(cluster, job)["result"], calls["card"]) == ("card", 2)


@pytest.mark.parametrize("ending", [RuntimeError("gave up"), apus.Later(60)])
def test_a_failure_that_nothing_followed_runs_again(cluster, ending):
    def job(_):
        with contextlib.suppress(Flaky):
            return step("poll", 1)
        raise ending

    assert run(cluster, job)["result"] == "poll"


def test_an_attempt_that_fails_before_the_fallback_keeps_the_failure(cluster):
    def job(_):
        with contextlib.suppress(Flaky):
            return step("card", 1)
        assert apus.current.attempt != 2
        return [step("invoice"), apus.sleep("pause", 1)]

    assert (run(cluster, job)["result"], calls) == (["invoice", None], {"card": 1, "invoice": 1})


def test_a_manual_retry_keeps_the_branch_and_repeats_the_step_that_failed_the_task(cluster):
    def job(_):
        try:
            step("card", 1)
        except Flaky:
            step("invoice")
        try:
            step("ship", 1)
        finally:
            step("clean up")

    id = run(cluster, job, max_retries=0)["id"]
    cluster.client.retry(id)
    assert (finish(cluster, id)["status"], calls) == ("completed", {"card": 1, "invoice": 1, "ship": 2, "clean up": 1})


@pytest.mark.parametrize("max_retries, error", [(0, RuntimeError()), (5, apus.Failure("gave up", retryable=False))])
def test_a_manual_retry_of_an_exhausted_retry_loop_makes_another_call(cluster, max_retries, error):
    def job(_):
        for n in range(3):
            try:
                return [n, apus.step(f"call {n}", call, "call", 3)]
            except Flaky:
                apus.sleep(f"backoff {n}", 60)
        raise error

    task = run(cluster, job, max_retries=max_retries)
    assert (task["status"], calls) == ("failed", {"call": 3})
    cluster.client.retry(task["id"])
    assert finish(cluster, task["id"])["result"] == [2, "call"]


def test_a_retry_loop_that_reuses_a_name_leaves_the_call_to_the_retry(cluster):
    def job(_):
        for n in range(3):
            try:
                return step("call", 1)
            except Flaky:
                apus.sleep(f"backoff {n}", 60)

    assert (run(cluster, job)["result"], [failure.type for failure in cluster.failures]) == ("call", ["RuntimeError"])


def test_a_wait_inside_a_replayed_failure_is_counted(cluster):
    def approve():
        return apus.current.wait("approval", 60) or call("no answer", 1)

    def job(_):
        with contextlib.suppress(Flaky):
            apus.step("first", approve)
        apus.current.wait("approval", 60)
        apus.current.wait("approval", 60)

    assert (run(cluster, job)["attempt"], calls) == (4, {"no answer": 1})


def test_a_codec_encodes_failures(cluster, monkeypatch):
    def job(_):
        for size in (1000, 1):
            with contextlib.suppress(Flaky):
                step(f"{size}", 1, Flaky("sesame" * size))
        apus.sleep("pause", 7200)

    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(base64.b85encode, base64.b85decode)
    id = run(cluster, job)["id"]
    with monkeypatch.context() as patch:
        patch.setattr(process_state, "codec", None)
        checkpoint = cluster.client.task(id)["checkpoint"]
        files = [cluster.client.download(task["id"]) for task in cluster.tasks if task["queue"] == "files"]
    assert files and "sesame" not in f"{checkpoint} {files}"
    assert (finish(cluster, id) and finish(cluster, id)["status"], calls) == ("completed", {"1000": 1, "1": 1})


def test_an_outage_at_the_end_of_an_attempt_does_not_replace_its_error(cluster):
    def job(_):
        try:
            return step("card", 1)
        finally:
            step("clean up")
            once(lambda: setattr(apus.current._lease, "save", lambda _: throw(apus.Unavailable())))

    assert (run(cluster, job, max_retries=2)["result"], [failure.type for failure in cluster.failures]) == ("card", ["Flaky", "Flaky"])


def test_failures_that_gather_returns_are_replayed(cluster):
    async def job(_):
        outcomes = await asyncio.gather(astep("a", 1), astep("b"), astep("c", 1), return_exceptions=True)
        await asyncio.gather(*(astep(f"instead of {outcome}") for outcome in outcomes if isinstance(outcome, Flaky)))
        call("code", 1)
        return list(map(repr, outcomes))

    assert run(cluster, job)["result"] == ["Flaky('a')", "'b'", "Flaky('c')"]


@pytest.mark.parametrize("is_chained", [True, False])
def test_one_retry_repeats_all_failed_members_of_a_fan_out(cluster, is_chained):
    async def job(_):
        limit = asyncio.Semaphore(2)

        async def send(n):
            async with limit:
                return await astep(f"{n}", n % 2)

        errors = [outcome for outcome in await asyncio.gather(*map(send, range(9)), return_exceptions=True) if isinstance(outcome, Flaky)]
        if errors:
            raise errors[0] if is_chained else RuntimeError("some failed")

    assert (run(cluster, job)["status"], calls) == ("completed", {f"{n}": 1 + n % 2 for n in range(9)})


def test_gather_raises_the_same_one_of_several_failures(cluster):
    async def job(_):
        caught = asyncio.Event()
        slow = asyncio.ensure_future(astep("slow", 1, after=caught))
        try:
            await asyncio.gather(slow, astep("fast", 1))
        except Flaky as error:
            caught.set()
            await asyncio.wait([slow])
            await apus.asleep("pause", 60)
            return f"{error}"

    assert (run(cluster, job)["result"], calls) == ("fast", {"slow": 1, "fast": 1})


def test_a_step_that_timed_out_times_out_again(cluster):
    async def card():
        if call("card") and calls["card"] == 1:
            await asyncio.sleep(20)

    async def job(_):
        try:
            return await asyncio.wait_for(apus.astep("card", card), 0.05)
        except asyncio.TimeoutError:
            await astep("invoice")
        await apus.asleep("pause", 60)
        return "invoice"

    assert (run(cluster, job)["result"], calls) == ("invoice", {"card": 1, "invoice": 1})


def test_a_replayed_step_does_not_wait_for_a_download_during_which_it_could_time_out(cluster):
    async def job(_):
        replay = asyncio.ensure_future(apus.astep("large", lambda: "x" * 5000))
        await asyncio.sleep(0)
        was_immediate = replay.done()
        await replay
        await apus.asleep("pause", 60)
        return was_immediate

    assert run(cluster, job)["result"] is True


def test_steps_whose_timeout_ends_the_attempt_run_again(cluster):
    async def job(_):
        never = asyncio.Event() if apus.current.attempt == 1 else None
        try:
            return await asyncio.wait_for(asyncio.gather(astep("a", after=never), astep("b", after=never)), 0.05 if never else 1.5)
        finally:
            await astep("clean up")

    assert run(cluster, job)["result"] == ["a", "b"]


def test_a_copy_whose_class_was_not_found_does_not_cause_another_call(cluster):
    classes = {}

    def declined():
        """Like an SDK that creates its exception classes on first use."""
        return classes.get("Lazy") or classes.setdefault("Lazy", type("Lazy", (Exception,), {}))

    def job(_):
        try:
            return apus.step("card", lambda: call("card", 1, declined()()))
        except declined():
            step("invoice")
            # The next attempt is in another process.
            once(lambda: setattr(classes.pop("Lazy"), "__qualname__", "gone"))
            apus.sleep("pause", 1)
            return "invoice"

    assert (run(cluster, job)["result"], calls) == ("invoice", {"card": 1, "invoice": 1})


def test_a_cancelled_step_runs_if_nothing_cancels_it_again(cluster, monkeypatch):
    async def job(_):
        with contextlib.suppress(asyncio.TimeoutError):
            is_first = apus.current.attempt == 1
            await asyncio.wait_for(astep("card", after=asyncio.Event() if is_first else None), 0.01 if is_first else None)
        await apus.asleep("pause", 60)

    monkeypatch.setattr(apus.steps, "_CANCELLATION_GRACE_SECONDS", 0)
    assert (run(cluster, job)["status"], calls) == ("completed", {"card": 1})


@needs_task_group
@each_size
@pytest.mark.parametrize("is_handled", [True, False])
def test_a_failed_task_group_is_replayed_or_repeated_as_a_whole(cluster, is_handled, size):
    async def job(_):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(astep("cancelled", after=asyncio.Event() if apus.current.attempt == 1 else None))
                group.create_task(astep("card", 1, Flaky("x" * size)))
        except ExceptionGroup:  # noqa: F821
            await astep("fallback")
            if not is_handled:
                raise
        await apus.asleep("pause", 60)

    assert run(cluster, job)["status"] == "completed"
    assert calls == ({"card": 1, "fallback": 1} if is_handled else {"card": 2, "fallback": 1, "cancelled": 1})


def test_an_outer_step_that_runs_again_keeps_the_branch_of_its_inner_steps(cluster):
    def order():
        try:
            step("card", 1)
        except Flaky:
            step("invoice")
        try:
            step("ship", 1)
        finally:
            step("clean up")

    def job(_):
        try:
            apus.step("order", order)
        finally:
            step("report")

    assert (run(cluster, job)["status"], calls) == ("completed", {"card": 1, "invoice": 1, "ship": 2, "clean up": 1, "report": 1})


def pay(account, failures=0, size=1):
    paid = apus.step(f"through {account}", lambda: apus.step("transfer", lambda: call(account) * size))
    call(f"after {account}", failures)
    return paid


def first_fails(size):
    with contextlib.suppress(Flaky):
        apus.step("a", pay, "a", 1, size)
    return apus.step("b", pay, "b")


@each_size
@pytest.mark.parametrize(
    "body",
    [
        lambda size: [apus.step(account, pay, account, 0, size) for account in "ab"],
        lambda size: [apus.step("a", pay, "a", 0, size), apus.sleep("pause", 1), step("transfer")],
        lambda size: [apus.step("a", apus.sleep, "pause", 1), apus.step("b", apus.sleep, "pause", 1)],
        lambda size: apus.step("a", pay, "a", 1, size) if apus.current.attempt == 1 else apus.step("b", pay, "b"),
        first_fails,
    ],
    ids=["two callers", "outside", "sleep", "unfinished caller", "failed caller"],
)
def test_a_reused_inner_name_fails_in_every_attempt(cluster, body, size):
    task = run(cluster, lambda _: body(size), max_retries=3)
    assert task["status"] == "failed" and "is used twice" in task["error"]["message"]


@pytest.mark.parametrize("before, after", [("", "a"), ("a", ""), ("a", "ab"), ("ab", "a"), ("b", "ab")])
def test_a_deploy_can_add_or_remove_an_enclosing_step(cluster, before, after):
    def nest(names):
        return apus.step(names[0], nest, names[1:]) if names else [step("inner"), apus.sleep("pause", 1)]

    assert (run(cluster, lambda _: nest(before if apus.current.attempt == 1 else after))["result"], calls) == (["inner", None], {"inner": 1})


@pytest.mark.parametrize(
    "sent, looked_up, attempts",
    [
        ({"delivery": "at_most_once"}, None, 1),
        ({"delivery": "at_least_once"}, None, 2),
        ({"last_attempt": False}, None, 2),
        ({"last_attempt": True}, "at_least_once", 2),
        ({"last_attempt": True}, "at_most_once", 1),
        ({"last_attempt": True}, None, 1),
    ],
)
@pytest.mark.parametrize("body", [lambda: step("a"), lambda: list(apus.resume([1, 2]))], ids=["step", "resume"])
def test_a_stopping_worker_hands_over_only_a_task_that_can_run_again(cluster, monkeypatch, sent, looked_up, attempts, body):
    leased = apus.testing.records.Task.leased.fget
    monkeypatch.setattr(apus.testing.records.Task, "leased", property(lambda task: leased(task) | {"delivery": None} | sent))
    monkeypatch.setattr(apus.testing.runs._Lease, "look_up_delivery", lambda *_: looked_up, raising=False)
    assert run(cluster, lambda _: [once(stop_worker), body()])["attempt"] == attempts


def test_the_in_memory_cluster_sends_the_delivery_with_a_lease(cluster):
    assert run(cluster, lambda _: [stop_worker(), step("a")], delivery="at_most_once")["status"] == "completed"
