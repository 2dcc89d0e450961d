"""The scheduler of `scripts/test`, with real processes."""

import os
import pathlib
import subprocess
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "scripts/testing"))

import report
from runner import PORTS_PER_STEP, Load, Runner, Step

SPIN = "while :; do :; done"


def shell(name, script, **options):
    return Step(name, ["sh", "-ec", script], **options)


def run(logs, *steps, jobs=2):
    runner = Runner(logs, jobs)
    runner.run(list(steps))
    return runner


def test_failure_is_reported_and_skips_only_dependent_steps(tmp_path, capsys):
    broken = shell("broken", "echo 'error: the cause'; exit 3", follow_ups=lambda: [shell("follow-up", "true")])
    runner = run(tmp_path, broken, shell("dependent", "true", after=("broken",)), shell("other", "true"))
    report.print_summary(runner)
    assert runner.failed and set(runner.results) == {"broken", "other"}
    output = capsys.readouterr().out
    assert "skipped dependent" in output and "error: the cause" in output and "all passed" not in output


def test_follow_ups_are_listed_after_their_step_and_start_by_rank(tmp_path):
    def listed():
        return [shell(name, "true", rank=-int(name)) for name in (tmp_path / "names").read_text().split()]

    runner = run(tmp_path, shell("build", f"echo 1 2 >{tmp_path}/names", follow_ups=listed), jobs=1)
    assert list(runner.results) == ["build", "2", "1"] and not runner.failed


@pytest.mark.parametrize("script", ["tail -f /dev/null", SPIN, "trap 'exit 0' TERM; sleep 600 & wait"])
def test_a_silent_step_that_blocks_or_spins_fails(tmp_path, script):
    result = run(tmp_path, shell("hanging", script, silence_limit_seconds=0.3)).results["hanging"]
    assert result.failed and "it printed nothing for 0.3 s" in result.output


def test_a_step_that_prints_has_no_deadline(tmp_path):
    result = run(tmp_path, shell("slow", "for n in $(seq 30); do echo $n; sleep 0.1; done", silence_limit_seconds=2)).results["slow"]
    assert not result.failed and result.seconds > 2


def test_a_step_that_waits_for_a_core_is_not_hung(tmp_path):
    """The silent step shares one core with a busy loop, so its 0.3 s of CPU time take about 3 s."""
    one_core = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))]
    command = [*one_core, sys.executable, "-c", "import time\nwhile time.process_time() < 0.3: pass"]
    with subprocess.Popen([*one_core, "timeout", "300", "sh", "-c", SPIN]) as busy_loop:
        try:
            result = run(tmp_path, Step("starved", command, Load.COMPUTE, silence_limit_seconds=1)).results["starved"]
        finally:
            busy_loop.terminate()
    assert not result.failed and result.seconds > 1


def test_a_compute_step_cannot_restore_its_priority(tmp_path):
    """`swift build` tries this for each compiler that it starts."""
    script = "import contextlib, os\nwith contextlib.suppress(PermissionError): os.setpriority(os.PRIO_PROCESS, 0, 0)\nprint(os.nice(0))"
    assert int(run(tmp_path, Step("build", [sys.executable, "-c", script], Load.COMPUTE)).results["build"].output) > 0


def test_waiting_steps_run_concurrently_with_separate_ports(tmp_path):
    """Each end of a named pipe blocks until the other is open."""
    os.mkfifo(pipe := tmp_path / "pipe")
    ends = [
        shell(name, f"{script}; echo $TEST_APUS_PORT_OFFSET", silence_limit_seconds=60)
        for name, script in [("read", f"cat {pipe}"), ("write", f": >{pipe}")]
    ]
    runner = run(tmp_path, *ends)
    assert not runner.failed and {int(result.output) for result in runner.results.values()} == {PORTS_PER_STEP, 2 * PORTS_PER_STEP}


def test_steps_with_the_same_lock_do_not_overlap(tmp_path):
    """`mkdir` fails if the other step is between its two commands."""
    steps = [shell(name, f"mkdir {tmp_path}/held; sleep 0.3; rmdir {tmp_path}/held", lock="build") for name in "ab"]
    assert not run(tmp_path, *steps).failed
