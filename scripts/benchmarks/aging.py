"""Compares a cluster after many restarts, replacements and changes of size with a new one that has the same contents."""

import collections.abc
import concurrent.futures
import contextlib
import os
import statistics
import sys
import threading
import time
import typing
import uuid

from benchmarks.support.cluster import LIBRARY, NodeClient
from benchmarks.support.loads import DELAYED_TASK
from benchmarks.support.managed_nodes import ManagedNodes, wait_until

KEYS = 500_000
DELAYED_TASKS = 10_000
DEAD_LETTERS = 200_000
#: Its key outlasts the benchmark, but the task itself is gone after a second.
BRIEF_TASK = {"task_type": "noop", "result_ttl": 1}


def submit_all(nodes: ManagedNodes, tasks: collections.abc.Sequence[dict[str, typing.Any]], size: int = 5000) -> list[str]:
    client, ids = NodeClient(nodes.ports[0]), []
    for start in range(0, len(tasks), size):
        response = client.request("POST", "/api/tasks/batch", tasks[start : start + size])
        if response["rejected"]:
            sys.exit(f"bench: rejected: {next(result for result in response['results'] if 'id' not in result)}")
        ids += [result["id"] for result in response["results"]]
    return ids


def keyed_tasks(count: int) -> list[dict[str, typing.Any]]:
    return [BRIEF_TASK | {"idempotency_key": str(uuid.uuid5(uuid.NAMESPACE_OID, str(number)))} for number in range(count)]


def unfinished(nodes: ManagedNodes) -> int:
    return sum(ledger["open_tasks"] or 0 for ledger in nodes.report()["ledgers"])


def fill(nodes: ManagedNodes, keys: int, delayed: int = 0) -> list[str]:
    """Stores the keys and the delayed tasks, half of which have `unique` keys. Returns the ids that the keys are bound to."""
    nodes.await_rest()
    submit_all(nodes, [DELAYED_TASK | ({"unique": f"reminder-{number}"} if number % 2 else {}) for number in range(delayed)])
    ids = submit_all(nodes, keyed_tasks(keys))
    wait_until(lambda: unfinished(nodes) == delayed, "the tasks to finish", seconds=900, interval=0.5)
    nodes.await_rest()
    return ids


@contextlib.contextmanager
def library_load(urls: list[str]) -> collections.abc.Iterator[list[float]]:
    """Submits tasks with the Python library, and waits for each result. Yields the durations of the submissions; any failure is raised."""
    sys.path.insert(0, str(LIBRARY))
    import apus

    durations: list[float] = []
    is_over = threading.Event()

    def submit_until_over() -> None:
        client = apus.Client(*urls)
        while not is_over.wait(0.01):
            started = time.monotonic()
            task = client.submit("noop", idempotency_key=str(uuid.uuid4()), idempotency_window=20, result_ttl=20)
            durations.append(time.monotonic() - started)
            client.result(task)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(submit_until_over) for _ in range(4)]
        try:
            yield durations
        finally:
            is_over.set()
        for client in clients:
            client.result()


def maintain(nodes: ManagedNodes, number: int) -> None:
    """Performs one round: a rolling restart, a rolling replacement, or growth to five nodes and back."""
    if number % 3 < 2:
        for node in range(3):
            nodes.restart(node, discards_disk=number % 3 == 1)
        return
    nodes.start(3, 4)
    nodes.await_rest()
    for node in (3, 4):
        nodes.stop(node, discards_disk=True)


