"""A worker ends when it said that it would, and does not go on when it can do nothing more."""

import signal
import time

import pytest
from conftest import until

STUBBORN = """
    import asyncio, concurrent.futures, logging, sys, threading, time
    import apus

    logging.basicConfig(level=logging.INFO)

    @apus.task("stubborn")
    def stubborn(how):
        print("begun", flush=True)
        if how == "pool":
            # Python waits for it when the process ends.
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
            print("finally", flush=True)

    apus.work(sys.argv[1], slots=2, stop_seconds=float(sys.argv[2]))
    print("work has returned")
    """


@pytest.mark.parametrize("how", ["sleep", "pool", "thread", "busy"])
def test_it_ends_when_it_said_so(run, node, how):
    program = run(STUBBORN, "1")
    task = node.submit("stubborn", how, max_retries=0)
    program.says("begun")
    begin = time.monotonic()
    program.process.send_signal(signal.SIGTERM)
    assert program.code(10) == 0, program.output
    took = time.monotonic() - begin
    assert 0.9 < took < 4 and "work has returned" in program.output, (took, program.output)
    # Its task was given back, which costs no attempt.
    until(lambda: node.task(task)["status"] == "pending", "it was given back")


def test_async_handlers_are_cancelled_at_the_end(run, node):
    program = run(STUBBORN, "0.5")
    task = node.submit("stubborn-async", max_retries=0)
    program.says("begun")
    program.process.send_signal(signal.SIGINT)
    assert program.code(10) == 0 and "finally" in program.output, program.output
    until(lambda: node.task(task)["status"] == "pending", "it was given back")


def test_it_ends_in_time_without_a_cluster(run, node):
    program = run(STUBBORN, "1")
    node.submit("stubborn", "sleep", max_retries=0)
    program.says("begun")
    # Nobody answers, though connections are taken.
    node.process.send_signal(signal.SIGSTOP)
    try:
        begin = time.monotonic()
        program.process.send_signal(signal.SIGTERM)
        assert program.code(10) == 0, program.output
        assert time.monotonic() - begin < 4
    finally:
        node.process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("number, code", [(signal.SIGINT, 130), (signal.SIGTERM, 143)])
def test_a_second_signal_ends_at_once(run, node, number, code):
    program = run(STUBBORN, "600")
    node.submit("stubborn", "pool", max_retries=0)
    program.says("begun")
    program.process.send_signal(signal.SIGINT)
    time.sleep(0.3)  # Signals that come together are one.
    assert program.process.poll() is None, "the first one waits for what runs"
    begin = time.monotonic()
    program.process.send_signal(number)
    assert program.code(10) == code, program.output
    assert time.monotonic() - begin < 1


def test_handlers_that_hang_are_told_and_end_the_process(run, node):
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
    begin = time.monotonic()
    first = node.submit("hang", timeout=1, max_retries=0)
    program.says("is still running 10 s after its attempt ended, and keeps its slot")
    program.says("in wait_for_nothing")
    assert program.process.poll() is None and 10 < time.monotonic() - begin < 16
    assert f"the handler of 'hang' (task {first})" in program.output
    # The other slot still works.
    assert node.ended(node.submit("fine", 1))["result"] == 1
    second = node.submit("hang", timeout=1, max_retries=0)
    assert program.code(30) == 75, program.output
    assert [node.task(task)["error"]["type"] for task in (first, second)] == ["timeout"] * 2


def test_the_process_ends_with_the_thread_that_tells_outcomes(run, node):
    """Otherwise it takes tasks, and nobody hears of them."""
    program = run("""
        import sys
        import apus

        def broken(*_): raise RuntimeError("a fault of the library")

        worker = apus.Worker(sys.argv[1])
        worker.task("unheard")(lambda: 1)
        apus.Reporter.add = broken
        worker.run()
        """)
    node.submit("unheard")
    assert program.code(10) == 1 and "a fault of the library" in program.output, program.output


def test_what_a_program_does_at_its_exit_is_done(run, node):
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
    program.says("begun")
    program.process.send_signal(signal.SIGTERM)
    assert program.code(10) == 1 and "the errors were sent" in program.output, program.output


def test_a_stop_just_before_a_question_is_heard(run):
    """The answer would take 20 s."""
    program = run("""
        import sys
        import apus

        worker = apus.Worker(sys.argv[1], stop_seconds=float("inf"))
        worker.task("heard")(lambda: 1)
        post, asked = apus.Link.post, []

        def stop_first(self, *arguments, **more):
            asked.append(1)
            if len(asked) == 2: worker.stop()
            return post(self, *arguments, **more)

        apus.Link.post = stop_first
        worker.run()
        """)
    assert program.code(10) == 0, program.output


def test_a_program_with_a_worker_in_it_ends_with_its_own_code(run, node):
    """As tests do, which have a worker in a thread."""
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
    assert program.code(10) == 3 and "a thread of a handler has ended by itself" in program.output, program.output


def test_a_signal_that_another_thread_gets_is_heard_at_once(run, node):
    """The same happens when it comes just before the main thread waits for something."""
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
    begin = time.monotonic()
    assert program.code(15) == 0 and time.monotonic() - begin < 4, program.output
