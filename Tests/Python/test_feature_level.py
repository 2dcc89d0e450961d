"""A rolling upgrade from the previous release, and a rolling rollback to it, under load.

A mixed cluster accepts the features of the previous release, and none of them prevents the rollback. Keys that apply across
ledgers need every node to be upgraded.
"""

import concurrent.futures
import itertools
import threading

import apus
import pytest
from clusters import Nodes
from harness import BINARY, until

pytestmark = pytest.mark.thorough
#: Each of these raises the cluster's feature level.
FEATURE_REQUESTS = [
    ("/api/tasks", {"task_type": "echo", "unique": "k"}),
    ("/api/tasks", {"task_type": "apus.wait"}),
    ("/api/signals/paid", 1),
    ("/api/tasks", {"task_type": "echo", "depends_on": [{"signal": "paid"}]}),
    ("/api/files", b"content"),
    ("/api/tasks", {"task_type": "apus.workflow", "payload": {"chain": [{"task_type": "echo"}]}}),
    ("/api/workflows", {"tasks": [{"ref": "a", "task_type": "echo", "group": "g"}]}),
    ("/api/workflows", {"chain": [{"task_type": "echo"}], "on_task_failure": "pause"}),
]
LIMIT = {"per_key": {"concurrency": 1}}
LIMITED = {"task_type": "echo", "queue": "crawl", "fairness_key": "k"}
ORDERED = {"task_type": "echo", "ordering_key": "o"}
#: The previous release supports none of these, if `crawl` has limits per key and `busy` has tasks.
KEY_REQUESTS = [
    ("POST", "/api/workflows", {"chain": [LIMITED]}),
    ("POST", "/api/workflows", {"chain": [ORDERED]}),
    ("POST", "/api/tasks", LIMITED | ORDERED),
    ("POST", "/api/tasks", {"task_type": "apus.workflow", "payload": {"chain": [LIMITED]}}),
    ("PUT", "/api/schedules/s", {"interval": 600, "task": LIMITED}),
    ("PUT", "/api/subscriptions/s", {"topic": "t", "task": LIMITED}),
    ("PATCH", "/api/queues/busy", LIMIT),
    ("PATCH", "/api/queues/callbacks", LIMIT),
]


@pytest.fixture
def nodes(tmp_path, earlier_binary):
    nodes = Nodes(tmp_path, ["a", "b", "c"])
    nodes.start(*nodes.names, binary=earlier_binary)
    yield nodes
    nodes.kill(*nodes.processes)


def replace_node(nodes, name, **options):
    nodes.stop(name)
    nodes.start(name, **options)
    nodes.wait_until_healthy()


def test_a_rolling_upgrade_and_rollback_under_load_lose_no_tasks(nodes, earlier_binary):
    nodes.wait_until_healthy()
    client, ids, is_done = apus.Client(*nodes.urls, timeout=60), [], threading.Event()

    def load():
        for n in itertools.count():
            ids.append(client.submit("echo", n, delay=600 if n % 10 == 0 else 0))
            if is_done.wait(0.02):
                return

    def check():
        for n, id in enumerate(ids):
            task = nodes.wait_for_task(id) if n % 10 else nodes.task(id)
            assert (task["status"], task["result"] if n % 10 else task["payload"]) == ("completed" if n % 10 else "scheduled", n)
        assert nodes.call("GET", "/api/queues/crawl")["settings"]["per_key"]["concurrency"] == 1

    def replace_under_load(name, **options):
        submitted = len(ids)
        replace_node(nodes, name, **options)
        until(lambda: loading.done() or len(ids) > submitted, "the cluster accepts tasks")

    with concurrent.futures.ThreadPoolExecutor() as executor:
        loading = executor.submit(load)
        try:
            replace_under_load("a")
            replace_under_load("b")
            for path, body in FEATURE_REQUESTS:
                nodes.call("POST", path, body, at="a")
            nodes.call("PATCH", "/api/queues/crawl", LIMIT, at="a")
            replace_under_load("c")
            # Declaring the same limits again, and using them, must leave the rollback possible.
            nodes.call("PUT", "/api/apps/shop", {"queues": {"crawl": LIMIT}})
            nodes.call("POST", "/api/tasks", LIMITED)
            for name in nodes.names:
                replace_under_load(name, binary=earlier_binary)
        finally:
            is_done.set()
        loading.result()
    check()

    # Each release must also recover the data that the other one has left after a crash.
    for binary in (BINARY, earlier_binary):
        nodes.kill(*nodes.names)
        nodes.start(*nodes.names, binary=binary)
        nodes.wait_until_healthy()
        check()


def test_keys_apply_across_ledgers_once_all_nodes_are_upgraded(nodes):
    nodes.wait_until_healthy()
    replace_node(nodes, "a")
    replace_node(nodes, "b")
    nodes.call("PATCH", "/api/queues/crawl", LIMIT, at="a")
    nodes.submit("echo", queue="busy", delay=600)
    assert nodes.wait_for_task(nodes.call("POST", "/api/tasks", LIMITED, at="a")["id"])["status"] == "completed"
    for request in KEY_REQUESTS:
        status, problem, _ = nodes.send(*request, at="a")
        assert status == 409 and "older-member" in problem["type"], (request, problem)
    replace_node(nodes, "c")
    for method, path, body in KEY_REQUESTS:
        response = nodes.call(method, path, body)
        if method == "POST":
            assert nodes.wait_for_task(response["id"])["status"] == "completed"


def test_numbered_checkpoints_pass_between_releases_and_survive_a_rollback(nodes, earlier_binary):
    nodes.wait_until_healthy()
    replace_node(nodes, "a")
    replace_node(nodes, "b")
    nodes.call("PUT", "/api/apps/shop", {"types": {"work": {}}})
    leases = {}
    for owner in nodes.names:
        nodes.submit("work", at=owner)
        lease, task = nodes.lease("work")
        nodes.call("POST", f"/api/leases/{lease}/extend", {"lease_seconds": 600})
        leases[task["id"]] = lease
    for sequence, relay in enumerate(nodes.names, 1):
        for id, lease in leases.items():
            nodes.request(relay, f"/api/leases/{lease}/progress", {"checkpoint": sequence}, headers={"Apus-Sequence": f"{sequence}"})
            assert nodes.task(id)["checkpoint"] == sequence
    for name in "ab":
        replace_node(nodes, name, binary=earlier_binary)
    assert [nodes.task(id)["checkpoint"] for id in leases] == [3, 3, 3]
