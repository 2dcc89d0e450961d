"""A worker keeps its slots, and its tasks, when something inside it fails."""

# ruff: noqa: F811  Fixtures of other modules are imported, and named as parameters.

import resource
import signal

import pytest
from conftest import until
from test_process_worker import serve  # noqa: F401

MAIN = """
    if __name__ == "__main__":
        apus.work(sys.argv[1], slots=1, stop_seconds=600)
    """


@pytest.fixture(params=["processes", "threads"])
def start(request, serve, run):
    return (lambda source: serve(source, "--slots", "1")) if request.param == "processes" else lambda source: run(source + MAIN)


def test_an_event_loop_that_ends_is_replaced(start, node):
    worker = start("""
    import apus, asyncio, sys

    async def command():
        sys.exit(2)

    @apus.task("exits")
    async def exits(is_exiting):
        if is_exiting:
            await asyncio.gather(command())
    """)
    node.ended(node.submit("exits", True, max_retries=0))
    worker.says("the event loop for async tasks has failed")
    assert node.ended(node.submit("exits", False, retry={"base": 0.01}), within=20)["status"] == "completed"


def test_a_log_handler_that_raises_costs_no_outcome(start, node):
    start("""
    import apus, logging, sys

    class Alerts(logging.Handler):
        def emit(self, record):
            raise ConnectionError("the alert service is down")

    logging.getLogger().addHandler(Alerts(logging.ERROR))
    apus.task("divide")(lambda divisor: 1 / divisor)
    """)
    assert node.ended(node.submit("divide", 0, max_retries=0), within=20)["error"]["type"] == "ZeroDivisionError"
    assert node.ended(node.submit("divide", 1), within=20)["result"] == 1


def test_replacing_processes_interrupts_no_attempt(serve, node):
    serve("import apus, time\napus.task('churn')(lambda: time.sleep(0.004))", "--slots", "2", "--max-tasks", "1")
    assert {node.ended(id)["attempt"] for id in [node.submit("churn") for _ in range(100)]} == {1}


def test_a_stop_does_not_wait_for_a_thread_that_has_timed_out(run, node):
    program = run("""
    import apus, sys, time

    post, requests = apus.Link.post, []

    def count(link, path, *arguments):
        requests.append(path)
        return post(link, path, *arguments)

    @apus.task("hangs")
    def hangs():
        while not apus.current.stopped: time.sleep(0.01)
        requests.clear()
        time.sleep(1)
        print("few requests:", len(requests) < 10, flush=True)
        time.sleep(600)

    apus.Link.post = count
    """ + MAIN)
    node.submit("hangs", timeout=1, max_retries=0)
    assert program.says("few requests") == "few requests: True"
    program.process.send_signal(signal.SIGTERM)
    assert program.code(8) == 0, program.output


def test_functions_can_be_registered_while_the_worker_runs(run):
    program = run("""
    import apus, os, sys

    os.environ["APUS_URL"] = sys.argv[1]
    worker = apus.Worker(lease_seconds=5)

    @worker.task
    def early() -> int: return 1

    with worker.running():
        @worker.task
        def late() -> int: return 2

        @worker.task(chunk=2, within=0.01)
        def late_chunk(rows: list[int]) -> list[int]: return rows

        print(late_chunk.submit(3).result(), early.submit().result(), late.submit().result())
    """)
    assert program.code() == 0 and program.output.strip() == "3 1 2", program.output


def test_short_tasks_that_waited_for_a_process_are_not_queued_behind_a_long_one(serve, node):
    worker = serve("""
        import apus, os, time

        @apus.lifespan
        def gate():
            while os.path.exists("closed"): time.sleep(0.01)
            yield

        @apus.task("nap")
        def nap(seconds):
            if seconds == "crash":
                print("about to crash", flush=True)
                while not os.path.exists("closed"): time.sleep(0.01)
                os._exit(1)
            time.sleep(seconds)
        """, "--slots", "2")
    for _ in range(25):
        node.ended(node.submit("nap", 0))
    for count in (1, 2):
        node.submit("nap", "crash", max_retries=0)
        until(lambda count=count: worker.output.count("about to crash") == count, "the task runs")
    long, short = node.submit("nap", 600), node.submit("nap", 0)
    (worker.folder / "closed").touch()
    until(lambda: worker.output.count("died with") == 2, "both processes have died")
    (worker.folder / "closed").unlink()
    assert node.ended(short, within=20)["status"] == "completed" and node.task(long)["status"] != "completed"


def test_a_lifespan_that_fails_is_retried_and_holds_no_task(serve, node):
    worker = serve("""
        import apus, os, threading

        @apus.lifespan
        def connect():
            stop = threading.Event()
            threading.Thread(target=stop.wait).start()
            if os.path.exists("down"):
                raise ConnectionError("the database is down")
            yield
            stop.set()

        apus.task("outage")(lambda is_down: open("down", "w").close() if is_down else None)
        """, "--slots", "1", "--max-tasks", "1")
    first, second = node.submit("outage", True), node.submit("outage", False, max_retries=0)
    node.ended(first)
    until(lambda: worker.output.count("a lifespan hook has failed") >= 2, "the start is retried")
    until(lambda: node.task(second)["status"] == "pending", "other workers can take the task")
    (worker.folder / "down").unlink()
    assert node.ended(second)["status"] == "completed"


def test_a_process_that_cannot_be_created_is_retried(serve, node):
    worker = serve("import apus\napus.task('descriptors')(lambda: 1)", "--slots", "1", "--max-tasks", "2")
    node.ended(node.submit("descriptors"))
    limits = resource.prlimit(worker.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(worker.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    node.submit("descriptors")
    worker.says("a process could not start")
    resource.prlimit(worker.pid, resource.RLIMIT_NOFILE, limits)
    assert node.ended(node.submit("descriptors"))["result"] == 1
