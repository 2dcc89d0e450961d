"""Measures the overhead of open dashboards by replaying their requests: the event stream, and the polling of a task list."""

import collections.abc
import contextlib
import http.client
import json
import random
import statistics
import subprocess
import sys
import threading
import time
import typing
import urllib.parse

from benchmarks.support.cluster import Cluster, NodeClient, report_event_loops, unfinished_per_node
from benchmarks.support.loads import DELAYED_TASK

DASHBOARDS = 20
TASKS = 60_000


def connect(port: int) -> http.client.HTTPConnection:
    return http.client.HTTPConnection("127.0.0.1", port, timeout=120)


def get(connection: http.client.HTTPConnection, path: str) -> bytes:
    connection.request("GET", path)
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        raise OSError(f"GET {path[:60]}: {response.status} {body[:300]!r}")
    return body


@contextlib.contextmanager
def open_dashboards(port: int, count: int) -> collections.abc.Iterator[None]:
    """Simulates `count` dashboards. Each holds an event stream, and polls its 50 rows, the queues and the alerts once per second."""
    with contextlib.closing(connect(port)) as first:
        ids = ",".join(task["id"] for task in json.loads(get(first, "/api/tasks?limit=50"))["tasks"])
    is_closed = threading.Event()
    errors: list[Exception] = []

    def poll() -> None:
        # Stagger the dashboards, since users do not open them at the same moment.
        due = time.monotonic() + random.random()
        try:
            with contextlib.closing(connect(port)) as connection:
                while not is_closed.wait(due - time.monotonic()):
                    due = time.monotonic() + 1
                    for path in (f"/api/tasks?ids={ids}&", "/api/queues?", "/api/troubles?"):
                        get(connection, path + "max_age=0.5")
        except (OSError, http.client.HTTPException) as error:
            errors.append(error)

    streams = [subprocess.Popen(["curl", "-sN", "-o", "/dev/null", f"http://127.0.0.1:{port}/api/events"]) for _ in range(count)]
    pollers = [threading.Thread(target=poll) for _ in range(count)]
    for thread in pollers:
        thread.start()
    try:
        yield
        if errors:
            sys.exit(f"bench: a dashboard request failed: {errors[0]}")
        if any(stream.poll() is not None for stream in streams):
            sys.exit("bench: an event stream closed unexpectedly")
    finally:
        is_closed.set()
        for stream in streams:
            stream.terminate()
        for stream in streams:
            stream.wait()
        for thread in pollers:
            thread.join()


def search(port: int, text: str, expected_id: str) -> str:
    """Times a search for the task `expected_id`, following cursors as the dashboard does, while the other dashboards are open."""
    times = []
    with open_dashboards(port, DASHBOARDS - 1), contextlib.closing(connect(port)) as connection:
        for _ in range(3):
            query, requests, started = {"text": text}, 0, time.monotonic()
            while True:
                page = json.loads(get(connection, "/api/tasks?" + urllib.parse.urlencode(query)))
                requests += 1
                if page["tasks"] or not page["next_cursor"]:
                    break
                query["cursor"] = page["next_cursor"]
            times.append(time.monotonic() - started)
            if [task["id"] for task in page["tasks"]] != [expected_id]:
                sys.exit(f"bench: the search for {text} did not return exactly {expected_id}; missing: {page['missing']}")
    return (
        f"search for text in the oldest task, with {DASHBOARDS - 1} dashboards open: median {statistics.median(times):.2f} s, maximum "
        f"{max(times):.2f} s, in {requests} requests"
    )


def measure(port: int, submit: typing.Callable[[typing.Any], None], is_busy: typing.Callable[[], bool], list_tasks: typing.Callable[[], None]) -> str:
    """Compares `noop` throughput with and without open dashboards, and times `list_tasks` while they are open."""
    batch = [{"task_type": "noop"}] * 10_000
    rates: tuple[list[float], list[float]] = ([], [])
    list_seconds: list[float] = []
    for turn in range(12):
        # Alternate the order within pairs, because finished tasks accumulate and make each run slower than the last.
        is_watched = turn % 4 in (1, 2)
        with open_dashboards(port, DASHBOARDS if is_watched else 0):
            # Wait until every dashboard has polled once.
            time.sleep(1)
            started = time.monotonic()
            for _ in range(TASKS // len(batch)):
                submit(batch)
            while is_busy():
                time.sleep(0.02)
            rates[is_watched].append(TASKS / (time.monotonic() - started))
            if is_watched:
                started = time.perf_counter()
                list_tasks()
                list_seconds.append(time.perf_counter() - started)
    baseline, loaded = (statistics.median(values) for values in rates)
    return (
        f"noops with {DASHBOARDS} dashboards open: {loaded:,.0f} completed/s, {loaded / baseline:.3f} x the rate without them; listing 50 "
        f"tasks takes {statistics.median(list_seconds) * 1000:.1f} ms, maximum {max(list_seconds) * 1000:.1f} ms"
    )


def run() -> None:
    """Measures search time, and throughput with and without 20 open dashboards, in a cluster with a million delayed tasks."""
    with Cluster() as cluster:
        node = NodeClient(cluster.ports[0])
        view = cluster.view_number()
        # The search target is the oldest task, so that the search has to scan all the others.
        expected = node.request("POST", "/api/tasks", DELAYED_TASK | {"metadata": {"order": "order-4711"}})["id"]
        for _ in range(100):
            node.request("POST", "/api/tasks/batch", [DELAYED_TASK] * 10_000)
        waiting = sum(unfinished_per_node(cluster))
        print(search(cluster.ports[0], "order-4711", expected))
        print(
            measure(
                cluster.ports[0],
                lambda batch: node.request("POST", "/api/tasks/batch", batch),
                lambda: sum(unfinished_per_node(cluster)) > waiting,
                lambda: node.request("GET", "/api/tasks?limit=50"),
            )
        )
        report_event_loops(cluster, "with the dashboards open", view)
