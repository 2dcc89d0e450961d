"""Measures what common features and large values cost per job, relative to empty jobs and to an earlier version of Apus."""

import dataclasses
import os
import random
import sys
import time

from benchmarks.compare.apus_cluster import Apus
from benchmarks.compare.clients import WARM_UP_JOBS, Load
from benchmarks.compare.report import Results, median_ratio, print_table, value_and_ratio
from benchmarks.compare.scenarios import ROUNDS, running, select

#: The loads end after a fixed number of jobs, so that both versions have the same backlog. This limit only stops a stalled run.
MAX_SECONDS = 60
#: Each name is also a variant in `ApusWithVariants.app`. The clients are assigned to the nodes in turn.
ORDINARY_LOADS = {
    "plain": Load(1, MAX_SECONDS, batch=1000, max_jobs=6000),
    "tenants": Load(3, MAX_SECONDS, batch=1000, max_jobs=2000),
    "timeout": Load(1, MAX_SECONDS, batch=1000, max_jobs=6000),
    "large-payloads": Load(1, MAX_SECONDS, batch=25, max_jobs=400),
    "large-results": Load(1, MAX_SECONDS, batch=200, max_jobs=400),
    "collect": Load(1, MAX_SECONDS, batch=1000, max_jobs=4000),
    # A request holds only one workflow, so each batch is the four steps of one.
    "workflows": Load(3, MAX_SECONDS, batch=4, max_jobs=600),
}
#: Enough results that the buffers of Redis's connections are a small part of the growth of its memory.
MEMORY_LOAD = Load(1, MAX_SECONDS, batch=1000, max_jobs=10_000, variant="plain")


class ApusWithVariants(Apus):
    """Three nodes with one task type for each kind of job, so that all loads can take turns on the same cluster."""

    app = """
import os
import apus, job

TENANTS, LARGE_BYTES = 100, 100_000

@apus.task
def work(number: int, submitted: float, duration: float, payload: str) -> None:
    job.work(number, submitted, duration, payload)

@apus.task(fairness_key=lambda number, *_: f"tenant-{number % TENANTS}")
def work_for_tenant(number: int, submitted: float, duration: float, payload: str) -> None:
    job.work(number, submitted, duration, payload)

@apus.task(timeout=10)
def work_with_timeout(number: int, submitted: float, duration: float, payload: str) -> None:
    job.work(number, submitted, duration, payload)

@apus.task
def return_large_result(number: int, submitted: float, duration: float, payload: str) -> str:
    job.work(number, submitted, duration, payload)
    return str(number).ljust(LARGE_BYTES, "x")

@apus.task
def return_number(number: int, submitted: float, duration: float, payload: str) -> int:
    job.work(number, submitted, duration, payload)
    return number

def batches_of(task):
    return lambda jobs: apus.submit_many(task.call(*each) for each in jobs)

def submit_large_payloads(jobs):
    apus.submit_many(work.call(*fields, payload.ljust(LARGE_BYTES, "x")) for *fields, payload in jobs)

def submit_and_collect(jobs):
    for (number, *_), handle in zip(jobs, batches_of(return_number)(jobs), strict=True):
        if (result := handle.result()) != number:
            raise ValueError(f"job {number} has the result {result!r}")

def submit_workflow(jobs):
    first, *parallel, last = (work.call(*each) for each in jobs)
    workflow = apus.Workflow("bench")
    start = workflow.add(first)
    workflow.add(last, after=[workflow.add(call, after=start) for call in parallel])
    workflow.submit()

VARIANTS = {
    "plain": batches_of(work),
    "tenants": batches_of(work_for_tenant),
    "timeout": batches_of(work_with_timeout),
    "large-payloads": submit_large_payloads,
    "large-results": batches_of(return_large_result),
    "collect": submit_and_collect,
    "workflows": submit_workflow,
}

def connect(index, variant="plain"):
    os.environ["APUS_URL"] = f"http://127.0.0.1:{job.PORTS[index % len(job.PORTS)]}"
    return work.submit, VARIANTS[variant]
"""

    def __init__(self, name: str, *, is_earlier: bool = False) -> None:
        super().__init__(name, sys.executable, 3, is_earlier=is_earlier)

    def settle(self) -> float:
        """A job is logged before its result is reported, and large results take much longer to store than their jobs take to run."""
        leased_at, deadline = 0.0, time.monotonic() + self.loss_timeout_seconds
        while (now := time.monotonic()) < deadline:
            # The CPU time of a scrape counts towards the load, so scrapes are infrequent.
            time.sleep(0.1)
            leased, unwritten = self.metric_totals("apus_worker_slots_busy", "apus_redis_unwritten_results")
            if not leased and not unwritten:
                return leased_at
            if leased:
                leased_at = now + 0.1
        self.fail(f"the results were not stored within {self.loss_timeout_seconds:g} s")

    def measure_redis_bytes_per_result(self) -> float:
        before = int(self.redis_info("used_memory"))
        result_count = self.measure(MEMORY_LOAD).job_count + MEMORY_LOAD.clients * WARM_UP_JOBS
        return (int(self.redis_info("used_memory")) - before) / result_count


