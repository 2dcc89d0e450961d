"""Runs test steps in parallel, each as a process with a log file of its own."""

import dataclasses
import enum
import os
import pathlib
import re
import signal
import subprocess
import time

CORES = len(os.sched_getaffinity(0))
PROGRESS_INTERVAL_SECONDS = 30
KILL_GRACE_SECONDS = 10
#: A step exits with this code (EX_TEMPFAIL) if the machine lacks something that it needs.
NOT_RUN = 75


class Load(enum.Enum):
    """How a step uses the machine, which decides what may run beside it."""

    #: CPU-bound. The step runs at low priority, so that it does not delay the timers of other tests.
    COMPUTE = enum.auto()
    #: Mostly waits for sockets, timers and other processes.
    WAITING = enum.auto()
    #: Depends on timeouts, so only COMPUTE steps run beside it.
    TIMED = enum.auto()


@dataclasses.dataclass(frozen=True)
class Step:
    name: str
    command: list[str]
    load: Load = Load.WAITING
    #: Names of steps that must pass first.
    after: tuple[str, ...] = ()
    #: Steps with the same lock do not run at the same time.
    lock: str | None = None
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    timeout_seconds: int = 900


@dataclasses.dataclass
class Result:
    step: Step
    log: pathlib.Path
    code: int
    seconds: float
    #: CPU time of the step's process and of the children that it waited for.
    cpu_seconds: float

    @property
    def failed(self) -> bool:
        return self.code not in (0, NOT_RUN)

    @property
    def output(self) -> str:
        return self.log.read_text(errors="replace")


class RunningStep:
    """A step's process. It leads a process group, so that stopping the step also stops its children."""

    def __init__(self, step: Step, logs: pathlib.Path) -> None:
        self.step = step
        self.log = logs / (re.sub(r"\W+", "-", step.name) + ".log")
        self.started = time.monotonic()
        priority = ["nice", "-n", "19"] if step.load is Load.COMPUTE else []
        # `timeout` creates the process group, and forwards signals to it.
        command = ["timeout", "--verbose", f"--kill-after={KILL_GRACE_SECONDS}", str(step.timeout_seconds), *priority, *step.command]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, env=os.environ | step.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.started

    def result(self) -> Result | None:
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if pid == 0:
            return None
        self.process.returncode = os.waitstatus_to_exitcode(status)
        return Result(self.step, self.log, self.process.returncode, self.seconds, usage.ru_utime + usage.ru_stime)


class Runner:
    """Starts steps in the order given, as soon as their prerequisites have passed and their load fits."""

    def __init__(self, logs: pathlib.Path, jobs: int) -> None:
        """`jobs` is the number of WAITING steps that run at a time."""
        self.logs = logs
        self.jobs = jobs
        self.results: dict[str, Result] = {}
        self.started = time.monotonic()
        self._running: list[RunningStep] = []
        logs.mkdir(parents=True, exist_ok=True)

    @property
    def failed(self) -> bool:
        return any(result.failed for result in self.results.values())

    def run(self, steps: list[Step]) -> None:
        """Returns when all steps have finished. A step is skipped if one of its prerequisites has failed."""
        pending = list(steps)
        last_output = time.monotonic()
        try:
            while True:
                self._start_ready(pending)
                if not self._running:
                    break
                time.sleep(0.05)
                if self._collect():
                    last_output = time.monotonic()
                elif time.monotonic() - last_output >= PROGRESS_INTERVAL_SECONDS:
                    last_output = time.monotonic()
                    self._print_progress("running: " + ", ".join(f"{each.step.name} ({each.seconds:.0f} s)" for each in self._running))
        finally:
            for each in self._running:
                each.process.send_signal(signal.SIGTERM)
            for each in self._running:
                each.process.wait()
        for step in pending:
            self._print_progress(f"skipped {step.name}: it needs {', '.join(step.after)}")
        assert self.failed or not pending, "a step names a prerequisite that does not exist"

    def _start_ready(self, pending: list[Step]) -> None:
        is_timed_step_next = False
        for step in list(pending):
            if not all(name in self.results and not self.results[name].failed for name in step.after):
                continue
            if self._fits(step) and (step.load is Load.COMPUTE or not is_timed_step_next):
                pending.remove(step)
                self._running.append(RunningStep(step, self.logs))
            elif step.load is Load.TIMED:
                # Hold back later steps, which could otherwise starve the timed step.
                is_timed_step_next = True

    def _fits(self, step: Step) -> bool:
        if step.lock and any(each.step.lock == step.lock for each in self._running):
            return False
        loads = [each.step.load for each in self._running]
        if step.load is Load.COMPUTE:
            return loads.count(Load.COMPUTE) < CORES
        return Load.TIMED not in loads and loads.count(Load.WAITING) < (1 if step.load is Load.TIMED else self.jobs)

    def _collect(self) -> bool:
        """Reports the steps that have finished, and returns whether there were any."""
        finished = [(each, result) for each in self._running if (result := each.result())]
        for each, result in finished:
            self._running.remove(each)
            self.results[result.step.name] = result
            verdict = "FAILED " if result.failed else "not run" if result.code == NOT_RUN else "passed "
            self._print_progress(f"{verdict} {result.step.name} ({result.seconds:.0f} s, CPU {result.cpu_seconds:.0f} s)")
        return bool(finished)

    def _print_progress(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.started), 60)
        print(f"{minutes:2}:{seconds:02}  {text}", flush=True)
