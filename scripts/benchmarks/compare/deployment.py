"""The servers, workers and clients of one queue, and the measurement of one load."""

import abc
import collections.abc
import contextlib
import dataclasses
import json
import os
import pathlib
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
import typing

from benchmarks.compare import clients, processes
from benchmarks.compare.clients import NUMBERS_PER_CLIENT, WARM_UP_JOBS, Load
from benchmarks.compare.jobs import Job, busy_share, find_discrepancy, parse_log, peak_concurrency, percentile, up_to_last_completed

WORKERS, SLOTS = 3, 4
TOTAL_SLOTS = WORKERS * SLOTS
#: The jobs that a worker of another queue holds for each slot besides the running job, by job length in milliseconds.
#: Apus chooses its prefetch by itself, and these are its upper bounds.
PREFETCH_PER_SLOT = {0: 25, 10: 10, 100: 1}

#: The module `job`. A job sleeps for its duration, and then logs a line that `jobs.parse_log` reads.
JOB = """
import json, os, time
PORTS, SLOTS = json.loads(os.environ["BENCH_PORTS"]), int(os.environ["BENCH_SLOTS"])
# The jobs that this process holds besides those that it runs.
PREFETCH = int(os.environ.get("BENCH_PREFETCH", 0))
LOG = os.open("jobs.log", os.O_WRONLY | os.O_APPEND)

def work(number, submitted, duration, payload):
    started = time.monotonic()
    if duration:
        time.sleep(duration)
    os.write(LOG, b"%d %.6f %.6f %.6f\\n" % (number, submitted, started, time.monotonic()))
"""


@dataclasses.dataclass(frozen=True)
class Result:
    #: Completed jobs, from the first submission until all jobs and clients have finished. With `Load.leaves_backlog`, until the clients stop.
    jobs_per_second: float
    #: Accepted jobs, from the first submission until the last has returned.
    submitted_per_second: float
    #: The median time from the start of a submission until it returns.
    submit_ms: float
    #: The median and the 99th percentile of the time from the start of a submission until its job starts.
    start_ms: float
    start_p99_ms: float
    #: See `jobs.busy_share`.
    busy_share: float
    peak_concurrency: int
    #: CPU time per job, in microseconds.
    server_us: float
    client_us: float
    worker_us: float
    job_count: int
    #: Jobs that were submitted and had not completed at the end.
    backlog: int
    usage: "Usage"

    @property
    def result_store_us(self) -> float:
        return self.usage.result_store_cpu / self.job_count * 1e6

    @property
    def node_us(self) -> float:
        return self.server_us - self.result_store_us


@dataclasses.dataclass(frozen=True)
class Usage:
    """Totals since the processes started, or the difference of two such totals."""

    seconds: float
    server_cpu: float
    worker_cpu: float
    #: The part of `server_cpu` that is used by the Redis in which Apus stores results.
    result_store_cpu: float
    #: The period of the counters below, which also includes the time to read them.
    counter_seconds: float
    #: Messages between servers and commands of the result store, if the queue counts them.
    messages: float
    result_store_commands: float

    def __sub__(self, earlier: "Usage") -> "Usage":
        return Usage(*(now - before for now, before in zip(dataclasses.astuple(self), dataclasses.astuple(earlier), strict=True)))


