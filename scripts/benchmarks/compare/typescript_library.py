"""Compares the TypeScript library with the Python library, and follows its memory over many jobs."""

import shutil
import subprocess
import sys

from benchmarks.compare.apus_cluster import Apus
from benchmarks.compare.deployment import SLOTS
from benchmarks.compare.libraries import MEMORY_JOBS, compare_libraries, follow_memory
from benchmarks.compare.scenarios import running
from benchmarks.support.cluster import ROOT


class TypeScript(Apus):
    """A cluster whose clients and workers are the program in `scripts/benchmarks/typescript`, run by the `node` on PATH."""

    programs = ("node", "npm")

    def start_servers(self) -> None:
        archive = subprocess.run([ROOT / "scripts/packaging/npm", self.home], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
        self.run("npm", "install", "--offline", "--no-audit", "--prefix", ".", archive)
        shutil.copy(ROOT / "scripts/benchmarks/typescript/bench.mjs", self.home)
        super().start_servers()

    def worker_command(self, index: int) -> list[object]:
        return ["node", "bench.mjs", "worker", f"http://127.0.0.1:{self.ports[index % len(self.ports)]}", SLOTS]

    def clients_command(self) -> list[object]:
        return ["node", "bench.mjs", "clients", *(f"http://127.0.0.1:{port}" for port in self.ports)]


def run() -> None:
    if missing := [program for program in TypeScript.programs if not shutil.which(program)]:
        sys.exit(f"bench: typescript needs {missing[0]} on PATH")
    deployments = [TypeScript("TypeScript", sys.executable, 3), Apus("Python", sys.executable, 3)]
    with running(deployments):
        # This comes first, so that the short loads do not measure the just-in-time compiler. Both clusters get the same history.
        for deployment in deployments:
            follow_memory(deployment, MEMORY_JOBS)
        compare_libraries(deployments)
