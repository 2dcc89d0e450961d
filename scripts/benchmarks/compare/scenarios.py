"""Runs the same loads on several deployments in turn, and prints medians and ratios.

A shared machine changes its speed within minutes, so each ratio is the median of the ratios within each round.
"""

import collections.abc
import contextlib
import os
import random
import shutil
import statistics
import subprocess
import sys

from benchmarks.compare.apus_cluster import ROOT, Apus
from benchmarks.compare.clients import Load
from benchmarks.compare.deployment import Deployment, Result
from benchmarks.compare.replicated import Nats, PostgreSQL, RabbitMQ, Redis
from benchmarks.compare.single_copy import Beanstalkd, Celery, Dramatiq, SingleRedis

ROUNDS = int(os.environ.get("APUS_BENCH_ROUNDS", "5"))
SECONDS = 1.5
LOADS = {
    "1 client": Load(1, SECONDS),
    "4 clients": Load(4, SECONDS),
    "32 clients": Load(32, SECONDS),
    "batches of 1,000": Load(1, SECONDS, batch=1000, max_jobs=5000),
    "one job every 10 ms": Load(1, SECONDS, pause=0.01),
}
CLIENT_LIBRARIES = ["nats-py", "pika", "redis", "psycopg[binary]", "greenstalk", "dramatiq", "celery", "packaging"]


def install_client_libraries() -> str:
    """Returns the interpreter of a virtual environment that has the other queues' libraries."""
    python = ROOT / ".build/other-queues/bin/python"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", python.parent.parent], check=True)
    subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *CLIENT_LIBRARIES], check=True)
    return str(python)


def measure_in_turn(deployments: collections.abc.Sequence[Deployment], load: Load, rounds: int = ROUNDS) -> dict[str, list[Result]]:
    results: dict[str, list[Result]] = {deployment.name: [] for deployment in deployments}
    for _ in range(rounds):
        for deployment in random.sample(deployments, len(deployments)):
            results[deployment.name].append(deployment.measure(load))
    return results


def median_ratio(numerators: list[Result], denominators: list[Result], field: str) -> float:
    return float(statistics.median(getattr(one, field) / getattr(other, field) for one, other in zip(numerators, denominators, strict=True)))


def print_table(title: str, results: dict[str, list[Result]]) -> None:
    """The ratios relate each row to the first."""
    columns = {
        "jobs_per_second": "jobs/s",
        "submit_ms": "submit ms",
        "start_ms": "start ms",
        "server_us": "server µs",
        "client_us": "client µs",
        "worker_us": "worker µs",
    }
    print(f"\n{title}\n{'':28}" + "".join(f"{label:>11}" for label in columns.values()) + "  first's rate / this  server µs / first's")
    first = next(iter(results.values()))
    for name, rounds in results.items():
        medians = (statistics.median(getattr(result, field) for result in rounds) for field in columns)
        cells = "".join(f"{value:11,.{2 if value < 100 else 0}f}" for value in medians)
        print(f"{name:28}{cells}{median_ratio(first, rounds, 'jobs_per_second'):21.2f}{median_ratio(rounds, first, 'server_us'):21.2f}", flush=True)


@contextlib.contextmanager
def running(deployments: collections.abc.Sequence[Deployment]) -> collections.abc.Iterator[list[Deployment]]:
    """Starts and warms up the deployments whose programs are installed."""
    with contextlib.ExitStack() as stack:
        started = []
        for deployment in deployments:
            if missing := [program for program in deployment.programs if not shutil.which(program)]:
                print(f"skipping {deployment.name}, because {missing[0]} is not on PATH", flush=True)
                continue
            started.append(stack.enter_context(deployment))
            if isinstance(deployment, Apus):
                deployment.await_workers()
            deployment.measure(Load(4, 2))
        yield started


def compare_queues() -> None:
    """Compares Apus with other queues of the same durability."""
    python = install_client_libraries()
    earlier = [Apus("Apus, earlier", python, 3, is_earlier=True)] if "APUS_BENCH_EARLIER_BINARY" in os.environ else []
    groups: dict[str, list[Deployment]] = {
        "two synced copies": [
            Apus("Apus", python, 3),
            *earlier,
            Nats("NATS JetStream", python),
            RabbitMQ("RabbitMQ", python),
            Redis("Redis with a replica", python),
            PostgreSQL("PostgreSQL", python),
            RabbitMQ("RabbitMQ, prefetch 100", python, prefetch=100),
        ],
        "one synced copy": [
            Apus("Apus", python, 1),
            Beanstalkd("beanstalkd", python),
            SingleRedis("Redis", python),
            Dramatiq("Dramatiq", python),
            Celery("Celery", python),
        ],
    }
    for group, deployments in groups.items():
        with running(deployments) as started:
            for name, load in LOADS.items():
                print_table(f"{group}, {name}", measure_in_turn(started, load))
