"""Measures how long the command line and the dashboard take while a node is dead or paused, and in a healthy cluster as a baseline.

A killed node refuses connections at once. A paused node accepts them and never responds, so a client must time out or ask another node.
"""

import collections
import collections.abc
import contextlib
import importlib
import importlib.util
import json
import os
import pathlib
import shutil
import signal
import statistics
import sys
import time
import typing
import urllib.request

from benchmarks.support.cluster import Cluster

#: The signal that node-1 receives in each condition.
CONDITIONS = {"healthy": None, "kill -9": signal.SIGKILL, "SIGSTOP": signal.SIGSTOP}
DEADLINE_SECONDS = 60
#: Records when the page first shows its connection to each node, which is more precise than polling through WebDriver.
WATCH_CONNECTION = """
window.connections = {};
new MutationObserver(() => {
    const node = document.querySelector(".source")?.textContent.match(/Connected to (node-\\d)/)?.[1];
    if (node) window.connections[node] ??= Date.now() / 1000;
}).observe(document, {subtree: true, childList: true, characterData: true});
"""

Value = typing.TypeVar("Value")


def wait_until(condition: collections.abc.Callable[[], Value | None], description: str) -> Value:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (value := condition()):
        if time.monotonic() > deadline:
            sys.exit(f"bench: not within {DEADLINE_SECONDS} s: {description}")
        time.sleep(0.1)
    return value


@contextlib.contextmanager
def failed_node(cluster: Cluster, fault: signal.Signals | None) -> collections.abc.Iterator[float]:
    """Sends `fault` to node-1, and yields the time of the signal. Leaving the context makes the cluster healthy again."""
    # `apus kill` and `apus pause` would add their own startup time. The process ID changes with each restart.
    pid = json.loads(pathlib.Path(cluster.home, "cluster.json").read_text())["nodes"][0]["process"]["pid"]
    signalled_at = time.time()
    if fault:
        os.kill(pid, fault)
    try:
        yield signalled_at
    finally:
        if fault == signal.SIGSTOP:
            os.kill(pid, signal.SIGCONT)
    if fault == signal.SIGKILL:
        cluster.run("restart", "1")
    cluster.await_healthy(DEADLINE_SECONDS)


def has_failed_over(cluster: Cluster) -> bool:
    """Whether both other nodes have declared node-1 dead, and can serve all tasks."""
    for port in cluster.ports[1:]:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/api/cluster", timeout=DEADLINE_SECONDS) as response:
            document = json.load(response)
        states = {member["name"]: member["state"] for member in document["members"]}
        if states["node-1"] != "dead" or not all(ledger["available"] for ledger in document["ledgers"]):
            return False
    return True


def time_command(cluster: Cluster, *arguments: str, exit_codes: tuple[int, ...] = (0,)) -> float:
    started = time.perf_counter()
    result = cluster.run(*arguments, check=False)
    elapsed = time.perf_counter() - started
    if result.returncode not in exit_codes:
        sys.exit(f"bench: `apus {' '.join(arguments)}` exited with {result.returncode}: {result.stdout}")
    return elapsed


def measure_commands(cluster: Cluster, fault: signal.Signals | None) -> dict[str, float]:
    urls = ",".join(f"http://127.0.0.1:{port}" for port in cluster.ports)
    with failed_node(cluster, fault):
        # `status` exits with 1 if the cluster is degraded, which the other nodes may not know yet.
        before_failover = time_command(cluster, "status", exit_codes=(0, 1) if fault else (0,))
        if fault:
            wait_until(lambda: has_failed_over(cluster), "the other nodes take over from node-1")
        return {
            "`status` right after the fault": before_failover,
            "`status` after the failover": time_command(cluster, "status", exit_codes=(1,) if fault else (0,)),
            # After the failover no node waits for node-1, so any delay is that of the command's own choice of a node.
            "`queues` with that node first in --node": time_command(cluster, "queues", "--node", urls),
        }


@contextlib.contextmanager
def headless_browser() -> collections.abc.Iterator[typing.Any]:
    chromium, chromedriver = shutil.which("chromium"), shutil.which("chromedriver")
    if not (chromium and chromedriver and importlib.util.find_spec("selenium")):
        sys.exit("bench: the dashboard needs chromium, chromedriver and selenium; see --help")
    webdriver = importlib.import_module("selenium.webdriver")
    options = webdriver.ChromeOptions()
    options.binary_location = chromium
    for argument in ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"):
        options.add_argument(argument)
    with webdriver.Chrome(options=options, service=webdriver.ChromeService(chromedriver)) as browser:
        browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": WATCH_CONNECTION})
        yield browser


def measure_dashboard(cluster: Cluster, browser: typing.Any, fault: signal.Signals | None) -> dict[str, float]:
    """Measures from the fault until the page shows another node. The baseline is from the start of a page load until it shows node-1."""

    def connected_at(*nodes: str) -> float | None:
        connections: dict[str, float] = browser.execute_script("return window.connections")
        return min((connections[node] for node in nodes if node in connections), default=None)

    browser.get(f"http://127.0.0.1:{cluster.ports[0]}/")
    elapsed = wait_until(lambda: connected_at("node-1"), "the dashboard connects") - browser.execute_script("return performance.timeOrigin / 1000")
    if fault:
        with failed_node(cluster, fault) as signalled_at:
            elapsed = wait_until(lambda: connected_at("node-2", "node-3"), "the dashboard connects to another node") - signalled_at
        if elapsed < 0:
            sys.exit("bench: the dashboard left node-1 before the fault; the machine is too busy")
    browser.get("about:blank")
    return {"dashboard connects (healthy: page load)": elapsed}


def report(cluster: Cluster, rounds: int) -> None:
    samples: dict[str, dict[str, list[float]]] = collections.defaultdict(lambda: collections.defaultdict(list))

    def run_rounds(measure: collections.abc.Callable[[signal.Signals | None], dict[str, float]]) -> None:
        # The first run fills caches. Then the conditions take turns, so that drift in the machine's speed affects them equally.
        measure(None)
        for _ in range(rounds):
            for condition, fault in CONDITIONS.items():
                for measurement, seconds in measure(fault).items():
                    samples[measurement][condition].append(seconds)

    with headless_browser() as browser:
        run_rounds(lambda fault: measure_dashboard(cluster, browser, fault))
    run_rounds(lambda fault: measure_commands(cluster, fault))

    print(f"clients while one of 3 nodes has failed, in seconds: median of {rounds} (minimum to maximum)")
    rows = {"": list(CONDITIONS)} | {
        measurement: [f"{statistics.median(values):.3f} ({min(values):.3f} to {max(values):.3f})" for values in by_condition.values()]
        for measurement, by_condition in samples.items()
    }
    for label, cells in rows.items():
        print(f"{label:42}" + "".join(f"{cell:26}" for cell in cells).rstrip())


def run() -> None:
    with Cluster() as cluster:
        report(cluster, int(os.environ.get("APUS_BENCH_ROUNDS", "5")))
