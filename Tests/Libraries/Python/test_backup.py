"""Backing up real clusters and restoring the backups into other clusters."""

import asyncio
import collections
import contextlib
import datetime
import http.server
import json
import os
import pathlib
import re
import stat
import subprocess
import threading
import urllib.error
import urllib.request
import zlib

import apus
import pytest
from harness import BINARY, Node, until

pytestmark = pytest.mark.second_tier

LARGE = {"text": "é" * 100_000}


class Cluster:
    def __init__(self, home, nodes, **environment):
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("APUS_")}
        self.environment |= {"APUS_HOME": str(home), **environment}
        self.nodes = nodes

    def __enter__(self):
        try:
            self.urls = re.findall(r"node-\d+ (http://[\d.:]+)", self.run("up", str(self.nodes), "--ports", "auto", "--slots", "2").stdout)
            self.client = apus.Client(*self.urls, timeout=60)
            until(lambda: self.nodes == 1 or self.run("status", check=False).returncode == 0, "the cluster is healthy", 60)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        # Kill the nodes, because a graceful shutdown would first hand over their tasks.
        for index in range(self.nodes):
            self.run("kill", str(index + 1), check=False)
        self.run("down", "--wipe", check=False)

    def run(self, *arguments, check=True):
        completed = subprocess.run([BINARY, *map(str, arguments)], env=self.environment, capture_output=True, text=True, timeout=180, check=False)
        assert completed.returncode == 0 or not check, completed.stdout + completed.stderr
        return completed


def send_request(url, path, body=None):
    """Returns the status and body of the response."""
    request = urllib.request.Request(url + path, body, {"Content-Type": "application/x-ndjson"})
    try:
        with urllib.request.urlopen(request, timeout=90) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def send_with_retries(url, path, body=None):
    def attempt():
        status, text = send_request(url, path, body)
        assert status in (200, 503), text
        return status == 200 and text

    return until(attempt, f"{path[:20]} succeeds", 60)


def parse_timestamp(time):
    return datetime.datetime.fromisoformat(time.replace("Z", "+00:00")).timestamp()


def backup_lines(path, *kinds):
    return [line for line in map(json.loads, path.read_bytes().splitlines()) if line["kind"] in kinds]


def submit_batch(url, tasks):
    response = apus.Client(url, timeout=60).call("POST", "/api/tasks/batch", tasks)
    assert response["rejected"] == 0, response
    return [result["id"] for result in response["results"]]


def settings_of(client):
    def fields(path, name, *wanted):
        return {entry["name"]: [entry[field] for field in wanted] for entry in client.call("GET", path)[name]}

    queue = client.call("GET", "/api/queues/mail")["settings"]
    return [
        {name: value for name, value in queue.items() if name != "paused"},
        client.call("GET", "/api/apps"),
        client.call("GET", "/api/subscriptions"),
        fields("/api/schedules", "schedules", "cron", "task"),
    ]


def populate(source):
    """Creates settings and tasks of every kind. Returns the ids of the special tasks by name, and the ids of the bulk tasks."""
    client = source.client
    client.call("PUT", "/api/apps/shop", {"types": {"resize": {"timeout": 7}}, "queues": {"mail": {"weight": 2, "concurrency": 3}}})
    client.call("PATCH", "/api/queues/mail", {"concurrency": 5})
    client.call("PATCH", "/api/queues/held", {"paused": True})
    client.call("PUT", "/api/subscriptions/audit", {"topic": "orders.#", "task": {"task_type": "echo"}})
    client.call("PUT", "/api/schedules/yearly", {"cron": "@yearly", "task": {"task_type": "noop", "queue": "mail"}})
    bulk_ids = []
    for number, url in enumerate(source.urls):
        bulk_ids += submit_batch(url, [{"task_type": "noop", "payload": "x" * 1000, "queue": "later", "delay": 86_400}] * 900)
        bulk_ids += submit_batch(
            url, [{"task_type": "noop", "queue": "later", "delay": 86_400, "idempotency_key": f"{number}/{key}"} for key in range(100)]
        )
    named = {
        "large": client.submit("echo", LARGE),
        "dead letter": client.submit("fail", {"retryable": False}),
        "parent": client.submit("echo", 7, queue="held"),
        "once": client.submit("noop", queue="held", delivery="at_most_once"),
        "keyed": client.submit("echo", 1, queue="held", idempotency_key="order-7"),
        "leased": client.submit("resize", 1),
    }
    named["child"] = client.submit("gather", depends_on=[named["parent"]])
    named |= {f"lane {number}": client.submit("sleep", {"milliseconds": 2}, queue="held", ordering_key="a") for number in range(5)}
    # The first step depends on the last, and the workflow is larger than one export page or import request.
    steps = [{"ref": "sum", "task_type": "gather", "depends_on": ["done", "last"]}, {"ref": "done", "task_type": "echo", "payload": 1}]
    steps += [{"ref": f"s{number}", "task_type": "noop", "payload": "y" * 50_000} for number in range(45)]
    steps += [{"ref": "last", "task_type": "echo", "payload": 2, "queue": "held"}]
    named["workflow"] = client.call("POST", "/api/workflows", {"tasks": steps})["id"]
    lease_request = {"worker": "w", "task_types": ["resize"], "wait": 5, "lease_seconds": 600}
    lease = until(lambda: client.call("POST", "/api/leases", lease_request)["leases"], "a lease")[0]["lease"]
    client.call("POST", f"/api/leases/{lease}/progress", {"checkpoint": {"row": 7}})
    assert client.result(named["large"]) == LARGE
    until(lambda: client.task(named["dead letter"])["status"] == "failed", "a dead letter")
    return named, bulk_ids


