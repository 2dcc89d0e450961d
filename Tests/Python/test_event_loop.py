"""`async` handlers share a loop, and with it what belongs to a loop: connections, locks, sessions."""

import time


def test_one_loop_for_all(run, node):
    program = run("""
        import asyncio, sys
        import apus

        link = None

        @apus.task("keep")
        async def keep(number):
            global link
            if link is None:
                # As the connection to a database: it belongs to the loop that has made it.
                link = asyncio.Lock(), asyncio.get_running_loop(), asyncio.Queue()
                link[0].task = asyncio.create_task(serve(link[2]))
            async with link[0]:
                assert link[1] is asyncio.get_running_loop()
                answer = link[1].create_future()
                await link[2].put((number, answer))
                return await answer

        async def serve(questions):
            while True:
                number, answer = await questions.get()
                await asyncio.sleep(0.001)
                answer.set_result(number + 1)

        @apus.task("quit")
        async def quit():
            sys.exit(5)

        apus.work(sys.argv[1], slots=8)
        """)
    ids = [node.submit("keep", number) for number in range(100)]
    assert [node.ended(id)["result"] for id in ids] == list(range(1, 101)), program.output
    assert node.ended(node.submit("quit", max_retries=0))["error"]["type"] == "SystemExit"
    assert node.ended(node.submit("keep", 7))["result"] == 8, "the loop goes on"


def test_a_handler_that_blocks_the_loop_is_named(run, node):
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
    assert node.ended(node.submit("breathe", 0))["result"] == 0
    begin = time.monotonic()
    blocking = node.submit("block", 12)
    # Some of them come before anybody can know.
    others = [node.submit("breathe", number) for number in range(7)]
    assert [node.ended(id)["result"] for id in others] == list(range(7))
    assert time.monotonic() - begin < 8 and node.task(blocking)["status"] == "processing"
    program.says(f"the handler of 'block' (task {blocking}) blocks the event loop")
    program.says("time.sleep(seconds)")
    assert node.ended(node.submit("breathe", 8))["result"] == 8
    assert node.ended(blocking)["status"] == "completed"


def test_an_async_handler_that_goes_on_after_its_attempt_is_cancelled(run, node):
    """Others are cancelled at once. One with a `Context` may ask that, and has 10 s for it."""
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
        assert node.ended(node.submit("await", timeout=1, max_retries=0))["error"]["type"] == "timeout"
    program.says("after its attempt ended; cancelling it")
    program.says("its connection is closed")
    assert program.process.poll() is None, program.output
