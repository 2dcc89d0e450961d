"""Several waits for the same signal or task in one function, in memory and on a node: each wait gets its own timeout."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import itertools
import uuid
import zlib

import apus
import pytest
from apus.process_state import process_state
from backends import cluster, module_node, wait_for_task  # noqa: F401
from harness import until

SHORT = 0.02


@apus.task(max_retries=0)
def waits_any_then_other(kind: str, first: str, second: str) -> object:
    apus.current.wait(**{kind: [first, second]}, any=True)
    return apus.current.wait(**{kind: second}, seconds=600)


@apus.task(max_retries=0)
def waits_with_timeouts(signal: str, timeouts: list[float], saved: object = None) -> list[object]:
    if saved is not None and apus.current.attempt == 1:
        apus.current.save(saved)
    value = next((value for seconds in timeouts if (value := apus.current.wait(signal, seconds))), None)
    return [value, apus.current.attempt, apus.current.checkpoint]


@apus.task(max_retries=0)
def waits_in_rows(signal: str) -> list[int]:
    sums = {"attempts": []}
    apus.current.wait(signal, SHORT)
    for _ in apus.resume(range(3), sums):
        apus.current.wait(signal, SHORT)
        sums["attempts"].append(apus.current.attempt)
    apus.current.wait(signal, SHORT)
    return [*sums["attempts"], apus.current.attempt]


@apus.task(max_retries=0)
def waits_in_steps(signal: str) -> list[object]:
    early = apus.step("early", lambda: apus.current.wait(signal, SHORT))
    # A sleep that has already ended when it is saved does not suspend the task, so longer ones follow until one does.
    for doublings in itertools.count():
        apus.sleep(f"pause {doublings}", SHORT * 2**doublings)
        if apus.current.attempt > 2:
            break
    return [early, apus.step("late", lambda: apus.current.wait(signal, 600))]


@apus.task(max_retries=0)
def waits_then_fails(arrived: str, missing: str) -> None:
    value = apus.current.wait(arrived)
    for _ in range(3):
        apus.current.wait(missing, SHORT)
    raise LookupError(value)


def unique_name():
    return f"{uuid.uuid4()}"


def assert_waits_in_attempt(cluster, handle, attempt):
    def settled():
        task = cluster.client.task(handle.id, wait=0.02)
        if task["attempt"] < attempt:
            cluster.advance_clock()
        return (task["finished_at"] or task["attempt"] >= attempt and task["status"] == "blocked") and task

    task = until(settled, "the task is blocked or has finished")
    assert (task["status"], task["attempt"]) == ("blocked", attempt), task


@pytest.mark.parametrize("kind", ["signal", "task"])
def test_a_wait_after_an_any_wait_blocks_on_the_remaining_one(cluster, kind):
    first, second = (unique_name() if kind == "signal" else cluster.client.submit("apus.wait") for _ in range(2))
    send = cluster.client.signal if kind == "signal" else cluster.client.complete
    handle = waits_any_then_other.submit(kind, first, second)
    send(first, "a")
    assert_waits_in_attempt(cluster, handle, 2)
    send(second, "b")
    assert handle.result() == "b"


def test_a_second_wait_has_its_own_timeout(cluster):
    handle = waits_with_timeouts.submit(signal := unique_name(), [SHORT, 600])
    assert_waits_in_attempt(cluster, handle, 2)
    cluster.client.signal(signal, "late")
    assert handle.result() == ["late", 3, None]


@pytest.mark.parametrize("saved", [None, 7, [1], {"page": 3}, {}])
def test_each_wait_of_a_loop_suspends_and_the_checkpoint_is_preserved(cluster, saved):
    assert wait_for_task(cluster, waits_with_timeouts.submit(unique_name(), [SHORT] * 3, saved).id)["result"] == [None, 4, saved]


def test_a_single_wait_leaves_the_checkpoint_as_older_workers_expect_it(cluster):
    handle = waits_with_timeouts.submit(unique_name(), [600], 7)
    assert_waits_in_attempt(cluster, handle, 1)
    assert cluster.client.task(handle.id)["checkpoint"] == 7
    handle.cancel()


def test_wait_counts_survive_a_codec(cluster, monkeypatch):
    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(zlib.compress, zlib.decompress)
    assert wait_for_task(cluster, waits_with_timeouts.submit(unique_name(), [SHORT] * 3, 7).id)["result"] == [None, 4, 7]


def test_waits_in_skipped_loop_iterations_are_not_counted(cluster):
    assert wait_for_task(cluster, waits_in_rows.submit(unique_name()).id)["result"] == [3, 4, 5, 6]


def test_a_wait_inside_a_step_keeps_its_result(cluster):
    handle = waits_in_steps.submit(signal := unique_name())
    assert_waits_in_attempt(cluster, handle, 3)
    cluster.client.signal(signal, "late")
    assert handle.result() == [None, "late"]


def test_a_manual_retry_repeats_the_waits_that_timed_out_and_keeps_what_arrived(cluster):
    cluster.client.signal(arrived := unique_name(), "here")
    handle = waits_then_fails.submit(arrived, unique_name())
    assert wait_for_task(cluster, handle.id)["attempt"] == 5
    cluster.client.retry(handle)
    task = wait_for_task(cluster, handle.id)
    assert (task["run"], task["attempt"], task["error"]["cause"]) == (2, 4, "here")
