"""Groups and files in the built-in handlers, the verbs for them, and repeats that are spelled otherwise: of a real node."""

import base64
import email
import http.server
import json
import os
import queue
import subprocess
import threading
import urllib.error
import urllib.request

import pytest
from conftest import BINARY, Node, until

DOT = base64.b64decode("iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg==")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    secrets = tmp_path_factory.mktemp("secrets") / "callbacks"
    secrets.write_text("whsec_" + base64.b64encode(os.urandom(32)).decode())
    secrets.chmod(0o600)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("APUS_CALLBACK_SECRETS", str(secrets))
        made = Node(tmp_path_factory.mktemp("node"))
    yield made
    made.end()


def verb(node, *arguments, code=0, given=b""):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("APUS_")}
    done = subprocess.run([BINARY, *arguments], env={**environment, "APUS_URL": node.url}, input=given, capture_output=True,
                          timeout=120, check=False)
    assert done.returncode == code, done
    return done.stdout if arguments[0] == "download" and code == 0 else (done.stdout + done.stderr).decode().strip()


def post(node, path, body, **headers):
    """The status and the document of the answer."""
    request = urllib.request.Request(node.url + path, json.dumps(body).encode(), {"Content-Type": "application/json", **headers})
    try:
        with urllib.request.urlopen(request, timeout=90) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def ran(node, task_type, payload):
    return node.ended(node.ask("POST", "/api/tasks", {"task_type": task_type, "payload": payload})["id"])


def workflow_in(node, id, status):
    return until(lambda: (found := node.ask("GET", f"/api/workflows/{id}"))["status"] == status and found, f"{id} is {status}", 120)


def result_of(node, workflow, ref):
    return node.task(next(task["id"] for task in workflow["tasks"] if task["ref"] == ref))["result"]


def test_for_each_adds_a_group_in_parts_and_gather_reads_all_of_it(node):
    payload = {"task_type": "echo", "items": list(range(1001)), "then": "gather"}
    id = node.ask("POST", "/api/workflows", {"tasks": [{"ref": "each", "task_type": "for_each", "payload": payload}]})["id"]
    parents = result_of(node, workflow_in(node, id, "completed"), "each-then")["parents"]
    assert [(parent["ref"], parent["result"]) for parent in parents] == [(f"each-{number}", number) for number in range(1001)]
    shown = verb(node, "workflow", "get", id)
    assert "Group each: 1001 of 1001 steps completed (20 listed below)" in shown and shown.lower().count("group each") == 2, shown


def test_a_callback_gathers_more_than_a_hundred(node):
    steps = [{"ref": f"s{number}", "task_type": "echo", "payload": number} for number in range(101)]
    id = node.ask("POST", "/api/workflows", {"tasks": steps, "on_success": {"task_type": "gather"}})["id"]
    parents = result_of(node, workflow_in(node, id, "completed"), "on_success")["parents"]
    assert sorted(parent["result"] for parent in parents) == list(range(101))


def test_handlers_read_and_store_files_of_the_cluster(node, tmp_path):
    dot = verb(node, "upload", "-", "--ttl", "10m", given=DOT)
    assert verb(node, "download", dot, "-") == DOT
    resize = {"operation": "resize", "width": 8, "format": "png", "output": "file_id"}
    made = ran(node, "image", {**resize, "input": {"file_id": dot}})["result"]
    verb(node, "download", made["file_id"], tmp_path / "made.png")
    image = (tmp_path / "made.png").read_bytes()
    assert len(image) == made["bytes"] and image[16:24] == bytes([0, 0, 0, 8] * 2)

    (tmp_path / "a+b.csv").write_text("n\n1\n2\n")
    table = verb(node, "upload", tmp_path / "a+b.csv", "--type", "text/csv; charset=utf-8")
    query = {"input": {"format": "csv", "file_id": table}, "aggregate": [{"op": "sum", "column": "n", "as": "sum"}]}
    assert ran(node, "data", query)["result"]["rows"] == [{"sum": 3}]

    attachments = [{"file_id": table}, {"file_id": made["file_id"], "filename": "dot.png"}]
    path = ran(node, "email", {"to": "ann@example.org", "attachments": attachments})["result"]["path"]
    parts = email.message_from_bytes(next(node.folder.glob(f"**/{path}")).read_bytes()).walk()
    assert [(part.get_filename(), part.get_content_type(), part.get_payload(decode=True)) for part in parts if part.get_filename()] == [
        ("a+b.csv", "text/csv", b"n\n1\n2\n"), ("dot.png", "image/png", image)]

    large = verb(node, "upload", "-", given=bytes(4 * 2**20 + 1))
    no_file = ran(node, "echo", 1)["id"]
    for task_type, payload, words in [
        ("image", {**resize, "input": {"file_id": "dot.png"}}, "payload.input.file_id is"),
        ("image", {**resize, "input": {"file_id": dot, "file": "a"}}, "exactly one of"),
        ("image", {**resize, "input": {"file_id": dot}, "output": "file", "file_ttl": 5}, "payload.file_ttl applies only to"),
        ("data", {"input": {"format": "csv", "file_id": no_file}}, f"file {no_file} does not exist"),
        ("email", {"to": "a@example.org", "attachments": [{"file_id": dot}]}, "filename is required"),
        ("email", {"to": "a@example.org", "attachments": [{"file_id": table, "content_base64": ""}]}, "cannot be combined with"),
        ("email", {"to": "a@example.org", "attachments": [{"file_id": large}]}, "attachments exceed the message size limit"),
    ]:
        task = ran(node, task_type, payload)
        assert (task["status"], task["attempt"]) == ("failed", 1) and words in task["error"]["message"], task
    assert f"file {no_file} not found" in verb(node, "download", no_file, "-", code=1)
    assert "too large; the limit is 12000000 bytes" in verb(node, "upload", "-", given=bytes(12_000_001), code=1)


