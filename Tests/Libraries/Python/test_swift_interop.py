"""Python and Swift submit tasks to each other, and resume each other's steps, with and without a codec.

`APUS_TEST_SWIFT_PROGRAMS` names the directory that has the executable of the target `InteropProgram`.
"""

import base64
import contextlib
import http.client
import http.server
import json
import os
import random
import signal
import sqlite3
import subprocess
import threading
import time
import urllib.request

import apus
import pytest
from clusters import FINAL_STATUSES, Nodes
from faulty_servers import ACCEPTED, Server, response
from harness import SWIFT_PROGRAMS, start_session, until
from test_steps_crashes import single_node
from test_steps_crashes import submit as submit_when_served

pytestmark = pytest.mark.second_tier

PYTHON_WORKER = """
    import os, pathlib, signal, sys
    import apus

    if sys.argv[2] == "True":
        apus.use_codec(lambda data: data[::-1], lambda data: data[::-1])

    @apus.task("mirror")
    def mirror(payload):
        return payload["value"]

    @apus.task("ten_steps")
    def ten_steps(payload):
        directory = pathlib.Path(payload["directory"])

        def effect(name, size=None):
            with open(directory / "effects", "a") as file:
                print(name, file=file)
            if size is None:
                raise ValueError("declined")
            return "x" * size

        try:
            apus.step("card", effect, "card")
        except Exception:
            pass
        total = 0
        for number in range(10):
            total += len(apus.step(f"step {number}", effect, f"step {number}", 1000 * number))
            for _ in range(2 * (number == 4)):
                apus.current.wait("never", 0.01)
            if number == 6:
                apus.sleep("pause", 0.2)
            if not (directory / f"saved {number}").exists():
                (directory / f"saved {number}").touch()
                os.kill(os.getpid(), signal.SIGKILL)
        return total

    apus.work(sys.argv[1])
    """
with_and_without_codec = pytest.mark.parametrize("is_encoded", [False, True], ids=["plain", "encoded"])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("nodes"), ["a"])
    nodes.start("a")
    try:
        nodes.wait_until_healthy()
        nodes.call("PUT", "/api/apps/interop", {"types": {name: {} for name in ("relay", "keep", "mirror", "ten_steps")}})
        yield nodes
    finally:
        nodes.kill("a")


@pytest.fixture
def swift(cluster):
    """Returns a function that starts the Swift program."""
    processes = []

    def start(command, is_encoded=False, **variables):
        environment = os.environ | {"APUS_URL": cluster.urls[0], "CODEC": f"{is_encoded:d}"} | variables
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        processes.append(start_session([SWIFT_PROGRAMS / "InteropProgram", command], env=environment, **pipes))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()


def random_json(rng, depth=0, has_decimals=True):
    """JSON text. Python's own numbers have any number of integer digits, but only the decimals of a float."""

    def digits(most):
        return f"{rng.randint(1, 9)}" + "".join(rng.choices("0123456789", k=rng.randrange(most)))

    def text():
        characters = rng.choices(
            ['"', "\\", "/", "\0", "\n", "\u00e9", "e\u0301", "\u2028", "\U0001f426", "a", "]", "}", "apus:"], k=rng.randrange(4)
        )
        return json.dumps("".join(characters), ensure_ascii=rng.random() < 0.5)

    def children():
        return [random_json(rng, depth + 1, has_decimals) for _ in range(rng.randrange(4))]

    kinds = [
        lambda: rng.choice(["null", "true", "false", "0", "-0.0", "1.0", f"{2**63}", f"{2**64 + 1}", f"{-(2**63) - 1}"]),
        lambda: rng.choice(["", "-"]) + digits(rng.choice([3, 20, 400])),
        lambda: (
            f"{digits(25)}.{digits(60)}{rng.choice(['', 'e-7', 'E+400'])}"
            if has_decimals
            else repr(rng.uniform(-1, 1) * 10.0 ** rng.randint(-300, 300))
        ),
        text,
    ]
    if depth < 3:
        kinds += [lambda: f"[{', '.join(children())}]", lambda: "{" + ",".join(f"{text()}: {child}" for child in children()) + "}"]
    return rng.choice(kinds)()


