"""`python -m apus worker`: handlers run in processes that can be ended, whatever they do."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import textwrap
import time

import pytest
from conftest import LIBRARY, Program, until


class Worker(Program):
    """The program of a user who has a module `tasks`, and the library with its folder."""

    def __init__(self, folder, source, url, *arguments, before=()):
        self.folder = folder
        shutil.copy(LIBRARY, folder / "apus.py")
        shutil.copytree(LIBRARY.parent / "apus", folder / "apus", ignore=shutil.ignore_patterns("__pycache__"), dirs_exist_ok=True)
        (folder / "tasks.py").write_text(textwrap.dedent(source))
        self.log = folder / "output"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [*before, sys.executable, "-u", "-B", "-m", "apus", "worker", "tasks", *arguments, "--node", url],
                cwd=folder, stdout=log, stderr=log, start_new_session=True)
        self.pid = self.process.pid

    def processes(self):
        """All that belong to it, though handlers may have given them groups of their own: their folder is that of the program."""
        found = []
        for entry in pathlib.Path("/proc").iterdir():
            try:
                if entry.name.isdecimal() and (entry / "cwd").readlink() == self.folder:
                    found.append(int(entry.name))
            except OSError:
                continue
        return found

    def kill(self):
        super().kill()
        for process in self.processes():
            # It may have exited with its parent since it was listed.
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)


@pytest.fixture
def serve(tmp_path_factory, node):
    """Starts workers with the functions of a module."""
    workers = []

    def start(source, *arguments, **options):
        folder = options.pop("folder", None) or tmp_path_factory.mktemp("worker")
        workers.append(Worker(folder, source, options.pop("url", node.url), *arguments, **options))
        return workers[-1]

    yield start
    node.cancel_all()
    for worker in workers:
        worker.kill()


TASKS = """
    import asyncio, multiprocessing, os, signal, subprocess, sys, time
    import apus

    @apus.task("add")
    def add(numbers):
        return sum(numbers)

    @apus.task("add-async")
    async def add_async(numbers):
        await asyncio.sleep(0.01)
        return sum(numbers)

    @apus.task("busy")
    def busy():
        print("begun", flush=True)
        while True: pass

    @apus.task("stubborn")
    def stubborn():
        print("begun", flush=True)
        while True:
            try: time.sleep(600)
            except apus.Stopped: print("stopped, and it does not care", flush=True)

    @apus.task("rest")
    def rest(payload, context):
        print("begun", flush=True)
        try: time.sleep(payload)
        finally: print(f"finally: {context.stopped}", flush=True)

    @apus.task("die")
    def die(how):
        if how == "exit": os._exit(3)
        os.kill(os.getpid(), how)

    @apus.task("pid")
    def pid():
        return os.getpid()

    def square(number):
        return number * number

    @apus.task("pool")
    def pool(number):
        with multiprocessing.get_context("fork").Pool(2) as pool:
            return pool.map(square, [number, number + 1])

    @apus.task("leave")
    def leave():
        return subprocess.Popen(["sleep", "600"]).pid

    @apus.task("far")
    def far(payload, context):
        if context.checkpoint: return context.checkpoint
        context.save({"page": 3})
        for step in range(100_001): context.progress(step / 200_000, f"step {step}")
        time.sleep(600)
    """


def test_functions_run_and_processes_are_used_again(serve, node):
    worker = serve(TASKS, "--slots", "2")
    ids = [node.submit(name, [number, 1]) for number in range(20) for name in ("add", "add-async")]
    assert [node.ended(id)["result"] for id in ids] == [number + 1 for number in range(20) for _ in range(2)], worker.output
    assert len({node.ended(node.submit("pid"))["result"] for _ in range(10)}) <= 2


@pytest.mark.parametrize("name", ["busy", "stubborn"])
def test_a_slot_is_free_after_7_seconds_whatever_runs_in_it(serve, node, name):
    worker = serve(TASKS, "--slots", "1")
    task = node.submit(name, timeout=1, max_retries=0)
    worker.says("begun")
    begin = time.monotonic()
    assert node.ended(node.submit("add", [1, 2]))["result"] == 3, worker.output
    took = time.monotonic() - begin
    assert took < 7 and node.ended(task)["error"]["type"] == "timeout", (took, worker.output)


@pytest.mark.parametrize("how, reason", [(signal.SIGKILL, "killed by signal 9 at "), (signal.SIGSEGV, "killed by signal 11 at "), ("exit", "code 3")])
def test_a_process_that_dies_is_told_at_once(serve, node, how, reason):
    worker = serve(TASKS, "--slots", "1")
    begin = time.monotonic()
    error = node.ended(node.submit("die", how, max_retries=0))["error"]
    assert reason in error["message"] and "memory" not in error["message"] and time.monotonic() - begin < 4, (error, worker.output)
    assert node.ended(node.submit("add", [1, 2]))["result"] == 3


def test_handlers_may_use_multiprocessing_and_what_they_leave_ends(serve, node):
    worker = serve(TASKS, "--slots", "2")
    ids = [node.submit("pool", number) for number in range(12)]
    assert [node.ended(id)["result"] for id in ids] == [[number * number, (number + 1) ** 2] for number in range(12)], worker.output
    left = node.ended(node.submit("leave"))["result"]
    until(lambda: not os.path.exists(f"/proc/{left}"), "it has ended")


def test_progress_and_checkpoints(serve, node):
    worker = serve(TASKS, "--slots", "1")
    id = node.submit("far", timeout=5, max_retries=1, retry={"base": 0.1})
    until(lambda: (node.task(id).get("progress") or {}).get("note") == "step 100000", "its last word is shown")
    assert node.ended(id)["result"] == {"page": 3}, worker.output


def test_a_cancelled_task_stops_at_once(serve, node):
    worker = serve(TASKS)
    id = node.submit("rest", 600)
    worker.says("begun")
    node.ask("DELETE", f"/api/tasks/{id}")
    worker.says("finally: cancelled", 5)


@pytest.mark.parametrize("name, seconds", [("rest", 2), ("stubborn", 3), ("busy", 1)])
def test_it_ends_when_it_said_so(serve, node, name, seconds):
    worker = serve(TASKS, "--stop-seconds", str(seconds))
    id = node.submit(name, 600, max_retries=0)
    worker.says("begun")
    begin = time.monotonic()
    worker.process.send_signal(signal.SIGTERM)
    assert worker.code(seconds + 5) == 0
    took = time.monotonic() - begin
    assert took < seconds + 1, worker.output
    assert not worker.processes()
    until(lambda: node.task(id)["status"] == "pending", "it was given back")


def test_what_runs_may_end_first(serve, node):
    worker = serve(TASKS, "--stop-seconds", "60")
    id = node.submit("rest", 1)
    worker.says("begun")
    begin = time.monotonic()
    worker.process.send_signal(signal.SIGTERM)
    assert worker.code(20) == 0 and node.task(id)["status"] == "completed" and time.monotonic() - begin < 3, worker.output


@pytest.mark.parametrize("number, code", [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_a_second_signal_ends_at_once(serve, node, number, code):
    worker = serve(TASKS)
    task = node.submit("stubborn")
    worker.says("begun")
    worker.process.send_signal(signal.SIGINT)
    worker.says("shutting down")
    worker.process.send_signal(number)
    assert worker.code(2) == code, worker.output
    until(lambda: not worker.processes(), "nothing is left", 2)
    until(lambda: node.task(task)["status"] == "pending", "it was given back", 5)


def test_nothing_is_left_when_the_first_process_is_killed(serve, node):
    worker = serve(TASKS)
    node.submit("busy")
    worker.says("begun")
    until(lambda: len(worker.processes()) == 7, "all are there")
    worker.process.kill()
    until(lambda: not worker.processes(), "nothing is left", 5)


def test_chunks_run_in_one_call(serve, node):
    worker = serve("""
        import apus, asyncio

        @apus.task(chunk=20, within=0.5)
        def insert(rows: list[int]) -> list[int | apus.Failure]:
            return [apus.Failure("odd", retryable=False) if row % 2 else row + 1000 * len(rows) for row in rows]

        @apus.task(chunk=5, within=0.2)
        async def insert_async(rows: list[int]) -> list[int]:
            await asyncio.sleep(0.01)
            return [len(rows)] * len(rows)
        """)
    ids = [node.submit("insert", number) for number in range(30)]
    tasks = [node.ended(id) for id in ids]
    assert [task["status"] for task in tasks] == ["completed", "failed"] * 15, worker.output
    sizes = [task["result"] // 1000 for task in tasks[::2]]
    assert max(sizes) > 1 and all(0 < size <= 20 for size in sizes), sizes
    ids = [node.submit("insert_async", number) for number in range(10)]
    assert all(1 <= node.ended(id)["result"] <= 5 for id in ids)


def test_each_failed_attempt_is_told_once(serve, node):
    worker = serve("""
        import time
        import apus

        @apus.task
        def go_wrong() -> None:
            raise OSError("the bank is away")

        @apus.task
        async def go_wrong_async() -> None:
            raise OSError("the shop is closed")

        @apus.task
        def take_long() -> None:
            time.sleep(600)
        """)
    for task_type in ("go_wrong", "go_wrong_async", "take_long"):
        node.ended(node.submit(task_type, max_retries=0, timeout=1))
    for told in ("\nOSError: the bank is away", "\nOSError: the shop is closed", "\nTimeoutError: the attempt exceeded its timeout of 1 s"):
        worker.says(told.strip())
        until(lambda told=told: told in worker.output, "its traceback is logged")
        assert worker.output.count(told) == 1, worker.output
    assert worker.output.count("in go_wrong") == 2, worker.output
