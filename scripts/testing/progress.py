"""Which steps of `scripts/test --thorough` have passed on a commit, so that the check can be done in parts."""

import collections.abc
import dataclasses
import json
import pathlib
import subprocess

from report import WARNING_LINE, skips_by_reason
from runner import Result, Step

PASSED, FAILED, NOT_RUN = "passed", "FAILED", "not run"
#: The compiler printed a warning. The verdict stays, because repeating the build would compile nothing.
WARNED = "WARNED"


def current_commit() -> str | None:
    """Returns None if the files are not those of a commit."""
    changes, commit = (
        subprocess.run(["git", *arguments], capture_output=True, text=True, check=False)
        for arguments in (["status", "--porcelain"], ["rev-parse", "HEAD"])
    )
    return commit.stdout.strip() if commit.returncode == 0 and not changes.stdout else None


def verdict_of(result: Result, is_skip_allowed: collections.abc.Callable[[str], bool]) -> str:
    if WARNING_LINE.search(result.output):
        return WARNED
    return PASSED if result.code == 0 and all(map(is_skip_allowed, skips_by_reason([result]))) else FAILED


def as_prerequisite(step: Step) -> Step:
    """Makes the step and its follow-ups run only for steps that need them."""
    return dataclasses.replace(step, is_optional=True, follow_ups=lambda: [as_prerequisite(follow_up) for follow_up in step.follow_ups()])


class Progress:
    """The latest verdict of each step. A step with follow-ups has passed only when they have too."""

    def __init__(self, file: pathlib.Path) -> None:
        self._file = file
        self.commit = file.stem
        stored = json.loads(file.read_text()) if file.exists() else {}
        self._verdicts: dict[str, str] = stored.get("verdicts", {})
        self._follow_ups: dict[str, list[str]] = stored.get("follow_ups", {})

    def record(self, name: str, verdict: str, follow_ups: collections.abc.Sequence[Step]) -> None:
        if self._verdicts.get(name) != WARNED:
            self._verdicts[name] = verdict
        self._follow_ups[name] = [step.name for step in follow_ups]
        self._file.parent.mkdir(parents=True, exist_ok=True)
        # A rename is atomic, so an interrupted run keeps the earlier verdicts.
        draft = self._file.with_suffix(".new")
        draft.write_text(json.dumps({"verdicts": self._verdicts, "follow_ups": self._follow_ups}))
        draft.replace(self._file)

    def verdict(self, name: str) -> str:
        verdicts = {self._verdicts.get(name, NOT_RUN), *map(self.verdict, self._follow_ups.get(name, []))}
        return next(verdict for verdict in (FAILED, WARNED, NOT_RUN, PASSED) if verdict in verdicts)

    def print_status(self, steps: list[Step]) -> bool:
        """Returns whether all steps have passed."""
        for step in steps:
            print(f"{self.verdict(step.name):7}  {step.name}")
            for name in self._follow_ups.get(step.name, []):
                if self.verdict(name) != PASSED:
                    print(f"{self.verdict(name):7}    {name}")
        count = sum(self.verdict(step.name) == PASSED for step in steps)
        print(f"{count} of {len(steps)} steps have passed on commit {self.commit[:12]}")
        return count == len(steps)

    def skipping_passed(self, step: Step) -> Step:
        """Makes the step and its follow-ups optional if they have passed."""
        return dataclasses.replace(
            step,
            is_optional=step.is_optional or self.verdict(step.name) == PASSED,
            follow_ups=lambda: [self.skipping_passed(follow_up) for follow_up in step.follow_ups()],
        )