@contextlib.contextmanager
def background_load(urls):
    """Submits tasks in a background thread. Yields the growing list of acknowledged task ids."""
    acknowledged, is_done = [], threading.Event()

    def submit():
        client = apus.Client(*urls, timeout=60)
        while not is_done.is_set():
            acknowledged.append(client.submit("noop", queue="later", delay=86_400))

    thread = threading.Thread(target=submit)
    thread.start()
    try:
        until(lambda: len(acknowledged) > 10, "the load has started")
        yield acknowledged
    finally:
        is_done.set()
        thread.join()


def test_backup_and_repeated_restore_lose_nothing_when_nodes_are_killed(tmp_path):
    file, second_file = tmp_path / "first.ndjson", tmp_path / "again.ndjson"
    with Cluster(tmp_path / "source", 3) as source:
        named, bulk_ids = populate(source)
        with background_load(source.urls) as acknowledged:
            expected_ids = {*bulk_ids, *named.values(), *acknowledged}
            pages, after = [], ""
            while after is not None:
                if len(pages) == 2:
                    source.run("kill", "2")
                pages.append(send_with_retries(source.urls[2 * (len(pages) % 2)], f"/api/export?after={after}"))
                after = json.loads(pages[-1].splitlines()[-1]).get("after")
        settings, documents = settings_of(source.client), {id: source.client.task(id) for id in [*bulk_ids[::100], named["dead letter"]]}
    file.write_bytes(b"".join(pages))
    exported = collections.Counter(line["id"] for line in backup_lines(file, "task", "workflow"))
    assert len(pages) > 4 and expected_ids <= exported.keys() and set(exported.values()) == {1}
    (end,) = backup_lines(file, "end")
    assert end["tasks"] + end["workflows"] == len(exported)
    assert end["crc32"] == zlib.crc32(b"".join(file.read_bytes().splitlines(keepends=True)[:-1]))

    with Cluster(tmp_path / "target", 3) as target:
        client = target.client
        # Import up to the middle of the workflow, then kill a node so that its key shards move.
        lines = file.read_bytes().splitlines(keepends=True)
        middle = next(number for number, line in enumerate(lines) if line.startswith(b'{"kind":"workflow"')) + 20
        first = json.loads(send_with_retries(target.urls[0], "/api/import?paused=true", b"".join(lines[:middle])))
        assert {"default", "held", "later", "mail"} <= {*first["paused"]}
        target.run("kill", "3")
        assert json.loads(target.run("restore", file, "--paused", "--json").stdout)["known"] > first["tasks"]
        target.run("restart", "3")
        third = client.restore(file, paused=True)
        assert (third["tasks"], third["workflows"], third["keys"], third["settings"], third["known"]) == (0, 0, 0, 0, len(exported))

        client.backup(second_file)
        assert collections.Counter(line["id"] for line in backup_lines(second_file, "task", "workflow")) == exported
        assert {(line["key"], line["id"]) for line in backup_lines(second_file, "key")} == {
            (line["key"], line["id"]) for line in backup_lines(file, "key")
        }
        assert settings_of(client) == settings
        for id, document in documents.items():
            restored = client.task(id)
            same = ("status", "payload", "queue", "priority", "created_at", "finished_at", "error", "attempt")
            assert [restored[field] for field in same] == [document[field] for field in same]
            if document["run_at"]:
                # Each node derives `run_at` from its own monotonic clock, so allow some skew.
                assert abs(parse_timestamp(restored["run_at"]) - parse_timestamp(document["run_at"])) < 5
        assert client.result(named["large"]) == LARGE
        assert client.task(named["once"])["error"]["type"] == "interrupted"
        assert client.submit("echo", 1, queue="held", idempotency_key="order-7") == named["keyed"]

        for queue in ("default", "held"):
            target.run("queues", "resume", queue)
        assert "7" in json.dumps(client.result(named["child"]))
        client.result(named["lane 4"])
        lane = [client.task(named[f"lane {number}"]) for number in range(5)]
        assert all(one["finished_at"] <= other["started_at"] for one, other in zip(lane, lane[1:], strict=False))
        workflow = until(
            lambda: (seen := client.call("GET", f"/api/workflows/{named['workflow']}"))["finished_at"] and seen, "the workflow finishes", 60
        )
        assert workflow["status"] == "completed" and [step["status"] for step in workflow["tasks"]] == ["completed"] * 48
        lease_request = {"worker": "w", "task_types": ["resize"], "wait": 5}
        (leased,) = until(lambda: client.call("POST", "/api/leases", lease_request)["leases"], "a lease")
        assert (leased["task"]["id"], leased["task"]["checkpoint"]) == (named["leased"], {"row": 7})


