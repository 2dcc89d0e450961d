"""The child process that runs many jobs at once: `async` functions on one event loop, and those with `runs="thread"` in threads."""

from __future__ import annotations

import contextlib
import time

from apus.progress import ProgressSender
from apus.registry import default_registry
from apus.transport.blocking import Transport
from apus.worker import frames
from apus.worker.child_base import Child, split_into_jobs
from apus.worker.exiting import exit_now
from apus.worker.job import Job, LeasedTasks
from apus.worker.outcomes import Outcome
from apus.worker.runner import Runner
from apus.worker.timing import EXIT_SECONDS


class AsyncChild(Child):
    has_completed_job = False

    def prepare(self, stack: contextlib.ExitStack) -> None:
        self.environment = self.job_environment(ProgressSender(Transport(self.settings.nodes)))
        #: By lease.
        self.jobs: dict[str, Job] = {}
        # A second loop would overwrite the globals that the lifespan hooks have set. The supervisor can replace the whole process instead.
        self.runner = Runner(default_registry._lifespan, replaces_blocked_loop=False, on_tick=self._publish_loop_state)
        stack.callback(self.runner.close, EXIT_SECONDS)
        self.runner.loops.current()

    def serve(self) -> None:
        while frame := self.receive():
            kind, message = frame
            if kind != frames.STOP:
                for tasks in split_into_jobs(kind, message):
                    self._start(tasks)
            elif job := self.jobs.get(message["lease"]):
                self.send_logs(job)
                self.runner.stop(job, message["reason"])

    def _start(self, tasks: LeasedTasks) -> None:
        job = Job(tasks, self.environment)
        self.jobs.update(dict.fromkeys(job.tasks, job))
        self.runner.start(job, self._complete)

    def _complete(self, outcomes: list[Outcome]) -> None:
        for outcome in outcomes:
            del self.jobs[outcome.lease]
        is_first, self.has_completed_job = not self.has_completed_job, True
        kind = frames.LAST_OUTCOMES if self.exceeds_memory_limit() else frames.OUTCOMES
        if kind == frames.LAST_OUTCOMES:
            self.report_replacement("memory", is_after_first_task=is_first)
        self.channel.send(kind, frames.encode_outcomes(outcomes, 0))

    def _publish_loop_state(self, is_blocked: bool) -> None:
        self.page.is_blocked = is_blocked
        if not self.runner.closed.is_set() and any(loop.has_ended for loop in self.runner.loops.loops):
            # The loop has logged why, and the supervisor starts another process.
            exit_now(1, atexit_deadline=time.monotonic() + EXIT_SECONDS)
