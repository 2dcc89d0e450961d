"""Runs the same loads on several deployments in turn, and prints medians and ratios."""

import collections.abc
import contextlib
import dataclasses
import fnmatch
import itertools
import os
import platform
import random
import shutil
import subprocess
import sys
import time

from benchmarks.compare.apus_cluster import Apus
from benchmarks.compare.clients import Load
from benchmarks.compare.deployment import PREFETCH_PER_SLOT, TOTAL_SLOTS, Deployment
from benchmarks.compare.replicated import Nats, PostgreSQL, RabbitMQ, Redis
from benchmarks.compare.report import Results, cpu_per_job, median, print_columns, print_table, slots_busy, value, value_and_ratio
from benchmarks.compare.single_copy import Beanstalkd, Celery, Dramatiq, SingleRedis
from benchmarks.support.cluster import ROOT


@dataclasses.dataclass(frozen=True)
class Scenario:
    title: str
    load: Load


@dataclasses.dataclass(frozen=True)
class Queue:
    title: str
    #: The synced copies that a submission waits for. Queues are compared only with those that have the same number.
    copies: int
    #: Takes the title and the Python interpreter.
    create: collections.abc.Callable[[str, str], Deployment]


ROUNDS = int(os.environ.get("APUS_BENCH_ROUNDS", "5"))
SECONDS = 1.5
SUSTAINED_SECONDS = float(os.environ.get("APUS_BENCH_SUSTAINED_SECONDS", "60"))
#: The loads with timed jobs submit at most what the slots can run in about two seconds.
LOADS = {
    "empty-1": Scenario("Empty jobs, 1 client", Load(1, SECONDS)),
    "empty-4": Scenario("Empty jobs, 4 clients", Load(4, SECONDS)),
    "empty-32": Scenario("Empty jobs, 32 clients", Load(32, SECONDS)),
    "empty-batches": Scenario("Empty jobs, batches", Load(1, SECONDS, batch=1000, max_jobs=5000)),
    "10ms-1": Scenario("10 ms, 1 client", Load(1, SECONDS, job_ms=10, max_jobs=1920)),
    "10ms-4": Scenario("10 ms, 4 clients", Load(4, SECONDS, job_ms=10, max_jobs=480)),
    "10ms-32": Scenario("10 ms, 32 clients", Load(32, SECONDS, job_ms=10, max_jobs=60)),
    "10ms-batches": Scenario("10 ms, batches", Load(1, SECONDS, job_ms=10, batch=1000, max_jobs=2000)),
    "100ms-batches": Scenario("100 ms, one batch", Load(1, SECONDS, job_ms=100, batch=240, max_jobs=240)),
    # `measure_time_to_start` sets the rates. With 32 clients, a submission is rarely due before the client's previous one has returned.
    "paced": Scenario("Paced", Load(32, 2)),
    "idle": Scenario("10 ms between jobs", Load(1, 2, pause=0.01)),
    "sustained": Scenario("Sustained", Load(4, SUSTAINED_SECONDS, batch=1000, leaves_backlog=True)),
}
THROUGHPUT_LOADS = [name for name in LOADS if name not in ("paced", "idle", "sustained")]
#: The rates of the load `paced`, as shares of `peak_rate`.
PACED_SHARES = {"1/3": 1 / 3, "2/3": 2 / 3}
#: The default for the queues with one copy, which keeps the whole comparison to about 20 minutes.
ONE_COPY_LOADS = ["empty-4", "empty-batches", "10ms-batches"]

#: The first queue of each number of copies is the reference.
QUEUES = {
    "apus": Queue("Apus", 2, lambda title, python: Apus(title, python, 3)),
    "nats": Queue("NATS JetStream", 2, Nats),
    "rabbitmq": Queue("RabbitMQ quorum queue", 2, RabbitMQ),
    "redis": Queue("Redis stream with a replica", 2, Redis),
    "postgresql": Queue("PostgreSQL with a standby", 2, PostgreSQL),
    "apus-single": Queue("Apus, one node", 1, lambda title, python: Apus(title, python, 1)),
    "beanstalkd": Queue("beanstalkd", 1, Beanstalkd),
    "redis-single": Queue("Redis stream", 1, SingleRedis),
    "dramatiq": Queue("Dramatiq on Redis", 1, Dramatiq),
    "celery": Queue("Celery on Redis", 1, Celery),
}
CLIENT_LIBRARIES = ["nats-py", "pika", "redis", "hiredis", "psycopg[binary]", "greenstalk", "dramatiq", "celery", "packaging"]


