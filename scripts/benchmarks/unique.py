"""Appends payloads to deduplicated tasks from one client per node, kills each node once, and verifies every payload."""

import collections
import concurrent.futures
import sys
import threading
import time
import typing

from benchmarks.support.cluster import Cluster
from benchmarks.support.library import apus, library_client, run_in_new_cluster

KEYS = 100


def append_call(key: object, payload: object, size: int) -> apus.Call[typing.Any]:
    options = {"delay": 1, "unique": {"key": f"{key}", "on_repeat": "append", "size": size}}
    return apus.Call(apus.Definition("echo", print), payload, options)


def listed_task_ids(client: apus.Client) -> set[str]:
    ids: set[str] = set()
    cursor = ""
    while True:
        page = client.call("GET", f"/api/tasks?task_type=echo&limit=1000{cursor}")
        ids |= {task["id"] for task in page["tasks"]}
        if not page["next_cursor"]:
            return ids
        cursor = f"&cursor={page['next_cursor']}"


def measure_single_key(cluster: Cluster, count: int) -> None:
    def rate(total: int, batch_size: int) -> float:
        def send(sender: int) -> None:
            client = library_client(cluster, sender % len(cluster.ports))
            for _ in range(each):
                client.submit_many([append_call("one", 7, 1000)] * batch_size)

        started, each = time.monotonic(), max(1, total // (4 * batch_size))
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(send, range(4)))
        return 4 * each * batch_size / (time.monotonic() - started)

    print(
        f"4 clients appending to one deduplication key: {rate(count // 20, 1):,.0f} single submissions/s, {rate(count // 2, 500):,.0f}/s in "
        "batches of 500"
    )


def measure(cluster: Cluster, count: int) -> None:
    nodes = len(cluster.ports)
    rounds = max(2, -(-count // (KEYS * nodes * nodes)))
    # For each client and key, the ID of the task that each payload was merged into, in submission order.
    task_ids: dict[tuple[int, int], list[str]] = collections.defaultdict(list)

    def send(sender: int, halfway: threading.Event) -> None:
        client = library_client(cluster, sender)
        for turn in range(rounds):
            if turn == rounds // 2:
                halfway.set()
            handles = client.submit_many(append_call(key, [sender, key, len(task_ids[sender, key])], 200) for key in range(KEYS))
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
    client = library_client(cluster)
    batches = {id: client.result(id) for id in {id for ids in task_ids.values() for id in ids}}
    for (sender_, key), ids in task_ids.items():
        found = [
            (id, number) for id in dict.fromkeys(ids) for from_sender, for_key, number in batches[id] if (from_sender, for_key) == (sender_, key)
        ]
        if found != [(id, number) for number, id in enumerate(ids)]:
            sys.exit(f"bench: the payloads of client {sender_} for key {key} are missing, duplicated or out of order")
    sent = sum(map(len, task_ids.values()))
    completed = listed_task_ids(client)
    if sum(map(len, batches.values())) != sent or completed - batches.keys():
        sys.exit("bench: found payloads or tasks that no submission response reported")
    print(
        f"{sent:,} submissions to {KEYS} deduplication keys on {nodes} nodes, each node killed once: {sent / elapsed:,.0f}/s, merged into "
        f"{len(batches):,} tasks; every payload appears once and in order"
    )
    measure_single_key(cluster, count)


def run() -> None:
    run_in_new_cluster(measure)
