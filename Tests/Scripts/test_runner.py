"""The scheduler and the summary of `scripts/test`, with real processes."""

import os
import pathlib
import signal
import subprocess
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "scripts/testing"))

import report
import skips
from deadlines import until
from machine import SAMPLE_SECONDS, CPUHeadroom
from progress import Progress, as_prerequisite, verdict_of
from runner import CORES, NOT_RUN, PORTS_PER_JOB, Load, Runner, Step

pytestmark = pytest.mark.second_tier

PROJECT = pathlib.Path(__file__).resolve().parents[2]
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
    assert not report.print_summary(runner, lambda reason: True)
    assert runner.failed and set(runner.results) == {"broken", "other"}
    output = capsys.readouterr().out
    assert "not started: dependent" in output and "error: the cause" in output and "PASSED" not in output


def test_follow_ups_are_listed_after_their_step_and_start_by_rank(tmp_path):
    def listed():
        return [shell(name, "true", rank=-int(name)) for name in (tmp_path / "names").read_text().split()]

    runner = run(tmp_path, shell("build", f"echo 1 2 >{tmp_path}/names", follow_ups=listed), jobs=1)
    assert list(runner.results) == ["build", "2", "1"] and not runner.failed


def test_a_resumed_run_repeats_only_unfinished_steps_and_their_prerequisites(tmp_path, capsys):
    flaky = shell("flaky", f"test -e {tmp_path}/fixed", after=("tool",))
    steps = [shell("tool", "true"), shell("lint", "true"), shell("build", "true", follow_ups=lambda: [shell("unit", "true"), flaky])]

    def resume():
        progress, runner = Progress(tmp_path / "commit.json"), Runner(tmp_path, 2)
        runner.on_result = lambda result, follow_ups: progress.record(result.step.name, verdict_of(result, bool), follow_ups)
        runner.run([progress.skipping_passed(step) for step in steps])
        capsys.readouterr()
        return set(runner.results), progress.print_status(steps)

    assert resume() == ({"tool", "lint", "build", "unit", "flaky"}, False)
    assert capsys.readouterr().out.splitlines()[2:] == ["FAILED   build", "FAILED     flaky", "2 of 3 steps have passed on commit commit"]
    (tmp_path / "fixed").touch()
    assert resume() == ({"tool", "build", "flaky"}, True)
    assert resume() == (set(), True)


def test_a_step_with_an_unexpected_skip_or_a_warning_has_not_passed_the_release_check(tmp_path):
    warning = shell("warning", f"echo '{os.getcwd()}/Sources/A.swift:1:2: warning: unused'")
    runner = run(tmp_path, shell("clean", "true"), shell("skipped", f"echo 'needs root'; exit {NOT_RUN}"), warning)
    progress = Progress(tmp_path / "commit.json")
    for name, result in runner.results.items():
        progress.record(name, verdict_of(result, lambda reason: False), [])
    progress.record("warning", "passed", [])
    assert [progress.verdict(name) for name in ("clean", "skipped", "warning")] == ["passed", "FAILED", "WARNED"]


def test_a_named_step_does_not_run_the_follow_ups_of_its_prerequisite(tmp_path):
    build = shell("build", "true", follow_ups=lambda: [shell("unit", "true")])
    runner = run(tmp_path, as_prerequisite(build), as_prerequisite(shell("lint", "true")), shell("named", "true", after=("build",)))
    assert list(runner.results) == ["build", "named"]


def test_a_busy_machine_runs_one_job_for_each_core(tmp_path):
    running = tmp_path / "running"
    running.mkdir()
    steps = [shell(f"{n}", f"touch {running}/{n}; sleep 0.3; ls {running} | wc -l; rm {running}/{n}") for n in range(CORES + 2)]
    runner = Runner(tmp_path, CORES + 2, admits_step=lambda: False)
    runner.run(steps)
    assert max(int(runner.results[step.name].output) for step in steps) <= CORES


@pytest.mark.parametrize(("ticks", "has_room"), [("90 0 5 5 0 0 0 0", False), ("10 85 5 0 0 0 0 0", True), ("10 5 5 0 0 0 0 80", False)])
def test_only_idle_and_low_priority_time_admits_a_step(tmp_path, ticks, has_room):
    stat, now = tmp_path / "stat", [0]
    stat.write_text("cpu 0 0 0 0 0 0 0 0")
    headroom = CPUHeadroom(stat, lambda: now[0])
    stat.write_text(f"cpu {ticks}")
    now[0] = SAMPLE_SECONDS
    assert [headroom.admits_step(), headroom.admits_step()] == [has_room, False]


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
    with subprocess.Popen([*one_core, "timeout", "300", "sh", "-c", f"echo started; {SPIN}"], stdout=subprocess.PIPE) as busy_loop:
        try:
            assert busy_loop.stdout.readline() == b"started\n"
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
    assert not runner.failed and {int(result.output) for result in runner.results.values()} == {PORTS_PER_JOB, 2 * PORTS_PER_JOB}


def test_steps_with_the_same_lock_do_not_overlap(tmp_path):
    """`mkdir` fails if the other step is between its two commands."""
    steps = [shell(name, f"mkdir {tmp_path}/held; sleep 0.3; rmdir {tmp_path}/held", lock="build") for name in "ab"]
    assert not run(tmp_path, *steps).failed


def test_a_step_with_several_jobs_is_not_overtaken(tmp_path):
    steps = [shell("first", "sleep 0.2"), shell("wide", "echo $TEST_APUS_PORT_OFFSETS", jobs=2), shell("last", "true")]
    runner = run(tmp_path, *steps)
    assert list(runner.results) == ["first", "wide", "last"]
    assert runner.results["wide"].output == f"{PORTS_PER_JOB} {2 * PORTS_PER_JOB}\n"