def exact(text):
    """Parses JSON without converting numbers, merging members or changing their order."""
    return json.loads(text, parse_int=lambda n: ("number", n), parse_float=lambda n: ("number", n), object_pairs_hook=tuple)


def finished_task_text(cluster, id):
    with urllib.request.urlopen(f"{cluster.urls[0]}/api/tasks/{id}?wait=5", timeout=60) as response:
        text = response.read()
    return text if dict(exact(text))["status"] in FINAL_STATUSES else None


@with_and_without_codec
def test_every_value_passes_through_a_swift_worker_unchanged(cluster, swift, is_encoded):
    def stored(text):
        return json.dumps({"apus:encoded": base64.b64encode(text.encode()[::-1]).decode()}) if is_encoded else text

    def submit(task_type, value, parents):
        payload = stored(f'{{"value": {value}}}')
        return cluster.call(
            "POST", "/api/tasks", f'{{"task_type": "{task_type}", "depends_on": {json.dumps(parents)}, "payload": {payload}}}'.encode()
        )["id"]

    rng = random.Random(65 + is_encoded)
    values = [value for value in (random_json(rng) for _ in range(120)) if len(value.encode()) < 2900]
    swift("work", is_encoded)
    ids = [submit("relay", value, [submit("keep", value, [])]) for value in values]
    for id, value in zip(ids, values):
        cluster.call("POST", f"/api/signals/{id}", stored(value).encode())
    for id, value in zip(ids, values):
        task = dict(exact(until(lambda id=id: finished_task_text(cluster, id), f"task {id} finishes", 90)))
        assert task["status"] == "completed", task
        result = exact(base64.b64decode(task["result"][0][1])[::-1]) if is_encoded else task["result"]
        assert dict(result) == dict.fromkeys(("payload", "step", "signal", "checkpoint"), exact(value))


@with_and_without_codec
def test_a_python_worker_runs_what_swift_submits(cluster, swift, run, is_encoded):
    rng = random.Random(650 + is_encoded)
    values = [random_json(rng, has_decimals=False) for _ in range(100)]
    run(PYTHON_WORKER, f"{is_encoded}", url=cluster.urls[0])
    output, _ = swift("submit", is_encoded).communicate("\n".join(values).encode(), timeout=120)
    assert [repr(json.loads(line)) for line in output.split(b"\n")[:-1]] == [repr(json.loads(value)) for value in values]


def test_a_swift_worker_runs_what_the_python_library_encodes(cluster, swift, run):
    swift("work", is_encoded=True)
    source = """
        import sys, apus
        apus.use_codec(lambda data: data[::-1], lambda data: data[::-1])
        client = apus.Client(sys.argv[1])
        assert client.result(client.submit("keep", {"value": [10**50, "\\u00e9"]})) == [10**50, "\\u00e9"]
        """
    program = run(source, url=cluster.urls[0])
    assert program.wait_for_exit() == 0, program.output


def test_the_python_relay_submits_a_row_that_swift_has_encoded(cluster, swift, run, tmp_path):
    row = json.loads(swift("outbox", is_encoded=True).communicate(b'"swordfish"', timeout=60)[0])
    database = sqlite3.connect(tmp_path / "shop.db")
    with database:
        apus.create_outbox(database)
        database.execute("INSERT INTO apus_outbox (key, ordering_key, task) VALUES (?, ?, ?)", row)
    database.close()
    assert apus.Relay(f"sqlite:{tmp_path}/shop.db", cluster.urls[0]).drain() == 0
    run(PYTHON_WORKER, "True", url=cluster.urls[0])
    (listed,) = until(lambda: cluster.call("GET", "/api/tasks?metadata.from=outbox")["tasks"], "the task is listed")
    task = cluster.wait_for_task(listed["id"])
    assert (task["ordering_key"], base64.b64decode(task["result"]["apus:encoded"])[::-1]) == ("orders", b'"swordfish"')
    assert "swordfish" not in row[2]


