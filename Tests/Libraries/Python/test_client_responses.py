"""How clients and workers handle unexpected responses, such as a proxy's error page or a reply from an unrelated server."""

import contextlib
import http.server
import json
import threading

import apus


class StubServer(http.server.ThreadingHTTPServer):
    """An HTTP server that records requests and replies with each of `responses` in turn, repeating the last one."""

    daemon_threads = True

    def __init__(self, *responses):
        super().__init__(("127.0.0.1", 0), Handler)
        self.responses = list(responses)
        self.requests = []
        self.authorization_headers = []
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.authorization_headers.append(self.headers.get("Authorization"))
        self.server.requests.append((self.path, json.loads(body) if body else None))
        responses = self.server.responses
        status, text = responses.pop(0) if len(responses) > 1 else responses[0]
        self.send_response(status)
        self.send_header("Content-Length", len(text))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_DELETE = respond

    def log_message(self, *_):
        pass


def test_every_response_yields_a_result_refused_or_unavailable(run):
    """Each case lists the expected outcome of `submit`, `task`, `result` and `call`."""
    refused, unavailable, only_call_succeeds = ["Refused"] * 4, ["Unavailable"] * 4, ["Unavailable"] * 3 + ["ok"]
    cases = [
        (502, b"", unavailable),
        (503, b"[]", unavailable),
        (500, b'"oops"', unavailable),
        (502, b"<html>", unavailable),
        (301, b"", unavailable),
        (404, b"404 page not found", unavailable),
        (404, b"", unavailable),
        (422, b"{}", unavailable),
        (429, b'{"message": "Too Many Requests"}', unavailable),
        (413, b"<html>", refused),
        (400, b'{"errors": ["x"], "detail": "no"}', refused),
        (400, b'{"errors": null}', refused),
        (200, b"<html>", unavailable),
        (200, b"[" * 100_000, unavailable),
        (200, b"", only_call_succeeds),
        (200, b"[1]", only_call_succeeds),
        (200, b'{"id": null, "status": 7}', only_call_succeeds),
    ]
    # Only `Unavailable` lasts until the timeout.
    timeouts = [[0.3 if kind == "Unavailable" else 30 for kind in kinds] for _, _, kinds in cases]
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(StubServer((status, text))) for status, text, _ in cases]
        program = run(
            """
            import concurrent.futures, json, sys
            import apus

            CALLS = [lambda client: client.submit("echo"), lambda client: client.task("1"), lambda client: client.result("1", timeout=60),
                     lambda client: client.call("GET", "/x y/\u00fc")]

            def outcomes(url, timeouts):
                kinds = []
                for send, timeout in zip(CALLS, timeouts):
                    try:
                        send(apus.Client(url, timeout=timeout))
                        kinds.append("ok")
                    except (apus.Refused, apus.Unavailable) as error:
                        kinds.append(type(error).__name__)
                return kinds

            urls, timeouts = json.loads(sys.argv[2])
            with concurrent.futures.ThreadPoolExecutor(len(urls)) as pool:
                print(*pool.map(outcomes, urls, timeouts), sep="\\n")
            """,
            json.dumps([[server.url for server in servers], timeouts]),
        )
        assert program.wait_for_exit() == 0, program.output
    assert program.output.splitlines() == [str(kinds) for _, _, kinds in cases]


def test_the_path_prefix_and_credentials_of_a_url_are_sent_with_each_request(run):
    with StubServer((202, b'{"id": "1"}')) as stub:
        program = run(
            """
            import sys
            import apus

            plain = sys.argv[1]
            for url in (plain, plain + "/", plain + "/apus/", plain.replace("//", "//me:p%40ss@") + "/a/b"):
                apus.Client(url).call("GET", "/api/queues")
            try:
                apus.Client("ftp://127.0.0.1")
            except ValueError as error:
                print(error)
            """,
            url=stub.url,
        )
        assert program.wait_for_exit() == 0, program.output
    assert [path for path, _ in stub.requests] == ["/api/queues", "/api/queues", "/apus/api/queues", "/a/b/api/queues"]
    assert stub.authorization_headers == [None, None, None, "Basic bWU6cEBzcw=="]
    assert "is not a valid node address" in program.output


def test_an_untrusted_task_id_cannot_reach_another_route(run):
    with StubServer((200, b'{"status": "completed", "recorded": true}')) as stub:
        program = run(
            """
            import sys
            import apus

            client = apus.Client(sys.argv[1])
            for send in (client.task, client.cancel, client.complete, client.fail, client.signal, client.download):
                for id in ("", ".", "..", "../queues/mail", "1/../../export"):
                    try:
                        sys.exit(f"{id!r}: {send(id)}")
                    except apus.Refused as error:
                        assert error.status == 404 and repr(id) in f"{error}"
                send("1/why?x#%2e")
            """,
            url=stub.url,
        )
        assert program.wait_for_exit() == 0, program.output
    assert [path.split("/")[3].removesuffix("?wait=0") for path, _ in stub.requests] == ["1%2Fwhy%3Fx%23%252e"] * 6


