"""An in-memory cluster for tests, whose clock moves only when the test moves it.

    def test_an_order(apus_cluster):                # A pytest fixture. Elsewhere: `with apus.testing.Cluster() as cluster:`
        place_order(7)                              # The code under test submits tasks as usual.
        assert apus_cluster.submitted("charge") == [{"order": 7}]
        apus_cluster.run()                          # Runs the due tasks, and those that they submit.
        apus_cluster.advance(minutes=5)             # Retries, delays, sleeps and schedules.
        assert not apus_cluster.failures

Payloads and results pass through JSON, and functions run as in a worker, but one at a time and in the test's thread. Waiting for a result
runs all due tasks. In async tests, `arun`, `aadvance` and async waits run async functions on the test's event loop.

Invalid requests are rejected as a node rejects them. This package implements only part of a node, and does not gain the server's newer
features. Those raise `NotInMemory`, as do webhooks, backups, the cluster's state, and any route, filter or field that it does not know.
Test them with the fixture `apus_node`, which starts a real node, and a worker in this process: see `Node`.

A test provides a replacement for task types that contact other services, and for those that other programs serve:

    @apus_cluster.task("http")
    def respond(payload):
        return {"status": 200}

Tasks do not move the clock, so rate and concurrency limits have no effect. Real time counts against a task's timeout.
"""

from .cluster import Cluster
from .node import Node
from .problems import NotInMemory
from .runs import Failure

__all__ = ["Cluster", "Failure", "Node", "NotInMemory"]