@pytest.fixture
def own_node(tmp_path):
    """A single-node cluster whose settings are not shared with other tests."""
    (tmp_path / "node").mkdir()
    node = Node(tmp_path / "node")
    yield node
    node.stop()


def run_cli(node, *arguments):
    return subprocess.run([BINARY, *map(str, arguments), "--node", node.url], capture_output=True, text=True, timeout=120, check=False)


def test_an_invalid_backup_file_changes_nothing(own_node, tmp_path):
    client, file = apus.Client(own_node.url), tmp_path / "apus.ndjson"
    client.call("PATCH", "/api/queues/mail", {"weight": 3})
    client.submit("noop", delay=3600)
    assert asyncio.run(apus.AsyncClient(own_node.url).backup(file))["tasks"] == 1
    client.call("PATCH", "/api/queues/mail", {"weight": 4})
    lines = file.read_bytes().splitlines(keepends=True)
    for broken, message in ((lines[:-1], "is truncated"), (lines[:-2] + lines[-1:], "checksum mismatch"), ([], "is truncated")):
        (tmp_path / "broken").write_bytes(b"".join(broken))
        with pytest.raises(ValueError, match=message):
            client.restore(tmp_path / "broken")
        done = run_cli(own_node, "restore", tmp_path / "broken")
        assert done.returncode == 1 and message in done.stderr
    task = json.loads(lines[-2])
    flipped = task["data"][:40] + ("B" if task["data"][40] == "A" else "A") + task["data"][41:]
    for last, message in (
        (json.dumps(task | {"data": flipped}).encode(), b"corrupt"),
        (b'{"kind":"token"}', b"kind"),
        (b"[1]", b"not a valid backup line"),
        (b'{"kind":"backup","version":2}', b"unsupported backup version"),
        (lines[-1], b"checksum"),
    ):
        status, text = send_request(own_node.url, "/api/import", lines[0] + lines[1] + last)
        assert status == 422 and b"line 3" in text and message in text, text
    cursor = json.loads(lines[2])["after"]
    for wrong in ("x", cursor[:-1], ("1" if cursor[0] == "0" else "0") + cursor[1:]):
        assert send_request(own_node.url, f"/api/export?after={wrong}")[0] == 422

    def weight():
        return client.call("GET", "/api/queues/mail")["settings"]["weight"]

    assert client.restore(file, keep_settings=True)["known"] == 1 and weight() == 4
    assert run_cli(own_node, "apply", file).stdout == "Applied 1 setting; 1 changed.\n" and weight() == 3


def test_a_file_of_version_1_is_restored(own_node):
    """Never regenerate this file: backups must stay restorable by later releases."""
    client, file = apus.Client(own_node.url), pathlib.Path(__file__).with_name("backup-1.ndjson")
    report = client.restore(file)
    assert (report["settings"], report["tasks"], report["workflows"]) == (3, 3, 1)
    client.call("PATCH", "/api/queues/held", {"paused": False})
    assert [client.result(line["id"]) for line in backup_lines(file, "task")] == ["alone", "first", "second"]