def install_client_libraries() -> str:
    """Returns the interpreter of a virtual environment that has the other queues' libraries."""
    python = ROOT / ".build/other-queues/bin/python"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", python.parent.parent], check=True)
    subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *CLIENT_LIBRARIES], check=True)
    return str(python)


def select(variable: str, names: collections.abc.Collection[str]) -> list[str]:
    """Returns the names that match the comma-separated patterns in an environment variable. It is empty if the variable is unset."""
    patterns = os.environ.get(variable, "").replace(",", " ").split()
    for pattern in patterns:
        if not fnmatch.filter(names, pattern):
            sys.exit(f"bench: {variable}: nothing matches {pattern}; choose from {', '.join(names)}")
    return [name for name in names if any(fnmatch.fnmatch(name, pattern) for pattern in patterns)]


def measure_in_turn(deployments: collections.abc.Sequence[Deployment], load: Load, rounds: int = ROUNDS) -> Results:
    # Starting workers takes seconds, which would separate the measurements of the first round.
    for deployment in deployments:
        deployment.prepare(load.job_ms)
    results: Results = {deployment.name: [] for deployment in deployments}
    for _ in range(rounds):
        for deployment in random.sample(deployments, len(deployments)):
            results[deployment.name].append(deployment.measure(load))
    return results


@contextlib.contextmanager
def running(deployments: collections.abc.Sequence[Deployment], job_ms: int = 0) -> collections.abc.Iterator[list[Deployment]]:
    """Starts the deployments whose programs are installed, and warms them up with jobs of the given length."""
    with contextlib.ExitStack() as stack:
        started = []
        for deployment in deployments:
            if missing := [program for program in deployment.programs if not shutil.which(program)]:
                print(f"skipping {deployment.name}, because {missing[0]} is not on PATH", flush=True)
                continue
            started.append(stack.enter_context(deployment))
            deployment.prepare(job_ms)
        yield started


def measure_throughput(deployments: list[Deployment], names: list[str]) -> dict[str, Results]:
    results = {name: measure_in_turn(deployments, LOADS[name].load) for name in names}
    rates = [(LOADS[name].title, results[name], value_and_ratio("jobs_per_second")) for name in names]
    backlogs = [name for name in names if LOADS[name].load.job_ms and LOADS[name].load.batch]
    busy = [("Slots busy with a backlog", results[name], slots_busy(LOADS[name].load.job_ms)) for name in backlogs]
    print_columns("Completed jobs per second", rates + busy)
    print_columns("CPU µs per job: servers / clients / workers", [(LOADS[name].title, results[name], cpu_per_job) for name in names])
    return results


def peak_rate(deployments: list[Deployment], throughput: dict[str, Results]) -> tuple[float, str]:
    """Returns the peak rate of RabbitMQ, or else of the reference, and its source. Paced jobs are submitted singly, so batches do not count."""
    if fixed := os.environ.get("APUS_BENCH_PEAK_RATE"):
        return float(fixed), "set by APUS_BENCH_PEAK_RATE"
    queue = next((each for each in deployments if isinstance(each, RabbitMQ)), deployments[0])
    if "empty-32" not in throughput:
        throughput = throughput | {"empty-32": measure_in_turn([queue], LOADS["empty-32"].load)}
    names = [name for name in ("empty-1", "empty-4", "empty-32") if name in throughput]
    peak, name = max((median(throughput[name][queue.name], "jobs_per_second"), name) for name in names)
    source = f"the peak of {queue.name} with single submissions ({LOADS[name].title.lower()})"
    return peak, source if isinstance(queue, RabbitMQ) else f"{source}, because RabbitMQ does not take part"


