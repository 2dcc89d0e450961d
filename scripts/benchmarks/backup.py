"""Backs up a million delayed tasks, under load and while a node is killed. Then restores the file twice, and verifies the tasks."""

import collections.abc
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from benchmarks.support.cluster import NODES, Cluster, NodeClient, report_event_loops
from benchmarks.support.loads import single_submission_rate


def run() -> None:
    count = int(os.environ.get("APUS_BENCH_TASKS", "1000000"))

    def tasks_in(path: str) -> list[tuple[str, str]]:
        with open(path, "rb") as file:
            lines = (json.loads(line) for line in file if b'"queue":"kept"' in line)
            return [(line["id"], line["status"]) for line in lines if line["kind"] == "task"]

    def run_timed(cluster: Cluster, *arguments: str) -> tuple[float, str]:
        started = time.monotonic()
        output = cluster.run(*arguments).stdout
        return time.monotonic() - started, output

    @contextlib.contextmanager
    def continuous_backups(cluster: Cluster, *arguments: str) -> collections.abc.Iterator[None]:
        """Runs backups continuously until the context exits."""
        stop = threading.Event()

        def repeat() -> None:
            while not stop.is_set():
                with subprocess.Popen(
                    [cluster.program, "backup", *arguments],
                    env=cluster.environment,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                ) as process:
                    while process.poll() is None and not stop.wait(0.01):
                        pass
                    process.terminate()

        thread = threading.Thread(target=repeat)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    with tempfile.TemporaryDirectory(prefix="apus-bench-") as directory:
        first, second = f"{directory}/first.ndjson", f"{directory}/second.ndjson"
        with Cluster("--slots", "2") as cluster:
            ids: list[str] = []
            task = {"task_type": "noop", "payload": "x" * 97, "queue": "kept", "delay": 86_400}
            while len(ids) < count:
                node = NodeClient(cluster.ports[len(ids) // 1000 % NODES])
                ids += [result["id"] for result in node.request("POST", "/api/tasks/batch", [task] * min(1000, count - len(ids)))["results"]]
            cluster.await_healthy()
            view = cluster.view_number()
            elapsed, _output = run_timed(cluster, "backup", first)
            print(f"backup of {count:,} delayed tasks: {elapsed:.1f} s, {os.path.getsize(first) / count:.0f} bytes per task")
            for options in ((), ("--rate", "20000")):
                ratios = []
                for _round in range(3):
                    alone = single_submission_rate(cluster, count)
                    with continuous_backups(cluster, *options):
                        ratios.append(single_submission_rate(cluster, count) / alone)
                print(
                    f"single submissions during `{' '.join(('backup', *options))}`: {statistics.median(ratios):.2f} x the usual rate "
                    f"({min(ratios):.2f} to {max(ratios):.2f})"
                )
            report_event_loops(cluster, "meanwhile", view)
            kill = threading.Timer(elapsed / 2, cluster.run, ("kill", "2"))
            kill.start()
            elapsed, _output = run_timed(cluster, "backup", first)
            kill.join()
        expected = sorted((task_id, "scheduled") for task_id in ids)
        if sorted(tasks_in(first)) != expected:
            sys.exit("bench: the backup has missing or duplicate tasks")
        print(f"backup with kill -9 of a node partway through: {elapsed:.1f} s, no missing or duplicate tasks")
        with Cluster("--slots", "2") as cluster:
            view = cluster.view_number()
            for label in ("into an empty cluster", "again"):
                elapsed, output = run_timed(cluster, "restore", first, "--json")
                print(f"restored {label}: {elapsed:.1f} s, {json.loads(output)['tasks']:,} tasks imported")
            report_event_loops(cluster, "meanwhile", view)
            cluster.run("backup", second)
        if sorted(tasks_in(second)) != expected:
            sys.exit("bench: the restored cluster has missing or duplicate tasks")
        print("the restored cluster has no missing or duplicate tasks")
