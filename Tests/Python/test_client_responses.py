"""What stands between a program and its nodes may say anything: a proxy whose node restarts, a page of somebody else."""

import contextlib
import http.server
import json
import threading


class Stranger(http.server.ThreadingHTTPServer):
    """Gives the next of `answers` for each request, the last one for ever. It keeps the requests."""

    daemon_threads = True

    def __init__(self, *answers):
        super().__init__(("127.0.0.1", 0), Handler)
        self.answers = list(answers)
        self.requests = []
        self.logins = []
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.logins.append(self.headers.get("Authorization"))
        self.server.requests.append((self.path, json.loads(body) if body else None))
        answers = self.server.answers
        status, text = answers.pop(0) if len(answers) > 1 else answers[0]
        self.send_response(status)
        self.send_header("Content-Length", len(text))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_DELETE = answer

    def log_message(self, *_):
        pass


def test_each_answer_is_a_result_a_refusal_or_a_later_time(run):
    """Of `submit`, `task`, `result` and `call`."""
    refused, later, nobody = ["Refused"] * 4, ["Unavailable"] * 4, ["Unavailable"] * 3 + ["answer"]
    cases = [
        (502, b"", later), (503, b"[]", later), (500, b'"oops"', later), (502, b"<html>", later), (301, b"", later),
        (404, b"404 page not found", later), (404, b"", later), (422, b"{}", later), (413, b"<html>", refused),
        (400, b'{"errors": ["x"], "detail": "no"}', refused), (400, b'{"errors": null}', refused),
        (200, b"<html>", later), (200, b"[" * 100_000, later), (200, b"", nobody), (200, b"[1]", nobody),
        (200, b'{"id": null, "status": 7}', nobody),
    ]
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(Stranger((status, text))) for status, text, _ in cases]
        program = run("""
            import concurrent.futures, sys
            import apus

            def ask(url):
                client = apus.Client(url, timeout=0.3)
                kinds = []
                for ask in (lambda: client.submit("echo"), lambda: client.task("1"), lambda: client.result("1", timeout=1),
                            lambda: client.call("GET", "/x y/\u00fc")):
                    try:
                        ask()
                        kinds.append("answer")
                    except (apus.Refused, apus.Unavailable) as error:
                        kinds.append(type(error).__name__)
                return kinds

            with concurrent.futures.ThreadPoolExecutor(len(sys.argv)) as pool:
                print(*pool.map(ask, sys.argv[1:]), sep="\\n")
            """, *[server.url for server in servers[1:]], url=servers[0].url)
        assert program.code() == 0, program.output
    assert program.output.splitlines() == [str(kinds) for _, _, kinds in cases]


def test_the_path_and_the_login_of_a_proxy_go_with_each_request(run):
    with Stranger((202, b'{"id": "1"}')) as stranger:
        program = run("""
            import sys
            import apus

            plain = sys.argv[1]
            for url in (plain, plain + "/", plain + "/apus/", plain.replace("//", "//me:p%40ss@") + "/a/b"):
                apus.Client(url).call("GET", "/api/queues")
            try:
                apus.Client("ftp://127.0.0.1")
            except ValueError as error:
                print(error)
            """, url=stranger.url)
        assert program.code() == 0, program.output
    assert [path for path, _ in stranger.requests] == ["/api/queues", "/api/queues", "/apus/api/queues", "/a/b/api/queues"]
    assert stranger.logins == [None, None, None, "Basic bWU6cEBzcw=="]
    assert "is not a valid node address" in program.output


def test_an_id_from_a_stranger_leads_to_no_other_route(run):
    with Stranger((200, b'{"status": "completed", "recorded": true}')) as stranger:
        program = run("""
            import sys
            import apus

            client = apus.Client(sys.argv[1])
            for ask in (client.task, client.cancel, client.complete, client.fail, client.signal, client.download):
                for id in ("", ".", "..", "../queues/mail", "1/../../export"):
                    try:
                        sys.exit(f"{id!r}: {ask(id)}")
                    except apus.Refused as error:
                        assert error.status == 404 and repr(id) in f"{error}"
                ask("1/why?x#%2e")
            """, url=stranger.url)
        assert program.code() == 0, program.output
    assert [path.split("/")[3].removesuffix("?wait=0") for path, _ in stranger.requests] == ["1%2Fwhy%3Fx%23%252e"] * 6


