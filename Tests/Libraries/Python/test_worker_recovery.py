"""A worker keeps its slots and its tasks after an internal failure."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import resource
import signal

import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, until
from test_process_worker import start_worker  # noqa: F401

pytestmark = pytest.mark.second_tier

MAIN = """
    if __name__ == "__main__":
        apus.work(sys.argv[1], slots=1, stop_seconds=600)
    """


@pytest.fixture(params=["processes", "threads"])
def start(request, start_worker, run):
    return (lambda source: start_worker(source, "--slots", "1")) if request.param == "processes" else lambda source: run(source + MAIN)


def test_an_event_loop_that_ends_is_replaced(start, node):
    worker = start("""
    import apus, asyncio, sys

    @apus.lifespan
    async def remember_task():
        global hook_task
        hook_task = asyncio.current_task()
        yield

    @apus.task("exits")
    async def exits(is_exiting):
        if is_exiting:
            hook_task.cancel()
    """)
    node.wait_for_task(node.submit("exits", True, max_retries=0))
    worker.wait_for_output("the event loop for async tasks has failed")
    assert node.wait_for_task(node.submit("exits", False, retry={"base": 0.01}), within=20)["status"] == "completed"


def test_a_log_handler_that_raises_loses_no_outcome(start, node):
    start("""
    import apus, logging, sys

    class Alerts(logging.Handler):
        def emit(self, record):
            raise ConnectionError("the alert service is down")

    logging.getLogger().addHandler(Alerts(logging.ERROR))
    apus.task("divide")(lambda divisor: 1 / divisor)
    """)
    assert node.wait_for_task(node.submit("divide", 0, max_retries=0), within=20)["error"]["type"] == "ZeroDivisionError"
    assert node.wait_for_task(node.submit("divide", 1), within=20)["result"] == 1


def test_replacing_processes_interrupts_no_attempt(start_worker, node):
    start_worker("import apus, time\napus.task('churn')(lambda: time.sleep(0.004))", "--slots", "2", "--max-tasks", "1")
    assert {node.wait_for_task(id)["attempt"] for id in [node.submit("churn") for _ in range(100)]} == {1}


def test_a_stop_waits_only_for_the_grace_period_of_a_thread_that_has_timed_out(run, node):
    program = run(
        """
    import apus, sys, time

    post, requests = apus.transport.link.Link.post, []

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

    apus.transport.link.Link.post = count
    apus.worker.session._TIMEOUT_GRACE_SECONDS = 1.5
    """
        + MAIN
    )
    node.submit("hangs", timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)
    assert program.wait_for_output("few requests") == "few requests: True"
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit(8) == 0, program.output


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
    assert program.wait_for_exit() == 0 and program.output.strip() == "3 1 2", program.output


def test_short_tasks_that_waited_for_a_process_are_not_queued_behind_a_long_one(start_worker, node):
    worker = start_worker(
        """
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
        """,
        "--slots",
        "2",
    )
    for _ in range(25):
        node.wait_for_task(node.submit("nap", 0))
    for count in (1, 2):
        node.submit("nap", "crash", max_retries=0)
        until(lambda count=count: worker.output.count("about to crash") == count, "the task runs")
    long, short = node.submit("nap", 600), node.submit("nap", 0)
    (worker.directory / "closed").touch()
    until(lambda: worker.output.count("died with") == 2, "both processes have died")
    (worker.directory / "closed").unlink()
    assert node.wait_for_task(short, within=20)["status"] == "completed" and node.task(long)["status"] != "completed"


def test_a_lifespan_that_fails_is_retried_and_holds_no_task(start_worker, node):
    worker = start_worker(
        """
        import apus, os, threading, time

        @apus.lifespan
        def connect():
            stop = threading.Event()
            threading.Thread(target=stop.wait).start()
            if os.path.exists("down"):
                raise ConnectionError("the database is down")
            yield
            stop.set()

        @apus.task("outage")
        def outage(is_down):
            if is_down:
                open("down", "w").close()
                time.sleep(1)  # The next lease request is then waiting, and the node refills the slot.
        """,
        "--slots",
        "1",
        "--max-tasks",
        "1",
    )
    first, second = node.submit("outage", True), node.submit("outage", False, max_retries=0)
    node.wait_for_task(first)
    until(lambda: worker.output.count("a lifespan hook has failed") >= 5, "the start is retried")
    # A request that was waiting at the first failure can get the task once more.
    assert sum(event["event"] == "leased" for event in node.request("GET", f"/api/tasks/{second}/events")["events"]) <= 2
    until(lambda: node.task(second)["status"] == "pending", "other workers can take the task")
    (worker.directory / "down").unlink()
    assert node.wait_for_task(second)["status"] == "completed"


def test_a_process_that_cannot_be_created_is_retried(start_worker, node):
    worker = start_worker("import apus\napus.task('descriptors')(lambda: 1)", "--slots", "1", "--max-tasks", "2")
    node.wait_for_task(node.submit("descriptors"))
    limits = resource.prlimit(worker.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(worker.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    node.submit("descriptors")
    worker.wait_for_output("a process could not start")
    resource.prlimit(worker.pid, resource.RLIMIT_NOFILE, limits)
    assert node.wait_for_task(node.submit("descriptors"))["result"] == 1
