"""Benchmarks of deduplicated tasks, suspended tasks and workflow joins, through the Python library."""

import collections
import collections.abc
import concurrent.futures
import pathlib
import statistics
import sys
import threading
import time
import typing

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "Sources/Clients/python"))

import apus

_KEYS = 100
#: Tasks that become due per second. The rate is low enough for one Python worker to keep up.
_DUE_RATE = 2000


class Cluster(typing.Protocol):
    ports: list[int]

    def run(self, *arguments: str) -> object: ...
    def await_healthy(self, seconds: float = 30) -> None: ...


def _urls(cluster: Cluster) -> list[str]:
    return [f"http://127.0.0.1:{port}" for port in cluster.ports]


def _client(cluster: Cluster, first: int = 0) -> apus.Client:
    """Returns a client that uses the node at index `first` until that node stops responding."""
    client = apus.Client(*_urls(cluster), timeout=60)
    client._operations._nodes.current = first
    return client


def _append_call(key: object, payload: object, size: int) -> apus.Call[typing.Any]:
    options = {"delay": 1, "unique": {"key": f"{key}", "on_repeat": "append", "size": size}}
    return apus.Call(apus.Definition("echo", print), payload, options)


def unique(cluster: Cluster, count: int) -> None:
    """Appends payloads to deduplicated tasks from one client per node, kills each node once, and verifies every payload."""
    nodes = len(cluster.ports)
    rounds = max(2, -(-count // (_KEYS * nodes * nodes)))
    # For each client and key, the ID of the task that each payload was merged into, in submission order.
    task_ids: dict[tuple[int, int], list[str]] = collections.defaultdict(list)

    def send(sender: int, halfway: threading.Event) -> None:
        client = _client(cluster, sender)
        for turn in range(rounds):
            if turn == rounds // 2:
                halfway.set()
            handles = client.submit_many(_append_call(key, [sender, key, len(task_ids[sender, key])], 200) for key in range(_KEYS))
            for key, handle in enumerate(handles):
                task_ids[sender, key].append(handle.id)

    elapsed = 0.0
    with concurrent.futures.ThreadPoolExecutor(nodes) as pool:
        for victim in range(1, nodes + 1):
            started, halfway = time.monotonic(), threading.Event()
            senders = [pool.submit(send, sender, halfway) for sender in range(nodes)]
            halfway.wait(120)
            cluster.run("kill", f"{victim}")
            for sender in senders:
                sender.result()
            elapsed += time.monotonic() - started
            cluster.run("restart", f"{victim}")
            cluster.await_healthy(120)
    client = _client(cluster)
    batches = {id: client.result(id) for id in {id for ids in task_ids.values() for id in ids}}
    for (sender_, key), ids in task_ids.items():
        found = [
            (id, number) for id in dict.fromkeys(ids) for from_sender, for_key, number in batches[id] if (from_sender, for_key) == (sender_, key)
        ]
        if found != [(id, number) for number, id in enumerate(ids)]:
            sys.exit(f"bench: the payloads of client {sender_} for key {key} are missing, duplicated or out of order")
    sent = sum(map(len, task_ids.values()))
    completed = _listed_task_ids(client)
    if sum(map(len, batches.values())) != sent or completed - batches.keys():
        sys.exit("bench: found payloads or tasks that no submission response reported")
    print(
        f"{sent:,} submissions to {_KEYS} deduplication keys on {nodes} nodes, each node killed once: {sent / elapsed:,.0f}/s, merged into "
        f"{len(batches):,} tasks; every payload appears once and in order"
    )
    _measure_single_key(cluster, count)


def _listed_task_ids(client: apus.Client) -> set[str]:
    ids: set[str] = set()
    cursor = ""
    while True:
        page = client.call("GET", f"/api/tasks?task_type=echo&limit=1000{cursor}")
        ids |= {task["id"] for task in page["tasks"]}
        if not page["next_cursor"]:
            return ids
        cursor = f"&cursor={page['next_cursor']}"


def _measure_single_key(cluster: Cluster, count: int) -> None:
    def rate(total: int, batch_size: int) -> float:
        def send(sender: int) -> None:
            client = _client(cluster, sender % len(cluster.ports))
            for _ in range(each):
                client.submit_many([_append_call("one", 7, 1000)] * batch_size)

        started, each = time.monotonic(), max(1, total // (4 * batch_size))
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(send, range(4)))
        return 4 * each * batch_size / (time.monotonic() - started)

    print(
        f"4 clients appending to one deduplication key: {rate(count // 20, 1):,.0f} single submissions/s, {rate(count // 2, 500):,.0f}/s in "
        "batches of 500"
    )


def suspended(cluster: Cluster, count: int) -> None:
    """Suspends tasks on one node, kills it, and measures how late they resume. A fifth become due just after the kill, the rest in an hour."""
    owner, other = _client(cluster, 1), _client(cluster, 0)
    request = {"worker": "bench", "task_types": ["nap"], "max": 500, "wait": 1}
    owner.call("POST", "/api/leases", request | {"wait": 0})

    def suspend(total: int, wait: collections.abc.Callable[[int], dict[str, typing.Any]]) -> None:
        for first in range(0, total, 10_000):
            if owner.call("POST", "/api/tasks/batch", [{"task_type": "nap", "max_retries": 0}] * min(10_000, total - first))["rejected"]:
                sys.exit("bench: tasks were rejected")
        done = 0
        while done < total:
            if leases := owner.call("POST", "/api/leases", request)["leases"]:
                owner.call("POST", "/api/leases/outcomes", [{"lease": one["lease"], "wait": wait(done + n)} for n, one in enumerate(leases)])
                done += len(leases)

    soon = count // 5
    started = time.monotonic()
    suspend(count - soon, lambda _: {"seconds": 3600})
    rate = (count - soon) / (time.monotonic() - started)
    killed = time.time() + 3 * soon / rate + 2

    def due_soon(number: int) -> dict[str, typing.Any]:
        due = killed + number / _DUE_RATE
        # Every tenth task also waits for a signal that is never sent.
        return {"seconds": max(0, due - time.time()), "checkpoint": due, "signals": [] if number % 10 else [f"never-{number}"]}

    suspend(soon, due_soon)
    running = len(other.call("GET", "/api/tasks?status=processing")["tasks"])
    started = time.monotonic()
    other.result(other.submit("noop"))
    print(
        f"{count:,} tasks suspended at {rate:,.0f}/s; afterward {running} tasks hold a slot, and a new task returns its result after "
        f"{(time.monotonic() - started) * 1000:.0f} ms"
    )
    if running or time.time() > killed:
        sys.exit("bench: some tasks still hold a slot, or became due before the node was killed")
    time.sleep(max(0, killed - time.time()))
    cluster.run("kill", "2")
    start_delays: dict[str, float] = {}
    while len(start_delays) < soon:
        if time.time() > killed + soon / _DUE_RATE + 60:
            sys.exit(f"bench: {soon - len(start_delays)} tasks did not start")
        if leases := other.call("POST", "/api/leases", request)["leases"]:
            now = time.time()
            start_delays = {one["task"]["id"]: now - one["task"]["checkpoint"] for one in leases} | start_delays
            other.call("POST", "/api/leases/outcomes", [{"lease": one["lease"], "result": None} for one in leases])
    percentiles = statistics.quantiles(start_delays.values(), n=100)
    print(
        f"kill -9 of the owner node, with {soon:,} tasks becoming due at {_DUE_RATE:,}/s: start delay p50 {percentiles[49]:.2f} s, p99 "
        f"{percentiles[98]:.2f} s, range {min(start_delays.values()):.3f} to {max(start_delays.values()):.2f} s"
    )


def joined(cluster: Cluster, count: int) -> None:
    """Measures a workflow in which each step returns its number, and a final Python step sums the results."""
    worker = apus.Worker(*_urls(cluster), slots=1)

    def total(_: object, context: apus.Context) -> list[float]:
        started = time.monotonic()
        return [sum(context.each_result()), time.monotonic() - started]

    worker.task("total")(total)
    flow, client = apus.Workflow("numbers"), _client(cluster)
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
