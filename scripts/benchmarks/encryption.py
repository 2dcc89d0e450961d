"""Alternates between clusters with and without a cluster key, and reports the median ratio of adjacent runs."""

import collections.abc
import statistics
import sys

from benchmarks.support.cluster import Cluster, NodeClient
from benchmarks.support.loads import backlog_rate
from benchmarks.support.resource_usage import Nodes


def run() -> None:
    with Cluster() as plain, Cluster(settings={"APUS_CLUSTER_KEY": plain.run("key", "new").stdout.strip()}) as keyed:
        if not NodeClient(keyed.ports[0]).request("GET", "/api/cluster/key")["required"]:
            sys.exit("bench: the cluster has a key but does not require it")

        def report_ratio(scenario: str, measure: collections.abc.Callable[[Cluster], dict[str, float]]) -> None:
            rounds = [{cluster: measure(cluster) for cluster in (plain, keyed)[:: 1 if turn % 2 else -1]} for turn in range(8)][1:]
            names = [name for name in ("tasks/s", "latency in us") if name in rounds[0][plain]]
            ratios = {name: sorted(one[keyed][name] / one[plain][name] for one in rounds) for name in names}
            shown = ", ".join(f"{name} {statistics.median(values):.2f} ({values[0]:.2f} to {values[-1]:.2f})" for name, values in ratios.items())
            print(f"with a cluster key, relative to none, {scenario}: {shown}", flush=True)

        def with_connections(connections: int) -> collections.abc.Callable[[Cluster], dict[str, float]]:
            return lambda cluster: Nodes(cluster.ports, cluster.pids).measure(connections)

        report_ratio("a backlog of 20,000", lambda cluster: {"tasks/s": backlog_rate(cluster, 20_000, "noop")})
        for connections in (1, 4, 64):
            report_ratio(f"{connections} connections", with_connections(connections))