def measure(nodes: ManagedNodes) -> dict[str, float]:
    time.sleep(25)  # The keys and results of the load expire.
    nodes.await_rest()
    figures = {
        "stored MiB": nodes.metric("apus_memory_stored_bytes") / 2**20,
        "resident MiB": nodes.metric("process_resident_memory_bytes") / 2**20,
    }
    costs, restarts = [], []
    for _ in range(5):
        before = nodes.metric("process_cpu_seconds_total")
        submit_all(nodes, [BRIEF_TASK | {"idempotency_key": str(uuid.uuid4()), "idempotency_window": 1} for _ in range(20_000)], size=100)
        wait_until(lambda: unfinished(nodes) == DELAYED_TASKS, "the tasks to finish", interval=0.2)
        costs.append((nodes.metric("process_cpu_seconds_total") - before) / 20_000 * 1e6)
    for node in [0, 1, 2] * 2:
        started = time.monotonic()
        nodes.restart(node)
        restarts.append(time.monotonic() - started)
        nodes.await_rest(1)
    return figures | {"CPU us per task": statistics.median(costs), "restart seconds": statistics.mean(restarts)}


def compare_old_with_new() -> None:
    rounds = int(os.environ.get("APUS_BENCH_ROUNDS", "30"))
    with ManagedNodes() as nodes:
        fill(nodes, KEYS, DELAYED_TASKS)
        new = measure(nodes)
    with ManagedNodes() as nodes:
        ids = fill(nodes, KEYS, DELAYED_TASKS)
        with library_load(nodes.urls[:3]) as durations:
            for number in range(rounds):
                maintain(nodes, number)
        old = measure(nodes)
        if submit_all(nodes, keyed_tasks(KEYS)) != ids or unfinished(nodes) != DELAYED_TASKS:
            sys.exit("bench: keys or delayed tasks were lost")
        ledgers = len(nodes.report()["ledgers"])
    print(f"after {rounds} rounds with {KEYS:,} keys and {DELAYED_TASKS:,} delayed tasks: nothing is lost, and there are {ledgers} ledgers")
    print(f"  all {len(durations):,} tasks of the load completed; the longest submission took {max(durations):.2f} s")
    for name, value in old.items():
        print(f"  {name}: {value:.2f} against {new[name]:.2f} in a new cluster ({value / new[name]:.2f} x)")


def longest_submissions(keys: int) -> dict[str, float]:
    """Returns the longest submission during a restart, as the median of five, and while two nodes join in turn, as their mean."""

    def longest_during(event: collections.abc.Callable[[int], None], node: int) -> float:
        with library_load(nodes.urls[:1]) as durations:
            event(node)
            nodes.await_rest()
        return max(durations)

    with ManagedNodes() as nodes:
        fill(nodes, keys)
        return {
            "a restart": statistics.median(longest_during(nodes.restart, node) for node in (1, 2, 1, 2, 1)),
            "a join": statistics.mean(longest_during(nodes.start, node) for node in (3, 4)),
        }


def compare_pauses() -> None:
    few, many = longest_submissions(1000), longest_submissions(1_000_000)
    for event, seconds in many.items():
        print(f"longest submission during {event}: {seconds:.2f} s with a million keys, {few[event]:.2f} s with 1,000 ({seconds / few[event]:.2f} x)")


def fail_over_dead_letters() -> None:
    with ManagedNodes() as nodes:
        submit_all(nodes, [{"task_type": "fail", "payload": {"retryable": False}}] * DEAD_LETTERS)
        wait_until(lambda: unfinished(nodes) == 0, "the tasks to fail", interval=0.5)
        nodes.kill(0)
        nodes.await_rest()
        client, listed, path, started = NodeClient(nodes.ports[1]), set(), "/api/dead-letters?limit=1000", time.monotonic()
        page = client.request("GET", path)
        while True:
            listed |= {task["id"] for task in page["tasks"]}
            if not page["next_cursor"]:
                break
            page = client.request("GET", f"{path}&cursor={page['next_cursor']}")
        listed_at = time.monotonic()
        retried = client.request("POST", "/api/dead-letters/retry", {})["count"]
        print(
            f"of {DEAD_LETTERS:,} dead letters, {len(listed):,} were listed after a failover in {listed_at - started:.1f} s, "
            f"and {retried:,} were retried in {time.monotonic() - listed_at:.1f} s"
        )


def run() -> None:
    compare_old_with_new()
    compare_pauses()
    fail_over_dead_letters()
