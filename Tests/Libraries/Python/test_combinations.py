"""Features in combination on real nodes: workflows with `for_each`, tokens with patterns, and restarts behind a load balancer."""

import json
import shutil
import subprocess
import threading
import urllib.error
import urllib.request

import apus
import pytest
from clusters import Nodes
from harness import free_port, until

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("nodes"), ["a", "b", "c"])
    nodes.start("a", "b", "c")
    nodes.wait_until_healthy()
    yield nodes
    nodes.kill(*nodes.processes)


def create_token_headers(nodes, name, **fields):
    secret = nodes.call("POST", f"/api/tokens/{name}", fields)["token"]
    return {"Authorization": f"Bearer {secret}", "Content-Type": "application/json"}


def lease(nodes, task_type, headers=None, at=None, **fields):
    body = {"worker": f"for-{task_type}", "task_types": [task_type], "wait": 20, **fields}
    status, response, _ = nodes.send("POST", "/api/leases", body, headers=headers, at=at)
    assert status == 200, response
    return response["leases"][0] if response["leases"] else None


def submit_workflow(nodes, *steps):
    response = nodes.call("POST", "/api/workflows", {"tasks": steps})
    return response["id"], {step["ref"]: step["id"] for step in response["tasks"]}


def wait_for_status(nodes, id, status):
    until(lambda: nodes.task(id)["status"] == status, f"{id} is {status}")


def test_for_each_handles_the_items_of_the_retry(nodes):
    for task_type in ("reserve", "confirm"):
        lease(nodes, task_type, wait=0)
    id, _ = submit_workflow(
        nodes,
        {"ref": "reserve", "task_type": "reserve", "compensate": {"task_type": "noop"}},
        {"ref": "each", "task_type": "for_each", "depends_on": ["reserve"], "payload": {"task_type": "echo", "then": "gather"}},
        {"ref": "confirm", "task_type": "confirm", "depends_on": ["each"], "max_retries": 0},
    )
    nodes.call("POST", f"/api/leases/{lease(nodes, 'reserve')['lease']}/complete", {"result": [1, 2, 3]})
    nodes.call("POST", f"/api/leases/{lease(nodes, 'confirm')['lease']}/fail", {"message": "sold out"})
    wait_for_status(nodes, id, "failed")
    nodes.call("POST", f"/api/workflows/{id}/retry")
    nodes.call("POST", f"/api/leases/{lease(nodes, 'reserve')['lease']}/complete", {"result": [8, 9]})
    nodes.call("POST", f"/api/leases/{lease(nodes, 'confirm')['lease']}/complete", {})
    wait_for_status(nodes, id, "completed")
    steps = [step for step in nodes.call("GET", f"/api/workflows/{id}")["tasks"] if step["task_type"] == "echo"]
    assert [nodes.task(step["id"])["result"] for step in steps] == [8, 9]


def test_a_restricted_worker_reads_a_large_result_of_its_parent_and_nothing_else(nodes):
    lease(nodes, "mail", wait=0)
    worker = create_token_headers(nodes, "mailer", scopes=["work"], queues=["mail.*"])
    _, steps = submit_workflow(
        nodes,
        {"ref": "a", "task_type": "echo", "queue": "billing", "payload": "x" * 100_000},
        {"ref": "other", "task_type": "echo", "queue": "billing"},
        {"ref": "b", "task_type": "mail", "queue": "mail.eu", "depends_on": ["a"]},
    )
    assert lease(nodes, "mail", worker, at="a", queues=["mail.eu"])["task"]["id"] == steps["b"]
    for node in ("a", "b"):
        status, parent, _ = nodes.send("GET", f"/api/tasks/{steps['a']}", headers=worker, at=node)
        assert status == 200 and len(parent["result"]) == 100_000 and parent.get("payload") is None
        assert nodes.send("GET", f"/api/tasks/{steps['other']}", headers=worker, at=node)[0] == 404


