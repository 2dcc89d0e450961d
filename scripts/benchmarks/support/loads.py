"""Workers and clients that put load on a cluster, and the rates and latencies that they observe."""

import collections.abc
import contextlib
import os
import pathlib
import subprocess
import sys
import tempfile
import time
import typing

from benchmarks.support.cluster import LIBRARY, Cluster, NodeClient, unfinished_per_node

#: A task that stays unfinished for the whole benchmark.
DELAYED_TASK = {"task_type": "noop", "payload": "x" * 97, "delay": 86_400}


def batch_rates(cluster: Cluster, node: NodeClient, batches: int, batch_size: int) -> tuple[float, float]:
    """Submits batches of `noop` tasks, and returns the tasks accepted and the tasks completed per second."""
    started = time.monotonic()
    ids = []
    for _ in range(batches):
        ids += node.submit(batch_size, "noop", None)
    accepted = time.monotonic()
    for task in reversed(ids):
        node.await_task(task)
        if not any(unfinished_per_node(cluster)):
            break
    return len(ids) / (accepted - started), len(ids) / (time.monotonic() - started)


def result_latencies(node: NodeClient, count: int, task_type: str, payload: typing.Any) -> list[float]:
    """Runs tasks sequentially, and returns the seconds from each submission to its result."""
    latencies = []
    for _ in range(count):
        started = time.perf_counter()
        node.await_task(node.submit(1, task_type, payload)[0])
        latencies.append(time.perf_counter() - started)
    return latencies


def backlog_rate(cluster: Cluster, count: int, task_type: str, payload: typing.Any = None) -> float:
    """Fills a paused queue, resumes it, and returns the tasks completed per second."""
    node = NodeClient(cluster.ports[0])
    node.request("PATCH", "/api/queues/default", {"paused": True})
    last = node.submit(count, task_type, payload)[-1]
    started = time.monotonic()
    node.request("PATCH", "/api/queues/default", {"paused": False})
    node.await_task(last)
    while any(unfinished_per_node(cluster)):
        time.sleep(0.02)
    return count / (time.monotonic() - started)


@contextlib.contextmanager
def python_workers(cluster: Cluster, code: str, count: int, *options: str) -> collections.abc.Iterator[None]:
    environment = os.environ | {"PYTHONPATH": str(LIBRARY), "PYTHONDONTWRITEBYTECODE": "1"}
    with tempfile.TemporaryDirectory() as directory:
        pathlib.Path(directory, "work.py").write_text(code)
        command = [sys.executable, "-m", "apus", "worker", "work", *options, "--log-level", "ERROR", "--node", *cluster.urls]
        running = [subprocess.Popen(command, env=environment, cwd=directory) for _ in range(count)]
        try:
            yield
        finally:
            for worker in running:
                worker.terminate()
            for worker in running:
                worker.wait()


def single_submission_rate(cluster: Cluster, background_tasks: int = 0, ports: list[int] | None = None) -> float:
    """Returns the tasks completed per second while four clients each submit `noop` tasks sequentially.

    The run ends when at most `background_tasks` tasks are unfinished.
    """
    each = 1000
    program = (
        "import sys\n"
        f"sys.path.insert(0, {str(LIBRARY)!r})\n"
        "import apus\n"
        "client = apus.Client(f'127.0.0.1:{sys.argv[1]}')\n"
        "for _ in range(int(sys.argv[2])):\n"
        "    client.call('POST', '/api/tasks', {'task_type': 'noop'})\n"
        "    if _ == 0: print(flush=True); sys.stdin.readline()\n"
        "print(flush=True)\n"
    )
    clients = [
        subprocess.Popen([sys.executable, "-B", "-c", program, str(port), str(each + 1)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        for port in ((ports or cluster.ports) * 4)[:4]
    ]
    pipes = [(client.stdin, client.stdout) for client in clients if client.stdin and client.stdout]
    for _, stdout in pipes:
        stdout.readline()
    started = time.time()
    for stdin, _ in pipes:
        stdin.write("\n")
        stdin.flush()
    if not all(stdout.readline() for _, stdout in pipes):
        sys.exit("bench: not all submissions were accepted")
    while sum(unfinished_per_node(cluster)) > background_tasks:
        time.sleep(0.005)
    rate = 4 * each / (time.time() - started)
    for client in clients:
        client.wait()
    return rate