def measure_time_to_start(deployments: list[Deployment], names: list[str], throughput: dict[str, Results]) -> None:
    loads = {}
    if "paced" in names:
        peak, source = peak_rate(deployments, throughput)
        print(f"\nThe paced rates are {' and '.join(PACED_SHARES)} of {peak:,.0f} jobs per second, which is {source}.", end=" ")
        print("A queue that completes fewer than it is offered is overloaded.", flush=True)
        for label, share in PACED_SHARES.items():
            loads[f"Paced at {label} ({peak * share:,.0f}/s)"] = dataclasses.replace(LOADS["paced"].load, rate=peak * share)
    if "idle" in names:
        loads["Idle"] = LOADS["idle"].load
    columns = []
    for title, load in loads.items():
        results = measure_in_turn(deployments, load)
        if load.rate:
            columns.append((f"{title}: completed per second", results, value_and_ratio("jobs_per_second")))
        for label, field in (("median", "start_ms"), ("p99", "start_p99_ms")):
            columns.append((f"{title}: {label}", results, value_and_ratio(field, ",.1f", " ms")))
    print_columns("Time to start", columns)


def measure_sustained(deployments: list[Deployment]) -> None:
    """Stops each deployment after its run, because its backlog would take minutes to drain and would slow the next run."""
    load, results = LOADS["sustained"].load, {}
    for deployment in deployments:
        results[deployment.name] = [deployment.measure(load)]
        deployment.stop()
    cells = {
        "Completed per second": value_and_ratio("jobs_per_second"),
        "Submitted per second": value_and_ratio("submitted_per_second"),
        "Time to start of the completed jobs, p99": value("start_p99_ms", ",.0f", " ms"),
        "Backlog at the end": value("backlog"),
    }
    title = f"{load.clients} clients submit batches of empty jobs for {load.seconds:g} s"
    print_columns(title, [(label, results, cell) for label, cell in cells.items()])


def compare_group(deployments: list[Deployment], names: list[str]) -> None:
    with running(deployments, LOADS[names[0]].load.job_ms) as started:
        print_table(["Queue", "Versions", "What remains unequal"], [[each.name, each.versions(), each.differences] for each in started])
        throughput: dict[str, Results] = {}
        for _, same_length in itertools.groupby((name for name in names if name in THROUGHPUT_LOADS), lambda name: LOADS[name].load.job_ms):
            throughput |= measure_throughput(started, list(same_length))
        measure_time_to_start(started, names, throughput)
        if "sustained" in names:
            measure_sustained(started)


def run() -> None:
    """Compares Apus with other queues of the same durability."""
    queues, loads = select("APUS_BENCH_QUEUES", QUEUES) or list(QUEUES), select("APUS_BENCH_LOADS", LOADS)
    python, start = install_client_libraries(), time.monotonic()
    prefetch = ", ".join(f"{count} with {job_ms} ms jobs" for job_ms, count in PREFETCH_PER_SLOT.items())
    print(f"\nPython {platform.python_version()}. Each queue has {TOTAL_SLOTS} slots. Other queues prefetch per slot at least {prefetch}.")
    print(f"Cells show the median of {ROUNDS} rounds, and in parentheses the median ratio of Apus to that queue within a round.")
    for copies, title, default_loads in ((2, "Two synced copies", list(LOADS)), (1, "One synced copy", ONE_COPY_LOADS)):
        reference, *peers = (name for name, queue in QUEUES.items() if queue.copies == copies)
        if not {reference, *peers} & set(queues):
            continue
        print(f"\n### {title}", flush=True)
        deployments = [QUEUES[name].create(QUEUES[name].title, python) for name in (reference, *peers) if name == reference or name in queues]
        if "APUS_BENCH_EARLIER_BINARY" in os.environ and copies == 2:
            deployments.insert(1, Apus("Apus, earlier", python, 3, is_earlier=True))
        compare_group(deployments, loads or default_loads)
    print(f"\nEvery checked job ran exactly once. The comparison took {(time.monotonic() - start) / 60:.1f} minutes.")