@pytest.mark.parametrize(("languages", "is_encoded"), [(["swift"], False), (["swift", "python"], True), (["python", "swift"], False)])
def test_a_task_that_is_killed_after_each_save_repeats_no_step(cluster, swift, run, tmp_path, languages, is_encoded):
    id = cluster.submit("ten_steps", {"directory": f"{tmp_path}"}, max_retries=0)["id"]
    for number in range(11):
        is_swift = languages[number % len(languages)] == "swift"
        process = swift("work", is_encoded) if is_swift else run(PYTHON_WORKER, f"{is_encoded}", url=cluster.urls[0]).process
        if number == 10:
            break
        assert process.wait(60) == -signal.SIGKILL and (tmp_path / f"saved {number}").exists()
        # Waiting until the node gives up on each worker would take five seconds per step.
        for worker in cluster.call("GET", "/api/workers")["workers"]:
            cluster.call("POST", "/api/leases", {"worker": worker["name"], "task_types": ["ten_steps"], "max": 0, "holding": []})
    task = cluster.wait_for_task(id)
    result = json.loads(base64.b64decode(task["result"]["apus:encoded"])[::-1]) if is_encoded else task["result"]
    assert (result, (tmp_path / "effects").read_text().splitlines()) == (45_000, ["card", *(f"step {number}" for number in range(10))])


def delaying_proxy(url):
    """Delivers each checkpoint again after the attempt's next one, as a frozen node does when it resumes."""
    previous = {}

    def forward(head, body):
        request, *lines = head.strip().split("\r\n")
        with contextlib.closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=60)) as node:
            node.request(*request.split()[:2], body, dict(line.split(": ", 1) for line in lines))
            reply = node.getresponse()
            return reply.status, reply.read()

    def serve(server, connection):
        while True:
            head, body = server.read_request(connection)
            status, reply = forward(head, body)
            if (path := head.split()[1]).endswith("/progress"):
                if path in previous:
                    server.delayed.append(forward(*previous[path])[0])
                previous[path] = head, body
            connection.sendall(b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(reply), reply))

    server = Server(serve)
    server.delayed = []
    return server


@pytest.mark.parametrize("language", ["swift", "python"])
def test_a_delayed_checkpoint_does_not_undo_a_step(cluster, swift, run, tmp_path, language):
    for number in set(range(10)) - {1}:
        (tmp_path / f"saved {number}").touch()
    id = cluster.submit("ten_steps", {"directory": f"{tmp_path}"}, max_retries=0)["id"]
    with delaying_proxy(cluster.urls[0]) as proxy:
        process = swift("work", APUS_URL=proxy.url) if language == "swift" else run(PYTHON_WORKER, "False", url=proxy.url).process
        assert process.wait(60) == -signal.SIGKILL and set(proxy.delayed) == {200}
    for worker in cluster.call("GET", "/api/workers")["workers"]:
        cluster.call("POST", "/api/leases", {"worker": worker["name"], "task_types": ["ten_steps"], "max": 0, "holding": []})
    swift("work")
    assert cluster.wait_for_task(id)["result"] == 45_000
    assert (tmp_path / "effects").read_text().splitlines() == ["card", *(f"step {number}" for number in range(10))]


def test_idle_connections_are_dropped_after_a_timeout(swift):
    """Behind a load balancer, they may all lead to the same frozen node."""
    burst, unanswered = threading.Barrier(4), []

    def serve(server, connection):
        is_frozen = len(server.connections) <= burst.parties
        server.read_request(connection)
        if is_frozen:
            burst.wait(60)
        connection.sendall(ACCEPTED)
        unanswered.append(server.read_request(connection))
        server.stopped.wait()

    with Server(serve) as balancer:
        assert swift("burst", APUS_URL=balancer.url).communicate(timeout=120)[0] == b"1\n"
    assert len(unanswered) == 1


