"""Runs the comparison workload on other task queues, each with its default and its durable settings.

Each queue gets twelve slots in three processes. Every job appends its number, start time and end time to a log file, from which all measurements
are derived.
"""

import contextlib
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import typing

ROOT = pathlib.Path(__file__).resolve().parents[2]
Process = subprocess.Popen[str]
Runs = dict[int, list[tuple[float, float]]]

PROCESSES = 3
SLOTS = 4

JOB = """
import os, time
LOG = os.open(os.environ["BENCH_LOG"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)

def work(number, seconds):
    begin = time.time()
    if seconds: time.sleep(seconds)
    os.write(LOG, f"{number} {begin:.6f} {time.time():.6f}\\n".encode())
"""

CELERY = """
import os
from celery import Celery
from job import work
app = Celery("bench", broker=os.environ["BENCH_REDIS"])
app.conf.task_ignore_result = True
app.conf.worker_prefetch_multiplier = 1
if os.environ["BENCH_SAFE"]:
    app.conf.task_acks_late = True
    app.conf.task_reject_on_worker_lost = True

@app.task(name="job")
def job(number, seconds): work(number, seconds)

def submit(number, seconds): job.delay(number, seconds)
"""

DRAMATIQ = """
import os
import dramatiq
from dramatiq.brokers.redis import RedisBroker
from job import work
dramatiq.set_broker(RedisBroker(url=os.environ["BENCH_REDIS"]))

@dramatiq.actor(max_retries=3)
def job(number, seconds): work(number, seconds)

def submit(number, seconds): job.send(number, seconds)
"""

BEANSTALK = """
import json, os, threading
import greenstalk
from job import work
ADDRESS = ("127.0.0.1", int(os.environ["BENCH_PORT"]))
local = threading.local()

def submit(number, seconds):
    if not hasattr(local, "client"): local.client = greenstalk.Client(ADDRESS)
    local.client.put(json.dumps([number, seconds]))

def serve():
    client = greenstalk.Client(ADDRESS)
    while True:
        task = client.reserve()
        work(*json.loads(task.body))
        client.delete(task)

if __name__ == "__main__":
    for _ in range(int(os.environ["BENCH_SLOTS"])): threading.Thread(target=serve).start()
"""

SIDEKIQ = """
require "sidekiq"
Sidekiq.configure_client { |c| c.redis = { url: ENV["BENCH_REDIS"] } }
Sidekiq.configure_server { |c| c.redis = { url: ENV["BENCH_REDIS"] } }
LOG = File.open(ENV["BENCH_LOG"], File::WRONLY | File::APPEND | File::CREAT)
LOG.sync = true
class Job
  include Sidekiq::Worker
  sidekiq_options retry: 3
  def perform(number, seconds)
    start = Time.now.to_f
    sleep(seconds) if seconds > 0
    LOG.syswrite("#{number} #{'%.6f' % start} #{'%.6f' % Time.now.to_f}\\n")
  end
end
"""

# The client reads lines of "FIRST COUNT SECONDS", submits that many jobs sequentially, and prints "done" after the last one.
CLIENT = """
import sys, time
from app import submit
submit(-1, 0)
print("ready", flush=True)
for line in sys.stdin:
    first, count, seconds = line.split()
    for number in range(int(first), int(first) + int(count)): submit(number, float(seconds))
    print("done", flush=True)
"""

SIDEKIQ_CLIENT = """
require_relative "app"
$stdout.sync = true
Job.perform_async(-1, 0)
puts "ready"
while (line = gets)
  first, count, seconds = line.split
  (first.to_i...first.to_i + count.to_i).each { |number| Job.perform_async(number, seconds.to_f) }
  puts "done"
end
"""


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])


def install() -> pathlib.Path:
    """Installs the other queues from Debian and into a virtual environment in `.build`. Returns that environment's interpreter."""
    missing = [name for name in ("beanstalkd", "ruby-sidekiq") if not pathlib.Path(f"/usr/share/doc/{name}").exists()]
    if missing:
        subprocess.run(["apt-get", "install", "--yes", "--no-install-recommends", *missing], check=True, stdout=subprocess.DEVNULL)
    python = ROOT / ".build/other-queues/bin/python"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", python.parent.parent], check=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "celery[redis]", "dramatiq[redis]", "greenstalk"], check=True)
    return python


