"""Built-in handlers with groups and files, their CLI commands, and idempotent resubmissions, on a real node."""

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
from harness import BINARY, Node, until

pytestmark = pytest.mark.second_tier

ONE_PIXEL_PNG = base64.b64decode("iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg==")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    secrets = tmp_path_factory.mktemp("secrets") / "callbacks"
    secrets.write_text("whsec_" + base64.b64encode(os.urandom(32)).decode())
    secrets.chmod(0o600)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("APUS_CALLBACK_SECRETS", str(secrets))
        node = Node(tmp_path_factory.mktemp("node"))
    yield node
    node.stop()


def run_cli(node, *arguments, code=0, stdin=b""):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("APUS_")}
    completed = subprocess.run(
        [BINARY, *arguments], env={**environment, "APUS_URL": node.url}, input=stdin, capture_output=True, timeout=120, check=False
    )
    assert completed.returncode == code, completed
    return completed.stdout if arguments[0] == "download" and code == 0 else (completed.stdout + completed.stderr).decode().strip()


def post(node, path, body, **headers):
    """Returns the status and JSON body of the response."""
    request = urllib.request.Request(node.url + path, json.dumps(body).encode(), {"Content-Type": "application/json", **headers})
    try:
        with urllib.request.urlopen(request, timeout=90) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def run_task(node, task_type, payload):
    return node.wait_for_task(node.request("POST", "/api/tasks", {"task_type": task_type, "payload": payload})["id"])


def wait_for_workflow(node, id, status):
    return until(lambda: (found := node.request("GET", f"/api/workflows/{id}"))["status"] == status and found, f"{id} is {status}", 120)


def result_of(node, workflow, ref):
    return node.task(next(task["id"] for task in workflow["tasks"] if task["ref"] == ref))["result"]


def test_for_each_adds_a_large_group_in_parts_and_gather_reads_all_results(node):
    payload = {"task_type": "echo", "items": list(range(1001)), "then": "gather"}
    id = node.request("POST", "/api/workflows", {"tasks": [{"ref": "each", "task_type": "for_each", "payload": payload}]})["id"]
    parents = result_of(node, wait_for_workflow(node, id, "completed"), "each-then")["parents"]
    assert [(parent["ref"], parent["result"]) for parent in parents] == [(f"each-{number}", number) for number in range(1001)]
    shown = run_cli(node, "workflow", "get", id)
    assert "Group each: 1001 of 1001 steps completed (20 listed below)" in shown and shown.lower().count("group each") == 2, shown


def test_a_callback_gathers_more_than_100_results(node):
    steps = [{"ref": f"s{number}", "task_type": "echo", "payload": number} for number in range(101)]
    id = node.request("POST", "/api/workflows", {"tasks": steps, "on_success": {"task_type": "gather"}})["id"]
    parents = result_of(node, wait_for_workflow(node, id, "completed"), "on_success")["parents"]
    assert sorted(parent["result"] for parent in parents) == list(range(101))