@pytest.mark.parametrize("excess", [0, 1])
def test_a_response_is_limited_to_256_mib(swift, excess):
    def serve(server, connection):
        server.read_request(connection)
        if len(server.requests) > 1:
            return connection.sendall(response({"id": "retried"}))
        body = b'{"id": "large"}'.ljust((256 << 20) + excess)
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body))
        connection.sendall(body)

    with Server(serve) as server:
        assert swift("one", APUS_URL=server.url).communicate(timeout=120)[0] == (b"retried\n" if excess else b"large\n")


def test_steps_and_their_files_are_restored_into_another_cluster(swift, tmp_path):
    for number in set(range(10)) - {5}:
        (tmp_path / f"saved {number}").touch()
    with single_node(tmp_path / "old") as old, single_node(tmp_path / "new") as new:
        worker = swift("work", APUS_URL=old.urls[0])
        id = submit_when_served(old, "ten_steps", {"directory": f"{tmp_path}"})
        assert worker.wait(60) == -signal.SIGKILL
        apus.Client(*old.urls).backup(tmp_path / "backup")
        apus.Client(*new.urls).restore(tmp_path / "backup", keep_settings=True)
        swift("work", APUS_URL=new.urls[0])
        assert new.wait_for_task(id)["result"] == 45_000
    assert (tmp_path / "effects").read_text().splitlines() == ["card", *(f"step {number}" for number in range(10))]


def test_a_restricted_token_saves_steps_until_they_need_a_file(swift, tmp_path):
    for number in range(10):
        (tmp_path / f"saved {number}").touch()
    with single_node(tmp_path / "nodes") as nodes:
        token = nodes.call("POST", "/api/tokens/shop", {"scopes": ["submit", "work"], "types": ["relay", "keep", "ten_steps"]})["token"]
        swift("work", APUS_URL=nodes.urls[0], APUS_TOKEN=token)
        task = nodes.wait_for_task(submit_when_served(nodes, "ten_steps", {"directory": f"{tmp_path}"}))
    assert task["error"]["type"] == "step_storage_refused" and "not restricted" in task["error"]["message"]
    assert "step 1" in (tmp_path / "effects").read_text().splitlines()


def test_run_until_signal_restores_the_signal_actions_and_can_be_cancelled(cluster, swift):
    process = swift("work")
    cluster.wait_for_task(cluster.submit("keep", {"value": 1})["id"])
    process.terminate()
    assert process.stdout.readline() == b"stopped\n"
    process.terminate()
    assert process.wait(60) == -signal.SIGTERM
    assert swift("cancel").wait(60) == 0


def test_a_large_result_arrives_through_a_network_that_is_slower_than_the_timeout(swift):
    value = json.dumps("x" * 1_400_000)

    class SlowNode(http.server.BaseHTTPRequestHandler):
        def respond(self, text):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response(200)
            self.send_header("Content-Length", f"{len(text)}")
            self.end_headers()
            for start in range(0, len(text), 10_000):
                self.wfile.write(text[start : start + 10_000].encode())
                time.sleep(0.1)

        def do_POST(self):
            self.respond('{"results": [{"id": "1"}]}')

        def do_GET(self):
            self.respond(f'{{"status": "completed", "result": {value}}}')

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), SlowNode) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            # The response takes 14 seconds. The request has this timeout, and 5 seconds for its long poll.
            program = swift("submit", APUS_URL=f"http://127.0.0.1:{server.server_port}", APUS_TIMEOUT="5")
            assert program.communicate(value.encode(), timeout=120)[0].decode() == f"{value}\n"
        finally:
            server.shutdown()


def test_an_invalid_timeout_setting_is_named(cluster):
    environment = os.environ | {"APUS_URL": cluster.urls[0], "APUS_TIMEOUT": "3s", "SWIFT_BACKTRACE": "enable=no"}
    done = subprocess.run([SWIFT_PROGRAMS / "InteropProgram", "submit"], input=b"1", env=environment, capture_output=True, timeout=60, check=False)
    assert b'APUS_TIMEOUT must be a positive number of seconds, such as 2.5, got "3s"' in done.stderr
