"""Offers three nodes more tasks than their memory limit holds, kills one node, and completes every accepted task on the others."""

import collections.abc
import concurrent.futures
import contextlib
import dataclasses
import http.client
import json
import os
import pathlib
import re
import threading
import time
import typing
import urllib.request
import zlib

from benchmarks.support.cluster import Cluster

MIB = 1 << 20
MEMORY_LIMIT_MIB = 512
#: The cluster counts as full once it has rejected every task for this long.
FULL_SECONDS = 15
#: The run fails if no task completes for this long.
STUCK_SECONDS = 180


@dataclasses.dataclass(frozen=True)
class Load:
    payload_bytes: int
    tasks_per_request: int


LOADS = (Load(256 << 10, 8), Load(100, 1000))


def post(port: int, path: str, body: object) -> typing.Any:
    """Returns the response, or an empty object if the node is unavailable or the outcome is unknown."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json", "Apus-Declared": "bench"})
        response = connection.getresponse()
        content = response.read()
    if response.status >= 300 and response.status not in (503, 504):
        raise SystemExit(f"bench: POST {path}: {response.status} {content[:300]!r}")
    return json.loads(content) if response.status < 300 else {}


class Backlog:
    """Each node has one client thread, which first submits tasks and then works on them."""

    def __init__(self, load: Load) -> None:
        self.load = load
        #: The checksum of each accepted task's payload, until the task has completed.
        self.checksums: dict[str, int] = {}
        self.last_progress = time.monotonic()

    def submit(self, port: int, total: int) -> None:
        while len(self.checksums) < total and time.monotonic() < self.last_progress + FULL_SECONDS:
            # The quotes are part of the payload.
            payloads = [os.urandom(self.load.payload_bytes // 2 - 1).hex() for _ in range(self.load.tasks_per_request)]
            results = post(port, "/api/tasks/batch", [{"task_type": "bench", "payload": payload, "result_ttl": 10} for payload in payloads])
            accepted = {
                result["id"]: zlib.crc32(payload.encode()) for result, payload in zip(results.get("results", []), payloads) if result.get("id")
            }
            self.checksums.update(accepted)
            self._note_progress(bool(accepted))

    def work(self, port: int) -> None:
        held: dict[str, str] = {}
        while self.checksums:
            if time.monotonic() > self.last_progress + STUCK_SECONDS:
                raise SystemExit(f"bench: {len(self.checksums):,} tasks did not complete")
            request = {"worker": f"bench-{port}", "task_types": ["bench"], "max": self.load.tasks_per_request, "wait": 1, "holding": list(held)}
            for lease in post(port, "/api/leases", request).get("leases", []):
                task = lease["task"]
                if self.checksums.get(task["id"]) not in (None, zlib.crc32(str(task["payload"]).encode())):
                    raise SystemExit(f"bench: the payload of {task['id']} has changed")
                held[lease["lease"]] = task["id"]
            self._note_progress(bool(held) and self._complete(port, held) > 0)

    def _complete(self, port: int, held: dict[str, str]) -> int:
        """Removes the leases whose outcome has been answered from `held`. Returns the number of completed tasks."""
        outcomes = post(port, "/api/leases/outcomes", [{"lease": lease, "result": None} for lease in held]).get("outcomes", [])
        count = 0
        for lease, outcome in zip(list(held), outcomes):
            # A task has no status if the node has already evicted it.
            if not outcome.get("error") and outcome["status"] in ("completed", None):
                self.checksums.pop(held[lease], None)
                count += 1
            if not outcome.get("error") or outcome["error"]["status"] < 500:
                del held[lease]
        return count

    def _note_progress(self, has_progressed: bool) -> None:
        if has_progressed:
            self.last_progress = time.monotonic()
        else:
            time.sleep(0.2)

    def time_clients(self, client: collections.abc.Callable[[int], None], ports: list[int]) -> float:
        """Runs the client against each port. Returns the seconds until the last progress."""
        started = self.last_progress = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(len(ports)) as pool:
            list(pool.map(client, ports))
        return self.last_progress - started


def peak_memory(pid: int) -> int:
    """The kernel's high-water mark of the resident memory, in bytes."""
    if not (match := re.search(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())):
        raise SystemExit(f"bench: process {pid} has exited")
    return int(match[1]) << 10