def measure_rounds(clusters: list[ApusWithVariants], names: list[str]) -> dict[str, Results]:
    """Each round includes every load, so that the ratios to `plain` are also taken within a round."""
    results: dict[str, Results] = {name: {cluster.name: [] for cluster in clusters} for name in names}
    for _ in range(ROUNDS):
        for name in names:
            for cluster in random.sample(clusters, len(clusters)):
                results[name][cluster.name].append(cluster.measure(dataclasses.replace(ORDINARY_LOADS[name], variant=name)))
    return results


def print_loads(results: dict[str, Results]) -> None:
    fields = {
        "Jobs/s": "jobs_per_second",
        "Nodes, µs": "node_us",
        "Redis, µs": "result_store_us",
        "Servers, µs": "server_us",
        "Clients, µs": "client_us",
        "Workers, µs": "worker_us",
    }
    rows = []
    for load, by_cluster in results.items():
        for name, rounds in by_cluster.items():
            cells = [value_and_ratio(field)(by_cluster, name) for field in fields.values()]
            rows.append([load, name, *cells, f"{median_ratio(rounds, results['plain'][name], 'server_us'):.2f}"])
    print_table(["Load", "Version", *fields, "Servers / plain"], rows)


def print_redis_memory(clusters: list[ApusWithVariants]) -> None:
    reference, *others = (cluster.measure_redis_bytes_per_result() for cluster in clusters)
    cells = [f"{reference:,.0f}", *(f"{size:,.0f} ({reference / size:.2f})" for size in others)]
    print_table(["Version", "Redis bytes per result of plain"], [[cluster.name, cell] for cluster, cell in zip(clusters, cells, strict=True)])


def run() -> None:
    selected, start = select("APUS_BENCH_LOADS", ORDINARY_LOADS), time.monotonic()
    names = [name for name in ORDINARY_LOADS if name == "plain" or name in selected or not selected]
    clusters = [ApusWithVariants("Apus")]
    if "APUS_BENCH_EARLIER_BINARY" in os.environ:
        clusters.append(ApusWithVariants("Apus, earlier", is_earlier=True))
    with running(clusters):
        if not all(cluster.result_store_pids for cluster in clusters):
            sys.exit("bench: `loads` needs redis-server on PATH")
        print_table(["Version", "Executable"], [[cluster.name, cluster.versions()] for cluster in clusters])
        print_redis_memory(clusters)
        print(f"\nCells show the median of {ROUNDS} rounds, and in parentheses the median ratio of Apus to the earlier version within a round.")
        print("CPU times are per job. The servers are the nodes and Redis.", flush=True)
        print_loads(measure_rounds(clusters, names))
    print(f"\nEvery job ran exactly once. The loads took {(time.monotonic() - start) / 60:.1f} minutes.")
