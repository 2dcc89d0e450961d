"""No state leaks from one attempt into another."""

import pickle
import socketserver
import sys
import threading

import apus
import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, until
from test_process_worker import start_worker  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.python_versions]


@pytest.fixture
def bank():
    """Starts a line server that responds in order, but delays the response to "slow" until the connection's next request."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            held = b""
            for line in self.rfile:
                held += b"balance of " + line
                if line != b"slow\n":
                    self.wfile.write(held)
                    held = b""

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        yield server.server_address[1]
        server.shutdown()


BALANCE = """
    import asyncio, socket
    import apus

    @apus.lifespan
    def connect():
        global stream
        stream = socket.create_connection(("127.0.0.1", PORT)).makefile("rwb", 0)
        yield

    @apus.lifespan
    async def connect_async():
        global reader, writer
        reader, writer = await asyncio.open_connection("127.0.0.1", PORT)
        yield

    def balance(name):
        stream.write(f"{name}\\n".encode())
        print("sent", name, flush=True)
        return stream.readline().decode().strip()

    apus.task("balance")(balance)
    apus.task("balance-thread", runs="thread")(lambda name: balance(name))

    @apus.task("balance-async")
    async def balance_async(name):
        writer.write(f"{name}\\n".encode())
        print("sent", name, flush=True)
        return (await reader.readline()).decode().strip()
    """


@pytest.mark.parametrize(
    "task_type, how",
    [("balance", "timeout"), ("balance", "cancel"), ("balance-async", "timeout"), ("balance-async", "cancel"), ("balance-thread", "timeout")],
)
def test_the_next_task_does_not_get_the_response_of_an_interrupted_one(start_worker, node, bank, task_type, how):  # noqa: F811
    worker = start_worker(BALANCE.replace("PORT", str(bank)), "--slots", "1", "--async-slots", "2" if "thread" in task_type else "1")
    slow = node.submit(task_type, "slow", timeout=ATTEMPT_TIMEOUT_SECONDS if how == "timeout" else 600, max_retries=0)
    worker.wait_for_output("sent slow")
    if how == "cancel":
        node.request("DELETE", f"/api/tasks/{slow}")
    else:
        worker.wait_for_output(f"({slow}) failed")
    assert node.wait_for_task(node.submit(task_type, "bob"))["result"] == "balance of bob", worker.output


def test_except_exception_does_not_swallow_the_interrupt(start_worker, node):  # noqa: F811
    worker = start_worker("""
        import time
        import apus

        @apus.task
        def rows() -> None:
            try:
                for row in range(10_000):
                    try:
                        print("working after the stop" if apus.current.stopped else "working", flush=True)
                        time.sleep(0.05)
                    except Exception:
                        pass
            except apus.Stopped as stopped:
                print("caught:", stopped, flush=True)
                raise
        """)
    id = node.submit("rows", {})
    worker.wait_for_output("working")
    node.request("DELETE", f"/api/tasks/{id}")
    worker.wait_for_output("caught: cancelled")
    assert "after the stop" not in worker.output


def test_a_process_whose_fork_was_slow_is_interrupted_and_not_killed(start_worker, node):  # noqa: F811
    worker = start_worker("""
        import os, time
        import apus

        template = os.getpid()
        # Delays the short-lived process between the template and the child, as a busy machine can.
        os.register_at_fork(after_in_parent=lambda: os.getpid() == template or time.sleep(2))

        @apus.task
        def cleans_up() -> None:
            try:
                print("working", flush=True)
                while True:
                    time.sleep(0.05)
            except apus.Stopped as stopped:
                print("caught:", stopped, flush=True)
                raise
        """)
    id = node.submit("cleans_up", {})
    worker.wait_for_output("working")
    node.request("DELETE", f"/api/tasks/{id}")
    worker.wait_for_output("caught: cancelled")


def test_stopped_is_a_picklable_exception():
    stopped = pickle.loads(pickle.dumps(apus.Stopped("lost")))
    assert isinstance(stopped, Exception) and isinstance(stopped, apus.Stopped) and repr(stopped) == "Stopped('lost')"


def test_a_thread_left_by_an_interrupted_task_does_not_block_the_slot(start_worker, node):  # noqa: F811
    worker = start_worker(
        """
        import concurrent.futures, time
        import apus

        @apus.task("pooled")
        def pooled(seconds):
            return concurrent.futures.ThreadPoolExecutor().submit(time.sleep, seconds).result()
        """,
        "--slots",
        "1",
    )
    node.wait_for_task(node.submit("pooled", 600, timeout=1, max_retries=0))
    assert node.wait_for_task(node.submit("pooled", 0), within=20)["status"] == "completed", worker.output


CHUNKS = """
    import sys
    import apus

    @apus.task(chunk=3, within=600)
    def NAME(rows: list[str]) -> None:
        print("rows:", rows, flush=True)

    if __name__ == "__main__":
        apus.work(sys.argv[1])
    """


@pytest.mark.parametrize("flavour", ["processes", "threads"])
def test_a_chunk_excludes_cancelled_tasks_and_starts_before_the_timeout(start_worker, run, node, flavour):  # noqa: F811
    task_type = f"rows_{flavour}"
    worker = (start_worker if flavour == "processes" else run)(CHUNKS.replace("NAME", task_type))
    cancelled = node.submit(task_type, "cancelled", timeout=3600)
    until(lambda: node.task(cancelled)["status"] == "processing", "the worker has leased the task")
    node.request("DELETE", f"/api/tasks/{cancelled}")
    assert node.wait_for_task(cancelled)["status"] == "cancelled"
    # The worker must run a partial chunk before a task's timeout expires. It leaves half of the timeout for the function.
    task = node.wait_for_task(node.submit(task_type, "hurried", timeout=2 * ATTEMPT_TIMEOUT_SECONDS))
    assert (task["status"], task["attempt"]) == ("completed", 1)
    assert [line for line in worker.output.splitlines() if "rows:" in line] == ["rows: ['hurried']"]


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs Python 3.11")
def test_exceptions_keep_their_meaning_in_a_task_group(run, node):
    program = run("""
        import asyncio, sys
        import apus

        ERRORS = {
            "later": lambda: apus.Later(0), "final": PermissionError, "other": KeyError,
            "failure": lambda: apus.Failure("no", type="declined", retryable=False)}

        async def fail(name):
            raise ERRORS[name]()

        async def nested(names):
            async with asyncio.TaskGroup() as group:
                for name in names:
                    group.create_task(fail(name))

        @apus.task("grouped", final=(PermissionError,))
        async def grouped(names):
            if apus.current.attempt == 1:
                async with asyncio.TaskGroup() as group:
                    group.create_task(nested(names))

        apus.work(sys.argv[1])
        """)

    def outcome(*names, max_retries=3):
        task = node.wait_for_task(node.submit("grouped", names, max_retries=max_retries, retry={"base": 0.01}))
        return task["status"], task["attempt"], task["status"] == "failed" and task["error"]["type"]

    assert outcome("later", "later", max_retries=0) == ("completed", 2, False), program.output
    assert outcome("other") == ("completed", 2, False)
    assert outcome("other", "final") == ("failed", 1, "ExceptionGroup")
    assert outcome("later", "failure") == ("failed", 1, "declined")
