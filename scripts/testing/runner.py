"""Runs test steps in parallel, each as a process with a log file of its own."""

import collections.abc
import contextlib
import dataclasses
import enum
import functools
import os
import pathlib
import re
import shutil
import signal
import subprocess
import time

from activity import read_activity
from junit import TestCase, read_report

CORES = len(os.sched_getaffinity(0))
PROGRESS_INTERVAL_SECONDS = 60
KILL_GRACE_SECONDS = 10
#: How often a silent step's processes are examined during its `silence_limit_seconds`.
SAMPLES_PER_SILENCE_LIMIT = 60
#: The size of each job's range of ports for `apus up --ports auto`.
PORTS_PER_JOB = 16
#: With more ranges, the peer ports (from 9000) would reach the SQS ports (from 9324).
MAX_JOBS = 19
#: A step exits with this code (EX_TEMPFAIL) if the machine lacks something that it needs.
NOT_RUN = 75


class Load(enum.Enum):
    """How a step uses the machine, which decides what may run beside it."""

    #: CPU-bound. The step runs at low priority, so that it does not delay the timers of other tests.
    COMPUTE = enum.auto()
    #: Mostly waits for sockets, timers and other processes.
    WAITING = enum.auto()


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
    #: Returns the steps that are known only once this one has passed, such as the suites in a test bundle.
    follow_ups: collections.abc.Callable[[], list["Step"]] = list
    #: The number of processes in which a WAITING step runs tests. Each one counts as a job, and gets its own range of ports.
    jobs: int = 1
    #: The option with which the command takes the path of its JUnit XML report. Such a step fails unless it reports a test.
    report_option: str | None = None
    #: The step runs only if another one names it in `after`.
    is_optional: bool = False
    #: Steps with a lower rank start first.
    rank: int = 0
    #: The step is considered hung after this much time without output; see `HangDetector`.
    silence_limit_seconds: float = 900


@dataclasses.dataclass
class Result:
    step: Step
    log: pathlib.Path
    code: int
    seconds: float
    #: CPU time of the step's process and of the children that it waited for.
    cpu_seconds: float
    tests: list[TestCase]

    @property
    def failed(self) -> bool:
        return self.code not in (0, NOT_RUN)

    @property
    def output(self) -> str:
        return self.log.read_text(errors="replace")


class HangDetector:
    """Detects a process that has stopped producing output, because it is blocked or loops forever.

    A step has no deadline, which would depend on the machine's speed. Only the time since its last output counts, and of that only
    the time that it computed or slept: a step that waits for a core behind other processes is not hung.
    """

    def __init__(self, pid: int, log: pathlib.Path, limit_seconds: float) -> None:
        self._pid = pid
        self._log = log
        self._limit_seconds = limit_seconds
        self._sampled_at = time.monotonic()
        self._log_size = 0
        self._cpu_seconds = 0.0
        self._silent_seconds = 0.0

    def is_hung(self) -> bool:
        elapsed = time.monotonic() - self._sampled_at
        if elapsed >= self._limit_seconds / SAMPLES_PER_SILENCE_LIMIT:
            self._sampled_at += elapsed
            activity, log_size = read_activity(self._pid), self._log.stat().st_size
            computed = min(elapsed, max(0, activity.cpu_seconds - self._cpu_seconds))
            self._silent_seconds += computed if activity.is_runnable else elapsed
            if log_size != self._log_size:
                self._silent_seconds = 0
            self._cpu_seconds, self._log_size = activity.cpu_seconds, log_size
        return self._silent_seconds >= self._limit_seconds


@functools.cache
def low_priority_prefix() -> list[str]:
    """`swift build` resets its compilers to normal priority if it is allowed to, so root gives up that capability.

    At niceness 10, a step still gets a tenth of the CPU time of each competing process.
    """
    drop = ["setpriv", "--bounding-set=-sys_nice", "--inh-caps=-sys_nice"]
    can_drop = shutil.which("setpriv") and subprocess.run([*drop, "true"], capture_output=True, check=False).returncode == 0
    return [*(drop if can_drop else []), "nice", "-n", "10"]


class RunningStep:
    """A step's process. It leads a process group, so that stopping the step also stops its children."""

    def __init__(self, step: Step, logs: pathlib.Path, port_offsets: list[int]) -> None:
        self.step = step
        self.port_offsets = port_offsets
        self.log = logs / (re.sub(r"\W+", "-", step.name) + ".log")
        self.started = time.monotonic()
        priority = low_priority_prefix() if step.load is Load.COMPUTE else []
        # Without a duration, `timeout` only creates the process group, forwards signals to it, and follows them with SIGKILL.
        command = ["timeout", f"--kill-after={KILL_GRACE_SECONDS}", "0", *priority, *step.command]
        self._report = self.log.with_suffix(".xml").absolute()
        self._report.unlink(missing_ok=True)
        if step.report_option:
            command += [step.report_option, str(self._report)]
        offsets = [str(offset) for offset in port_offsets or [0]]
        environment = os.environ | {"TEST_APUS_PORT_OFFSET": offsets[0], "TEST_APUS_PORT_OFFSETS": " ".join(offsets)} | step.environment
        self.log.unlink(missing_ok=True)
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._hang_detector = HangDetector(self.process.pid, self.log, step.silence_limit_seconds)
        self._is_hung = False

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.started

    def stop(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.process.pid, signal.SIGTERM)

    def poll(self) -> Result | None:
        """Returns the result once the process has exited. Stops the process if it hangs."""
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if pid == 0:
            if not self._is_hung and self._hang_detector.is_hung():
                self._is_hung = True
                self.stop()
            return None
        self.process.returncode = os.waitstatus_to_exitcode(status)
        code, tests = self.process.returncode, read_report(self._report)
        if self._is_hung:
            # A process that handles SIGTERM may exit with 0.
            code = 128 + signal.SIGTERM
            self._log_error(f"the step was stopped because it printed nothing for {self.step.silence_limit_seconds:g} s")
        elif code == 0 and self.step.report_option and not tests:
            code = 1
            self._log_error("the step reported no test")
        return Result(self.step, self.log, code, self.seconds, usage.ru_utime + usage.ru_stime, tests)

    def _log_error(self, message: str) -> None:
        with self.log.open("a") as log:
            log.write(f"\nerror: {message}\n")


