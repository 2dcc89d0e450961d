"""Measures a workflow in which each step returns its number, and a final Python step sums the results."""

import sys
import time

from benchmarks.support.cluster import Cluster
from benchmarks.support.library import apus, library_client, run_in_new_cluster


def measure(cluster: Cluster, count: int) -> None:
    worker = apus.Worker(*cluster.urls, slots=1)

    def total(_: object, context: apus.Context) -> list[float]:
        started = time.monotonic()
        return [sum(context.each_result()), time.monotonic() - started]

    worker.task("total")(total)
    flow, client = apus.Workflow("numbers"), library_client(cluster)
    last = flow.add("total", after=[flow.add("echo", number) for number in range(count)])
    with worker.running():
        started = time.monotonic()
        handle = client.submit_workflow(flow)
        sent = time.monotonic() - started
        found, reading = client.result(handle[last].id, 600)
        client.result(handle.id)
        elapsed = time.monotonic() - started
    if found != sum(range(count)):
        sys.exit(f"bench: the sum is {found}, not {sum(range(count))}")
    print(
        f"{count:,} steps joined by one sum step: submitted in {sent:.1f} s, finished after {elapsed:.1f} s; the last step read all results in "
        f"{reading:.1f} s"
    )


def run() -> None:
    run_in_new_cluster(measure)
