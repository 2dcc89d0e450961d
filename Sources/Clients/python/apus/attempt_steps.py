"""What an attempt knows about its steps and sleeps."""

from __future__ import annotations

import collections.abc
import contextlib
import time

from apus.step_failures import StepFailures
from apus.step_names import StepNames
from apus.step_store import StepStore


class AttemptSteps:
    """Exists once an attempt has reached a step or sleep, or has received a checkpoint with steps."""

    def __init__(self, store: StepStore) -> None:
        self.store = store
        self.names = StepNames(store)
        self.failures = StepFailures(store)
        self.started_at = time.monotonic()
        #: The names of the steps that are running.
        self.running: set[str] = set()
        #: The steps and sleeps that wait for the running steps before they suspend the task, each with the steps that enclose it.
        self._suspending: dict[str, tuple[str, ...]] = {}
        #: A step did not start because the worker is stopping, so another worker must continue the task at once.
        self.is_handing_over = False
        #: When the sleeps that this attempt has reached will end, in Unix milliseconds.
        self.sleep_ends: list[int] = []

    @property
    def has_steps_that_can_finish(self) -> bool:
        """A step that encloses a suspension cannot."""
        return bool(self.running.difference(*list(self._suspending.values())))

    @contextlib.contextmanager
    def marked_suspending(self, name: str, enclosing: tuple[str, ...]) -> collections.abc.Iterator[None]:
        try:
            self._suspending[name] = enclosing
            yield
        finally:
            del self._suspending[name]

    @contextlib.contextmanager
    def marked_running(self, name: str) -> collections.abc.Iterator[None]:
        try:
            self.running.add(name)
            yield
        finally:
            self.running.discard(name)