def test_handlers_read_and_write_cluster_files(node, tmp_path):
    dot = run_cli(node, "upload", "-", "--ttl", "10m", stdin=ONE_PIXEL_PNG)
    assert run_cli(node, "download", dot, "-") == ONE_PIXEL_PNG
    resize = {"operation": "resize", "width": 8, "format": "png", "output": "file_id"}
    resized = run_task(node, "image", {**resize, "input": {"file_id": dot}})["result"]
    run_cli(node, "download", resized["file_id"], tmp_path / "made.png")
    image = (tmp_path / "made.png").read_bytes()
    assert len(image) == resized["bytes"] and image[16:24] == bytes([0, 0, 0, 8] * 2)

    (tmp_path / "a+b.csv").write_text("n\n1\n2\n")
    table = run_cli(node, "upload", tmp_path / "a+b.csv", "--type", "text/csv; charset=utf-8")
    query = {"input": {"format": "csv", "file_id": table}, "aggregate": [{"op": "sum", "column": "n", "as": "sum"}]}
    assert run_task(node, "data", query)["result"]["rows"] == [{"sum": 3}]

    attachments = [{"file_id": table}, {"file_id": resized["file_id"], "filename": "dot.png"}]
    path = run_task(node, "email", {"to": "ann@example.org", "attachments": attachments})["result"]["path"]
    parts = email.message_from_bytes(next(node.directory.glob(f"**/{path}")).read_bytes()).walk()
    assert [(part.get_filename(), part.get_content_type(), part.get_payload(decode=True)) for part in parts if part.get_filename()] == [
        ("a+b.csv", "text/csv", b"n\n1\n2\n"),
        ("dot.png", "image/png", image),
    ]

    large = run_cli(node, "upload", "-", stdin=bytes(4 * 2**20 + 1))
    no_file = run_task(node, "echo", 1)["id"]
    for task_type, payload, message in [
        ("image", {**resize, "input": {"file_id": "dot.png"}}, "payload.input.file_id is"),
        ("image", {**resize, "input": {"file_id": dot, "file": "a"}}, "exactly one of"),
        ("image", {**resize, "input": {"file_id": dot}, "output": "file", "file_ttl": 5}, "payload.file_ttl applies only to"),
        ("data", {"input": {"format": "csv", "file_id": no_file}}, f"file {no_file} does not exist"),
        ("email", {"to": "a@example.org", "attachments": [{"file_id": dot}]}, "filename is required"),
        ("email", {"to": "a@example.org", "attachments": [{"file_id": table, "content_base64": ""}]}, "cannot be combined with"),
        ("email", {"to": "a@example.org", "attachments": [{"file_id": large}]}, "attachments exceed the message size limit"),
    ]:
        task = run_task(node, task_type, payload)
        assert (task["status"], task["attempt"]) == ("failed", 1) and message in task["error"]["message"], task
    assert f"file {no_file} not found" in run_cli(node, "download", no_file, "-", code=1)
    assert "too large; the limit is 12000000 bytes" in run_cli(node, "upload", "-", stdin=bytes(12_000_001), code=1)


def test_cli_commands_complete_fail_and_signal_waiting_tasks(node):
    approved, denied = (run_cli(node, "submit", "apus.wait").split()[0] for _ in range(2))
    waiting = node.request("POST", "/api/tasks", {"task_type": "gather", "depends_on": [approved, {"signal": "a/b é?"}]})["id"]
    assert "is not valid JSON" in run_cli(node, "complete", approved, "yes", code=1)
    assert run_cli(node, "complete", approved, '"yes"') == f"Task {approved} approved; its status is now completed."
    assert "has already finished (completed)" in run_cli(node, "fail", approved, code=1)
    run_cli(node, "signal", "a/b é?", "12")
    assert "was already sent" in run_cli(node, "signal", "a/b é?", "13", code=1)
    assert [parent["result"] for parent in node.wait_for_task(waiting)["result"]["parents"]] == ["yes", 12]
    run_cli(node, "fail", denied, "too dear")
    assert node.task(denied)["error"]["message"] == "too dear"


def test_an_endpoint_receives_the_awaited_signals_in_a_header(node):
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
            node.request("PATCH", "/api/task-types/posted", {"endpoint": f"http://127.0.0.1:{server.server_port}/"})
            node.submit("posted")
            first = posts.get(timeout=60)
            node.request("POST", f"/api/leases/{first['Apus-Lease']}/wait", {"signals": ["payé"]})
            signal = node.request("POST", "/api/signals/pay%C3%A9", 12)["id"]
            assert first["Apus-Awaited"] is None
            assert json.loads(posts.get(timeout=60)["Apus-Awaited"]) == [{"id": signal, "signal": "payé", "status": "completed"}]
        finally:
            server.shutdown()


