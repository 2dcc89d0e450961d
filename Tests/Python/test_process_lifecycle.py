"""The processes of `python -m apus worker`: how they begin, are replaced, and are looked after."""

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
from conftest import LIBRARY, Node, free_port, until

serve = test_process_worker.serve


def ask(port, path):
    """Status and text."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as answer:
            return answer.status, answer.read().decode()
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


def test_a_process_is_replaced_after_so_many_tasks_or_when_it_is_large(serve, node):
    serve(PID, "--slots", "1", "--max-tasks", "3", "--max-memory", "100M")
    found = [node.ended(node.submit("pid-life"))["result"] for _ in range(6)]
    assert len(set(found[:3])) == len(set(found[3:])) == 1 and found[0] != found[3], found
    assert node.ended(node.submit("pid-life", 200_000_000))["result"] != node.ended(node.submit("pid-life"))["result"]


@pytest.mark.skipif(os.geteuid() != 0, reason="a process number space of its own takes root")
def test_as_process_1_it_reaps_what_handlers_leave(serve, node):
    """Each orphan has left the group of its handler, and nobody waits for it."""
    worker = serve("""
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
        """, before=["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"])
    assert node.ended(node.submit("orphans", 1000))["result"] == 1, worker.output
    until(lambda: node.ended(node.submit("zombies"))["result"][1] == 0, "all are reaped", 10)
    assert node.ended(node.submit("zombies"))["result"][0] < 12


def memory_group():
    """A control group of this machine with 150 MB; None: there cannot be one."""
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


def test_a_handler_without_memory_is_told_so(serve, node):
    group = memory_group()
    if not group:
        pytest.skip("no control group can be made here")
    try:
        worker = serve("""
            import pathlib
            import apus

            @apus.task("hungry")
            def hungry(group):
                if not group: return "fine"
                (pathlib.Path(group) / "cgroup.procs").write_text("0")
                taken = []
                while True: taken.append(b"x" * 10_000_000)
            """, "--slots", "1")
        error = node.ended(node.submit("hungry", str(group), max_retries=0))["error"]
        assert re.search(r"killed by signal 9 at 1\d\d MB: probably out of memory", error["message"]), (error, worker.output)
        assert node.ended(node.submit("hungry"))["result"] == "fine"
    finally:
        until(lambda: not (group / "cgroup.procs").read_text(), "the group is empty")
        group.rmdir()


def test_modules_that_leave_threads_are_named_and_each_process_imports_for_itself(serve, node):
    worker = serve("""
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
            time.sleep(0.2)
            return len(ticks) - before
        """, "--slots", "1")
    assert node.ended(node.submit("ticks"))["result"] > 2, worker.output
    assert "importing tasks left a thread running ('ticker')" in worker.output and worker.output.count("imported") == 2


def test_what_is_around_processes_and_loops(serve, node):
    worker = serve("""
        import logging, os
        import apus

        state = {}

        @apus.lifespan
        def connection():
            state["sync"] = os.getpid()
            yield
            os.write(1, b"closed\\n")  # In one piece: three processes end together.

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
        """, "--slots", "2")
    task = node.submit("own", {})
    assert node.ended(task)["result"] is True and node.ended(node.submit("shared", {}))["result"] is True
    assert f"shop [{task}]: hello" in worker.output
    worker.process.send_signal(signal.SIGTERM)
    assert worker.code(10) == 0
    assert worker.output.count("closed\n") == 3 and worker.output.count("closed async\n") == 1, worker.output


def test_a_blocked_loop_is_named_and_replaced(serve, node):
    worker = serve("""
        import apus

        @apus.task("block")
        async def block():
            while True: pass

        @apus.task("quick")
        async def quick():
            return "fine"
        """)
    task = node.submit("block", timeout=1, max_retries=0)
    worker.says("the handler of 'block'")
    begin = time.monotonic()
    assert node.ended(node.submit("quick"))["result"] == "fine" and time.monotonic() - begin < 8, worker.output
    assert node.ended(task)["error"]["type"] == "timeout"


def test_new_code_is_loaded_and_broken_code_is_not(serve, node):
    source = "import apus, time\n@apus.task('version')\ndef version(seconds=0):\n    time.sleep(seconds or 0)\n    return {}\n"
    worker = serve(source.format(1), "--reload", "--slots", "2")
    slow = node.submit("version", 4)
    assert node.ended(node.submit("version"))["result"] == 1
    (worker.folder / "tasks.py").write_text("this is no Python")
    worker.says("the new code cannot be imported")
    assert node.ended(node.submit("version"))["result"] == 1
    (worker.folder / "tasks.py").write_text(source.format(2))
    until(lambda: node.ended(node.submit("version"))["result"] == 2, "the new code runs")
    assert node.ended(slow)["result"] == 1, "what ran has ended with the old code"


def test_probes(serve, node):
    port = free_port()
    worker = serve(PID, "--health", f"127.0.0.1:{port}", "--slots", "3")
    until(lambda: ask(port, "/readyz") == (200, "ok\n"), "it is ready")
    node.ended(node.submit("pid-life"))
    figures = ask(port, "/metrics")[1]
    assert 'apus_program_slots{kind="process"} 3' in figures
    assert 'apus_program_attempts_total{task_type="pid-life",outcome="result"} 1' in figures
    # A cluster that is away is no reason to start it again.
    node.process.send_signal(signal.SIGSTOP)
    try:
        assert ask(port, "/livez") == (200, "ok\n")
    finally:
        node.process.send_signal(signal.SIGCONT)
    worker.process.send_signal(signal.SIGTERM)
    assert worker.code(10) == 0


def test_a_file_is_touched(serve):
    worker = serve(PID, "--health", "alive")
    file = worker.folder / "alive"
    until(file.exists, "it is there")
    before = file.stat().st_mtime_ns
    until(lambda: file.stat().st_mtime_ns > before, "it is touched again", 5)
    worker.process.send_signal(signal.SIGTERM)
    assert worker.code(10) == 0 and not file.exists()


@pytest.mark.parametrize("source, said", [
    ("import nowhere", "No module named 'nowhere'"),
    ("raise ValueError('a fault of the module')", "a fault of the module"),
    ("import sys; sys.exit(3)", "SystemExit: 3"),
    ("import os; os._exit(3)", "could not be imported: its process exited with code 3"),
    ("import apus", "no function has the decorator @apus.task"),
])
def test_code_that_cannot_be_imported(serve, source, said):
    worker = serve(source)
    assert worker.code(10) == 78 and said in worker.output, worker.output
    assert not worker.processes()


def test_wrong_usage(serve):
    worker = serve(PID, "--slots", "many")
    assert worker.code(10) == 2 and "--slots: must be between 1 and 1000, got 'many'" in worker.output


def test_modules_by_pattern_and_by_file(serve, node):
    worker = serve("import apus\n@apus.task('of-tasks')\ndef of_tasks(): return __name__\n")
    assert node.ended(node.submit("of-tasks"))["result"] == "tasks"
    worker.kill()
    for name in ("mail", "old/photos"):
        (worker.folder / "shop" / name).mkdir(parents=True)
        (worker.folder / "shop" / name / "tasks.py").write_text(
            f"import apus\n@apus.task('{name}')\ndef run(): return __name__\n")
    another = serve(PID, "shop.*", "shop/mail/tasks.py", folder=worker.folder)
    assert node.ended(node.submit("mail"))["result"] == "shop.mail.tasks", another.output
    assert node.ended(node.submit("old/photos"))["result"] == "shop.old.photos.tasks"


def test_it_ends_in_time_though_no_node_answers(serve, node):
    worker = serve("""
        import apus, time

        @apus.task("deaf")
        def deaf():
            print("begun", flush=True)
            time.sleep(600)
        """, "--stop-seconds", "1")
    node.submit("deaf")
    worker.says("begun")
    node.process.send_signal(signal.SIGSTOP)
    try:
        begin = time.monotonic()
        worker.process.send_signal(signal.SIGTERM)
        assert worker.code(10) == 0 and time.monotonic() - begin < 2, worker.output
    finally:
        node.process.send_signal(signal.SIGCONT)


def test_it_ends_in_time_though_the_nodes_are_gone(serve, tmp_path):
    """There is something to tell, and each connection is refused at once."""
    gone = Node(tmp_path)
    try:
        worker = serve("""
            import apus, time

            @apus.task("lonely")
            def lonely():
                print("begun", flush=True)
                time.sleep(1)
            """, "--stop-seconds", "3", url=gone.url)
        gone.submit("lonely")
        worker.says("begun")
    finally:
        gone.process.kill()
        gone.process.wait()
    worker.says("cannot report task results")
    begin = time.monotonic()
    worker.process.send_signal(signal.SIGTERM)
    assert worker.code(10) == 0 and time.monotonic() - begin < 4.5, worker.output


def test_what_a_killed_process_has_said_last_is_told(serve, node):
    serve("""
        import apus, os, signal

        @apus.task
        def last(count: int) -> int:
            apus.current._lease.keep({"left": count}) if not apus.current.checkpoint else None
            if not apus.current.checkpoint: os.kill(os.getpid(), signal.SIGKILL)
            return apus.current.checkpoint["left"]
        """)
    assert node.ended(node.submit("last", {"count": 5}, retry={"base": 0.1}))["result"] == 5


def test_processes_that_die_together_and_at_once_hold_up_no_task(serve, node):
    """Each has something to tell, and some die while the keeper still waits for quick outcomes."""
    worker = serve("""
        import apus, os

        @apus.task
        def sudden() -> int:
            if apus.current.attempt < 6:
                apus.current.progress(0.5)
                os._exit(3)
            return 1
        """, "--slots", "8")
    first = node.submit("sudden", {}, max_retries=0)
    batch = node.ask("POST", "/api/tasks/batch", [{"task_type": "sudden", "payload": {}, "max_retries": 9, "retry": {"base": 0.01}}] * 16)
    assert [node.ended(told["id"], within=20)["result"] for told in batch["results"]] == [1] * 16, worker.output
    assert node.ended(first)["error"]["type"] == "exited"


def test_check_shows_what_the_code_says(tmp_path):
    (tmp_path / "tasks.py").write_text(textwrap.dedent("""
        import apus

        @apus.task(timeout=60, schedule=apus.cron("0 6 * * 1-5", "Europe/Zurich"))
        async def report(): raise ValueError("it has run")
        """))
    environment = os.environ | {"PYTHONPATH": str(LIBRARY.parent), "APUS_URL": ""}

    def check(module):
        return subprocess.run(
            [sys.executable, "-m", "apus", "check", module], check=False, cwd=tmp_path, env=environment, capture_output=True, text=True)

    shown = check("tasks")
    assert shown.returncode == 0 and re.search(r"report +loop +timeout=60 +0 6 \* \* 1-5 Europe/Zurich", shown.stdout), shown
    shown = check("nowhere")
    assert shown.returncode == 78 and "module 'nowhere' not found" in shown.stderr, shown


def test_a_cluster_that_is_away_is_asked_less_and_less(serve):
    with socket.create_server(("127.0.0.1", 0)) as away:
        away.settimeout(30)
        serve(PID, url=f"http://127.0.0.1:{away.getsockname()[1]}")
        begin = time.monotonic()
        for _ in range(8):
            away.accept()[0].close()
    # Seven pauses, each twice as long as the one before, and half of that at least.
    assert time.monotonic() - begin > 1.5


def test_reload_sees_modules_that_are_imported_later_or_failed_to_import(serve, node, tmp_path):
    (tmp_path / "prices.py").write_text("PRICE = 1")
    source = "import apus\n@apus.task('price')\ndef price():\n    import prices\n    return prices.PRICE\n"
    worker = serve(source, "--reload", "--slots", "1", folder=tmp_path)
    assert node.ended(node.submit("price"))["result"] == 1
    (tmp_path / "prices.py").write_text("PRICE = 2")
    until(lambda: node.ended(node.submit("price"))["result"] == 2, "the changed module is used")
    (tmp_path / "taxes.py").write_text("this is no Python")
    (tmp_path / "tasks.py").write_text("import taxes\n" + source.replace("prices.PRICE", "taxes.TAX"))
    worker.says("the new code cannot be imported")
    (tmp_path / "taxes.py").write_text("TAX = 3")
    until(lambda: node.ended(node.submit("price"))["result"] == 3, "the fixed module is used")