class Deployment(abc.ABC):
    """One queue in a temporary directory. Leaving the context kills its processes and deletes the directory."""

    #: The module `app`. Its `connect(index)` returns the functions that submit one job and many, and its `version()` returns the version
    #: of the running server. As a program, it is a worker.
    app: str
    #: The executables that must be on PATH.
    programs: tuple[str, ...] = ()
    #: The Python packages that `app` uses.
    libraries: tuple[str, ...] = ()
    #: How this queue's terms differ from those of Apus. The report prints it.
    differences = ""
    #: The jobs that one worker process runs at once.
    slots_per_process = 1
    #: Whether the workers take their prefetch from `PREFETCH_PER_SLOT`, and so must restart when the job length changes.
    has_fixed_prefetch = True
    #: Outstanding jobs count as lost when none has completed for this long.
    loss_timeout_seconds = 60.0
    #: How long the CPU meter keeps running after the last job, so that it includes the acknowledgements and the storing of results.
    settle_seconds = 0.05

    def __init__(self, name: str, python: str) -> None:
        self.name = name
        self.python = python
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("APUS_")}
        # Without cached bytecode, each of hundreds of workers would compile the standard library.
        self.environment.pop("PYTHONDONTWRITEBYTECODE", None)
        self.environment |= {"BENCH_SLOTS": f"{SLOTS}", "PYTHONWARNINGS": "ignore"}
        self.ports: list[int] = []
        self.server_pids: list[int] = []
        self.result_store_pids: list[int] = []
        self.worker_pids: list[int] = []
        self._started: list[subprocess.Popen[str]] = []
        #: The job length for which the workers are configured and warmed up.
        self._job_ms: int | None = None
        self._next_number = 0
        #: The bytes of the job log that earlier measurements have checked.
        self._log_offset = 0

    @abc.abstractmethod
    def start_servers(self) -> None:
        """Sets `ports`, and returns once the queue accepts jobs."""

    def worker_command(self, index: int) -> list[object]:
        return [self.python, "app.py", index]

    def worker_processes(self, job_ms: int) -> int:
        """Empty jobs never overlap within a process, so more processes would only cost CPU time and make the batches smaller."""
        return TOTAL_SLOTS // self.slots_per_process if job_ms else WORKERS

    def await_workers(self) -> None:  # noqa: B027  Most queues rely on the warm-up for this.
        """Returns once the workers have connected."""

    def settle(self) -> float:
        """Waits for the work that follows the last job. Returns the last time at which a job was seen unacknowledged, or 0."""
        time.sleep(self.settle_seconds)
        return 0

    def versions(self) -> str:
        """The versions of the running server and of the client libraries."""
        program = f"import importlib.metadata as m; print(', '.join(f'{{name}} {{m.version(name)}}' for name in {self.libraries}))"
        libraries = subprocess.run([self.python, "-c", program], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
        return f"{self.call_app('version')}, {libraries}"

    def clients_command(self) -> list[object]:
        return [self.python, "-P", clients.__file__]

    def __enter__(self) -> "Deployment":
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="apus-bench-"))
        # PostgreSQL runs as another user.
        self.home.chmod(0o755)
        try:
            for name, text in (("job.py", JOB), ("app.py", self.app), ("jobs.log", "")):
                (self.home / name).write_text(text)
            self.start_servers()
            self._clients = self.spawn(*self.clients_command(), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """May be called more than once."""
        self._kill(self._started)
        shutil.rmtree(self.home, ignore_errors=True)

    # Processes

    def spawn(self, *command: object, environment: dict[str, str] | None = None, **options: typing.Any) -> subprocess.Popen[str]:
        variables = self.environment | {"BENCH_PORTS": json.dumps(self.ports)} | (environment or {})
        with open(self.home / "output", "a") as output:
            streams: dict[str, typing.Any] = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            process = subprocess.Popen(list(map(str, command)), cwd=self.home, env=variables, start_new_session=True, text=True, **streams | options)
        self._started.append(process)
        return process

    def _kill(self, roots: list[subprocess.Popen[str]]) -> None:
        for pid in processes.with_descendants(process.pid for process in roots if process.poll() is None):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for process in roots:
            process.wait()

    def start_server(self, *command: object, **options: typing.Any) -> None:
        self.server_pids.append(self.spawn(*command, **options).pid)

    def run(self, *command: object, **options: typing.Any) -> None:
        if self.spawn(*command, **options).wait():
            self.fail(f"{command[0]} failed")

    def wait_until(self, description: str, is_done: collections.abc.Callable[[], object], seconds: float = 300) -> None:
        deadline = time.monotonic() + seconds
        while not is_done():
            if time.monotonic() > deadline:
                self.fail(f"timed out waiting for {description}")
            time.sleep(0.05)

    def call_app(self, function: str) -> str:
        """Calls a function of `app` until it succeeds, and returns its result as text."""
        command = [self.python, "-c", f"import app, pathlib; pathlib.Path('result').write_text(str(app.{function}()))"]
        self.wait_until(f"app.{function}", lambda: self.spawn(*command).wait() == 0)
        return (self.home / "result").read_text()

    def fail(self, reason: str) -> typing.NoReturn:
        raise SystemExit(f"bench: {self.name}: {reason}; its last output was:\n{(self.home / 'output').read_text()[-2000:]}")

    # Measuring

    def prepare(self, job_ms: int) -> None:
        """Starts and warms up the workers for jobs of this length."""
        if job_ms == self._job_ms:
            return
        if self.worker_pids and self.has_fixed_prefetch:
            # A job whose acknowledgement is still in the worker would run again.
            time.sleep(0.5)
            self._kill([process for process in self._started if process.pid in self.worker_pids])
            self.worker_pids = []
        if not self.worker_pids:
            count = self.worker_processes(job_ms)
            prefetch = {"BENCH_PREFETCH": f"{PREFETCH_PER_SLOT[job_ms] * TOTAL_SLOTS // count}"}
            self.worker_pids = [self.spawn(*self.worker_command(index), environment=prefetch).pid for index in range(count)]
            self.await_workers()
        self._job_ms = job_ms
        if job_ms:
            # The backlog exceeds what the other workers prefetch, so every slot gets a job once its process has started.
            backlog = Load(1, 1, job_ms=100, batch=(PREFETCH_PER_SLOT[job_ms] + 4) * TOTAL_SLOTS, max_jobs=1)
            self.wait_until(f"{TOTAL_SLOTS} jobs to run at once", lambda: self._run(backlog).peak_concurrency == TOTAL_SLOTS, 60)
        self._run(Load(4, 2, job_ms=job_ms, max_jobs=1000 // job_ms) if job_ms else Load(4, 2))

    def measure(self, load: Load) -> Result:
        """Exits if a job is lost or runs twice."""
        self.prepare(load.job_ms)
        return self._run(load)

    def _run(self, load: Load) -> Result:
        firsts = [self._next_number + index * NUMBERS_PER_CLIENT for index in range(load.clients)]
        self._next_number += load.clients * NUMBERS_PER_CLIENT
        self._command_clients(json.dumps(dataclasses.asdict(load) | {"first_number": firsts[0]}))
        warm_up = [range(first, first + WARM_UP_JOBS) for first in firsts]
        self._await_jobs(warm_up, submitted=warm_up)
        stop_meter = self.start_meter()
        start = time.monotonic()
        reports = json.loads(self._command_clients("start"))
        submitted = [range(numbers.stop, numbers.stop + report["count"]) for numbers, report in zip(warm_up, reports, strict=True)]
        if load.leaves_backlog:
            end, usage = time.monotonic(), stop_meter()
            jobs = [job for job in parse_log(self._read_log()) if job.finished <= end]
            if not jobs:
                self.fail("no job completed while the clients were submitting")
            # The queues deliver in order of submission, so a job is lost if it stays missing after a later one has completed.
            self._await_jobs([up_to_last_completed(jobs, numbers) for numbers in submitted], submitted=submitted)
        else:
            self._await_log_lines(sum(map(len, submitted)))
            unacknowledged_at = self.settle()
            usage = stop_meter()
            jobs = self._await_jobs(submitted, submitted=submitted)
            end = max(unacknowledged_at, *(job.finished for job in jobs), *(start + report["seconds"] for report in reports))
        self._command_clients("end")
        return self._summarize(jobs, reports, end - start, usage)

    def _summarize(self, jobs: list[Job], reports: list[dict[str, typing.Any]], seconds: float, usage: Usage) -> Result:
        submitted = sum(report["count"] for report in reports)
        waits = [job.started - job.submitted for job in jobs]
        return Result(
            jobs_per_second=len(jobs) / seconds,
            submitted_per_second=submitted / max(report["seconds"] for report in reports),
            submit_ms=statistics.median(latency for report in reports for latency in report["latencies"]) * 1e3,
            start_ms=statistics.median(waits) * 1e3,
            start_p99_ms=percentile(waits, 0.99) * 1e3,
            busy_share=busy_share(jobs, TOTAL_SLOTS),
            peak_concurrency=peak_concurrency(jobs),
            server_us=usage.server_cpu / len(jobs) * 1e6,
            client_us=sum(report["cpu"] for report in reports) / submitted * 1e6,
            worker_us=usage.worker_cpu / len(jobs) * 1e6,
            job_count=len(jobs),
            backlog=submitted - len(jobs),
            usage=usage,
        )

    def start_meter(self) -> collections.abc.Callable[[], Usage]:
        """Returns a function that returns the usage since now. Reading the counters takes CPU time, which is left out."""
        servers, workers = map(processes.with_descendants, (self.server_pids, self.worker_pids))

        def read_cpu() -> tuple[float, float, float, float]:
            return time.monotonic(), processes.cpu_seconds(servers), processes.cpu_seconds(workers), processes.cpu_seconds(self.result_store_pids)

        def read_counters() -> tuple[float, float, float]:
            return time.monotonic(), self.message_count(), self.result_store_command_count()

        counters = read_counters()
        before = Usage(*read_cpu(), *counters)
        return lambda: Usage(*read_cpu(), *read_counters()) - before

    def resident_mebibytes(self) -> tuple[float, float]:
        """The memory of the clients' process, and of the largest worker."""
        return processes.resident_bytes(self._clients.pid) / 2**20, max(map(processes.resident_bytes, self.worker_pids)) / 2**20

    def message_count(self) -> float:
        return 0

    def result_store_command_count(self) -> float:
        return 0

    def _command_clients(self, line: str) -> str:
        print(line, file=self._clients.stdin, flush=True)
        return self._clients.stdout and self._clients.stdout.readline() or self.fail("the clients have exited")

    def _read_log(self) -> bytes:
        """Returns the complete lines that no earlier measurement has checked."""
        with open(self.home / "jobs.log", "rb") as log:
            log.seek(self._log_offset)
            text = log.read()
        return text[: text.rfind(b"\n") + 1]

    def _await_log_lines(self, count: int) -> None:
        """Does not parse the lines, which would take CPU time from the queue."""
        seen, last_progress = 0, time.monotonic()
        with open(self.home / "jobs.log", "rb") as log:
            log.seek(self._log_offset)
            while True:
                if lines := log.read().count(b"\n"):
                    seen, last_progress = seen + lines, time.monotonic()
                if seen >= count:
                    return
                if time.monotonic() - last_progress > self.loss_timeout_seconds:
                    self.fail(f"{count - seen} of {count} jobs were lost: none has completed for {self.loss_timeout_seconds:g} s")
                time.sleep(0.02)

    def _await_jobs(self, required: list[range], *, submitted: list[range]) -> list[Job]:
        """Waits for the jobs with the `required` numbers, and checks that only `submitted` jobs ran, and each only once."""
        self._await_log_lines(sum(map(len, required)))
        deadline = time.monotonic() + self.loss_timeout_seconds
        while True:
            log = self._read_log()
            jobs = parse_log(log)
            if discrepancy := find_discrepancy(jobs, submitted):
                self.fail(discrepancy)
            completed = {job.number for job in jobs}
            if not (missing := [number for numbers in required for number in numbers if number not in completed]):
                self._log_offset += len(log)
                return jobs
            if time.monotonic() > deadline:
                self.fail(f"{len(missing)} jobs were lost, such as job {missing[0]}: later jobs have completed")
            time.sleep(0.5)
