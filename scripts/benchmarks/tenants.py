"""Checks limits per key on workflow steps, through node failures and next to a large backlog, and measures the cost of an ordering key.

Concurrency and start times come from the records of the Python workers, which share this machine's monotonic clock.
"""

import collections
import collections.abc
import itertools
import os
import pathlib
import statistics
import sys
import tempfile
import time
import typing

from benchmarks.support.cluster import NODES, Cluster
from benchmarks.support.library import apus, library_client
from benchmarks.support.loads import python_workers

LIMIT = 3
TENANTS_PER_KILL = 100
#: The parallel steps of a workflow. Each tenant submits one workflow to every node.
WIDTH = 4
WORKERS, WORKER_SLOTS = 3, 250
DEADLINE_SECONDS = 120
#: A backlog may double the other tenants' start delay, and add this much for timing noise.
DELAY_TOLERANCE_SECONDS = 0.05
WORKER_CODE = """
import asyncio, time
import apus

records = open({path!r}, "a", buffering=1)

@apus.task
async def job(tenant: str, seconds: float) -> None:
    records.write(f"{{tenant}} {{time.monotonic()}} 1\\n")
    try:
        await asyncio.sleep(seconds)
    finally:
        records.write(f"{{tenant}} {{time.monotonic()}} -1\\n")
"""

JSON = dict[str, typing.Any]


class WorkerRecords:
    """The file to which the workers append a line when an attempt starts or ends."""

    def __init__(self, path: pathlib.Path) -> None:
        self.path = path
        path.touch()

    def by_tenant(self, prefix: str) -> dict[str, list[tuple[float, int]]]:
        """For each tenant with the prefix, the times at which its number of running attempts changed, and by how much."""
        changes = collections.defaultdict(list)
        # The last line may be incomplete.
        for tenant, at, change in map(str.split, self.path.read_text().split("\n")[:-1]):
            if tenant.startswith(prefix):
                changes[tenant].append((float(at), int(change)))
        return {tenant: sorted(each) for tenant, each in changes.items()}

    def peaks(self, prefix: str) -> list[int]:
        return [max(itertools.accumulate(change for _, change in each)) for each in self.by_tenant(prefix).values()]

    def running(self, prefix: str) -> int:
        return sum(change for each in self.by_tenant(prefix).values() for _, change in each)


def step(ref: object, tenant: str, seconds: float, **fields: object) -> JSON:
    return {"ref": f"{ref}", "task_type": "job", "payload": {"tenant": tenant, "seconds": seconds}, "fairness_key": tenant} | fields


def submit(client: apus.Client, steps: list[JSON]) -> str:
    return str(client.call("POST", "/api/workflows", {"tasks": steps})["id"])


def submit_tenants(clients: list[apus.Client], prefix: str, numbers: range) -> list[str]:
    ids = []
    for number, (node, client) in itertools.product(numbers, enumerate(clients)):
        tenant = f"{prefix}{number}"
        # Some attempts outlast a failover, so that the new owner must count them.
        steps = [step(ref, tenant, 8 if (number % 10, node, ref) == (0, number % NODES, 0) else 1) for ref in range(WIDTH)]
        ids.append(submit(client, [*steps, step("last", tenant, 0.1, depends_on=[each["ref"] for each in steps])]))
    return ids


def wait_until(condition: collections.abc.Callable[[], object], description: str) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"bench: not within {DEADLINE_SECONDS} s: {description}")
        time.sleep(0.1)


