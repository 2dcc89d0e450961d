"""Steps in a worker that stops: none starts, and none repeats that could finish. The tests use the in-memory cluster."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import asyncio
import collections.abc
import concurrent.futures
import contextlib
import contextvars
import time

import apus
import pytest
from test_step_replay import cluster, needs_task_group, once, run, stop_worker  # noqa: F401

pytestmark = pytest.mark.python_versions

#: Long enough for another branch to reach its next step.
SLOW_SECONDS = 0.1
#: The name and the attempt of each call of a step's function.
starts: list[tuple[str, int]] = []


@pytest.fixture(autouse=True)
def no_starts() -> None:
    starts.clear()


def begin(name: str) -> None:
    starts.append((name, apus.current.attempt))


def slow() -> None:
    """The worker begins to stop during this step."""
    begin("slow")
    once(stop_worker)
    time.sleep(SLOW_SECONDS)


def wait_for_shutdown() -> None:
    while apus.current.attempt == 1 and not apus.current.is_stopping:
        time.sleep(0.001)


async def slow_branch() -> None:
    await apus.astep("slow", slow)


async def late_branch() -> None:
    await asyncio.to_thread(wait_for_shutdown)
    await apus.astep("late", begin, "late")


def late_thread() -> None:
    wait_for_shutdown()
    apus.step("late", begin, "late")


async def gather(*branches: collections.abc.Awaitable, **options: bool) -> None:
    await asyncio.gather(*branches, **options)


async def task_group() -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(slow_branch())
        group.create_task(late_branch())


def threads() -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        futures = [pool.submit(contextvars.copy_context().run, *call) for call in [(late_thread,), (apus.step, "slow", slow)]]
    for future in futures:
        future.result()


async def late_branch_with_timeout() -> None:
    await asyncio.to_thread(wait_for_shutdown)
    await asyncio.wait_for(apus.astep("late", begin, "late"), SLOW_SECONDS / 10 if apus.current.attempt == 1 else None)


async def abandons_late_branch() -> None:
    late = asyncio.ensure_future(late_branch())
    late.add_done_callback(lambda _: late.cancelled() or late.exception())
    await slow_branch()
    if apus.current.attempt > 1:
        await late


def pass_half_of_shutdown() -> None:
    object.__setattr__(apus.context.active_context.get(), "_is_shutdown_half_over", lambda: True)


async def inner_steps() -> None:
    once(pass_half_of_shutdown)
    await gather(apus.astep("first", slow_branch), apus.astep("second", late_branch))


BODIES = {
    "gather": lambda: gather(slow_branch(), late_branch()),
    "return_exceptions": lambda: gather(slow_branch(), late_branch(), return_exceptions=True),
    "threads": threads,
    "to_thread": lambda: gather(slow_branch(), asyncio.to_thread(late_thread)),
    "timeout": lambda: gather(slow_branch(), late_branch_with_timeout()),
    "abandoned": abandons_late_branch,
    "inner steps": inner_steps,
}


@pytest.mark.parametrize("body", [*BODIES.values(), pytest.param(task_group, marks=needs_task_group)], ids=[*BODIES, "TaskGroup"])
def test_a_new_step_waits_for_the_running_one_and_then_runs_elsewhere(cluster, body) -> None:
    assert (run(cluster, lambda _: body(), max_retries=0)["status"], starts) == ("completed", [("slow", 1), ("late", 2)])


async def sleep_branch() -> None:
    await asyncio.to_thread(wait_for_shutdown)
    await apus.asleep("pause", 60)


async def slow_branch_then_wait() -> None:
    await slow_branch()
    once(lambda: apus.current.wait("sent by the late step"))


@pytest.mark.parametrize(
    "others",
    [lambda: [slow_branch(), sleep_branch()], lambda: [slow_branch(), apus.astep("outer", sleep_branch)], lambda: [slow_branch_then_wait()]],
    ids=["sleep", "inner sleep", "wait"],
)
def test_a_sleep_or_wait_in_another_branch_does_not_delay_the_handover(cluster, others) -> None:
    async def job(_: object) -> None:
        await (gather(*others(), late_branch()) if apus.current.attempt == 1 else gather(slow_branch(), late_branch()))

    cluster.task("job")(job)
    id = cluster.client.submit("job", max_retries=0)
    cluster.advance(seconds=1)
    assert (cluster.client.task(id)["status"], starts) == ("completed", [("slow", 1), ("late", 2)])


def test_inner_steps_start_while_their_enclosing_step_has_time_to_finish(cluster) -> None:
    def outer() -> None:
        begin("outer")
        once(stop_worker)
        apus.step("inner", begin, "inner")

    run(cluster, lambda _: [apus.step("outer", outer), apus.step("late", begin, "late")])
    assert starts == [("outer", 1), ("inner", 1), ("late", 2)]


def test_a_stopped_attempt_ends_only_after_the_thread_of_its_step(cluster) -> None:
    """The attempt would otherwise free its ordering key while the step's function is still running."""

    async def job(_: object) -> None:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()

        def stopped_meanwhile() -> None:
            apus.current._end("cancelled")
            loop.call_soon_threadsafe(task.cancel)
            time.sleep(SLOW_SECONDS)
            begin("end of the step")

        with contextlib.suppress(asyncio.CancelledError):
            await apus.astep("step", stopped_meanwhile)
        begin("end of the attempt")

    run(cluster, job)
    assert starts == [("end of the step", 1), ("end of the attempt", 1)]


def test_a_plain_step_on_the_event_loop_does_not_wait_for_steps_that_need_that_loop(cluster) -> None:
    async def blocking_branch() -> None:
        await asyncio.to_thread(wait_for_shutdown)
        apus.step("late", begin, "late")

    assert (run(cluster, lambda _: gather(slow_branch(), blocking_branch()))["status"], starts) == ("completed", [("slow", 1), ("late", 1)])
