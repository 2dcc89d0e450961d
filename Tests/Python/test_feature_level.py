"""An upgrade from the last release, whose program `APUS_TEST_EARLIER_BINARY` names: the way back is open until the first new word."""

import itertools
import os
import sys
import threading

import pytest
from clusters import Nodes
from conftest import LIBRARY, until

sys.path.insert(0, str(LIBRARY.parent))

import apus

EARLIER = os.environ.get("APUS_TEST_EARLIER_BINARY")
pytestmark = pytest.mark.skipif(not EARLIER, reason="APUS_TEST_EARLIER_BINARY names no program")
NEW = [
    ("/api/tasks", {"task_type": "echo", "unique": "k"}), ("/api/tasks", {"task_type": "apus.wait"}), ("/api/signals/paid", 1),
    ("/api/tasks", {"task_type": "echo", "depends_on": [{"signal": "paid"}]}), ("/api/files", b"content"),
    ("/api/tasks", {"task_type": "apus.workflow", "payload": {"chain": [{"task_type": "echo"}]}}),
    ("/api/workflows", {"tasks": [{"ref": "a", "task_type": "echo", "group": "g"}]}),
    ("/api/workflows", {"chain": [{"task_type": "echo"}], "on_task_failure": "pause"}),
]


@pytest.fixture
def nodes(tmp_path):
    made = Nodes(tmp_path, ["a", "b", "c"])
    made.start(*made.names, binary=EARLIER)
    yield made
    made.kill(*made.processes)


def replace(nodes, name, **options):
    nodes.stop(name)
    nodes.start(name, **options)
    nodes.settle()


def test_the_way_back_is_open_until_the_first_use(nodes):
    nodes.settle()
    client, ids, is_over = apus.Client(*nodes.urls, timeout=60), [], threading.Event()

    def load():
        for n in itertools.count():
            ids.append(client.submit("echo", n, delay=600 if n % 10 == 0 else 0))
            if is_over.wait(0.02):
                return

    def check():
        for n, id in enumerate(list(ids)):
            task = nodes.end(id) if n % 10 else nodes.task(id)
            assert (task["status"], task["result"] if n % 10 else task["payload"]) == ("completed" if n % 10 else "scheduled", n)

    loading = threading.Thread(target=load)
    loading.start()
    try:
        replace(nodes, "a")
        replace(nodes, "b")
        for path, body in NEW:
            status, problem, _ = nodes.send("POST", path, body, at="a")
            assert status == 409 and problem["type"].endswith("#older-member") and " c " in f" {problem['detail']}", (path, body, problem)
        replace(nodes, "c")
        assert loading.is_alive()
    finally:
        is_over.set()
        loading.join()

    nodes.kill(*nodes.names)
    nodes.start(*nodes.names, binary=EARLIER)
    nodes.settle()
    check()

    nodes.kill(*nodes.names)
    nodes.start(*nodes.names)
    nodes.settle()
    for path, body in NEW:
        nodes.call("POST", path, body)
    nodes.stop("c")
    nodes.start("c", binary=EARLIER)
    until(lambda: nodes.processes["c"].poll() is not None, "the earlier program refuses the folder")
    assert nodes.processes.pop("c").returncode != 0
    nodes.restart("c")
    check()