def test_a_worker_keeps_running_after_invalid_responses(run):
    task = {"id": "1", "task_type": "t", "queue": "default", "attempt": 1, "token": "1", "timeout": 9, "metadata": {}, "parents": [], "payload": 1}
    leased = {"leases": [{"lease": "a.b", "task": task}], "stop": []}
    invalid = [(502, b""), (200, b""), (503, b"[]"), (200, b"<html>"), (200, b"{}"), (404, b"")]
    last = b'{"leases": [], "stop": [], "outcomes": [{"lease": "a.b", "error": null}]}'
    with StubServer(*invalid, (200, json.dumps(leased).encode()), *invalid, (200, last)) as stub:
        program = run(
            """
            import sys, threading, time
            import apus

            worker = apus.Worker(sys.argv[1])

            acknowledged, handle_verdicts = [], apus.worker.reporter.Reporter.handle_verdicts

            def record(reporter, batch, verdicts):
                acknowledged.extend(verdicts if batch else [])
                return handle_verdicts(reporter, batch, verdicts)

            apus.worker.reporter.Reporter.handle_verdicts = record

            def wait():
                while not acknowledged: time.sleep(0.01)
                worker.stop()

            @worker.task("t")
            def t(payload):
                threading.Thread(target=wait).start()
                return payload

            worker.run()
            """,
            url=stub.url,
        )
        assert program.wait_for_exit() == 0, program.output
    assert [{"lease": "a.b", "result": 1}] in [body.get("outcomes") if path == "/api/leases" else body for path, body in stub.requests]


def test_an_unavailable_large_result_is_not_returned_as_none(run):
    """A node reports such a result as null, together with its size and the nodes that store it."""
    unreachable = {"id": "1", "status": "completed", "result": None, "result_bytes": 100_000, "result_holders": ["node-1"]}
    available, lost = unreachable | {"result": "x"}, unreachable | {"result_holders": []}
    with contextlib.ExitStack() as stack:
        servers = [
            stack.enter_context(StubServer(*[(200, json.dumps(task).encode()) for task in tasks]))
            for tasks in [(unreachable, unreachable, available), (unreachable,), (lost,), (unreachable | {"result_bytes": 4},)]
        ]
        program = run(
            """
            import sys
            import apus

            apus.operations._RESPONSE_GRACE_SECONDS = 10
            # Only the second wait is meant to time out.
            for url, timeout in zip(sys.argv[1:], [30, 0.5, 30, 30]):
                try:
                    print(apus.Client(url).result("1", timeout=timeout))
                except (apus.TaskFailed, apus.Unavailable) as error:
                    print(type(error).__name__, error)
            """,
            *[server.url for server in servers[1:]],
            url=servers[0].url,
        )
        assert program.wait_for_exit() == 0, program.output
    assert program.output.splitlines() == [
        "x",
        "Unavailable task 1 is completed, but the nodes that store its result do not respond: ['node-1']",
        "TaskFailed task 1 is completed: result_lost: its result (100000 bytes) is no longer stored on any node",
        "None",
    ]


def test_the_default_idempotency_window_depends_on_the_client_timeout(run):
    """Nodes store at most a million keys, so keeping each generated key for a day would be too long."""
    with StubServer((202, b'{"id": "1"}')) as stub:
        program = run(
            """
            import sys
            import apus

            client = apus.Client(sys.argv[1])
            client.submit("t")
            client.submit("t", idempotency_window=5)
            client.submit("t", idempotency_key="mine")
            client.submit("t", idempotency_key=None)
            apus.Client(sys.argv[1], timeout=3600).submit("t")
            apus.Client(sys.argv[1], timeout=float("inf")).submit("t")
            """,
            url=stub.url,
        )
        assert program.wait_for_exit() == 0, program.output
    bodies = [body for _, body in stub.requests]
    assert [body.get("idempotency_window") for body in bodies] == [600, 5, None, None, 7200, 31_536_000]
    assert [body["idempotency_key"] for body in bodies[2:4]] == ["mine", None] and len({body["idempotency_key"] for body in bodies}) == 6


def test_the_generated_key_of_a_workflow_has_the_window_of_a_task_unless_it_is_sent_in_parts():
    def first_request(steps=1, client_timeout=30, **options):
        workflow = apus.Workflow(**options)
        for _ in range(steps):
            workflow.add("t")
        stub.requests.clear()
        with apus.Client(stub.url, timeout=client_timeout) as client:
            client.submit_workflow(workflow)
        return stub.requests[0][1]

    with StubServer((202, b'{"id": "1", "tasks": []}')) as stub:
        assert first_request()["idempotency_window"] == 600
        assert first_request(client_timeout=3600)["idempotency_window"] == first_request(submit_timeout=3600)["idempotency_window"] == 7200
        assert first_request(idempotency_window=5)["idempotency_window"] == 5
        assert "idempotency_window" not in first_request(idempotency_key="mine")
        assert first_request(steps=1001).keys() & {"idempotency_key", "idempotency_window"} == {"idempotency_key"}


def test_a_node_accepts_the_default_idempotency_windows(run):
    program = run("""
        import sys
        import apus

        for timeout in (30, 3600, float("inf")):
            client = apus.Client(sys.argv[1], timeout=timeout)
            assert client.result(client.submit("echo", 1)) == 1
            assert client.task(client.submit("echo", 1, delay=3600))["status"] == "scheduled"
        """)
    assert program.wait_for_exit() == 0, program.output