class Runner:
    """Starts steps by rank and then in the order given, as soon as their prerequisites have passed and their load fits."""

    def __init__(self, logs: pathlib.Path, jobs: int, admits_step: collections.abc.Callable[[], bool] = lambda: True) -> None:
        """`jobs` limits the sum of the jobs of the WAITING steps that run at a time. Beyond one for each core, `admits_step` must agree."""
        self._admits_step = admits_step
        self.logs = logs
        self.jobs = jobs
        self.results: dict[str, Result] = {}
        self.started = time.monotonic()
        self._pending: list[Step] = []
        self._optional: dict[str, Step] = {}
        self._running: list[RunningStep] = []
        #: Called with each result and the follow-ups of its step.
        self.on_result: collections.abc.Callable[[Result, list[Step]], None] = lambda result, follow_ups: None
        logs.mkdir(parents=True, exist_ok=True)

    @property
    def failed(self) -> bool:
        return any(result.failed for result in self.results.values())

    def run(self, steps: list[Step]) -> None:
        """Returns when all steps have finished. A step is skipped unless all of its prerequisites pass."""
        self._add(steps)
        last_output = time.monotonic()
        try:
            while True:
                self._start_ready()
                if not self._running:
                    break
                time.sleep(0.1)
                if self._collect():
                    last_output = time.monotonic()
                elif time.monotonic() - last_output >= PROGRESS_INTERVAL_SECONDS:
                    last_output = time.monotonic()
                    self._print_progress("running: " + ", ".join(f"{each.step.name} ({each.seconds:.0f} s)" for each in self._running))
        finally:
            for each in self._running:
                each.stop()
            for each in self._running:
                each.process.wait()
        for step in self._pending:
            self._print_progress(f"not started: {step.name}, which needs {', '.join(step.after)}")
        assert self.failed or not self._pending, "a step names a prerequisite that does not exist"

    def _add(self, steps: list[Step]) -> None:
        self._optional |= {step.name: step for step in steps if step.is_optional}
        self._pending += [step for step in steps if not step.is_optional]
        # The loop also visits the steps that it appends.
        for step in self._pending:
            self._pending.extend(self._optional.pop(name) for name in step.after if name in self._optional)

    def _start_ready(self) -> None:
        are_jobs_reserved = False
        for step in sorted(self._pending, key=lambda step: step.rank):
            is_locked = step.lock and any(each.step.lock == step.lock for each in self._running)
            if is_locked or not all(name in self.results and not self.results[name].failed for name in step.after):
                continue
            if step.load is Load.COMPUTE:
                if sum(each.step.load is Load.COMPUTE for each in self._running) < CORES:
                    self._start(step, [])
            elif not are_jobs_reserved and len(offsets := self._free_port_offsets()) >= min(step.jobs, self.jobs) and self._has_room():
                self._start(step, offsets[: step.jobs])
            else:
                # Otherwise later steps would take each job as it becomes free, and a step with several jobs would run last.
                are_jobs_reserved = True

    def _has_room(self) -> bool:
        return sum(len(each.port_offsets) for each in self._running) < CORES or self._admits_step()

    def _start(self, step: Step, port_offsets: list[int]) -> None:
        self._pending.remove(step)
        self._running.append(RunningStep(step, self.logs, port_offsets))

    def _free_port_offsets(self) -> list[int]:
        """One for each free job. The first range is never used, because the developer's own cluster may be running there."""
        offsets = {PORTS_PER_JOB * (index + 1) for index in range(self.jobs)}
        return sorted(offsets.difference(*(each.port_offsets for each in self._running)))

    def _collect(self) -> bool:
        """Reports the steps that have finished, and returns whether there were any."""
        finished = [(each, result) for each in self._running if (result := each.poll())]
        for each, result in finished:
            self._running.remove(each)
            self.results[result.step.name] = result
            verdict = "FAILED " if result.failed else "not run" if result.code == NOT_RUN else "passed "
            self._print_progress(f"{verdict} {result.step.name} ({result.seconds:.0f} s, CPU {result.cpu_seconds:.0f} s)")
        for _, result in finished:
            follow_ups = result.step.follow_ups() if result.code == 0 else []
            self.on_result(result, follow_ups)
            self._add(follow_ups)
        return bool(finished)

    def _print_progress(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.started), 60)
        print(f"{minutes:2}:{seconds:02}  {text}", flush=True)
