"""A cluster for tests: in memory, and its time stands still unless the test moves it.

    def test_an_order(apus_cluster):                # A fixture of pytest. Elsewhere: `with apus.testing.Cluster() as cluster:`
        place_order(7)                              # The code under test. It submits as it always does.
        assert apus_cluster.submitted("charge") == [{"order": 7}]
        apus_cluster.run()                          # All that is due, and what comes of it.
        apus_cluster.advance(minutes=5)             # Retries, delays, schedules.
        assert not apus_cluster.failures

Payloads and results pass through JSON, and handlers run as a worker runs them, one at a time, in the thread of the test. Whoever waits for a
result has all run that is due. Bad requests are refused as a node refuses them. What only a node can do raises `NotInMemory`: callbacks,
backups, the state of a cluster, and types of tasks that ask others. For these and for tasks that other programs serve, a test says what they return:

    @apus_cluster.task("http")
    def answer(payload):
        return {"status": 200}

No task takes time, so limits of rate and of concurrency hold nothing up.

The fixture `apus_node` is a real node, and a worker in this process: see `Node`.
"""

from .cluster import Cluster
from .node import Node
from .problems import NotInMemory
from .runs import Failure

__all__ = ["Cluster", "Failure", "Node", "NotInMemory"]
