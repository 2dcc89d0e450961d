"""Runs in a queue's directory, and forks the clients of each measurement. Takes one command per line from `Deployment.measure`.

The clients are forked from one process, so that 32 of them start quickly. Each connects and warms up before the measurement.
"""

import dataclasses
import gc
import importlib
import json
import os
import struct
import sys
import time
import typing

PAYLOAD = "x" * 100
#: Jobs that each client submits before the measurement.
WARM_UP_JOBS = 10
#: Each client numbers its jobs consecutively within a range of this size, so that a lost or duplicated job can be detected.
NUMBERS_PER_CLIENT = 10**7
TIME = struct.Struct("d")


@dataclasses.dataclass(frozen=True)
class Load:
    clients: int
    #: How long the clients submit jobs.
    seconds: float
    #: How long each job sleeps.
    job_ms: int = 0
    #: The number of jobs per call, or 0 for single submissions.
    batch: int = 0
    #: The seconds between two submissions of one client.
    pause: float = 0
    #: Evenly spaced submissions per second of all clients together (open loop), or 0 to submit as fast as the queue accepts.
    rate: float = 0
    #: Per client. Limits the backlog of a queue that accepts jobs much faster than it runs them.
    max_jobs: int = NUMBERS_PER_CLIENT // 2
    #: Ends the measurement with the submissions, instead of waiting for the backlog. The deployment cannot be measured again.
    leaves_backlog: bool = False
    #: A second argument for `app.connect`, if the app can submit jobs in several ways.
    variant: str = ""


def run_client(app: typing.Any, index: int, load: Load, first_number: int, start: int, report: typing.TextIO) -> None:
    submit, submit_many = app.connect(index, load.variant) if load.variant else app.connect(index)
    first_number += index * NUMBERS_PER_CLIENT
    duration = load.job_ms / 1000
    for number in range(first_number, first_number + WARM_UP_JOBS):
        submit(number, 0.0, duration, PAYLOAD)
    first_number += WARM_UP_JOBS
    print(file=report, flush=True)
    (start_time,) = TIME.unpack(os.read(start, TIME.size))
    latencies, count, cpu = [], 0, time.process_time()
    while count < load.max_jobs:
        # A paced job counts as submitted when it is due. Otherwise, a stalled queue would hide its delay by blocking the client.
        submitted = start_time + (count * load.clients + index) / load.rate if load.rate else time.monotonic()
        if count and submitted >= start_time + load.seconds:
            break
        if load.rate:
            time.sleep(max(0, submitted - time.monotonic()))
        if load.batch:
            submit_many([(first_number + count + offset, submitted, duration, PAYLOAD) for offset in range(load.batch)])
        else:
            submit(first_number + count, submitted, duration, PAYLOAD)
        latencies.append(time.monotonic() - submitted)
        count += load.batch or 1
        if load.pause:
            time.sleep(load.pause)
    totals = {"count": count, "seconds": time.monotonic() - start_time, "cpu": time.process_time() - cpu, "latencies": latencies}
    print(json.dumps(totals), file=report, flush=True)
    # Exiting takes CPU time, so it waits until all jobs have run.
    os.read(start, 1)


def fork_client(app: typing.Any, index: int, load: Load, first_number: int) -> tuple[int, int, typing.TextIO]:
    """Returns the client's process ID, the descriptor that starts and ends it, and its reports."""
    (start, starter), (reports, report) = os.pipe(), os.pipe()
    if not (pid := os.fork()):
        try:
            run_client(app, index, load, first_number, start, os.fdopen(report, "w"))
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
        fields = json.loads(line)
        first_number = fields.pop("first_number")
        load = Load(**fields)
        clients = [fork_client(app, index, load, first_number) for index in range(load.clients)]
        if not all(reports.readline() for _, _, reports in clients):
            sys.exit("a client could not connect")
        print("ready", flush=True)
        sys.stdin.readline()
        start_time = TIME.pack(time.monotonic())
        for _, starter, _ in clients:
            os.write(starter, start_time)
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
