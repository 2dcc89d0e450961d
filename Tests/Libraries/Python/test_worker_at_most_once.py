"""An at-most-once task that has started is never released. `test_worker_conformance.py` covers signals, timeouts and cancellations."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, until
from test_process_worker import start_worker  # noqa: F401

pytestmark = pytest.mark.second_tier

TASKS = """
    import apus, asyncio, logging, os, sys, time

    logging.basicConfig(format="application log: %(levelname)s %(message)s")

    def begin(count=1):
        os.write(1, b"begun\\n" * count)

    @apus.task("stops")
    def stops():
        begin()
        raise apus.Stopped("shutdown")

    @apus.task("stops-async")
    async def stops_async():
        begin()
        raise apus.Stopped("shutdown")

    @apus.task("stops-chunk", chunk=1)
    def stops_chunk(rows):
        begin()
        return [apus.Stopped("shutdown")]

    @apus.task("rests")
    def rests():
        begin()
        time.sleep(600)

    @apus.task("rests-async")
    async def rests_async():
        begin()
        await asyncio.sleep(600)

    @apus.task("rests-chunk", chunk=2, within=600)
    def rests_chunk(rows):
        begin(len(rows))
        time.sleep(600)

    @apus.task("blocks")
    async def blocks():
        begin()
        time.sleep(600)
    """
MAIN = """
    apus.work(sys.argv[1], stop_seconds=2)
    """


@pytest.fixture(params=["processes", "threads"])
def worker(request, start_worker, run):
    return start_worker(TASKS, "--slots", "1", "--stop-seconds", "8") if request.param == "processes" else run(TASKS + MAIN)


def assert_interrupted(node, worker, id, log_prefix=""):
    task = node.wait_for_task(id)
    assert (task["status"], task["error"]["type"]) == ("failed", "interrupted") and "after it had started" in task["error"]["message"], task
    message = f"({id}) failed on attempt 1 and will not be retried: interrupted"
    line = worker.wait_for_output(message)
    assert "ERROR" in line and line.startswith(log_prefix) and worker.output.count(message) == 1, worker.output


@pytest.mark.parametrize("task_type", ["stops", "stops-async", "stops-chunk"])
def test_a_function_that_raises_stopped_fails_its_task(worker, node, task_type):
    assert_interrupted(node, worker, node.submit(task_type, delivery="at_most_once"), "application log")
    assert worker.output.count("begun") == 1


def test_the_shutdown_deadline_fails_and_logs_each_task_once(worker, node):
    ids = [node.submit(task_type, delivery="at_most_once") for task_type in ("rests", "rests-async", "rests-chunk")]
    neighbor = node.submit("rests-chunk")
    until(lambda: worker.output.count("begun") == 4, "the functions start")
    worker.process.terminate()
    assert worker.wait_for_exit() == 0
    for id in ids:
        assert_interrupted(node, worker, id, "application log")
    until(lambda: node.task(neighbor)["status"] == "pending", "the other task of the chunk is released")


def test_a_cancelled_task_is_not_logged_as_a_failure(worker, node):
    id = node.submit("rests-async", delivery="at_most_once")
    worker.wait_for_output("begun")
    node.request("DELETE", f"/api/tasks/{id}")
    assert node.wait_for_task(id)["status"] == "cancelled" and "failed on attempt" not in worker.output, worker.output


def test_a_task_whose_process_is_killed_for_a_neighbor_fails(start_worker, node):
    worker = start_worker(TASKS, "--slots", "1")
    id = node.submit("rests-async", delivery="at_most_once")
    worker.wait_for_output("begun")
    node.submit("blocks", timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)
    assert_interrupted(node, worker, id)
    assert worker.output.count("begun") == 2