def await_completed(client: apus.Client, ids: list[str]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    for id in ids:
        while (status := client.task(id, wait=5)["status"]) != "completed":
            if status in ("failed", "cancelled", "expired") or time.monotonic() > deadline:
                sys.exit(f"bench: {id} did not complete: {client.call('GET', f'/api/tasks/{id}/why')['detail']}")


def node_clients(cluster: Cluster) -> list[apus.Client]:
    return [library_client(cluster, node) for node in range(NODES)]


def check_without_limit(cluster: Cluster, records: WorkerRecords) -> list[str]:
    """Like the other checks, returns descriptions of what went wrong."""
    clients = node_clients(cluster)
    await_completed(clients[0], submit_tenants(clients, "unlimited-", range(TENANTS_PER_KILL)))
    peak = statistics.median_low(records.peaks("unlimited-"))
    print(f"without a limit, the median tenant runs {peak} steps at once")
    return [] if peak > LIMIT else ["the load is too light to test the limit"]


def check_kills(cluster: Cluster, records: WorkerRecords, kills: int) -> list[str]:
    started, completed, running = time.monotonic(), 0, []
    for kill in range(kills):
        clients, victim = node_clients(cluster), kill % NODES
        survivor = clients[victim - 1]
        ids = submit_tenants(clients, "tenant-", range(kill * TENANTS_PER_KILL, (kill + 1) * TENANTS_PER_KILL))
        wait_until(lambda: records.running("tenant-"), "steps are running")
        running.append(records.running("tenant-"))
        cluster.run("kill", f"{victim + 1}")
        # The node alternately restarts at once, and stays down while the others finish its work.
        if kill % 2:
            await_completed(survivor, ids)
        cluster.run("restart", f"{victim + 1}")
        cluster.await_healthy(DEADLINE_SECONDS)
        await_completed(survivor, ids)
        completed += len(ids)
    peaks = collections.Counter(records.peaks("tenant-"))
    print(
        f"{peaks.total():,} tenants with a limit of {LIMIT}, {kills} node kills with at least {min(running)} steps running: "
        f"all {completed:,} workflows completed in {time.monotonic() - started:.0f} s\n"
        f"  peak concurrency: {', '.join(f'{peak} for {count:,} tenants' for peak, count in sorted(peaks.items()))}"
    )
    return [f"a tenant ran {max(peaks)} steps at once"] if max(peaks) > LIMIT else []


def start_delays(clients: list[apus.Client], records: WorkerRecords, backlog: int) -> tuple[float, float]:
    """Returns the median and 95th percentile of the time from submitting a new tenant's workflow until its step starts."""
    prefix, submitted_at = f"beside-{backlog}-", {}
    for number in range(300):
        tenant, client = f"{prefix}{number}", clients[number % NODES]
        submitted_at[tenant] = time.monotonic()
        await_completed(client, [submit(client, [step("only", tenant, 0)])])
    delays = [changes[0][0] - submitted_at[tenant] for tenant, changes in records.by_tenant(prefix).items()]
    median, p95 = statistics.median(delays), statistics.quantiles(delays, n=20)[-1]
    print(
        f"time until a step starts while another tenant has {backlog:,} steps waiting: "
        f"median {median * 1000:.0f} ms, p95 {p95 * 1000:.0f} ms, maximum {max(delays) * 1000:.0f} ms"
    )
    return median, p95


def check_backlog(cluster: Cluster, records: WorkerRecords, thousands: int) -> list[str]:
    clients = node_clients(cluster)
    baseline = start_delays(clients, records, 0)
    for number in range(thousands):
        submit(clients[number % NODES], [step(ref, "busy", 0.2) for ref in range(1000)])
    delays = start_delays(clients, records, thousands * 1000)
    failures = []
    if any(delay > 2 * base + DELAY_TOLERANCE_SECONDS for base, delay in zip(baseline, delays)):
        failures.append("one tenant's backlog delayed the others")
    if (peak := max(records.peaks("busy"), default=0)) != LIMIT:
        failures.append(f"the tenant with the backlog ran {peak} steps at once")
    return failures


def ordered_rate(cluster: Cluster, *, as_steps: bool) -> float:
    """Returns the `noop` tasks per second that pass through one ordering key, when each node has accepted a third of them."""
    clients, count = node_clients(cluster), 200
    task = {"task_type": "noop", "queue": "ordered", "ordering_key": "account"}
    clients[0].call("PATCH", "/api/queues/ordered", {"paused": True})
    if as_steps:
        ids = [submit(client, [task | {"ref": f"{ref}"} for ref in range(count)]) for client in clients]
    else:
        ids = [client.call("POST", "/api/tasks/batch", [task] * count)["results"][-1]["id"] for client in clients]
    started = time.monotonic()
    clients[0].call("PATCH", "/api/queues/ordered", {"paused": False})
    await_completed(clients[0], ids)
    return NODES * count / (time.monotonic() - started)


def run() -> None:
    with tempfile.TemporaryDirectory() as directory, Cluster() as cluster:
        plain, steps = ordered_rate(cluster, as_steps=False), ordered_rate(cluster, as_steps=True)
        print(f"one ordering key: {plain:,.0f} plain tasks/s, {steps:,.0f} steps/s")
        records, client = WorkerRecords(pathlib.Path(directory, "records")), library_client(cluster)
        # Makes the task type known before the workers have started.
        for each in node_clients(cluster):
            each.call("POST", "/api/leases", {"worker": "bench", "task_types": ["job"]})
        with python_workers(cluster, WORKER_CODE.format(path=str(records.path)), WORKERS, "--slots", "1", "--async-slots", f"{WORKER_SLOTS}"):
            failures = check_without_limit(cluster, records)
            client.call("PATCH", "/api/queues/default", {"per_key": {"concurrency": LIMIT}})
            failures += check_kills(cluster, records, int(os.environ.get("APUS_BENCH_ROUNDS", "10")))
            failures += check_backlog(cluster, records, max(1, int(os.environ.get("APUS_BENCH_TASKS", "100000")) // 1000))
    if failures:
        sys.exit(f"bench: {'; '.join(failures)}")
