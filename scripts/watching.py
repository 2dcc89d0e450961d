"""For scripts/bench: what open pages of the dashboard cost, as what they ask for: the event stream, and a list that is live."""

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

PAGES = 20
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
def open_pages(port: int, count: int) -> collections.abc.Iterator[None]:
    """Each has its stream, in a process of its own. Each second it asks for the 50 rows that it shows, the queues and the troubles."""
    with contextlib.closing(connect(port)) as first:
        ids = ",".join(task["id"] for task in json.loads(get(first, "/api/tasks?limit=50"))["tasks"])
    is_closed = threading.Event()
    faults: list[Exception] = []

    def renew() -> None:
        # People do not open their pages at the same moment.
        due = time.monotonic() + random.random()
        try:
            with contextlib.closing(connect(port)) as connection:
                while not is_closed.wait(due - time.monotonic()):
                    due = time.monotonic() + 1
                    for path in (f"/api/tasks?ids={ids}&", "/api/queues?", "/api/troubles?"):
                        get(connection, path + "max_age=0.5")
        except (OSError, http.client.HTTPException) as error:
            faults.append(error)

    streams = [subprocess.Popen(["curl", "-sN", "-o", "/dev/null", f"http://127.0.0.1:{port}/api/events"]) for _ in range(count)]
    lists = [threading.Thread(target=renew) for _ in range(count)]
    for thread in lists:
        thread.start()
    try:
        yield
        if faults:
            sys.exit(f"bench: a dashboard request failed: {faults[0]}")
        if any(stream.poll() is not None for stream in streams):
            sys.exit("bench: an event stream closed unexpectedly")
    finally:
        is_closed.set()
        for stream in streams:
            stream.terminate()
        for stream in streams:
            stream.wait()
        for thread in lists:
            thread.join()


def search(port: int, text: str, wanted: str) -> str:
    """Goes on from cursor to cursor, as a page does, until the task `wanted` is found. The other pages are open beside it."""
    times = []
    with open_pages(port, PAGES - 1), contextlib.closing(connect(port)) as connection:
        for _ in range(3):
            query, requests, begin = {"text": text}, 0, time.monotonic()
            while True:
                page = json.loads(get(connection, "/api/tasks?" + urllib.parse.urlencode(query)))
                requests += 1
                if page["tasks"] or not page["next_cursor"]:
                    break
                query["cursor"] = page["next_cursor"]
            times.append(time.monotonic() - begin)
            if [task["id"] for task in page["tasks"]] != [wanted]:
                sys.exit(f"bench: the search for {text} did not return exactly {wanted}; missing: {page['missing']}")
    return (
        f"search for text in the oldest task, with {PAGES - 1} dashboards open: median {statistics.median(times):.2f} s, maximum {max(times):.2f} "
        f"s, in {requests} requests")


def measure(port: int, submit: typing.Callable[[typing.Any], None], is_busy: typing.Callable[[], bool],
            look: typing.Callable[[], None]) -> str:
    """Noops in turn without anybody who listens, and with; and how long `look` takes meanwhile."""
    batch = [{"task_type": "noop"}] * 10_000
    rates: tuple[list[float], list[float]] = ([], [])
    looks: list[float] = []
    for turn in range(12):
        # In pairs of either order: each turn finds more that has ended than the one before, and is slower for that.
        is_watched = turn % 4 in (1, 2)
        with open_pages(port, PAGES if is_watched else 0):
            # Until each page has asked once.
            time.sleep(1)
            begin = time.monotonic()
            for _ in range(TASKS // len(batch)):
                submit(batch)
            while is_busy():
                time.sleep(0.02)
            rates[is_watched].append(TASKS / (time.monotonic() - begin))
            if is_watched:
                begin = time.perf_counter()
                look()
                looks.append(time.perf_counter() - begin)
    alone, beside = (statistics.median(values) for values in rates)
    return (
        f"noops with {PAGES} dashboards open: {beside:,.0f} completed/s, {beside / alone:.3f} x the rate without them; listing 50 tasks takes "
        f"{statistics.median(looks) * 1000:.1f} ms, maximum {max(looks) * 1000:.1f} ms")
