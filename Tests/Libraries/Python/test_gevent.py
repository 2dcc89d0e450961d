"""The threaded worker in a program that gevent has patched."""

import pytest

pytestmark = pytest.mark.second_tier


def test_functions_run_concurrently_and_see_no_event_loop(run):
    pytest.importorskip("gevent")
    program = run("""
        from gevent import monkey
        monkey.patch_all()

        import asyncio, sys, threading
        import apus

        worker, client, barrier = apus.Worker(sys.argv[1], slots=20), apus.Client(sys.argv[1]), threading.Barrier(20)

        @worker.task("green")
        def green():
            before = asyncio._get_running_loop()
            barrier.wait(30)
            return before is None and asyncio._get_running_loop() is None

        with worker.running():
            print({client.result(id) for id in [client.submit("green", max_retries=0) for _ in range(40)]})
        """)
    assert program.wait_for_exit() == 0 and program.output.strip() == "{True}", program.output


def test_concurrent_functions_capture_their_own_log_lines(run) -> None:
    program = run("""
        from gevent import monkey
        monkey.patch_all()

        import logging, sys, threading
        import apus

        worker, client, barrier = apus.Worker(sys.argv[1], capture_logs=True), apus.Client(sys.argv[1]), threading.Barrier(4)

        @worker.task("green-logs")
        def green():
            logging.warning(apus.current.id)
            barrier.wait(30)
            logging.warning(apus.current.id)
            raise KeyError

        with worker.running():
            for id in [client.submit("green-logs", max_retries=0) for _ in range(8)]:
                assert [line.split()[-1] for line in client.task(id, wait=30)["error"]["logs"]] == [id, id]
        """)
    assert program.wait_for_exit() == 0, program.output