def test_the_largest_workflow_is_restored(own_node, tmp_path):
    """The workflow's first entry holds all of its callbacks and is the largest entry of a backup. A node must be able to import it."""

    def submit(size):
        follow_ups = {name: {"task_type": "noop", "payload": "x" * (2**20 - 2)} for name in ("on_success", "on_failure", "always")}
        step = {"ref": "a", "task_type": "noop", "delay": 3600, "payload": "x" * size}
        return client.call("POST", "/api/workflows", {"tasks": [step], **follow_ups})["id"]

    client, file = apus.Client(own_node.url), tmp_path / "apus.ndjson"
    with pytest.raises(apus.Refused, match=r"at most 4194304 bytes in total, got about (\d+)") as rejection:
        submit(2**20 - 2)
    id = submit(2**20 - 2 - (int(re.search(r"got about (\d+)", f"{rejection.value}")[1]) - 2**22))
    client.backup(file)
    other = Node(tmp_path)
    try:
        report = apus.Client(other.url).restore(file)
        assert (report["workflows"], report["tasks"]) == (1, 1)
        assert other.request("GET", f"/api/workflows/{id}")["status"] == "running"
    finally:
        other.stop()


def test_a_backup_syncs_the_file_and_then_its_directory(own_node, tmp_path, monkeypatch, caplog):
    file, synced, sync = tmp_path / "apus.ndjson", [], os.fsync

    def recording_fsync(descriptor):
        synced.append((is_directory := stat.S_ISDIR(os.fstat(descriptor).st_mode), file.exists()))
        if is_directory:
            raise OSError("this file system cannot sync directories")
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", recording_fsync)
    apus.Client(own_node.url).backup(file)
    assert synced == [(False, False), (True, True)]
    assert "may be lost in a power failure" in caplog.text


def test_a_backup_contains_no_tokens_and_is_readable_only_by_its_owner(own_node, tmp_path):
    own_node.request("POST", "/api/tokens/mailer", {"scopes": ["submit"]})
    assert run_cli(own_node, "backup", tmp_path / "cli", "--only-settings").returncode == 0
    apus.Client(own_node.url).backup(tmp_path / "library", only_settings=True)
    for file in (tmp_path / "cli", tmp_path / "library"):
        assert [json.loads(line)["kind"] for line in file.read_text().splitlines()] == ["backup", "end"]
        assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_only_a_schedule_can_back_up_to_a_directory_or_a_server(tmp_path):
    received = {}

    class Store(http.server.BaseHTTPRequestHandler):
        def do_PUT(self):
            received[self.path] = (self.headers["X-Key"], self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(201)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store) as store, Cluster(tmp_path / "home", 1) as cluster:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        client = cluster.client
        with pytest.raises(apus.Refused, match="only allowed in a schedule"):
            client.submit("apus.backup", {})
        with pytest.raises(apus.Refused, match="only allowed in a schedule"):
            client.call("POST", "/api/workflows", {"tasks": [{"ref": "a", "task_type": "apus.backup"}]})
        waiting = client.submit("noop", delay=3600)
        payloads = {
            "folder": {"folder": "hourly", "keep": 2},
            "outside": {"folder": "../work"},
            "server": {"url": f"http://127.0.0.1:{store.server_port}/{{name}}.{{part}}", "headers": {"X-Key": "k"}},
        }
        for name, payload in payloads.items():
            client.call("PUT", f"/api/schedules/{name}", {"interval": 1, "task": {"task_type": "apus.backup", "payload": payload}})

        def tasks(schedule, status):
            return client.call("GET", f"/api/tasks?schedule={schedule}&status={status}")["tasks"]

        until(lambda: len(tasks("folder", "completed")) >= 3 and tasks("server", "completed") and tasks("outside", "failed"), "backups", 60)
        for name in payloads:
            client.call("DELETE", f"/api/schedules/{name}")
        until(lambda: not client.call("GET", "/api/tasks?status=pending,processing")["tasks"], "the remaining backups finish")
        store.shutdown()
        assert "payload.folder" in tasks("outside", "failed")[0]["error"]["message"]
        with pytest.raises(apus.Refused, match="cannot be changed for a task of type"):
            client.call("POST", f"/api/tasks/{tasks('outside', 'failed')[0]['id']}/retry", {"payload": payloads["server"]})
        newest = [pathlib.Path(client.result(task["id"])["file"]) for task in tasks("folder", "completed")[:2]]
        assert sorted((tmp_path / "home/backups/hourly").iterdir()) == sorted(newest)
        sent = client.result(tasks("server", "completed")[0]["id"])
        key, body = received[f"/{sent['name']}.000001"]
        assert (key, sent["parts"], sent["bytes"]) == ("k", 1, len(body))
        (tmp_path / "sent").write_bytes(body)
        for file in (newest[0], tmp_path / "sent"):
            assert waiting in [line["id"] for line in backup_lines(file, "task")]
            assert client.restore(file, keep_settings=True)["tasks"] == 0