def test_verbs_answer_tasks_that_wait(node):
    asked, denied = (verb(node, "submit", "apus.wait").split()[0] for _ in range(2))
    waiting = node.ask("POST", "/api/tasks", {"task_type": "gather", "depends_on": [asked, {"signal": "a/b é?"}]})["id"]
    assert "is not valid JSON" in verb(node, "complete", asked, "yes", code=1)
    assert verb(node, "complete", asked, '"yes"') == f"Task {asked} approved; its status is now completed."
    assert "has already finished (completed)" in verb(node, "fail", asked, code=1)
    verb(node, "signal", "a/b é?", "12")
    assert "was already sent" in verb(node, "signal", "a/b é?", "13", code=1)
    assert [parent["result"] for parent in node.ended(waiting)["result"]["parents"]] == ["yes", 12]
    verb(node, "fail", denied, "too dear")
    assert node.task(denied)["error"]["message"] == "too dear"


def test_an_endpoint_is_told_what_its_task_has_waited_for(node):
    posts = queue.Queue()

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(202)
            self.send_header("Content-Length", "0")
            self.end_headers()
            posts.put(self.headers)

    with http.server.HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            node.ask("PATCH", "/api/task-types/posted", {"endpoint": f"http://127.0.0.1:{server.server_port}/"})
            node.submit("posted")
            first = posts.get(timeout=60)
            node.ask("POST", f"/api/leases/{first['Apus-Lease']}/wait", {"signals": ["payé"]})
            signal = node.ask("POST", "/api/signals/pay%C3%A9", 12)["id"]
            assert first["Apus-Awaited"] is None
            assert json.loads(posts.get(timeout=60)["Apus-Awaited"]) == [{"id": signal, "signal": "payé", "status": "completed"}]
        finally:
            server.shutdown()


def test_submit_takes_a_unique_key(node):
    unique = ["--delay", "3600", "--unique", "{{payload.shop}}", "--on-repeat", "append"]
    id = verb(node, "submit", "echo", '{"shop": 7}', *unique).split()[0]
    again = verb(node, "submit", "echo", '{"shop": 7}', *unique)
    assert again.startswith(id) and "Merged into an existing task" in again
    verb(node, "submit", "echo", '{"shop": 7}', "--count", "2", *unique)
    assert "7 (on repeat: append; 4 submissions)" in verb(node, "get", id)
    assert "require --unique" in verb(node, "submit", "echo", "--on-repeat", "keep", code=64)


def test_a_paused_workflow_and_a_dead_letter_are_retried_with_payloads(node):
    chain = [{"ref": "nap", "task_type": "sleep", "payload": "wrong"}, {"task_type": "noop"}]
    id = node.ask("POST", "/api/workflows", {"chain": chain, "on_task_failure": "pause"})["id"]
    workflow_in(node, id, "paused")
    assert f"workflows retry {id}" in verb(node, "workflow", "get", id)
    assert any(id in line and "paused" in line for line in verb(node, "workflow", "list").splitlines())
    assert "expected REF=JSON" in verb(node, "workflow", "retry", id, "--payload", "nap", code=1)
    verb(node, "workflow", "retry", id, "--payload", 'nap={"seconds": 0}')
    workflow_in(node, id, "completed")
    letter = ran(node, "sleep", "wrong")["id"]
    verb(node, "retry", letter, "--payload", '{"seconds": 0}')
    assert node.ended(letter)["status"] == "completed"


FIRST = {"task_type": "echo", "payload": {"a": 1, "b": [{"c": "é", "d": None}]}, "metadata": {"x": "1", "y": "2"}, "delay": 3600}


@pytest.mark.parametrize("change, is_same", [
    ({"payload": {"b": [{"d": None, "c": "é"}], "a": 1}}, True),
    ({"priority": 5, "queue": "default", "max_retries": 3, "timeout": 300, "idempotency_window": 86400}, True),
    ({"metadata": {"y": "2", "x": "1"}, "delay": 3600.0}, True),
    ({"payload": {"a": 1.0, "b": [{"c": "é", "d": None}]}}, False),
    ({"priority": 6}, False), ({"metadata": {"x": "1"}}, False), ({"delay": 3601}, False), ({"idempotency_window": 60}, False),
])
def test_a_repeat_is_judged_by_its_meaning(node, change, is_same):
    first = {**FIRST, "idempotency_key": json.dumps(change)}
    id = post(node, "/api/tasks", first, traceparent=f"00-{'1' * 32}-{'2' * 16}-01")[1]["id"]
    status, answer = post(node, "/api/tasks", {**first, **change})
    assert (status, answer["id"]) == (200 if is_same else 422, id)
    status, answer = post(node, "/api/tasks/batch", [{"task_type": "noop"}] + [{**first, **change}] * 9)
    assert status == (202 if is_same else 207)
    assert [result.get("id") == id for result in answer["results"]] == [False] + [is_same] * 9


def test_the_task_of_another_token_stays_a_conflict(node):
    ann, bob = ({"Authorization": "Bearer " + node.ask("POST", f"/api/tokens/{name}", {"scopes": ["submit"]})["token"]} for name in ("ann", "bob"))
    first = {**FIRST, "idempotency_key": "of ann"}
    id = post(node, "/api/tasks", first, **ann)[1]["id"]
    assert post(node, "/api/tasks", {**first, "priority": 5}, **ann)[1]["id"] == id
    for request in (first, {**first, "submitted_by": "ann"}):
        status, answer = post(node, "/api/tasks", request, **bob)
        assert status == 422 and id not in json.dumps(answer)
