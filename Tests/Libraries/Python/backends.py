"""Fixtures that run a test against both the in-memory cluster and a real node."""

import pytest
from apus.testing import Cluster, Node
from clusters import FINAL_STATUSES
from harness import until


class InMemoryBackend:
    def __init__(self, cluster):
        self.client = cluster.client
        self.advance_clock = lambda: cluster.advance(seconds=1)


class RealNodeBackend:
    def __init__(self, node):
        self.client = node.client
        self.advance_clock = lambda: None


@pytest.fixture(scope="module")
def module_node(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("both")) as node:
        yield node


@pytest.fixture(params=["memory", "node"])
def cluster(request, monkeypatch):
    if request.param == "memory":
        with Cluster() as cluster:
            yield InMemoryBackend(cluster)
    else:
        node = request.getfixturevalue("module_node")
        monkeypatch.setenv("APUS_URL", node.url)
        yield RealNodeBackend(node)


def wait_for_task(cluster, id):
    """Waits for the task to finish and returns it."""

    def poll():
        task = cluster.client.task(id, wait=1)
        if task["status"] not in FINAL_STATUSES:
            cluster.advance_clock()
        return task["status"] in FINAL_STATUSES and task

    return until(poll, f"task {id} has ended")