def test_a_restricted_token_cannot_reach_other_queues_through_a_workflow(nodes):
    client = create_token_headers(nodes, "sender", scopes=["submit", "watch"], queues=["mail.*"])
    allowed_step = {"ref": "mine", "task_type": "noop", "queue": "mail.eu", "delay": 600}
    _, mixed = submit_workflow(nodes, allowed_step, {"ref": "theirs", "task_type": "sleep", "payload": {"seconds": 60}, "queue": "billing"})
    wait_for_status(nodes, mixed["theirs"], "processing")
    assert nodes.send("DELETE", f"/api/tasks/{mixed['mine']}", headers=client)[0] == 403
    assert nodes.send("POST", f"/api/tasks/{mixed['mine']}/retry", headers=client)[0] == 403
    assert mixed["theirs"] in json.dumps(nodes.call("GET", "/api/workers"))
    assert mixed["theirs"] not in json.dumps(nodes.send("GET", "/api/workers", headers=client)[1])
    nodes.call("DELETE", f"/api/tasks/{mixed['theirs']}")
    _, own = submit_workflow(nodes, allowed_step)
    assert nodes.send("DELETE", f"/api/tasks/{own['mine']}", headers=client)[0] == 200


def test_a_task_cannot_read_the_email_outbox(nodes):
    id = nodes.submit("data", {"input": {"format": "csv", "file": "outbox/any.eml"}})["id"]
    wait_for_status(nodes, id, "failed")
    assert "not allowed to read" in nodes.task(id)["error"]["message"]


def test_control_characters_in_a_task_type_are_rejected(nodes):
    for character in "\x9b\u202e":
        assert "control characters" in nodes.expect_rejection("POST", "/api/tasks", {"task_type": f"a{character}"})[1]


def test_a_computed_unique_key_is_not_a_template(nodes):
    worker, client = apus.Worker(*nodes.urls), apus.Client(*nodes.urls)

    @worker.task(unique=lambda text: text)
    def greet(text: str) -> None: ...

    ids = [client.submit_call(greet.call(text)).id for text in ("Hello {{name}}", "Hello {{name}}", "Hello {{other}}")]
    assert ids[0] == ids[1] != ids[2]


def test_a_signal_expires_after_its_ttl(nodes):
    client = apus.Client(*nodes.urls)
    assert client.signal("brief", 1, ttl=1)
    until(lambda: client.signal("brief", 2), "the name is free again")


@pytest.mark.skipif(not shutil.which("haproxy"), reason="needs haproxy: scripts/setup --all-tests installs it")
def test_a_rolling_restart_behind_haproxy_fails_no_submission(nodes, tmp_path):
    port = free_port()
    servers = "".join(f"  server {name} 127.0.0.1:{http} check inter 500ms\n" for name, http in nodes.http.items())
    (tmp_path / "haproxy.cfg").write_text(
        "defaults\n  mode http\n  timeout connect 1s\n  timeout client 30s\n  timeout server 30s\n  option redispatch\n"
        f"listen apus\n  bind 127.0.0.1:{port}\n  option httpchk GET /readyz\n{servers}"
    )
    accepted, errors, is_done = [], [], threading.Event()

    def submit(client):
        # Half of the clients use idempotency keys, which take another path through the cluster.
        while not is_done.wait(0.005):
            headers = {"Content-Type": "application/json"} | ({"Idempotency-Key": f"{client}-{len(accepted)}"} if client % 2 else {})
            request = urllib.request.Request(f"http://127.0.0.1:{port}/api/tasks", b'{"task_type": "noop"}', headers)
            try:
                with urllib.request.urlopen(request, timeout=30):
                    accepted.append(client)
            except urllib.error.HTTPError as error:
                errors.append((error.code, error.read()))

    def is_proxy_ready():
        try:
            return urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=5).status == 200
        except OSError:
            return False

    def wait_for_submissions(count):
        goal = len(accepted) + count
        until(lambda: len(accepted) >= goal, "more submissions")

    clients = [threading.Thread(target=submit, args=(client,)) for client in range(4)]
    with subprocess.Popen(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"], stderr=subprocess.DEVNULL) as proxy:
        try:
            until(is_proxy_ready, "HAProxy is up")
            for client in clients:
                client.start()
            for name in nodes.names * 2:
                wait_for_submissions(600)
                nodes.stop(name)
                nodes.start(name)
                nodes.wait_until_healthy()
        finally:
            is_done.set()
            for client in clients:
                if client.is_alive():
                    client.join()
            proxy.kill()
    assert errors == []
