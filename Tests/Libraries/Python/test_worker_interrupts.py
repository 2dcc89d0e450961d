"""`apus.work()` logs its activity, and interrupts attempts that were cancelled, timed out or are being shut down."""

import signal
import textwrap

import apus
import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, until

pytestmark = pytest.mark.python_versions

WORK = """
    import asyncio, sys, time
    import apus

    @apus.task
    async def rest(name: str) -> None:
        print("begun", name, flush=True)
        try:
            await asyncio.sleep(600)
        finally:
            await asyncio.sleep(0.01)
            print("finally", name, flush=True)

    @apus.task("checks")
    async def checks(payload, context):
        print("checking", flush=True)
        try:
            while True:
                await asyncio.sleep(0.01)
                context.check()
        except apus.Stopped as reason:
            await asyncio.sleep(0.01)
            print("Stopped:", reason, flush=True)

    @apus.task
    def block() -> None:
        print("begun", flush=True)
        time.sleep(600)

    @apus.task(schedule=apus.every(3600))
    def go_wrong() -> None:
        raise OSError("the bank is unavailable")

    apus.work(sys.argv[1], stop_seconds=float(sys.argv[2]))
    """


def test_async_functions_are_cancelled_immediately(run, node):
    program = run(WORK, "0.5")
    cancelled = node.submit("rest", {"name": "cancelled"})
    program.wait_for_output("begun cancelled")
    node.request("DELETE", f"/api/tasks/{cancelled}")
    program.wait_for_output("finally cancelled", 5)
    node.submit("rest", {"name": "late"}, timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)
    program.wait_for_output("finally late", ATTEMPT_TIMEOUT_SECONDS + 7)
    # A function that takes a `Context` is stopped through `context.check()` instead.
    checking = node.submit("checks")
    program.wait_for_output("checking")
    node.request("DELETE", f"/api/tasks/{checking}")
    program.wait_for_output("Stopped: cancelled", 5)
    last = node.submit("rest", {"name": "last"})
    program.wait_for_output("begun last")
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit(10) == 0 and "finally last" in program.output, program.output
    until(lambda: node.task(last)["status"] == "pending", "the task is released", 5)
    assert "CancelledError" not in program.output, program.output


def test_the_worker_logs_startup_failures_and_shutdown(run, node):
    program = run(WORK, "5")
    node.submit("go_wrong", max_retries=0)
    program.wait_for_output("serves block, checks, go_wrong, rest")
    program.wait_for_output("OSError: the bank is unavailable")
    program.wait_for_output("the schedule of go_wrong is not declared")
    (name,) = (worker["name"] for worker in node.request("GET", "/api/workers")["workers"] if worker["name"] in program.output)
    program.process.send_signal(signal.SIGINT)
    assert program.wait_for_exit(10) == 0 and "running tasks have 5 s to finish" in program.output, program.output
    # The worker deregistered before it exited.
    assert name not in [worker["name"] for worker in node.request("GET", "/api/workers")["workers"]]


def test_the_logging_configuration_of_the_program_is_kept(run, node):
    program = run("import logging\nlogging.basicConfig(format='mine: %(message)s')\n" + textwrap.dedent(WORK), "5")
    node.submit("go_wrong", max_retries=0)
    program.wait_for_output("mine: task go_wrong")
    assert "serves" not in program.output


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_second_signal_releases_running_tasks(run, node, number):
    program = run(WORK, "600")
    task = node.submit("block")
    program.wait_for_output("begun")
    program.process.send_signal(signal.SIGINT)
    program.wait_for_output("shutting down")
    program.process.send_signal(number)
    assert program.wait_for_exit(5) == 128 + number, program.output
    until(lambda: node.task(task)["status"] == "pending", "the task is released", 5)


@pytest.mark.usefixtures("long_attempts")
def test_a_result_timeout_explains_why_the_task_is_waiting(node, monkeypatch):
    monkeypatch.setattr("apus.operations._RESPONSE_GRACE_SECONDS", 10)
    client = apus.Client(node.url)
    task = client.submit("sleep", {"seconds": 600}, delay=600)
    with pytest.raises(TimeoutError, match="still scheduled after 0.1 s: Scheduled to start in"):
        client.result(task, timeout=0.1)
    client.cancel(task)
    assert client.result(client.submit("echo", 1), timeout=None) == 1


def test_submit_many_rejects_anything_but_a_list_of_calls():
    for wrong in ([1], apus.Call(apus.Definition("add", len), 1)):
        with pytest.raises(TypeError, match=r"submit_many takes .*calls, such as"):
            apus.Client("http://127.0.0.1:1").submit_many(wrong)
