"""Runs in a queue's directory, and forks the clients of each measurement. Takes one command per line from `Deployment.measure`.

The clients are forked from one process, so that 32 of them start quickly. Each connects and warms up before the measurement.
"""

import dataclasses
import gc
import importlib
import json
import os
import sys
import time
import typing

PAYLOAD = "x" * 100
#: Jobs that each client submits before the measurement. Their submission time is 0.
WARM_UP_JOBS = 10


@dataclasses.dataclass(frozen=True)
class Load:
    clients: int
    seconds: float
    #: The number of jobs per call, or 0 for single submissions.
    batch: int = 0
    #: The seconds between two submissions of one client.
    pause: float = 0
    #: Limits the backlog of a queue that accepts jobs much faster than it runs them.
    max_jobs: int = 10**9


def run_client(app: typing.Any, index: int, load: Load, start: int, report: typing.TextIO) -> None:
    submit, submit_many = app.connect(index)
    for _ in range(WARM_UP_JOBS):
        submit(0.0, PAYLOAD)
    print(file=report, flush=True)
    os.read(start, 1)
    latencies, count, cpu = [], 0, time.process_time()
    end = time.monotonic() + load.seconds
    while (now := time.monotonic()) < end and count < load.max_jobs:
        if load.batch:
            submit_many([(now, PAYLOAD)] * load.batch)
        else:
            submit(now, PAYLOAD)
        latencies.append(time.monotonic() - now)
        count += load.batch or 1
        if load.pause:
            time.sleep(load.pause)
    print(json.dumps({"count": count, "cpu": time.process_time() - cpu, "latencies": latencies}), file=report, flush=True)
    # Exiting takes CPU time, so it waits until all jobs have run.
    os.read(start, 1)


def fork_client(app: typing.Any, index: int, load: Load) -> tuple[int, int, typing.TextIO]:
    """Returns the client's process ID, the descriptor that starts and ends it, and its reports."""
    (start, starter), (reports, report) = os.pipe(), os.pipe()
    if not (pid := os.fork()):
        try:
            run_client(app, index, load, start, os.fdopen(report, "w"))
        except BaseException:  # noqa: BLE001  The child must never return into the parent's loop.
            sys.excepthook(*sys.exc_info())
        os._exit(0)
    os.close(start)
    os.close(report)
    return pid, starter, os.fdopen(reports)


def main() -> None:
    sys.path.insert(0, os.getcwd())
    app = importlib.import_module("app")
    # Otherwise, the first garbage collection in each client would copy the parent's memory.
    gc.freeze()
    for line in sys.stdin:
        load = Load(**json.loads(line))
        clients = [fork_client(app, index, load) for index in range(load.clients)]
        if not all(reports.readline() for _, _, reports in clients):
            sys.exit("a client could not connect")
        print("ready", flush=True)
        sys.stdin.readline()
        for _, starter, _ in clients:
            os.write(starter, b".")
        print(json.dumps([json.loads(reports.readline()) for _, _, reports in clients]), flush=True)
        sys.stdin.readline()
        for pid, starter, reports in clients:
            os.write(starter, b".")
            os.waitpid(pid, 0)
            os.close(starter)
            reports.close()
        print("ended", flush=True)


if __name__ == "__main__":
    main()
