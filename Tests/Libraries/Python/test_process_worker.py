"""`python -m apus worker` runs handlers in child processes, so it can stop any handler."""

import contextlib
import os
import pathlib
import signal
import sys
import textwrap
import time

import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, Program, program_environment, start_session, until

pytestmark = pytest.mark.second_tier


class Worker(Program):
    """A `python -m apus worker` process that serves `source` as the module `tasks`. `before` is a command prefix."""

    def __init__(self, directory, source, url, *arguments, before=()):
        self.directory = directory
        (directory / "tasks.py").write_text(textwrap.dedent(source))
        self.log = directory / "output"
        with open(self.log, "wb") as log:
            self.process = start_session(
                [*before, sys.executable, "-u", "-B", "-m", "apus", "worker", "tasks", *arguments, "--node", url],
                cwd=directory,
                stdout=log,
                stderr=log,
                env=program_environment(),
            )
        self.pid = self.process.pid

    def processes(self):
        """Returns the worker's process ids. Matches by working directory, because handlers may create their own process groups."""
        found = []
        for entry in pathlib.Path("/proc").iterdir():
            try:
                if entry.name.isdecimal() and (entry / "cwd").readlink() == self.directory:
                    found.append(int(entry.name))
            except OSError:
                continue
        return found

    def kill(self):
        super().kill()
        for process in self.processes():
            # The process may have exited with its parent since it was listed.
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)


