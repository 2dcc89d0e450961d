"""A timeout reaches the application's log handlers once, also if they are slow or the function never returns."""

import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, until
from test_process_worker import start_worker  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

TASKS = """
    import asyncio, logging, os, sys, time
    import apus

    class Mail(logging.Handler):
        def handle(self, record):
            if hasattr(record, "apus_error_type"):
                print("sending", record.apus_task)
                time.sleep(DELAY)
                print("sent", record.apus_task)

    logging.basicConfig()
    apus.log.addHandler(Mail())
    apus.task("plain")(lambda seconds: time.sleep(seconds))
    apus.task("thread", runs="thread")(lambda seconds: time.sleep(seconds))

    @apus.task("coroutine")
    async def coroutine(seconds):
        await asyncio.sleep(seconds)

    if __name__ == "__main__":
        apus.work(sys.argv[1], stop_seconds=1)
    """


def submit_hanging(node, task_type):
    return node.submit(task_type, 600, timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)


def assert_reported_once(worker, *task_ids):
    """Stops the worker first, so that a late duplicate is counted."""
    worker.process.terminate()
    worker.wait_for_exit()
    for task_id in task_ids:
        assert worker.output.count(f"sending {task_id}") == worker.output.count(f"({task_id}) failed on attempt") == 1, worker.output


def test_a_hung_thread_is_not_reported_again_when_its_process_is_killed(start_worker, node):  # noqa: F811
    worker = start_worker(TASKS.replace("DELAY", "0"), "--slots", "1")
    task_id = submit_hanging(node, "thread")
    worker.wait_for_output("killing its process")
    assert_reported_once(worker, task_id)


def test_a_hung_thread_is_not_reported_again_when_the_worker_stops(run, node):
    worker = run(TASKS.replace("DELAY", "0"))
    task_id = submit_hanging(node, "thread")
    worker.wait_for_output(f"sent {task_id}")
    assert_reported_once(worker, task_id)


def test_a_slow_log_handler_is_not_taken_for_a_hung_function(start_worker, node):  # noqa: F811
    worker = start_worker(TASKS.replace("DELAY", "7"), "--slots", "1")
    task_ids = [submit_hanging(node, task_type) for task_type in ("plain", "coroutine")]
    for task_id in task_ids:
        worker.wait_for_output(f"sent {task_id}")
    assert_reported_once(worker, *task_ids)
    assert "killing" not in worker.output


def test_a_hung_log_handler_is_killed_and_the_report_is_repeated(start_worker, node):  # noqa: F811
    worker = start_worker(TASKS.replace("DELAY", "600"), "--slots", "1", "--stop-seconds", "1")
    task_id = submit_hanging(node, "plain")
    until(lambda: worker.output.count(f"sending {task_id}") == 2, lambda: f"another process reports it:\n{worker.output}")
    assert "killing its process" in worker.output
