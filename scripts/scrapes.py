"""For scripts/bench: what it costs that somebody asks the nodes for their metrics."""

import statistics
import threading
import time
import typing
import urllib.request

SECONDS = 12
PAIRS = 6
FIGURES = ("process_cpu_seconds_total", "apus_loop_delay_seconds_sum", "apus_loop_delay_seconds_count")


def scrape(ports: list[int]) -> list[float]:
    """Asks each node. Returns the sums of `FIGURES`."""
    texts = [urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read().decode() for port in ports]
    return [sum(float(text.split(f"\n{name} ")[1].split()[0]) for text in texts) for name in FIGURES]


def repeat(ports: list[int], stop: threading.Event) -> None:
    while not stop.wait(5):
        scrape(ports)


def measure(ports: list[int], submit: typing.Callable[[typing.Any], None], is_busy: typing.Callable[[], bool]) -> str:
    """Noops of 60 queues, more than have series of their own: in pairs, without anybody who asks and with."""
    batch = [{"task_type": "noop", "queue": f"queue-{number % 60}"} for number in range(6000)]

    def run(is_scraped: bool) -> tuple[float, float, float]:
        """Returns tasks a second, the nodes' processor time of one in ms, and by how many ms their timers were late."""
        stop = threading.Event()
        thread = threading.Thread(target=repeat, args=(ports, stop))
        before, begin = scrape(ports), time.monotonic()
        if is_scraped:
            thread.start()
        count = 0
        while (took := time.monotonic() - begin) < SECONDS:
            submit(batch)
            count += len(batch)
            while is_busy():
                time.sleep(0.02)
        stop.set()
        if is_scraped:
            thread.join()
        work, late, timers = (after - value for after, value in zip(scrape(ports), before))
        return count / took, 1000 * work / count, 1000 * late / max(1, timers)

    run(False)
    pairs = []
    for number in range(PAIRS):
        # Who comes first changes: whatever slows the machine down or speeds it up hits both alike.
        runs = {is_scraped: run(is_scraped) for is_scraped in (number % 2 == 0, number % 2 == 1)}
        pairs.append((runs[False], runs[True]))

    before = scrape(ports)[0]
    for _ in range(100):
        after = scrape(ports)[0]
    one = 1000 * (after - before) / (100 * len(ports))

    def compared(index: int) -> str:
        ratios = [scraped[index] / alone[index] for alone, scraped in pairs]
        return f"{statistics.median(ratios):.3f} ({min(ratios):.2f} to {max(ratios):.2f})"

    alone, scraped = ([statistics.median(values) for values in zip(*side)] for side in zip(*pairs))
    return (
        f"noops with each node scraped every 5 s: {scraped[0]:,.0f} completed/s; relative to no scraping ({PAIRS} paired runs): {compared(0)} x "
        f"the throughput, {compared(1)} x the CPU time per task; event loop lag {scraped[2]:.2f} ms with scraping, {alone[2]:.2f} ms without; one "
        f"scrape takes {one:.1f} ms of CPU time")
