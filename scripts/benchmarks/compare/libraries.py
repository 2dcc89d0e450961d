"""Compares client libraries on the same loads, and follows their memory over many jobs."""

import collections.abc
import math
import os

from benchmarks.compare.apus_cluster import Apus
from benchmarks.compare.clients import Load
from benchmarks.compare.report import print_results
from benchmarks.compare.scenarios import LOADS, measure_in_turn

MEMORY_JOBS = int(os.environ.get("APUS_BENCH_TASKS", "500000"))
MEMORY_SAMPLES = 10


def compare_libraries(deployments: collections.abc.Sequence[Apus]) -> None:
    for name in ("empty-1", "empty-32", "empty-batches", "10ms-batches"):
        scenario = LOADS[name]
        print_results(scenario.title, measure_in_turn(deployments, scenario.load), scenario.load.job_ms)


def follow_memory(deployment: Apus, job_count: int) -> None:
    load = Load(32, seconds=3600, max_jobs=math.ceil(job_count / MEMORY_SAMPLES / 32))
    print(f"\n{deployment.name}: jobs per second with 32 clients, and resident MiB of the clients' process and of the largest worker")
    total = 0
    for _ in range(MEMORY_SAMPLES):
        result = deployment.measure(load)
        total += result.job_count
        client, worker = deployment.resident_mebibytes()
        print(f"{total:>9,} jobs {result.jobs_per_second:7,.0f} {client:7.1f} {worker:7.1f}", flush=True)
