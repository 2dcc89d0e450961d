"""Upgrading from the executable in `APUS_TEST_EARLIER_BINARY`: rollback is possible until a new feature raises the feature level."""

import itertools
import os
import sys
import threading

import pytest
from clusters import Nodes
from conftest import LIBRARY, until

sys.path.insert(0, str(LIBRARY.parent))

import apus

EARLIER_BINARY = os.environ.get("APUS_TEST_EARLIER_BINARY")
pytestmark = pytest.mark.skipif(not EARLIER_BINARY, reason="APUS_TEST_EARLIER_BINARY is not set")
NEW_FEATURE_REQUESTS = [
    ("/api/tasks", {"task_type": "echo", "unique": "k"}),
    ("/api/tasks", {"task_type": "apus.wait"}),
    ("/api/signals/paid", 1),
    ("/api/tasks", {"task_type": "echo", "depends_on": [{"signal": "paid"}]}),
    ("/api/files", b"content"),
    ("/api/tasks", {"task_type": "apus.workflow", "payload": {"chain": [{"task_type": "echo"}]}}),
    ("/api/workflows", {"tasks": [{"ref": "a", "task_type": "echo", "group": "g"}]}),
    ("/api/workflows", {"chain": [{"task_type": "echo"}], "on_task_failure": "pause"}),
]


@pytest.fixture
def nodes(tmp_path):
    nodes = Nodes(tmp_path, ["a", "b", "c"])
    nodes.start(*nodes.names, binary=EARLIER_BINARY)
    yield nodes
    nodes.kill(*nodes.processes)


def replace_node(nodes, name, **options):
    nodes.stop(name)
    nodes.start(name, **options)
    nodes.wait_until_healthy()


def test_rollback_is_possible_until_a_new_feature_is_used(nodes):
    nodes.wait_until_healthy()
    client, ids, is_done = apus.Client(*nodes.urls, timeout=60), [], threading.Event()

    def load():
        for n in itertools.count():
            ids.append(client.submit("echo", n, delay=600 if n % 10 == 0 else 0))
            if is_done.wait(0.02):
                return

    def check():
        for n, id in enumerate(list(ids)):
            task = nodes.wait_for_task(id) if n % 10 else nodes.task(id)
            assert (task["status"], task["result"] if n % 10 else task["payload"]) == ("completed" if n % 10 else "scheduled", n)

    loading = threading.Thread(target=load)
    loading.start()
    try:
        replace_node(nodes, "a")
        replace_node(nodes, "b")
        for path, body in NEW_FEATURE_REQUESTS:
            status, problem, _ = nodes.send("POST", path, body, at="a")
            assert status == 409 and problem["type"].endswith("#older-member") and " c " in f" {problem['detail']}", (path, body, problem)
        replace_node(nodes, "c")
        assert loading.is_alive()
    finally:
        is_done.set()
        loading.join()

    nodes.kill(*nodes.names)
    nodes.start(*nodes.names, binary=EARLIER_BINARY)
    nodes.wait_until_healthy()
    check()

    nodes.kill(*nodes.names)
    nodes.start(*nodes.names)
    nodes.wait_until_healthy()
    for path, body in NEW_FEATURE_REQUESTS:
        nodes.call("POST", path, body)
    nodes.stop("c")
    nodes.start("c", binary=EARLIER_BINARY)
    until(lambda: nodes.processes["c"].poll() is not None, "the earlier executable rejects the data directory")
    assert nodes.processes.pop("c").returncode != 0
    nodes.restart("c")
    check()
