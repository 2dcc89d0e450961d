"""The threaded worker exits within its shutdown timeout, and also exits when it can no longer run tasks."""

import signal
import time

import pytest
from harness import until

pytestmark = pytest.mark.second_tier

UNRESPONSIVE_WORKER = """
    import asyncio, concurrent.futures, logging, sys, threading, time
    import apus

    logging.basicConfig(level=logging.INFO)

    @apus.task("stubborn")
    def stubborn(how):
        print("begun", flush=True)
        if how == "pool":
            # Python joins pool threads at exit.
            concurrent.futures.ThreadPoolExecutor().submit(time.sleep, 600).result()
        elif how == "thread":
            thread = threading.Thread(target=time.sleep, args=[600])
            thread.start()
            thread.join()
        elif how == "busy":
            while True: pass
        time.sleep(600)

    @apus.task("stubborn-async")
    async def stubborn_async(payload):
        print("begun", flush=True)
        try:
            await asyncio.sleep(600)
        finally:
            await asyncio.sleep(0.3)
            print("finally:", apus.Client(sys.argv[1]).task(apus.current.id)["status"], flush=True)

    apus.work(sys.argv[1], slots=2, stop_seconds=float(sys.argv[2]))
    print("work has returned")
    """


@pytest.mark.parametrize("how", ["sleep", "pool", "thread", "busy"])
def test_the_worker_exits_after_stop_seconds(run, node, how):
    program = run(UNRESPONSIVE_WORKER, "0.2")
    task = node.submit("stubborn", how, max_retries=0)
    program.wait_for_output("begun")
    started_at = time.monotonic()
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit(10) == 0, program.output
    elapsed = time.monotonic() - started_at
    assert 1.1 < elapsed < 4 and "work has returned" in program.output, (elapsed, program.output)
    # The task is released, which does not use up a retry.
    until(lambda: node.task(task)["status"] == "pending", "the task is released")


def test_async_handlers_are_cancelled_at_shutdown_and_keep_their_leases_until_they_end(run, node):
    program = run(UNRESPONSIVE_WORKER, "0.2")
    task = node.submit("stubborn-async", max_retries=0)
    program.wait_for_output("begun")
    program.process.send_signal(signal.SIGINT)
    assert program.wait_for_exit(10) == 0 and "finally: processing" in program.output, program.output
    until(lambda: node.task(task)["status"] == "pending", "the task is released")


def test_the_worker_exits_on_time_when_the_node_is_unresponsive(run, node):
    program = run(UNRESPONSIVE_WORKER, "1")
    node.submit("stubborn", "sleep", max_retries=0)
    program.wait_for_output("begun")
    # A stopped node still accepts connections but never responds.
    node.process.send_signal(signal.SIGSTOP)
    try:
        started_at = time.monotonic()
        program.process.send_signal(signal.SIGTERM)
        assert program.wait_for_exit(10) == 0, program.output
        assert time.monotonic() - started_at < 4
    finally:
        node.process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("number, code", [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_a_second_signal_exits_immediately(run, node, number, code):
    program = run(UNRESPONSIVE_WORKER, "600")
    node.submit("stubborn", "pool", max_retries=0)
    program.wait_for_output("begun")
    program.process.send_signal(signal.SIGINT)
    # Signals that arrive together may be merged.
    program.wait_for_output("shutting down")
    assert program.process.poll() is None, "the first signal waits for running tasks"
    program.process.send_signal(number)
    assert program.wait_for_exit(10) == code, program.output


def test_hung_handlers_are_logged_and_the_worker_exits_when_all_slots_hang(run, node):
    program = run("""
        import logging, sys, threading, time
        import apus

        logging.basicConfig()

        @apus.task("hang")
        def hang(payload):
            wait_for_nothing()

        def wait_for_nothing():
            threading.Event().wait()

        @apus.task("fine")
        def fine(payload):
            return payload

        apus.work(sys.argv[1], slots=2)
        """)
    started_at = time.monotonic()
    first = node.submit("hang", timeout=1, max_retries=0)
    program.wait_for_output("is still running 10 s after its attempt ended, and keeps its slot")
    program.wait_for_output("in wait_for_nothing")
    assert program.process.poll() is None and 10 < time.monotonic() - started_at < 16
    assert f"the handler of 'hang' (task {first})" in program.output
    # The other slot still works.
    assert node.wait_for_task(node.submit("fine", 1))["result"] == 1
    second = node.submit("hang", timeout=1, max_retries=0)
    assert program.wait_for_exit(30) == 75, program.output
    assert [node.task(task)["error"]["type"] for task in (first, second)] == ["timeout"] * 2


def test_the_worker_exits_if_its_reporter_thread_crashes(run, node):
    """Otherwise the worker would keep leasing tasks without reporting their outcomes."""
    program = run("""
        import sys
        import apus

        def broken(*_): raise RuntimeError("a fault of the library")

        worker = apus.Worker(sys.argv[1])
        worker.task("unheard")(lambda: 1)
        apus.worker.reporter.Reporter.add = broken
        worker.run()
        """)
    node.submit("unheard")
    assert program.wait_for_exit(10) == 1 and "a fault of the library" in program.output, program.output


def test_atexit_handlers_run_when_the_worker_exits(run, node):
    program = run("""
        import atexit, sys, time
        import apus

        atexit.register(print, "the errors were sent")

        @apus.task("stubborn")
        def stubborn():
            print("begun", flush=True)
            time.sleep(600)

        apus.work(sys.argv[1], stop_seconds=0.1)
        raise ValueError("a fault of the program")
        """)
    node.submit("stubborn")
    program.wait_for_output("begun")
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit(10) == 1 and "the errors were sent" in program.output, program.output


def test_a_stop_just_before_a_lease_request_is_not_missed(run):
    """If the stop were missed, the long poll would block for 20 s."""
    program = run("""
        import sys
        import apus

        worker = apus.Worker(sys.argv[1], stop_seconds=float("inf"))
        worker.task("heard")(lambda: 1)
        post, requests = apus.transport.link.Link.post, []

        def stop_first(self, *arguments, **more):
            requests.append(1)
            if len(requests) == 2: worker.stop()
            return post(self, *arguments, **more)

        apus.transport.link.Link.post = stop_first
        worker.run()
        """)
    assert program.wait_for_exit(10) == 0, program.output


def test_a_program_with_an_embedded_worker_exits_with_its_own_code(run, node):
    """Users' tests run a worker in a thread like this."""
    program = run("""
        import sys, threading, time
        import apus

        worker = apus.Worker(sys.argv[1], stop_seconds=0.1)
        begun = threading.Event()

        def later():
            time.sleep(0.5)
            print("a thread of a handler has ended by itself")

        @worker.task("embedded")
        def embedded():
            threading.Thread(target=later).start()
            begun.set()
            time.sleep(600)

        with worker.running():
            apus.Client(sys.argv[1]).submit("embedded", max_retries=0)
            begun.wait()
        sys.exit(3)
        """)
    assert program.wait_for_exit(10) == 3 and "a thread of a handler has ended by itself" in program.output, program.output


def test_a_signal_delivered_to_another_thread_is_handled_immediately(run, node):
    """The same situation arises when a signal arrives just before the main thread blocks."""
    program = run("""
        import signal, sys, threading, time
        import apus

        @apus.task("signal")
        def call():
            time.sleep(0.5)
            signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
            time.sleep(600)

        apus.work(sys.argv[1], slots=2, stop_seconds=0.5)
        """)
    node.submit("signal", max_retries=0)
    started_at = time.monotonic()
    assert program.wait_for_exit(15) == 0 and time.monotonic() - started_at < 4, program.output