def test_submit_accepts_a_unique_key(node):
    unique = ["--delay", "3600", "--unique", "{{payload.shop}}", "--on-repeat", "append"]
    id = run_cli(node, "submit", "echo", '{"shop": 7}', *unique).split()[0]
    again = run_cli(node, "submit", "echo", '{"shop": 7}', *unique)
    assert again.startswith(id) and "Merged into an existing task" in again
    run_cli(node, "submit", "echo", '{"shop": 7}', "--count", "2", *unique)
    assert "7 (on repeat: append; 4 submissions)" in run_cli(node, "get", id)
    assert "require --unique" in run_cli(node, "submit", "echo", "--on-repeat", "keep", code=64)


def test_a_paused_workflow_and_a_dead_letter_are_retried_with_payloads(node):
    chain = [{"ref": "nap", "task_type": "sleep", "payload": "wrong"}, {"task_type": "noop"}]
    id = node.request("POST", "/api/workflows", {"chain": chain, "on_task_failure": "pause"})["id"]
    wait_for_workflow(node, id, "paused")
    assert f"workflows retry {id}" in run_cli(node, "workflow", "get", id)
    assert any(id in line and "paused" in line for line in run_cli(node, "workflow", "list").splitlines())
    assert "expected REF=JSON" in run_cli(node, "workflow", "retry", id, "--payload", "nap", code=1)
    run_cli(node, "workflow", "retry", id, "--payload", 'nap={"seconds": 0}')
    wait_for_workflow(node, id, "completed")
    dead_letter = run_task(node, "sleep", "wrong")["id"]
    run_cli(node, "retry", dead_letter, "--payload", '{"seconds": 0}')
    assert node.wait_for_task(dead_letter)["status"] == "completed"


ORIGINAL_REQUEST = {"task_type": "echo", "payload": {"a": 1, "b": [{"c": "é", "d": None}]}, "metadata": {"x": "1", "y": "2"}, "delay": 3600}


@pytest.mark.parametrize(
    "change, is_same",
    [
        ({"payload": {"b": [{"d": None, "c": "é"}], "a": 1}}, True),
        ({"priority": 5, "queue": "default", "max_retries": 3, "timeout": 300, "idempotency_window": 86400}, True),
        ({"metadata": {"y": "2", "x": "1"}, "delay": 3600.0}, True),
        ({"payload": {"a": 1.0, "b": [{"c": "é", "d": None}]}}, False),
        ({"priority": 6}, False),
        ({"metadata": {"x": "1"}}, False),
        ({"delay": 3601}, False),
        ({"idempotency_window": 60}, False),
    ],
)
def test_an_idempotent_resubmission_is_compared_by_content_not_formatting(node, change, is_same):
    first = {**ORIGINAL_REQUEST, "idempotency_key": json.dumps(change)}
    id = post(node, "/api/tasks", first, traceparent=f"00-{'1' * 32}-{'2' * 16}-01")[1]["id"]
    status, response = post(node, "/api/tasks", {**first, **change})
    assert (status, response["id"]) == (200 if is_same else 422, id)
    status, response = post(node, "/api/tasks/batch", [{"task_type": "noop"}] + [{**first, **change}] * 9)
    assert status == (202 if is_same else 207)
    assert [result.get("id") == id for result in response["results"]] == [False] + [is_same] * 9


def test_reusing_the_idempotency_key_of_another_token_is_a_conflict(node):
    ann, bob = (
        {"Authorization": "Bearer " + node.request("POST", f"/api/tokens/{name}", {"scopes": ["submit"]})["token"]} for name in ("ann", "bob")
    )
    first = {**ORIGINAL_REQUEST, "idempotency_key": "of ann"}
    id = post(node, "/api/tasks", first, **ann)[1]["id"]
    assert post(node, "/api/tasks", {**first, "priority": 5}, **ann)[1]["id"] == id
    for request in (first, {**first, "submitted_by": "ann"}):
        status, response = post(node, "/api/tasks", request, **bob)
        assert status == 422 and id not in json.dumps(response)