class OtherQueue:
    """A running task queue in a temporary directory. Leaving the context kills its processes and deletes the directory."""

    def __init__(self, name: str, is_safe: bool) -> None:
        self.name = name
        self.is_safe = is_safe
        #: The command that starts a worker.
        self.worker_command: list[str | pathlib.Path] = []
        self.processes: list[Process] = []
        self.workers: list[Process] = []

    def __enter__(self) -> typing.Self:
        python = install()
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="apus-bench-"))
        self.log = self.home / "log"
        port = free_port()
        self.environment = os.environ | {
            "BENCH_LOG": str(self.log), "BENCH_REDIS": f"redis://127.0.0.1:{port}/0", "BENCH_PORT": str(port),
            "BENCH_SAFE": "yes" if self.is_safe else "", "BENCH_SLOTS": str(SLOTS), "PYTHONPATH": str(self.home)}
        (self.home / "job.py").write_text(JOB)
        if self.name == "beanstalkd":
            self.start("beanstalkd", "-l", "127.0.0.1", "-p", str(port), *(["-b", str(self.home), "-f", "0"] if self.is_safe else []))
        else:
            self.start("redis-server", "--port", str(port), "--bind", "127.0.0.1", "--dir", str(self.home), "--save", "",
                       "--appendonly", "yes" if self.is_safe else "no", "--appendfsync", "always")
        time.sleep(1)
        setups: dict[str, tuple[str, list[str | pathlib.Path], str]] = {
            "celery": (CELERY, [python, "-m", "celery", "-A", "app", "worker", "-c", str(SLOTS), "-l", "error"], CLIENT),
            "dramatiq": (DRAMATIQ, [python, "-m", "dramatiq", "app", "-p", "1", "-t", str(SLOTS)], CLIENT),
            "beanstalkd": (BEANSTALK, [python, "app.py"], CLIENT),
            "sidekiq": (SIDEKIQ, ["sidekiq", "-r", "./app.rb", "-c", str(SLOTS), "-q", "default"], SIDEKIQ_CLIENT),
        }
        source, self.worker_command, client = setups[self.name]
        suffix = "rb" if self.name == "sidekiq" else "py"
        (self.home / f"app.{suffix}").write_text(source)
        (self.home / f"client.{suffix}").write_text(client)
        self.client_command: list[str | pathlib.Path] = ["ruby", "client.rb"] if suffix == "rb" else [python, "client.py"]
        return self

    def start_workers(self, count: int = PROCESSES) -> None:
        for number in range(count):
            name = ["-n", f"worker{number}"] if self.name == "celery" else []
            self.workers.append(self.start(*self.worker_command, *name))

    def start(self, *command: str | pathlib.Path, with_pipes: bool = False) -> Process:
        """Starts a process in a new session."""
        pipe = subprocess.PIPE if with_pipes else subprocess.DEVNULL
        process = subprocess.Popen(
            [str(word) for word in command], cwd=self.home, env=self.environment, start_new_session=True, text=True,
            stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL)
        self.processes.append(process)
        return process

    def kill(self, process: Process) -> None:
        """Kills the whole process group, because some workers have a process per slot."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def __exit__(self, *_: object) -> None:
        for process in reversed(self.processes):
            self.kill(process)
        shutil.rmtree(self.home, ignore_errors=True)

    def await_workers(self) -> None:
        """Waits until a client's warm-up job has run, and then gives the remaining workers time to start."""
        deadline = time.monotonic() + 60
        while -1 not in self.runs():
            if time.monotonic() > deadline:
                sys.exit(f"bench: the {self.name} workers are not running any tasks")
            time.sleep(0.1)
        time.sleep(5)

    def runs(self) -> Runs:
        """Returns the start and end time of every run, by job number."""
        found: Runs = {}
        for line in self.log.read_text().splitlines() if self.log.exists() else []:
            number, started, end = line.split()
            found.setdefault(int(number), []).append((float(started), float(end)))
        return found

    def start_clients(self, count: int) -> list[Process]:
        """Starts client processes, and waits until they are connected."""
        clients = [self.start(*self.client_command, with_pipes=True) for _ in range(count)]
        for client in clients:
            if client.stdout:
                client.stdout.readline()
        return clients

    def await_runs(self, count: int, seconds: float = 60) -> Runs:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            runs = {number: found for number, found in self.runs().items() if number >= 0}
            if len(runs) >= count:
                break
            time.sleep(0.02)
        return {number: found for number, found in self.runs().items() if number >= 0}


def measure(queue: OtherQueue) -> tuple[float, float, float, int, float]:
    """Runs the comparison workload.

    Returns the throughput of single submissions, the median latency, the makespan relative to the ideal, the number of jobs that did not run
    after a worker was killed, and the seconds from that kill until the last job finished.
    """
    queue.start_workers()
    clients = queue.start_clients(4)
    queue.await_workers()
    each = 1000
    started = time.time()
    for index, client in enumerate(clients):
        submit_jobs(client, index * each, each, 0)
    runs = queue.await_runs(4 * each)
    rate = len(runs) / (max(end for found in runs.values() for _, end in found) - started)

    client, first = clients[0], 4 * each
    delays = []
    for number in range(first, first + 200):
        started = time.time()
        submit_jobs(client, number, 1, 0)
        while number not in (runs := queue.runs()):
            time.sleep(0.001)
        delays.append(runs[number][0][0] - started)
    first += 200

    started = time.time()
    submit_jobs(client, first, 400, 0.05)
    runs = queue.await_runs(first + 400)
    span = max(runs[number][0][1] for number in range(first, first + 400) if number in runs) - started
    first += 400

    submit_jobs(client, first, 120, 0.5)
    time.sleep(1.2)
    queue.kill(queue.workers[0])
    killed = time.time()
    runs = queue.await_runs(first + 120, seconds=30)
    missing = [number for number in range(first, first + 120) if number not in runs]
    last = max(end for number in range(first, first + 120) for _, end in runs.get(number, []))
    return rate, sorted(delays)[len(delays) // 2], span / (400 * 0.05 / (PROCESSES * SLOTS)), len(missing), last - killed


def backlog_rate(queue: OtherQueue, workers: int, count: int) -> float:
    """Submits all jobs before any worker starts, and returns the jobs completed per second."""
    clients = queue.start_clients(4)
    for index, client in enumerate(clients):
        submit_jobs(client, index * count // 4, count // 4, 0)
    for client in clients:
        if client.stdout:
            client.stdout.readline()
    queue.start_workers(workers)
    runs = queue.await_runs(count, seconds=120)
    return len(runs) / (max(end for found in runs.values() for _, end in found) - min(found[0][0] for found in runs.values()))


def submit_jobs(client: Process, first: int, count: int, seconds: float) -> None:
    if client.stdin:
        client.stdin.write(f"{first} {count} {seconds}\n")
        client.stdin.flush()


def compare(report: typing.Callable[..., None]) -> None:
    """Measures each queue with its default and its durable settings."""
    for name in ("beanstalkd", "sidekiq", "celery", "dramatiq"):
        for is_safe in (False, True):
            with OtherQueue(name, is_safe) as queue:
                report(name, "safe" if is_safe else "usual", *measure(queue))