@pytest.fixture
def start_worker(tmp_path_factory, node):
    """Returns a function that starts a `Worker` from the source of a module."""
    workers = []

    def start(source, *arguments, **options):
        directory = options.pop("directory", None) or tmp_path_factory.mktemp("worker")
        workers.append(Worker(directory, source, options.pop("url", node.url), *arguments, **options))
        return workers[-1]

    yield start
    node.cancel_all()
    for worker in workers:
        worker.kill()
    node.wait_for_polls_to_end({worker.pid for worker in workers})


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
        try:
            print("begun", flush=True)
            time.sleep(payload)
        finally:
            print(f"finally: {context.stopped}", flush=True)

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
        while not os.path.exists("fail"): time.sleep(0.01)
        raise OSError("the next attempt has the checkpoint")
    """


def test_functions_run_and_processes_are_reused(start_worker, node):
    worker = start_worker(TASKS, "--slots", "2")
    ids = [node.submit(name, [number, 1]) for number in range(20) for name in ("add", "add-async")]
    assert [node.wait_for_task(id)["result"] for id in ids] == [number + 1 for number in range(20) for _ in range(2)], worker.output
    assert len({node.wait_for_task(node.submit("pid"))["result"] for _ in range(10)}) <= 2


@pytest.mark.parametrize("name", ["busy", "stubborn"])
def test_a_timed_out_handler_frees_its_slot(start_worker, node, name):
    worker = start_worker(TASKS, "--slots", "1")
    task = node.submit(name, timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)
    worker.wait_for_output("begun")
    following = node.submit("add", [1, 2])
    until(lambda: node.task(following)["status"] == "completed", "the slot runs the next task")
    assert node.wait_for_task(task)["error"]["type"] == "timeout", worker.output


@pytest.mark.parametrize("how, reason", [(signal.SIGKILL, "killed by signal 9 at "), (signal.SIGSEGV, "killed by signal 11 at "), ("exit", "code 3")])
def test_a_crashed_process_is_reported_with_its_cause(start_worker, node, how, reason):
    worker = start_worker(TASKS, "--slots", "1")
    error = node.wait_for_task(node.submit("die", how, max_retries=0))["error"]
    assert reason in error["message"] and "memory" not in error["message"], (error, worker.output)
    assert node.wait_for_task(node.submit("add", [1, 2]))["result"] == 3


def test_handlers_can_use_multiprocessing_and_leftover_children_are_killed(start_worker, node):
    worker = start_worker(TASKS, "--slots", "2")
    ids = [node.submit("pool", number) for number in range(12)]
    assert [node.wait_for_task(id)["result"] for id in ids] == [[number * number, (number + 1) ** 2] for number in range(12)], worker.output
    left = node.wait_for_task(node.submit("leave"))["result"]
    until(lambda: not os.path.exists(f"/proc/{left}"), "the leftover process has exited")


def test_progress_and_checkpoints_reach_the_node(start_worker, node):
    worker = start_worker(TASKS, "--slots", "1")
    id = node.submit("far", max_retries=1, retry={"base": 0.1})
    until(lambda: (node.task(id).get("progress") or {}).get("note") == "step 100000", "the latest progress is shown")
    (worker.directory / "fail").touch()
    assert node.wait_for_task(id)["result"] == {"page": 3}, worker.output


def test_a_cancelled_task_stops_immediately(start_worker, node):
    worker = start_worker(TASKS)
    id = node.submit("rest", 600)
    worker.wait_for_output("begun")
    node.request("DELETE", f"/api/tasks/{id}")
    worker.wait_for_output("finally: cancelled", 5)


@pytest.mark.parametrize("name, seconds", [("rest", 2), ("stubborn", 3), ("busy", 1)])
def test_the_worker_exits_within_stop_seconds(start_worker, node, name, seconds):
    worker = start_worker(TASKS, "--stop-seconds", str(seconds))
    id = node.submit(name, 600, max_retries=0)
    worker.wait_for_output("begun")
    worker.process.send_signal(signal.SIGTERM)
    assert worker.wait_for_exit(seconds + 3) == 0
    until(lambda: not worker.processes(), "all processes have exited")
    until(lambda: node.task(id)["status"] == "pending", "the task is released")


def test_shutdown_lets_running_tasks_finish(start_worker, node):
    worker = start_worker(TASKS, "--stop-seconds", "60")
    id = node.submit("rest", 1)
    worker.wait_for_output("begun")
    worker.process.send_signal(signal.SIGTERM)
    assert worker.wait_for_exit(20) == 0 and node.task(id)["status"] == "completed", worker.output


@pytest.mark.parametrize("number, code", [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_a_second_signal_exits_immediately(start_worker, node, number, code):
    worker = start_worker(TASKS)
    task = node.submit("stubborn")
    worker.wait_for_output("begun")
    worker.process.send_signal(signal.SIGINT)
    worker.wait_for_output("shutting down")
    worker.process.send_signal(number)
    assert worker.wait_for_exit(2) == code, worker.output
    until(lambda: not worker.processes(), "all processes have exited")
    until(lambda: node.task(task)["status"] == "pending", "the task is released", 5)


def test_killing_the_supervisor_kills_all_child_processes(start_worker, node):
    worker = start_worker(TASKS)
    node.submit("busy")
    worker.wait_for_output("begun")
    until(lambda: len(worker.processes()) == 7, "all processes have started")
    worker.process.kill()
    until(lambda: not worker.processes(), "all processes have exited", 5)


def test_chunks_run_in_one_call(start_worker, node):
    worker = start_worker("""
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
    tasks = [node.wait_for_task(id) for id in ids]
    assert [task["status"] for task in tasks] == ["completed", "failed"] * 15, worker.output
    sizes = [task["result"] // 1000 for task in tasks[::2]]
    assert max(sizes) > 1 and all(0 < size <= 20 for size in sizes), sizes
    ids = [node.submit("insert_async", number) for number in range(10)]
    assert all(1 <= node.wait_for_task(id)["result"] <= 5 for id in ids)


def test_each_failed_attempt_is_logged_once(start_worker, node):
    worker = start_worker("""
        import time
        import apus

        @apus.task
        def go_wrong() -> None:
            raise OSError("the bank is unavailable")

        @apus.task
        async def go_wrong_async() -> None:
            raise OSError("the shop is closed")

        @apus.task
        def take_long() -> None:
            time.sleep(600)
        """)
    for task_type, timeout in (("go_wrong", 600), ("go_wrong_async", 600), ("take_long", ATTEMPT_TIMEOUT_SECONDS)):
        node.wait_for_task(node.submit(task_type, max_retries=0, timeout=timeout))
    timed_out = f"\nTimeoutError: the attempt exceeded its timeout of {ATTEMPT_TIMEOUT_SECONDS} s"
    for line in ("\nOSError: the bank is unavailable", "\nOSError: the shop is closed", timed_out):
        worker.wait_for_output(line.strip())
        until(lambda line=line: line in worker.output, "its traceback is logged")
        assert worker.output.count(line) == 1, worker.output
    assert worker.output.count("in go_wrong") == 2, worker.output


def test_an_idle_worker_stops_waking_up_and_still_supervises_later_tasks(node, start_worker):
    worker = start_worker(TASKS, "--slots", "1")
    node.wait_for_task(node.submit("add", [1]))
    first_seen = {}

    def has_slept_for_two_seconds():
        switches = pathlib.Path(f"/proc/{worker.pid}/status").read_text().split("voluntary_ctxt_switches:")[1]
        return time.monotonic() - first_seen.setdefault(switches, time.monotonic()) > 2

    until(has_slept_for_two_seconds, "the supervisor sleeps", 60)
    node.submit("stubborn", None, timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)
    until(lambda: "killing its process" in worker.log.read_text(), "the stuck handler is killed", 60)
