"""Measures how much the backlog of one limited key delays the tasks of other keys, which run on a Python worker."""

import statistics
import sys

from benchmarks.support.cluster import Cluster, NodeClient, parse_timestamp
from benchmarks.support.loads import python_workers


def run() -> None:
    with Cluster() as cluster, python_workers(cluster, "import apus, time\n\n@apus.task\ndef fetch(): time.sleep(0.01)\n", 1, "--slots", "8"):
        node = NodeClient(cluster.ports[0])
        node.request("PATCH", "/api/queues/default", {"per_key": {"concurrency": 3}})
        node.request("POST", "/api/leases", {"worker": "bench", "task_types": ["fetch"]})
        for backlog in (0, 100_000):
            for _batch in range(backlog // 10_000):
                if node.request("POST", "/api/tasks/batch", [{"task_type": "fetch", "fairness_key": "busy"}] * 10_000)["rejected"]:
                    sys.exit("bench: the backlog was rejected")
            tasks = [node.await_task(node.request("POST", "/api/tasks", {"task_type": "fetch", "fairness_key": f"k{n}"})["id"]) for n in range(300)]
            waits = [(parse_timestamp(task["started_at"]) - parse_timestamp(task["created_at"])) * 1000 for task in tasks]
            print(
                f"time until a task starts while another key has {backlog:,} tasks waiting: "
                f"median {statistics.median(waits):.0f} ms, maximum {max(waits):.0f} ms"
            )
