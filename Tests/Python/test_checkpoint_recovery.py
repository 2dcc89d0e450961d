"""A long task is finished, however often its worker dies."""

import os

import pytest
from conftest import until

#: A task that gets nowhere is given up after five.
DEATHS = 20 if os.environ.get("APUS_THOROUGH") else 6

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


def test_a_task_whose_worker_dies_again_and_again_gets_on(run, node):
    worker = run(LONG)
    task = node.submit("long", DEATHS, max_retries=0)

    def is_over():
        nonlocal worker
        if worker.process.poll() is not None:
            worker = run(LONG)
        return node.task(task)["status"] in ("completed", "failed")

    until(is_over, "the task has ended", 30 * DEATHS)
    ended = node.task(task)
    assert (ended["status"], ended["result"], ended["interruptions"]) == ("completed", DEATHS, DEATHS), ended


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


@pytest.mark.skipif(not os.environ.get("APUS_THOROUGH"), reason="each death takes the 5 s of a lease")
def test_a_loop_whose_worker_is_killed_again_and_again_counts_each_row_once(run, node, tmp_path):
    worker = run(ROWS, beside=True)
    task, saved = node.submit("rows", f"{tmp_path}/end", max_retries=0), 0

    def further():
        row = (node.task(task)["checkpoint"] or {"resume": [0, 0]})["resume"][1]
        return row > saved and row

    for _ in range(DEATHS):
        until(further, "the loop is further")
        worker.kill()
        until(lambda: node.task(task)["status"] != "processing", "the node has missed the worker")
        saved = further()
        worker = run(ROWS, beside=True)
    (tmp_path / "end").touch()
    ended = node.ended(task)
    row, total = ended["result"]
    assert row >= saved and total == sum(range(row)) and ended["interruptions"] == DEATHS, ended