def pytest_step(directory, source):
    (directory / "test_example.py").write_text(f"import pytest\n{source}\n")
    return Step("example", [sys.executable, "-m", "pytest", "--disable-plugin-autoload", str(directory)], report_option="--junitxml")


@pytest.mark.parametrize(
    ("reason", "is_thorough", "passes"),
    [("runs only with --thorough", False, True), ("runs only with --thorough", True, False), ("needs a database", False, False)],
)
def test_every_skip_is_listed_and_an_unexpected_one_fails(tmp_path, capsys, reason, is_thorough, passes):
    runner = run(tmp_path, pytest_step(tmp_path, f"def test_runs(): pass\ndef test_left_out(): pytest.skip({reason!r})"))
    assert report.print_summary(runner, lambda reason: skips.is_expected(reason, is_thorough)) == passes
    output = capsys.readouterr().out
    assert f"skipped: {reason}\n  example: test_example.test_left_out\n" in output and "1 tests passed, 0 failed, 1 skipped" in output


def test_a_skipped_module_and_an_unavailable_step_are_unexpected_skips(tmp_path, capsys):
    (tmp_path / "test_other.py").write_text("def test_runs(): pass\n")
    steps = [pytest_step(tmp_path, "pytest.importorskip('no_such_module')"), shell("field", f"echo needs root; exit {NOT_RUN}")]
    assert not report.print_summary(run(tmp_path, *steps), lambda reason: skips.is_expected(reason, is_thorough=False))
    failures = [line for line in capsys.readouterr().out.splitlines() if line.startswith("FAILED unexpected skip")]
    assert len(failures) == 2 and "no_such_module" in failures[0] and "field: the whole step: needs root" in failures[1]


@pytest.mark.parametrize("source", ["", "import os\ndef test_exits(): os._exit(0)"])
def test_a_step_that_reports_no_test_fails(tmp_path, source):
    assert run(tmp_path, pytest_step(tmp_path, source)).failed


def test_the_summary_ends_with_a_failure_that_contains_control_characters(tmp_path, capsys):
    xml = '<testsuite><testcase name="draws"><failure message="\x1b[H"/></testcase></testsuite>'
    step = Step("screen", ["sh", "-c", f"echo '{xml}' > $1; exit 1"], report_option="--report")
    assert not report.print_summary(run(tmp_path, step), lambda reason: True)
    assert "FAILED screen\n  draws: ?[H\nFAILED: 0 tests passed, 1 failed" in capsys.readouterr().out


def test_only_field_tests_are_skipped_without_root(tmp_path):
    (tmp_path / "not_root.py").write_text("import os\nos.geteuid = lambda: 1000\n")
    tests = [str(PROJECT / "Tests/Cluster/Field/test_clocks.py"), f"{__file__}::test_steps_with_the_same_lock_do_not_overlap"]
    step = Step(
        "both", [sys.executable, "-m", "pytest", "-p", "not_root", *tests], environment={"PYTHONPATH": str(tmp_path)}, report_option="--junitxml"
    )
    reasons = {test.name.split(".")[0]: test.skip_reason for test in run(tmp_path, step).results["both"].tests}
    assert reasons == {"test_clocks": "needs root, because machines are network namespaces", "test_runner": None}


@pytest.mark.parametrize("processes", ["0", "1"])
def test_a_stopped_pytest_step_ends_its_fixtures_and_names_its_test(tmp_path, processes):
    (tmp_path / "test_stopped.py").write_text(
        "import os, pathlib, signal, time\n"
        "def test_children_use_the_default_handler():\n"
        "    if not (child := os.fork()):\n"
        "        os._exit(signal.getsignal(signal.SIGTERM) != signal.SIG_DFL)\n"
        "    assert os.waitpid(child, 0)[1] == 0\n"
        "def test_stopped(request):\n"
        "    request.addfinalizer(pathlib.Path('cleaned').touch)\n"
        "    pathlib.Path('started').touch()\n"
        "    time.sleep(120)\n"
    )
    configuration = pathlib.Path(__file__).resolve().parents[2] / ".pytest.ini"
    command = [sys.executable, "-m", "pytest", "-c", configuration, "--rootdir=.", "--confcutdir=.", "-v", "-n", processes, "test_stopped.py"]
    log = tmp_path / "log"
    with log.open("w") as output, subprocess.Popen(command, cwd=tmp_path, stdout=output, start_new_session=True) as process:
        try:
            until(lambda: (tmp_path / "started").exists() and "::test_stopped" in log.read_text(), "the test has started", 120)
        finally:
            os.killpg(process.pid, signal.SIGTERM)
        assert process.wait(120) == pytest.ExitCode.INTERRUPTED
    assert (tmp_path / "cleaned").exists()
    *_, name, _, _, _, summary = log.read_text().splitlines()
    assert name == "interrupted: test_stopped.py::test_stopped" and " 1 passed " in summary, log.read_text()


@pytest.mark.parametrize(("directory", "is_own"), [("Sources", True), (".build/checkouts/other/Sources", False)])
def test_a_warning_about_own_code_fails_only_a_strict_run(tmp_path, capsys, directory, is_own):
    runner = run(tmp_path, shell("build", f"echo '{os.getcwd()}/{directory}/A.swift:1:2: warning: unused'"))
    assert report.print_summary(runner, lambda reason: True) and ("warning: unused" in capsys.readouterr().out) == is_own
    assert report.print_summary(runner, lambda reason: True, allows_warnings=False) != is_own
