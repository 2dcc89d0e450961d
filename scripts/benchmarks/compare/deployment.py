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
from benchmarks.compare.clients import Load

WORKERS, SLOTS = 3, 4

#: The module `job`. Every job only logs when it was submitted and when it started.
JOB = """
import json, os, time
PORTS, SLOTS = json.loads(os.environ["BENCH_PORTS"]), int(os.environ["BENCH_SLOTS"])
PREFETCH = int(os.environ["BENCH_PREFETCH"])
LOG = os.open("jobs.log", os.O_WRONLY | os.O_APPEND)

def work(submitted, payload):
    os.write(LOG, b"%.6f %.6f\\n" % (submitted, time.monotonic()))
"""


@dataclasses.dataclass(frozen=True)
class Result:
    #: From the first submission until the last job has started.
    jobs_per_second: float
    #: Medians in milliseconds, from the start of a submission until it returns, and until its job starts.
    submit_ms: float
    start_ms: float
    #: CPU time per job, in microseconds.
    server_us: float
    client_us: float
    worker_us: float
    job_count: int
    usage: "Usage"


@dataclasses.dataclass(frozen=True)
class Usage:
    """Totals since the processes started, or the difference of two such totals."""

    seconds: float
    server_cpu: float
    worker_cpu: float
    #: Messages between servers, if the queue counts them. Their period also includes the time to read the counters.
    message_seconds: float
    messages: float

    def __sub__(self, earlier: "Usage") -> "Usage":
        return Usage(*(now - before for now, before in zip(dataclasses.astuple(self), dataclasses.astuple(earlier), strict=True)))


class Deployment(abc.ABC):
    """One queue in a temporary directory. Leaving the context kills its processes and deletes the directory."""

    #: The module `app`. Its `connect(index)` returns the functions that submit one job and many. As a program, it is a worker.
    app: str
    #: The executables that must be on PATH.
    programs: tuple[str, ...] = ()
    worker_count = WORKERS

    def __init__(self, name: str, python: str, *, prefetch: int = SLOTS) -> None:
        """`prefetch` is the number of jobs that a worker takes at once, in queues where the application chooses it."""
        self.name = name
        self.python = python
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("APUS_")}
        # Without cached bytecode, each of hundreds of workers would compile the standard library.
        self.environment.pop("PYTHONDONTWRITEBYTECODE", None)
        self.environment |= {"BENCH_SLOTS": f"{SLOTS}", "BENCH_PREFETCH": f"{prefetch}", "PYTHONWARNINGS": "ignore"}
        self.ports: list[int] = []
        self.server_pids: list[int] = []
        self.worker_pids: list[int] = []
        self._started: list[subprocess.Popen[str]] = []

    @abc.abstractmethod
    def start_servers(self) -> None:
        """Sets `ports`, and returns once the queue accepts jobs."""

    def worker_command(self, index: int) -> list[object]:
        return [self.python, "app.py", index]

    def clients_command(self) -> list[object]:
        return [self.python, "-P", clients.__file__]

    def __enter__(self) -> typing.Self:
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="apus-bench-"))
        # PostgreSQL runs as another user.
        self.home.chmod(0o755)
        try:
            for name, text in (("job.py", JOB), ("app.py", self.app), ("jobs.log", "")):
                (self.home / name).write_text(text)
            self.start_servers()
            self.worker_pids = [self.spawn(*self.worker_command(index)).pid for index in range(self.worker_count)]
            self._clients = self.spawn(*self.clients_command(), stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for pid in processes.with_descendants(process.pid for process in self._started if process.poll() is None):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for process in self._started:
            process.wait()
        shutil.rmtree(self.home, ignore_errors=True)

    # Processes

    def spawn(self, *command: object, environment: dict[str, str] | None = None, **options: typing.Any) -> subprocess.Popen[str]:
        variables = self.environment | {"BENCH_PORTS": json.dumps(self.ports)} | (environment or {})
        with open(self.home / "output", "a") as output:
            streams: dict[str, typing.Any] = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            process = subprocess.Popen(list(map(str, command)), cwd=self.home, env=variables, start_new_session=True, text=True, **streams | options)
        self._started.append(process)
        return process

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

    def measure(self, load: Load) -> Result:
        os.truncate(self.home / "jobs.log", 0)
        self._command_clients(json.dumps(dataclasses.asdict(load)))
        self._await_jobs(load.clients * clients.WARM_UP_JOBS, submitted_since=0)
        stop_meter = self.start_meter()
        start = time.monotonic()
        reports = json.loads(self._command_clients("start"))
        count = sum(report["count"] for report in reports)
        jobs = self._await_jobs(count, submitted_since=start)
        # The last acknowledgements are still in flight.
        time.sleep(0.02)
        usage = stop_meter()
        self._command_clients("end")
        return Result(
            jobs_per_second=count / (max(started for _, started in jobs) - start),
            submit_ms=statistics.median(latency for report in reports for latency in report["latencies"]) * 1e3,
            start_ms=statistics.median(started - submitted for submitted, started in jobs) * 1e3,
            server_us=usage.server_cpu / count * 1e6,
            client_us=sum(report["cpu"] for report in reports) / count * 1e6,
            worker_us=usage.worker_cpu / count * 1e6,
            job_count=count,
            usage=usage,
        )

    def start_meter(self) -> collections.abc.Callable[[], Usage]:
        """Returns a function that returns the usage since now. Counting messages takes CPU time, which is left out."""
        servers, workers = map(processes.with_descendants, (self.server_pids, self.worker_pids))

        def read_cpu() -> tuple[float, float, float]:
            return time.monotonic(), processes.cpu_seconds(servers), processes.cpu_seconds(workers)

        messages = time.monotonic(), self.message_count()
        before = Usage(*read_cpu(), *messages)
        return lambda: Usage(*read_cpu(), time.monotonic(), self.message_count()) - before

    def resident_mebibytes(self) -> tuple[float, float]:
        """The memory of the clients' process, and of the largest worker."""
        return processes.resident_bytes(self._clients.pid) / 2**20, max(map(processes.resident_bytes, self.worker_pids)) / 2**20

    def message_count(self) -> float:
        return 0

    def _command_clients(self, line: str) -> str:
        print(line, file=self._clients.stdin, flush=True)
        return self._clients.stdout and self._clients.stdout.readline() or self.fail("the clients have exited")

    def _await_jobs(self, count: int, submitted_since: float) -> list[tuple[float, float]]:
        """Returns the submission and start times of the first `count` jobs."""
        jobs: list[tuple[float, float]] = []
        partial_line = b""
        with open(self.home / "jobs.log", "rb") as log:

            def have_all_started() -> bool:
                nonlocal partial_line
                *lines, partial_line = (partial_line + log.read()).split(b"\n")
                times = ((float(submitted), float(started)) for submitted, started in map(bytes.split, lines))
                jobs.extend(job for job in times if job[0] >= submitted_since)
                return len(jobs) >= count

            self.wait_until(f"{count} jobs to start", have_all_started)
        return jobs[:count]
