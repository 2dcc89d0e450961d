"""Submitting tasks and waiting for results from asyncio code."""

import json
import socket
import threading

import pytest
from test_client_responses import StubServer

pytestmark = pytest.mark.python_versions

HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n"


def test_concurrent_waits_need_no_extra_threads(run):
    program = run(
        """
    import asyncio, os, sys, threading, time
    import apus

    os.environ["APUS_URL"] = sys.argv[1]

    @apus.task
    async def double(number: int) -> int:
        await asyncio.sleep(0.05)
        return number * 2

    @apus.task
    async def never() -> None:
        while True:
            await asyncio.sleep(0.01)
            apus.current.check()

    async def main():
        before = threading.active_count()
        tasks = [await double.asubmit(number) for number in range(100)]
        waiting = asyncio.gather(*(task.aresult(60) for task in tasks))
        most = 0
        while not waiting.done():
            await asyncio.sleep(0.01)
            most = max(most, threading.active_count())
        assert await waiting == list(range(0, 200, 2))
        # One thread for DNS lookups, one for the worker's event loop, and 20 for its slots.
        assert most <= before + 2 + 20, (before, most)

        client = apus.AsyncClient(sys.argv[1])
        one = await client.submit("double", {"number": 4}, priority="high")
        assert await client.result(one) == 8 and (await client.task(one))["priority"] == 8
        assert [await task.aresult() for task in await client.submit_many([double.call(5), double.call(6)])] == [10, 12]
        assert await client.call("GET", "/api/queues")
        endless = await never.asubmit()
        try:
            await asyncio.wait_for(endless.aresult(), 0.2)
            raise AssertionError("it runs")
        except asyncio.TimeoutError:
            await client.cancel(endless.id)
        try:
            await endless.aresult()
            raise AssertionError("it was cancelled")
        except apus.TaskFailed as failed:
            assert failed.task["status"] == "cancelled"
        try:
            await client.submit("double", delay=-1)
            raise AssertionError("it is refused")
        except apus.Refused as refused:
            assert "delay" in str(refused)

    with apus.default_worker(slots=20).running():
        # The second run checks that each event loop gets its own connections.
        asyncio.run(main())
        asyncio.run(main())
    print("all of it works")
    """,
    )
    assert program.wait_for_exit() == 0 and "all of it works" in program.output, program.output
    assert "Warning" not in program.output and "Traceback" not in program.output, program.output


def test_every_response_yields_a_result_refused_or_unavailable(run):
    """`AsyncClient` must classify responses as `Client` does."""
    cases = [(502, b"", "Unavailable"), (200, b"<html>", "Unavailable"), (422, b'{"detail": "no"}', "Refused"), (200, b'{"id": "1"}', "ok")]
    for status, text, kind in cases:
        with StubServer((status, text)) as stub:
            program = run(
                """
            import asyncio, sys
            import apus

            async def main():
                client = apus.AsyncClient(sys.argv[1], timeout=float(sys.argv[2]))
                try:
                    await client.submit("echo", {"a": 1})
                    print("ok")
                except (apus.Refused, apus.Unavailable) as error:
                    print(type(error).__name__)

            asyncio.run(main())
            """,
                # Only `Unavailable` lasts until the timeout.
                "0.3" if kind == "Unavailable" else "30",
                url=stub.url,
            )
            assert program.wait_for_exit() == 0 and program.output.strip() == kind, program.output
            assert all(body["payload"] == {"a": 1} for _, body in stub.requests) and len({json.dumps(body) for _, body in stub.requests}) <= 1


def test_a_chunked_response_is_decoded(run):
    """A proxy may use chunked transfer encoding."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def respond():
            for _ in range(2):
                connection, _ = server.accept()
                with connection:
                    connection.settimeout(30)
                    while b"\r\n\r\n" not in connection.recv(65536):
                        pass
                    connection.sendall(HEAD + b'7\r\n{"a": 1\r\n1;x=y\r\n}\r\n0\r\n\r\n')

        threading.Thread(target=respond, daemon=True).start()
        program = run(
            """
        import asyncio, sys
        import apus

        async def main():
            client = apus.AsyncClient(sys.argv[1])
            print(await client.call("GET", "/x"), await client.call("GET", "/x"))

        asyncio.run(main())
        """,
            url=f"http://127.0.0.1:{server.getsockname()[1]}",
        )
        assert program.wait_for_exit() == 0 and program.output.strip() == "{'a': 1} {'a': 1}", program.output
