"""Compares the Swift library's transports with the Python library, and follows their memory over many jobs."""

import subprocess
import sys

from benchmarks.compare.apus_cluster import Apus
from benchmarks.compare.deployment import SLOTS
from benchmarks.compare.libraries import MEMORY_JOBS, compare_libraries, follow_memory
from benchmarks.compare.scenarios import running
from benchmarks.support.cluster import ROOT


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


def run() -> None:
    default, with_trait = Swift("URLSession"), Swift("AsyncHTTPClient")
    deployments = [with_trait, default, Apus("Python", sys.executable, 3)]
    with running(deployments):
        compare_libraries(deployments)
        follow_memory(with_trait, MEMORY_JOBS)
        # It is much slower, and its growth shows early.
        follow_memory(default, MEMORY_JOBS // 10)
