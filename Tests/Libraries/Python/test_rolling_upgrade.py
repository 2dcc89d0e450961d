"""A rolling upgrade from the previous release, and a rolling rollback to it, under load.

The previous release raises a cluster's feature level only when a feature needs it, so its clusters are at various levels. A mixed cluster
accepts all of that release's features, and none of them prevents the rollback.
"""

import concurrent.futures
import itertools
import threading

import apus
import pytest
from clusters import Nodes
from harness import BINARY, until

pytestmark = pytest.mark.thorough
LIMIT = {"per_key": {"concurrency": 1}}
LIMITED = {"task_type": "echo", "queue": "crawl", "fairness_key": "k"}
UNIQUE = ("POST", "/api/tasks", {"task_type": "echo", "unique": "k"})
ORDERED_STEP = ("POST", "/api/workflows", {"chain": [{"task_type": "echo", "ordering_key": "o"}]})
#: The requests that bring a new cluster of the previous release to a feature level.
REQUESTS_BY_LEVEL = {0: [], 4: [UNIQUE], 9: [ORDERED_STEP]}
#: Each of these needs a level above 0.
FEATURE_REQUESTS = [
    UNIQUE,
    ORDERED_STEP,
    ("POST", "/api/signals/paid", 1),
    ("POST", "/api/tasks", {"task_type": "echo", "depends_on": [{"signal": "paid"}]}),
    ("POST", "/api/files", b"content"),
    ("POST", "/api/workflows", {"tasks": [{"ref": "a", "task_type": "echo", "group": "g"}], "on_task_failure": "pause"}),
    ("PATCH", "/api/queues/crawl", LIMIT),
    ("POST", "/api/tasks", LIMITED | {"ordering_key": "o"}),
    ("POST", "/api/tasks", {"task_type": "apus.workflow", "payload": {"chain": [LIMITED]}}),
    ("PUT", "/api/schedules/s", {"interval": 600, "task": LIMITED}),
    ("PUT", "/api/subscriptions/s", {"topic": "t", "task": LIMITED}),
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


@pytest.mark.parametrize("is_node_down", [False, True])
@pytest.mark.parametrize("level", REQUESTS_BY_LEVEL)
def test_a_rolling_upgrade_and_rollback_under_load_lose_no_tasks(nodes, earlier_binary, level, is_node_down):
    nodes.wait_until_healthy()
    for request in REQUESTS_BY_LEVEL[level]:
        nodes.call(*request)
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
            if is_node_down:
                nodes.kill("c")
                nodes.wait_until_healthy()
            replace_under_load("a")
            for name in "ab":
                for method, path, body in FEATURE_REQUESTS:
                    response = nodes.call(method, path, body, at=name)
                    if path in ("/api/tasks", "/api/workflows"):
                        assert nodes.wait_for_task(response["id"])["status"] == "completed", (name, body)
            replace_under_load("b")
            if is_node_down:
                nodes.start("c", binary=earlier_binary)
                nodes.wait_until_healthy()
            replace_under_load("c")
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


def test_the_previous_release_can_join_a_new_cluster(tmp_path, earlier_binary):
    nodes = Nodes(tmp_path, ["a", "b", "c"])
    try:
        nodes.start(*nodes.names)
        nodes.wait_until_healthy()
        replace_node(nodes, "c", binary=earlier_binary)
        assert nodes.wait_for_task(nodes.call(*ORDERED_STEP, at="c")["id"])["status"] == "completed"
    finally:
        nodes.kill(*nodes.processes)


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
