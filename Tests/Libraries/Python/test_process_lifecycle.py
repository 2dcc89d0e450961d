"""How `python -m apus worker` starts, supervises and replaces its child processes."""

import argparse
import contextlib
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import textwrap
import time
import urllib.error
import urllib.request

import pytest
import test_process_worker
from apus.worker import command, supervisor
from harness import ATTEMPT_TIMEOUT_SECONDS, LIBRARY, Node, free_port, until

pytestmark = pytest.mark.second_tier

start_worker = test_process_worker.start_worker


def http_get(port, path):
    """Returns the status and body of the response, or (0, "") if the connection fails."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError:
        return 0, ""


PID = """
    import os, time
    import apus

    @apus.task("pid-life")
    def pid(size=0):
        global kept
        kept = b"x" * (size or 0)
        return os.getpid()
    """


def test_a_process_is_replaced_after_max_tasks_or_max_memory(start_worker, node):
    start_worker(PID, "--slots", "1", "--max-tasks", "3", "--max-memory", "100M")
    found = [node.wait_for_task(node.submit("pid-life"))["result"] for _ in range(6)]
    assert len(set(found[:3])) == len(set(found[3:])) == 1 and found[0] != found[3], found
    assert node.wait_for_task(node.submit("pid-life", 200_000_000))["result"] != node.wait_for_task(node.submit("pid-life"))["result"]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to create a PID namespace")
def test_as_pid_1_the_worker_reaps_orphaned_processes(start_worker, node):
    """The orphans leave their handler's process group, and their parent exits without waiting for them."""
    worker = start_worker(
        """
        import os, pathlib, time
        import apus

        @apus.task("orphans")
        def orphans(count):
            child = os.fork()
            if not child:
                os.setsid()
                for _ in range(count):
                    if not os.fork(): os._exit(0)
                os._exit(0)
            os.waitpid(child, 0)
            return os.getppid()

        @apus.task("zombies")
        def zombies():
            states = [path.read_text().rpartition(")")[2].split()[0] for path in pathlib.Path("/proc").glob("[0-9]*/stat")]
            return [len(states), states.count("Z")]
        """,
        before=["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"],
    )
    assert node.wait_for_task(node.submit("orphans", 1000))["result"] == 1, worker.output
    until(lambda: node.wait_for_task(node.submit("zombies"))["result"][1] == 0, "all are reaped", 10)
    assert node.wait_for_task(node.submit("zombies"))["result"][0] < 12


