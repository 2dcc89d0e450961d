"""A task that saves checkpoints finishes however often its worker dies."""

import os

import pytest
from harness import until
from test_process_worker import start_worker  # noqa: F401

pytestmark = pytest.mark.second_tier

#: A task that makes no progress fails after five interruptions, so use more than five.
CRASH_COUNT = 20 if os.environ.get("APUS_THOROUGH") else 6

LONG = """
    import os, signal, sys
    import apus

    @apus.task("long")
    def long(deaths, context):
        done = context.checkpoint or 0
        if done == deaths:
            return done
        context.save(done + 1)
        os.kill(os.getpid(), signal.SIGKILL)

    apus.work(sys.argv[1], lease_seconds=5)
    """


def test_a_task_that_saves_progress_survives_repeated_worker_crashes(run, node):
    worker = run(LONG)
    task = node.submit("long", CRASH_COUNT, max_retries=0)

    def is_finished():
        nonlocal worker
        if worker.process.poll() is not None:
            worker = run(LONG)
        return node.task(task)["status"] in ("completed", "failed")

    until(is_finished, "the task has ended", 30 * CRASH_COUNT)
    ended = node.task(task)
    assert (ended["status"], ended["result"], ended["interruptions"]) == ("completed", CRASH_COUNT, CRASH_COUNT), ended


ROWS = """
    import os, sys, time
    import apus

    @apus.task("rows")
    def rows(end):
        sums = {"sum": 0}
        for row in apus.resume(range(1_000_000), sums):
            if os.path.exists(end):
                return [row, sums["sum"]]
            sums["sum"] += row
            time.sleep(0.005)

    apus.work(sys.argv[1], lease_seconds=5)
    """


# Each crash waits 5 s for the lease to expire.
@pytest.mark.thorough
def test_a_resumed_loop_counts_each_row_once_across_worker_kills(run, node, tmp_path):
    worker = run(ROWS)
    task, saved = node.submit("rows", f"{tmp_path}/end", max_retries=0), 0

    def advanced_row():
        row = (node.task(task)["checkpoint"] or {"resume": [0, 0]})["resume"][1]
        return row > saved and row

    for _ in range(CRASH_COUNT):
        until(advanced_row, "the loop has advanced")
        worker.kill()
        until(lambda: node.task(task)["status"] != "processing", "the node has detected the lost worker")
        saved = advanced_row()
        worker = run(ROWS)
    (tmp_path / "end").touch()
    ended = node.wait_for_task(task)
    row, total = ended["result"]
    assert row >= saved and total == sum(range(row)) and ended["interruptions"] == CRASH_COUNT, ended


def test_a_progress_update_does_not_resend_an_earlier_checkpoint(node, start_worker, tmp_path):  # noqa: F811
    """A loop's checkpoints are sent in the background with the progress, and those of `save` at once."""
    source = """
        import os, time
        import apus

        @apus.task("two_routes")
        def two_routes(end, context):
            context._lease.keep("earlier")
            context.save("later")
            context.progress(0.5)
            while not os.path.exists(end):
                time.sleep(0.02)
        """
    start_worker(source, "--slots", "1")
    task = node.submit("two_routes", f"{tmp_path}/end")
    until(lambda: node.task(task)["progress"], "the progress has arrived")
    assert node.task(task)["checkpoint"] == "later"
    (tmp_path / "end").touch()