def test_a_worker_goes_on_after_each_answer(run):
    task = {"id": "1", "task_type": "t", "queue": "default", "attempt": 1, "token": "1", "timeout": 9, "metadata": {}, "parents": [], "payload": 1}
    leased = {"leases": [{"lease": "a.b", "task": task}], "stop": []}
    odd = [(502, b""), (200, b""), (503, b"[]"), (200, b"<html>"), (200, b"{}"), (404, b"")]
    last = b'{"leases": [], "stop": [], "outcomes": [{"lease": "a.b", "error": null}]}'
    with Stranger(*odd, (200, json.dumps(leased).encode()), *odd, (200, last)) as stranger:
        program = run("""
            import sys, threading, time
            import apus

            worker = apus.Worker(sys.argv[1])

            acknowledged, handle_verdicts = [], apus.Reporter.handle_verdicts

            def note(reporter, batch, verdicts):
                acknowledged.extend(verdicts if batch else [])
                return handle_verdicts(reporter, batch, verdicts)

            apus.Reporter.handle_verdicts = note

            def wait():
                while not acknowledged: time.sleep(0.01)
                worker.stop()

            @worker.task("t")
            def t(payload):
                threading.Thread(target=wait).start()
                return payload

            worker.run()
            """, url=stranger.url)
        assert program.code() == 0, program.output
    assert [{"lease": "a.b", "result": 1}] in [body.get("outcomes") if path == "/api/leases" else body for path, body in stranger.requests]


def test_a_large_result_that_cannot_be_fetched_is_no_none(run):
    """Nodes say so beside a result of null."""
    away = {"id": "1", "status": "completed", "result": None, "result_bytes": 100_000, "result_holders": ["node-1"]}
    here, lost = away | {"result": "x"}, away | {"result_holders": []}
    with contextlib.ExitStack() as stack:
        servers = [
            stack.enter_context(Stranger(*[(200, json.dumps(task).encode()) for task in tasks]))
            for tasks in [(away, away, here), (away,), (lost,), (away | {"result_bytes": 4},)]]
        program = run("""
            import sys
            import apus

            for url in sys.argv[1:]:
                try:
                    print(apus.Client(url).result("1", timeout=0.5))
                except (apus.TaskFailed, apus.Unavailable) as error:
                    print(type(error).__name__, error)
            """, *[server.url for server in servers[1:]], url=servers[0].url)
        assert program.code() == 0, program.output
    assert program.output.splitlines() == [
        "x", "Unavailable task 1 is completed, but the nodes that store its result do not respond: ['node-1']",
        "TaskFailed task 1 is completed: result_lost: its result (100000 bytes) is no longer stored on any node", "None"]


def test_how_long_a_key_is_kept(run):
    """Nodes have room for a million keys: a day for each submission would be too long."""
    with Stranger((202, b'{"id": "1"}')) as stranger:
        program = run("""
            import sys
            import apus

            client = apus.Client(sys.argv[1])
            client.submit("t")
            client.submit("t", idempotency_window=5)
            client.submit("t", idempotency_key="mine")
            client.submit("t", idempotency_key=None)
            apus.Client(sys.argv[1], timeout=3600).submit("t")
            apus.Client(sys.argv[1], timeout=float("inf")).submit("t")
            """, url=stranger.url)
        assert program.code() == 0, program.output
    bodies = [body for _, body in stranger.requests]
    assert [body.get("idempotency_window") for body in bodies] == [600, 5, None, None, 7200, 31_536_000]
    assert [body["idempotency_key"] for body in bodies[2:4]] == ["mine", None] and len({body["idempotency_key"] for body in bodies}) == 6


def test_nodes_take_these_windows(run):
    program = run("""
        import sys
        import apus

        for timeout in (30, 3600, float("inf")):
            client = apus.Client(sys.argv[1], timeout=timeout)
            assert client.result(client.submit("echo", 1)) == 1
            assert client.task(client.submit("echo", 1, delay=3600))["status"] == "scheduled"
        """)
    assert program.code() == 0, program.output