def create_memory_cgroup():
    """Creates a cgroup with a memory limit of 150 MB. Returns None if this machine does not allow it."""
    for path, limit in [("/sys/fs/cgroup/memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "memory.max")]:
        group = pathlib.Path(path) / f"apus-test-{os.getpid()}"
        with contextlib.suppress(OSError):
            group.mkdir()
            try:
                (group / limit).write_text("150000000")
                return group
            except OSError:
                group.rmdir()
    return None


def test_an_out_of_memory_kill_is_reported_as_such(start_worker, node):
    group = create_memory_cgroup()
    if not group:
        pytest.skip("needs root and a writable cgroup file system")
    try:
        worker = start_worker(
            """
            import pathlib
            import apus

            @apus.task("hungry")
            def hungry(group):
                if not group: return "fine"
                (pathlib.Path(group) / "cgroup.procs").write_text("0")
                taken = []
                while True: taken.append(b"x" * 10_000_000)
            """,
            "--slots",
            "1",
        )
        error = node.wait_for_task(node.submit("hungry", str(group), max_retries=0))["error"]
        assert re.search(r"killed by signal 9 at 1\d\d MB: probably out of memory", error["message"]), (error, worker.output)
        assert node.wait_for_task(node.submit("hungry"))["result"] == "fine"
    finally:
        until(lambda: not (group / "cgroup.procs").read_text(), "the group is empty")
        group.rmdir()


def test_a_module_that_starts_a_thread_is_logged_and_imported_in_each_process(start_worker, node):
    worker = start_worker(
        """
        import os, threading, time
        import apus

        print("imported", flush=True)
        ticks = []
        def tick():
            while True:
                ticks.append(1)
                time.sleep(0.01)
        threading.Thread(target=tick, name="ticker", daemon=True).start()

        @apus.task("ticks")
        def count():
            before = len(ticks)
            while len(ticks) - before <= 2:
                time.sleep(0.01)
            return len(ticks) - before
        """,
        "--slots",
        "1",
    )
    assert node.wait_for_task(node.submit("ticks"))["result"] > 2, worker.output
    assert "importing tasks left a thread running ('ticker')" in worker.output and worker.output.count("imported") == 2


def test_lifespan_hooks_run_once_per_process_and_event_loop(start_worker, node):
    worker = start_worker(
        """
        import glob, logging, os, time
        import apus

        state = {}

        @apus.lifespan
        def connection():
            state["sync"] = os.getpid()
            yield
            os.write(1, b"closed\\n")  # A single write, because three processes exit concurrently.

        @apus.lifespan
        async def pool():
            state["async"] = os.getpid()
            yield
            os.write(1, b"closed async\\n")

        @apus.task
        def own() -> bool:
            logging.getLogger("shop").warning("hello")
            return state == {"sync": os.getpid()}

        @apus.task
        async def shared() -> bool:
            return state == {"sync": os.getpid(), "async": os.getpid()}

        @apus.task
        def meet() -> None:
            open(f"met-{os.getpid()}", "w").close()
            while len(glob.glob("met-*")) < 2:
                time.sleep(0.01)
        """,
        "--slots",
        "2",
    )
    task = node.submit("own", {})
    assert node.wait_for_task(task)["result"] is True and node.wait_for_task(node.submit("shared", {}))["result"] is True
    assert f"shop [{task}]: hello" in worker.output
    # The worker does not wait for a process that is still starting, so both slots must have run a task.
    for id in [node.submit("meet", {}) for _ in range(2)]:
        node.wait_for_task(id)
    worker.process.send_signal(signal.SIGTERM)
    assert worker.wait_for_exit(10) == 0
    assert worker.output.count("closed\n") == 3 and worker.output.count("closed async\n") == 1, worker.output


def test_a_blocked_event_loop_is_logged_and_replaced(start_worker, node):
    worker = start_worker("""
        import apus

        @apus.task("block")
        async def block():
            while True: pass

        @apus.task("quick")
        async def quick():
            return "fine"
        """)
    task = node.submit("block", timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)
    worker.wait_for_output("the handler of 'block'")
    assert node.wait_for_task(node.submit("quick"))["result"] == "fine", worker.output
    assert node.wait_for_task(task)["error"]["type"] == "timeout"


def test_reload_applies_new_code_and_ignores_broken_code(start_worker, node):
    source = "import apus, time\n@apus.task('version')\ndef version(seconds=0):\n    time.sleep(seconds or 0)\n    return {}\n"
    worker = start_worker(source.format(1), "--reload", "--slots", "2")
    slow = node.submit("version", 4)
    assert node.wait_for_task(node.submit("version"))["result"] == 1
    (worker.directory / "tasks.py").write_text("this is no Python")
    worker.wait_for_output("the new code cannot be imported")
    assert node.wait_for_task(node.submit("version"))["result"] == 1
    (worker.directory / "tasks.py").write_text(source.format(2))
    until(lambda: node.wait_for_task(node.submit("version"))["result"] == 2, "the new code runs")
    assert node.wait_for_task(slow)["result"] == 1, "the running task finished with the old code"


def test_the_health_port_serves_probes_and_metrics(start_worker, node):
    port = free_port()
    worker = start_worker(PID, "--health", f"127.0.0.1:{port}", "--slots", "3")
    until(lambda: http_get(port, "/readyz") == (200, "ok\n"), "the worker is ready")
    node.wait_for_task(node.submit("pid-life"))
    metrics = http_get(port, "/metrics")[1]
    assert 'apus_program_slots{kind="process"} 3' in metrics
    assert 'apus_program_attempts_total{task_type="pid-life",outcome="result"} 1' in metrics
    # An unreachable cluster must not fail the liveness probe, because a restart would not help.
    node.process.send_signal(signal.SIGSTOP)
    try:
        assert http_get(port, "/livez") == (200, "ok\n")
    finally:
        node.process.send_signal(signal.SIGCONT)
    worker.process.send_signal(signal.SIGTERM)
    assert worker.wait_for_exit(10) == 0


def test_the_health_file_is_touched_periodically_and_removed_at_exit(start_worker):
    worker = start_worker(PID, "--health", "alive")
    file = worker.directory / "alive"
    until(file.exists, "the health file exists")
    before = file.stat().st_mtime_ns
    until(lambda: file.stat().st_mtime_ns > before, "the health file is touched again", 5)
    worker.process.send_signal(signal.SIGTERM)
    assert worker.wait_for_exit(10) == 0 and not file.exists()


@pytest.mark.parametrize(
    "source, message",
    [
        ("import nowhere", "No module named 'nowhere'"),
        ("raise ValueError('a fault of the module')", "a fault of the module"),
        ("import sys; sys.exit(3)", "SystemExit: 3"),
        ("import os; os._exit(3)", "could not be imported: its process exited with code 3"),
        ("import apus", "no function has the decorator @apus.task"),
    ],
)
def test_an_import_failure_exits_with_code_78(start_worker, source, message):
    worker = start_worker(source)
    assert worker.wait_for_exit(10) == 78 and message in worker.output, worker.output
    assert not worker.processes()


def test_an_invalid_option_exits_with_code_2(start_worker):
    worker = start_worker(PID, "--slots", "many")
    assert worker.wait_for_exit(10) == 2 and "--slots: must be between 1 and 1000, got 'many'" in worker.output


@pytest.mark.parametrize(("names", "queues"), [(["a,b"], ["a", "b"]), (["a", "b, c"], ["a", "b", "c"]), ([","], None)])
def test_queues_are_separated_by_commas_or_spaces(monkeypatch, names, queues):
    monkeypatch.setattr(supervisor, "run", lambda settings: settings.queues)
    command.add(parser := argparse.ArgumentParser())
    assert command.run(parser.parse_args(["tasks", "--node", "http://127.0.0.1:1", "--queues", *names])) == (queues or 2)


def test_modules_can_be_selected_by_pattern_or_file_path(start_worker, node):
    worker = start_worker("import apus\n@apus.task('of-tasks')\ndef of_tasks(): return __name__\n")
    assert node.wait_for_task(node.submit("of-tasks"))["result"] == "tasks"
    worker.kill()
    for name in ("mail", "old/photos"):
        (worker.directory / "shop" / name).mkdir(parents=True)
        (worker.directory / "shop" / name / "tasks.py").write_text(f"import apus\n@apus.task('{name}')\ndef run(): return __name__\n")
    another = start_worker(PID, "shop.*", "shop/mail/tasks.py", directory=worker.directory)
    assert node.wait_for_task(node.submit("mail"))["result"] == "shop.mail.tasks", another.output
    assert node.wait_for_task(node.submit("old/photos"))["result"] == "shop.old.photos.tasks"


def test_the_worker_exits_on_time_when_the_node_is_unresponsive(start_worker, node):
    worker = start_worker(
        """
        import apus, time

        @apus.task("deaf")
        def deaf():
            print("begun", flush=True)
            time.sleep(600)
        """,
        "--stop-seconds",
        "1",
    )
    node.submit("deaf")
    worker.wait_for_output("begun")
    node.process.send_signal(signal.SIGSTOP)
    try:
        worker.process.send_signal(signal.SIGTERM)
        assert worker.wait_for_exit(4) == 0, worker.output
    finally:
        node.process.send_signal(signal.SIGCONT)


def test_the_worker_exits_on_time_when_the_node_is_down(start_worker, tmp_path):
    """The worker has an outcome to report, and every connection attempt fails immediately."""
    node = Node(tmp_path)
    try:
        worker = start_worker(
            """
            import apus, os, time

            @apus.task("lonely")
            def lonely():
                print("begun", flush=True)
                while not os.path.exists("node-is-down"):
                    time.sleep(0.01)
            """,
            "--stop-seconds",
            "3",
            url=node.url,
        )
        node.submit("lonely")
        worker.wait_for_output("begun")
    finally:
        node.process.kill()
        node.process.wait()
    (worker.directory / "node-is-down").touch()
    worker.wait_for_output("cannot report task results")
    worker.process.send_signal(signal.SIGTERM)
    assert worker.wait_for_exit(6) == 0, worker.output


def test_the_last_checkpoint_of_a_killed_process_is_reported(start_worker, node):
    start_worker("""
        import apus, os, signal

        @apus.task
        def last(count: int) -> int:
            apus.current._lease.keep({"left": count}) if not apus.current.checkpoint else None
            if not apus.current.checkpoint: os.kill(os.getpid(), signal.SIGKILL)
            return apus.current.checkpoint["left"]
        """)
    assert node.wait_for_task(node.submit("last", {"count": 5}, retry={"base": 0.1}))["result"] == 5


def test_simultaneous_process_crashes_delay_no_task(start_worker, node):
    """Each process has progress to report, and some crash while the supervisor is still waiting for quick outcomes."""
    worker = start_worker(
        """
        import apus, os

        @apus.task
        def sudden() -> int:
            if apus.current.attempt < 6:
                apus.current.progress(0.5)
                os._exit(3)
            return 1
        """,
        "--slots",
        "8",
    )
    first = node.submit("sudden", {}, max_retries=0)
    batch = node.request("POST", "/api/tasks/batch", [{"task_type": "sudden", "payload": {}, "max_retries": 9, "retry": {"base": 0.01}}] * 16)
    assert [node.wait_for_task(accepted["id"], within=20)["result"] for accepted in batch["results"]] == [1] * 16, worker.output
    assert node.wait_for_task(first)["error"]["type"] == "exited"


def test_check_lists_the_task_definitions_without_running_them(tmp_path):
    (tmp_path / "tasks.py").write_text(
        textwrap.dedent("""
        import apus

        @apus.task(timeout=60, schedule=apus.cron("0 6 * * 1-5", "Europe/Zurich"))
        async def report(): raise ValueError("it has run")
        """)
    )
    environment = os.environ | {"PYTHONPATH": str(LIBRARY), "APUS_URL": ""}

    def check(module):
        return subprocess.run(
            [sys.executable, "-m", "apus", "check", module], check=False, cwd=tmp_path, env=environment, capture_output=True, text=True
        )

    shown = check("tasks")
    assert shown.returncode == 0 and re.search(r"report +loop +timeout=60 +0 6 \* \* 1-5 Europe/Zurich", shown.stdout), shown
    shown = check("nowhere")
    assert shown.returncode == 78 and "module 'nowhere' not found" in shown.stderr, shown


def test_the_worker_backs_off_while_the_cluster_is_unreachable(start_worker):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        start_worker(PID, url=f"http://127.0.0.1:{listener.getsockname()[1]}")
        started_at = time.monotonic()
        for _ in range(8):
            listener.accept()[0].close()
    # Seven backoff delays, each double the previous one. Jitter shortens a delay by at most half.
    assert time.monotonic() - started_at > 1.5


def test_reload_sees_modules_that_are_imported_later_or_failed_to_import(start_worker, node, tmp_path):
    (tmp_path / "prices.py").write_text("PRICE = 1")
    source = "import apus\n@apus.task('price')\ndef price():\n    import prices\n    return prices.PRICE\n"
    worker = start_worker(source, "--reload", "--slots", "1", directory=tmp_path)
    assert node.wait_for_task(node.submit("price"))["result"] == 1
    (tmp_path / "prices.py").write_text("PRICE = 2")
    until(lambda: node.wait_for_task(node.submit("price"))["result"] == 2, "the changed module is used")
    (tmp_path / "taxes.py").write_text("this is no Python")
    (tmp_path / "tasks.py").write_text("import taxes\n" + source.replace("prices.PRICE", "taxes.TAX"))
    worker.wait_for_output("the new code cannot be imported")
    (tmp_path / "taxes.py").write_text("TAX = 3")
    until(lambda: node.wait_for_task(node.submit("price"))["result"] == 3, "the fixed module is used")
