"""`async` handlers share one event loop, and therefore its connections, locks and sessions."""

import time

import pytest

pytestmark = pytest.mark.second_tier


def test_all_async_handlers_share_one_event_loop(run, node):
    program = run("""
        import asyncio, sys
        import apus

        link = None

        @apus.task("keep")
        async def keep(number):
            global link
            if link is None:
                # Like a database connection, these objects are bound to the loop that created them.
                link = asyncio.Lock(), asyncio.get_running_loop(), asyncio.Queue()
                link[0].task = asyncio.create_task(serve(link[2]))
            async with link[0]:
                assert link[1] is asyncio.get_running_loop()
                reply = link[1].create_future()
                await link[2].put((number, reply))
                return await reply

        async def serve(requests):
            while True:
                number, reply = await requests.get()
                await asyncio.sleep(0.001)
                reply.set_result(number + 1)

        @apus.task("quit")
        async def quit():
            sys.exit(5)

        apus.work(sys.argv[1], slots=8)
        """)
    ids = [node.submit("keep", number) for number in range(100)]
    assert [node.wait_for_task(id)["result"] for id in ids] == list(range(1, 101)), program.output
    assert node.wait_for_task(node.submit("quit", max_retries=0))["error"]["type"] == "SystemExit"
    assert node.wait_for_task(node.submit("keep", 7))["result"] == 8, "the loop is still running"


def test_a_handler_that_blocks_the_loop_is_logged_and_other_tasks_finish(run, node):
    program = run("""
        import asyncio, logging, sys, time
        import apus

        logging.basicConfig()

        @apus.task("block")
        async def block(seconds):
            time.sleep(seconds)

        @apus.task("breathe")
        async def breathe(payload):
            await asyncio.sleep(0.01)
            return payload

        apus.work(sys.argv[1], slots=8)
        """)
    assert node.wait_for_task(node.submit("breathe", 0))["result"] == 0
    started_at = time.monotonic()
    blocking = node.submit("block", 12)
    # Some of these tasks arrive before the worker detects the blocked loop.
    others = [node.submit("breathe", number) for number in range(7)]
    assert [node.wait_for_task(id)["result"] for id in others] == list(range(7))
    assert time.monotonic() - started_at < 8 and node.task(blocking)["status"] == "processing"
    program.wait_for_output(f"the handler of 'block' (task {blocking}) blocks the event loop")
    program.wait_for_output("time.sleep(seconds)")
    assert node.wait_for_task(node.submit("breathe", 8))["result"] == 8
    assert node.wait_for_task(blocking)["status"] == "completed"


def test_a_slow_log_handler_does_not_block_the_loop(run, node):
    program = run("""
        import logging, sys, threading
        import apus

        other_has_run = threading.Event()

        class Mail(logging.Handler):
            def emit(self, record):
                if record.getMessage().endswith("KeyError: 'missing'"):
                    print("sending", flush=True)
                    other_has_run.wait()
                    print("sent from", threading.current_thread().name, "for", record.apus_task, flush=True)

        apus.log.addHandler(Mail())

        @apus.task("raise")
        async def fail():
            raise KeyError("missing")

        @apus.task("other")
        async def other():
            other_has_run.set()

        apus.work(sys.argv[1], slots=2)
        """)
    failing = node.submit("raise", max_retries=0)
    program.wait_for_output("sending")
    assert node.wait_for_task(node.submit("other"))["status"] == "completed"
    assert node.wait_for_task(failing)["status"] == "failed"
    program.wait_for_output(f"sent from apus-log for {failing}")


def test_an_async_handler_that_outlives_its_attempt_is_cancelled(run, node):
    """A handler with a `Context` gets 5 s to notice the stop. Other async handlers are cancelled immediately."""
    program = run("""
        import asyncio, logging, sys
        import apus

        logging.basicConfig()

        @apus.task("await")
        async def wait(payload, context):
            try:
                await asyncio.Event().wait()
            finally:
                print("its connection is closed", flush=True)

        apus.work(sys.argv[1], slots=1)
        """)
    for _ in range(2):
        assert node.wait_for_task(node.submit("await", timeout=1, max_retries=0))["error"]["type"] == "timeout"
    program.wait_for_output("after its attempt ended; cancelling it")
    program.wait_for_output("its connection is closed")
    assert program.process.poll() is None, program.output
