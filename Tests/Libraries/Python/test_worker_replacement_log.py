"""A worker that replaces its process after every task says so, once."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import re

import pytest
from test_process_worker import start_worker  # noqa: F401

pytestmark = pytest.mark.second_tier

TASKS = """
    import apus, os, subprocess

    kept = []

    def grow(megabytes):
        kept.append(b"x" * (megabytes << 20))
        return os.getpid()

    async def grow_async(megabytes):
        return grow(megabytes)

    apus.task("plain")(lambda megabytes: grow(megabytes))
    apus.task("async")(grow_async)
    apus.task("thread", runs="thread")(lambda megabytes: grow(megabytes))
    apus.task("chunk", chunk=1)(lambda rows: [grow(rows[0])])
    apus.task("spawns")(lambda _: subprocess.Popen(["sleep", "600"]).pid)
    """
KINDS = ["plain", "async", "thread", "chunk"]


def run_tasks(node, worker, tasks):
    """Runs the tasks one after another, and returns the worker's warnings."""
    for task_type, payload in tasks:
        assert node.wait_for_task(node.submit(task_type, payload))["status"] == "completed"
    return [line for line in worker.output.splitlines() if "WARNING" in line]


@pytest.mark.parametrize("kind", KINDS)
def test_a_limit_below_the_size_of_a_new_process_is_logged_once(start_worker, node, kind):
    worker = start_worker(TASKS, "--slots", "2", "--max-memory", "1M")
    (warning,) = run_tasks(node, worker, [(kind, 0)])
    assert re.search(r"--max-memory is 1M, but a new process uses [\d.]+M", warning)
    assert run_tasks(node, worker, [(other, 0) for other in KINDS]) == [warning]


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_a_limit_that_every_task_exceeds_is_logged_once(start_worker, node, kind):
    worker = start_worker(TASKS, "--slots", "1", "--max-memory", "80M")
    assert not run_tasks(node, worker, [(kind, 80), (kind, 0), (kind, 80), (kind, 80), (kind, 80)]), "only some tasks exceed it"
    (warning,) = run_tasks(node, worker, [(kind, 80)] * 2)
    assert "--max-memory is 80M" in warning


def test_a_task_that_always_leaves_processes_behind_is_logged_once(start_worker, node):
    (warning,) = run_tasks(node, start_worker(TASKS, "--slots", "1"), [("spawns", None)] * 4)
    assert "leaves child processes running" in warning


def test_max_tasks_causes_no_warning(start_worker, node):
    assert not run_tasks(node, start_worker(TASKS, "--slots", "1", "--max-tasks", "1"), [("plain", 0), ("async", 0)] * 4)
