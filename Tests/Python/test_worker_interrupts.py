"""`apus.work()` says what it does, and ends what nobody waits for."""

import pathlib
import signal
import sys
import textwrap

import pytest
from conftest import until

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "Sources/Clients/python"))

import apus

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

    @apus.task("asks")
    async def asks(payload, context):
        print("it asks", flush=True)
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
        raise OSError("the bank is away")

    apus.work(sys.argv[1], stop_seconds=float(sys.argv[2]))
    """


def test_async_functions_end_at_once(run, node):
    program = run(WORK, "0.5", beside=True)
    cancelled = node.submit("rest", {"name": "cancelled"})
    program.says("begun cancelled")
    node.ask("DELETE", f"/api/tasks/{cancelled}")
    program.says("finally cancelled", 5)
    node.submit("rest", {"name": "late"}, timeout=1, max_retries=0)
    program.says("finally late", 8)
    # One that gets a `Context` hears of it there, as ever.
    asking = node.submit("asks")
    program.says("it asks")
    node.ask("DELETE", f"/api/tasks/{asking}")
    program.says("Stopped: cancelled", 5)
    last = node.submit("rest", {"name": "last"})
    program.says("begun last")
    program.process.send_signal(signal.SIGTERM)
    assert program.code(10) == 0 and "finally last" in program.output, program.output
    until(lambda: node.task(last)["status"] == "pending", "it was given back", 5)
    assert "CancelledError" not in program.output, program.output


def test_it_says_what_it_does(run, node):
    program = run(WORK, "5", beside=True)
    node.submit("go_wrong", max_retries=0)
    program.says("serves asks, block, go_wrong, rest")
    program.says("OSError: the bank is away")
    program.says("the schedule of go_wrong is not declared")
    (name,) = (worker["name"] for worker in node.ask("GET", "/api/workers")["workers"] if worker["name"] in program.output)
    program.process.send_signal(signal.SIGINT)
    assert program.code(10) == 0 and "running tasks have 5 s to finish" in program.output, program.output
    # It has said goodbye.
    assert name not in [worker["name"] for worker in node.ask("GET", "/api/workers")["workers"]]


def test_a_program_with_a_log_of_its_own_keeps_it(run, node):
    program = run("import logging\nlogging.basicConfig(format='mine: %(message)s')\n" + textwrap.dedent(WORK), "5", beside=True)
    node.submit("go_wrong", max_retries=0)
    program.says("mine: task go_wrong")
    assert "serves" not in program.output


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_second_signal_gives_tasks_back(run, node, number):
    program = run(WORK, "600", beside=True)
    task = node.submit("block")
    program.says("begun")
    program.process.send_signal(signal.SIGINT)
    program.says("shutting down")
    program.process.send_signal(number)
    assert program.code(5) == 128 + number, program.output
    until(lambda: node.task(task)["status"] == "pending", "it was given back", 5)


def test_who_waits_in_vain_hears_why(node):
    client = apus.Client(node.url)
    task = client.submit("sleep", {"seconds": 600}, delay=600)
    with pytest.raises(TimeoutError, match="still scheduled after 0.1 s: Scheduled to start in"):
        client.result(task, timeout=0.1)
    client.cancel(task)
    assert client.result(client.submit("echo", 1), timeout=None) == 1


def test_what_is_no_call():
    for wrong in ([1], apus.Call(apus.Definition("add", len), 1)):
        with pytest.raises(TypeError, match=r"submit_many takes .*calls, such as"):
            apus.Client("http://127.0.0.1:1").submit_many(wrong)
