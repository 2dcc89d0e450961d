"""Compares the Swift library's transports with the Python library, and follows their memory over many jobs."""

import math
import os
import subprocess
import sys

from benchmarks.compare.apus_cluster import Apus
from benchmarks.compare.clients import Load
from benchmarks.compare.deployment import SLOTS
from benchmarks.compare.report import print_results
from benchmarks.compare.scenarios import LOADS, measure_in_turn, running
from benchmarks.support.cluster import ROOT

MEMORY_JOBS = int(os.environ.get("APUS_BENCH_TASKS", "500000"))
MEMORY_SAMPLES = 10


class Swift(Apus):
    """A cluster whose clients and workers are the program in `scripts/benchmarks/swift`."""

    def __init__(self, transport: str) -> None:
        super().__init__(f"Swift, {transport}", sys.executable, 3)
        scratch = ROOT / ".build/swift-bench" / transport
        options = ["-c", "release", "-debug-info-format", "none", "--scratch-path", f"{scratch}", "--product", "SwiftBench"]
        # SwiftPM would miss a new file of the library.
        options.append("--disable-build-manifest-caching")
        traits = ["--traits", transport] if transport == "AsyncHTTPClient" else []
        subprocess.run(
            [ROOT / "scripts/packaging/swift-build", *options, *traits], cwd=ROOT / "scripts/benchmarks/swift", stdout=sys.stderr, check=True
        )
        self.program = scratch / "release/SwiftBench"

    def worker_command(self, index: int) -> list[object]:
        return [self.program, "worker", f"http://127.0.0.1:{self.ports[index % len(self.ports)]}", SLOTS]

    def clients_command(self) -> list[object]:
        return [self.program, "clients", *(f"http://127.0.0.1:{port}" for port in self.ports)]


def follow_memory(deployment: Swift, job_count: int) -> None:
    load = Load(32, seconds=3600, max_jobs=math.ceil(job_count / MEMORY_SAMPLES / 32))
    print(f"\n{deployment.name}: resident MiB of the clients' process and of the largest worker")
    total = 0
    for _ in range(MEMORY_SAMPLES):
        total += deployment.measure(load).job_count
        client, worker = deployment.resident_mebibytes()
        print(f"{total:>9,} jobs {client:7.1f} {worker:7.1f}", flush=True)


def run() -> None:
    default, with_trait = Swift("URLSession"), Swift("AsyncHTTPClient")
    deployments = [with_trait, default, Apus("Python", sys.executable, 3)]
    with running(deployments):
        for name in ("empty-1", "empty-32", "empty-batches", "10ms-batches"):
            scenario = LOADS[name]
            print_results(scenario.title, measure_in_turn(deployments, scenario.load), scenario.load.job_ms)
        follow_memory(with_trait, MEMORY_JOBS)
        # It is much slower, and its growth shows early.
        follow_memory(default, MEMORY_JOBS // 10)
