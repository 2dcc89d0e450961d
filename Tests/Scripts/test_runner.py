"""The scheduler of `scripts/test`, with real processes."""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "scripts/testing"))

import report
from runner import Load, Runner, Step


def shell(name, script, **options):
    return Step(name, ["sh", "-ec", script], **options)


def test_failure_is_reported_and_skips_only_dependent_steps(tmp_path, capsys):
    runner = Runner(tmp_path, jobs=2)
    runner.run([shell("broken", "echo 'error: the cause'; exit 3"), shell("dependent", "true", after=("broken",)), shell("other", "true")])
    report.print_summary(runner)
    assert runner.failed and set(runner.results) == {"broken", "other"}
    output = capsys.readouterr().out
    assert "skipped dependent" in output and "error: the cause" in output and "all passed" not in output


def test_hanging_step_fails_after_its_timeout(tmp_path):
    runner = Runner(tmp_path, jobs=1)
    runner.run([shell("hanging", "tail -f /dev/null", timeout_seconds=1)])
    assert runner.failed


def test_waiting_steps_run_concurrently(tmp_path):
    """Each end of a named pipe blocks until the other is open."""
    runner = Runner(tmp_path, jobs=2)
    pipe = tmp_path / "pipe"
    ends = [shell(name, script, after=("pipe",), timeout_seconds=60) for name, script in [("read", f"cat {pipe}"), ("write", f"echo >{pipe}")]]
    runner.run([shell("pipe", f"mkfifo {pipe}"), *ends])
    assert not runner.failed


def test_locked_and_timed_steps_do_not_overlap(tmp_path, monkeypatch):
    runner = Runner(tmp_path, jobs=4)
    concurrent_sets = set()
    collect = runner._collect

    def observe():
        concurrent_sets.add(frozenset(each.step.name for each in runner._running))
        return collect()

    monkeypatch.setattr(runner, "_collect", observe)
    runner.run([shell("a", "true", lock="ports"), shell("b", "true", lock="ports"), shell("timed", "true", load=Load.TIMED), shell("c", "true")])
    assert concurrent_sets == {frozenset([name]) for name in ("a", "b", "timed", "c")}
