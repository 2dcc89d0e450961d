"""Measures the overhead of scraping the nodes' metrics."""

import statistics
import threading
import time
import typing
import urllib.request

from benchmarks.support.cluster import Cluster, NodeClient, unfinished_per_node

RUN_SECONDS = 12
PAIRS = 6
METRICS = ("process_cpu_seconds_total", "apus_loop_delay_seconds_sum", "apus_loop_delay_seconds_count")


def scrape(ports: list[int]) -> list[float]:
    """Scrapes every node, and returns the sum of each of `METRICS`."""
    texts = [urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read().decode() for port in ports]
    return [sum(float(text.split(f"\n{name} ")[1].split()[0]) for text in texts) for name in METRICS]


def scrape_periodically(ports: list[int], stop: threading.Event) -> None:
    while not stop.wait(5):
        scrape(ports)


def measure(ports: list[int], submit: typing.Callable[[typing.Any], None], is_busy: typing.Callable[[], bool]) -> str:
    """Compares paired runs with and without scraping. The tasks use 60 queues, which is more than get their own time series."""
    batch = [{"task_type": "noop", "queue": f"queue-{number % 60}"} for number in range(6000)]

    def run(is_scraped: bool) -> tuple[float, float, float]:
        """Returns the tasks per second, the nodes' CPU time per task in ms, and the mean event loop lag in ms."""
        stop = threading.Event()
        thread = threading.Thread(target=scrape_periodically, args=(ports, stop))
        before, started = scrape(ports), time.monotonic()
        if is_scraped:
            thread.start()
        count = 0
        while (elapsed := time.monotonic() - started) < RUN_SECONDS:
            submit(batch)
            count += len(batch)
            while is_busy():
                time.sleep(0.02)
        stop.set()
        if is_scraped:
            thread.join()
        cpu_seconds, lag_seconds, timers = (after - value for after, value in zip(scrape(ports), before))
        return count / elapsed, 1000 * cpu_seconds / count, 1000 * lag_seconds / max(1, timers)

    run(False)
    pairs = []
    for number in range(PAIRS):
        # Alternate the order, so that drift in the machine's speed affects both variants equally.
        runs = {is_scraped: run(is_scraped) for is_scraped in (number % 2 == 0, number % 2 == 1)}
        pairs.append((runs[False], runs[True]))

    before = scrape(ports)[0]
    for _ in range(100):
        after = scrape(ports)[0]
    scrape_milliseconds = 1000 * (after - before) / (100 * len(ports))

    def format_ratio(index: int) -> str:
        ratios = [scraped[index] / baseline[index] for baseline, scraped in pairs]
        return f"{statistics.median(ratios):.3f} ({min(ratios):.2f} to {max(ratios):.2f})"

    baseline, scraped = ([statistics.median(values) for values in zip(*side)] for side in zip(*pairs))
    return (
        f"noops with each node scraped every 5 s: {scraped[0]:,.0f} completed/s; relative to no scraping ({PAIRS} paired runs): {format_ratio(0)} x "
        f"the throughput, {format_ratio(1)} x the CPU time per task; event loop lag {scraped[2]:.2f} ms with scraping, {baseline[2]:.2f} ms "
        f"without; one scrape takes {scrape_milliseconds:.1f} ms of CPU time"
    )


def run() -> None:
    with Cluster() as cluster:
        node = NodeClient(cluster.ports[0])
        print(measure(cluster.ports, lambda batch: node.request("POST", "/api/tasks/batch", batch), lambda: any(unfinished_per_node(cluster))))