def disk_usage(directory: pathlib.Path) -> int:
    total = 0
    for path in directory.iterdir():
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


@contextlib.contextmanager
def peak_disk_usage(home: str) -> collections.abc.Iterator[list[int]]:
    """Yields the most bytes that each data directory has used so far, sampled twice a second."""
    directories = sorted({path.parent for path in pathlib.Path(home).rglob("journal-*")})
    peaks, is_done = [0] * len(directories), threading.Event()

    def sample() -> None:
        while not is_done.wait(0.5):
            peaks[:] = map(max, peaks, map(disk_usage, directories))

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        sampler = pool.submit(sample)
        try:
            yield peaks
        finally:
            is_done.set()
        sampler.result()


def wait_for_replicas(port: int, dead: str) -> float | None:
    """Returns the seconds until every ledger has all its replicas without the dead node, or None if that does not happen."""
    started = time.monotonic()
    while time.monotonic() < started + STUCK_SECONDS:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/cluster", timeout=60) as response:
            ledgers = json.load(response)["ledgers"]
        if all(ledger["fully_replicated"] and dead not in (ledger["primary"], *ledger["backups"]) for ledger in ledgers):
            return time.monotonic() - started
        time.sleep(0.5)
    return None


def mebibytes(sizes: collections.abc.Iterable[int]) -> str:
    return ", ".join(f"{size / MIB:,.0f}" for size in sizes) + " MiB"


def report(cluster: Cluster, load: Load, offered_bytes: int) -> None:
    backlog, offered = Backlog(load), offered_bytes // load.payload_bytes
    print(f"{mebibytes([offered_bytes])} of {load.payload_bytes:,}-byte payloads, offered to 3 nodes with --max-memory {MEMORY_LIMIT_MIB}M:")
    with peak_disk_usage(cluster.home) as disk:
        seconds = backlog.time_clients(lambda port: backlog.submit(port, offered), cluster.ports)
        count, before = len(backlog.checksums), list(map(peak_memory, cluster.pids))
        print(f"  accepted {count:,} tasks at {count / seconds:,.0f}/s" + (", and rejected the rest" if count < offered else ""))
        print(f"  peak resident memory {mebibytes(before)}; peak disk use {mebibytes(disk)}", flush=True)
        cluster.run("kill", "1")
        # The workers wait, so that each survivor has to store the whole backlog.
        restored = wait_for_replicas(cluster.ports[1], "node-1")
        print(
            "  kill -9 of one node: " + ("replicas are still missing" if restored is None else f"fully replicated after {restored:.0f} s"), flush=True
        )
        seconds = backlog.time_clients(backlog.work, cluster.ports[1:])
        after = list(map(peak_memory, cluster.pids[1:]))
        print(f"  completed all tasks at {count / seconds:,.0f}/s, with unchanged payloads")
        print(f"  peak resident memory {mebibytes(after)}; peak disk use {mebibytes(disk[1:])}", flush=True)
    if max(before + after) > MEMORY_LIMIT_MIB * MIB:
        raise SystemExit("bench: a node exceeded its memory limit")


def run() -> None:
    """Measures the peak memory of nodes whose backlog exceeds their memory limit, before and after a failover."""
    for load in LOADS:
        # Only the memory limit may reject tasks.
        with Cluster("--max-memory", f"{MEMORY_LIMIT_MIB}M", "--max-queued-bytes", "1T", "--max-queued", "100000000") as cluster:
            report(cluster, load, int(os.environ.get("APUS_BENCH_BACKLOG_MIB", "4096")) * MIB)
