"""The options of `scripts/test`, and the steps that each selects."""

import argparse
import fcntl
import os
import pathlib
import re
import signal
import subprocess
import sys
import typing

import plan
import report
import skips
import tiers
from machine import CPUHeadroom, directory_in_memory
from progress import Progress, as_prerequisite, current_commit, verdict_of
from runner import CORES, MAX_JOBS, Result, Runner, Step
from tiers import Tier

SEEDS = 50
THOROUGH_SEEDS = 2000
JOBS_PER_CORE = 3
UNIT_GROUPS = {"unit": Tier.FIRST, "models": Tier.SECOND}
PROCESS_GROUPS = {"first processes": Tier.FIRST, "second processes": Tier.SECOND}

DESCRIPTION = """\
Installs missing packages, builds in debug mode and runs tests in parallel. Exits with 0 if all of them pass.

Without options it runs the first tier: the modules' unit tests, the Python and Swift libraries, and real clusters that submit, steal,
fail over, report their status and follow the README."""


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> typing.NoReturn:
        self.exit(64, f"test: {message}; see --help\n")


def parse_options() -> argparse.Namespace:
    parser = Parser(prog="scripts/test", description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False)
    parts = parser.add_mutually_exclusive_group()
    for part, text in {
        "all": "both tiers. The second adds lint, simulations, all other tests with real processes, the manual's commands, the browser, PostgreSQL, "
        "proxies and the packages, mostly with a release build",
        "rest": "only the second tier",
        "quick": "only the unit tests of the first tier",
        "simulation": "only the simulated clusters on optimized code: scripted tests and random runs",
        "processes": "only the tests that start real processes, of both tiers",
        "field": "only Tests/Cluster/Field, including its long tests: distant networks, containers, proxies, slow disks. Needs root",
    }.items():
        parts.add_argument(f"--{part}", dest="part", action="store_const", const=part, help=text)
    parser.add_argument(
        "--thorough",
        action="store_true",
        help=f"the release check: like --all --strict, with --seeds {THOROUGH_SEEDS}, the long tests, all cases of the property tests, upgrades "
        "from the previous release, the planted bugs, sanitizers and Valkey. With --filter or a part such as --processes, only those tests",
    )
    parser.add_argument("--status", action="store_true", help="with --thorough, list its steps, and which have passed on the current commit")
    parser.add_argument("--resume", action="store_true", help="with --thorough, leave out the steps that have passed on the current commit")
    parser.add_argument("--step", action="append", metavar="NAME", help="with --thorough, only this step and its prerequisites. Can be repeated")
    parser.add_argument("--strict", action="store_true", help="fail on a compiler warning, or a skip for a reason that skips.py does not list")
    parser.add_argument(
        "--seeds", type=int, metavar="N", help=f"like --all, with N short simulator runs, N/4 long, N/30 busy and N/2 model runs ({SEEDS})"
    )
    parser.add_argument(
        "--filter",
        metavar="PATTERN",
        help="only the Swift tests of either tier whose names match. The name of a directory "
        "in Tests (Schedules) builds and runs that target alone. The build is incremental, so it takes seconds after an edit",
    )
    parser.add_argument(
        "--sanitize",
        choices=["thread", "address"],
        help="the unit tests, or with --processes those tests, in a build with this sanitizer. Without --filter or a part, `thread` runs "
        "the tests of the node, its I/O and its HTTP API, and a real cluster under load",
    )
    parser.add_argument("--release", action="store_true", help="all real processes run the release build, as those of the second tier do")
    parser.add_argument(
        "--jobs",
        type=int,
        metavar="N",
        default=min(JOBS_PER_CORE * CORES, MAX_JOBS),
        help=f"how many test processes that mostly wait run at a time ({JOBS_PER_CORE} for each core, at most {MAX_JOBS})",
    )
    options = parser.parse_args()
    if any(number is not None and number < 1 for number in (options.jobs, options.seeds)):
        parser.error("--jobs and --seeds must be at least 1")
    if options.jobs > MAX_JOBS:
        parser.error(f"--jobs must be at most {MAX_JOBS}, because each job needs its own range of ports")
    if options.filter and options.part in ("simulation", "field"):
        parser.error(f"--filter selects Swift tests, and --{options.part} has none")
    if (options.status or options.resume or options.step) and not is_release_check(options):
        parser.error("--status, --resume and --step need --thorough, without other options that select tests")
    try:
        re.compile(options.filter or "")
    except re.error as error:
        parser.error(f"--filter is not a regular expression: {error}")
    return options


def is_release_check(options: argparse.Namespace) -> bool:
    return options.thorough and not (options.part or options.filter or options.sanitize or options.seeds or options.release)


def release_check_progress(options: argparse.Namespace) -> Progress | None:
    commit = current_commit() if is_release_check(options) else None
    if commit is None and (options.status or options.resume):
        sys.exit("test: results are recorded by commit, and the files differ from it; commit your changes")
    return Progress(pathlib.Path(".build/release-check", f"{commit}.json")) if commit else None


def only_named(steps: list[Step], names: list[str]) -> list[Step]:
    for name in set(names) - {step.name for step in steps}:
        sys.exit(f"test: --step: there is no step {name!r}; choose from: {'; '.join(step.name for step in steps)}")
    return [step if step.name in names else as_prerequisite(step) for step in steps]


def selected_groups(options: argparse.Namespace) -> set[str]:
    first, second = {"unit", "first processes"}, {"lint", "models", "second processes", "simulation"}
    if options.part is None and options.sanitize:
        return set(UNIT_GROUPS)
    if options.part is None and (options.thorough or options.seeds or options.filter):
        return first | second
    return {
        None: first,
        "all": first | second,
        "rest": second,
        "quick": {"unit"},
        "simulation": {"simulation"},
        "processes": {"first processes", "second processes"},
        "field": {"field"},
    }[options.part]


def only_target(options: argparse.Namespace) -> str | None:
    """Returns the unit test target that `--filter` names, if it names one."""
    target = f"{options.filter.removesuffix('Tests')}Tests" if options.filter and options.part is None else None
    return target if target != "ProcessTests" and target in tiers.swift_targets() else None


def release_tiers(options: argparse.Namespace, groups: set[str]) -> set[Tier]:
    """`--filter` must be quick after an edit, and the release build has no sanitizer."""
    if options.release:
        return set(Tier)
    return {Tier.SECOND} if groups & {"second processes", "field"} and not (options.filter or options.sanitize) else set()


def lock_build_directory(scratch: pathlib.Path) -> None:
    """Holds the lock until the process exits. Another run would replace the test bundle, the logs and the reports."""
    scratch.mkdir(parents=True, exist_ok=True)
    lock = os.open(scratch / "tests.lock", os.O_WRONLY | os.O_CREAT, 0o644)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        print(f"waiting for another test run in {scratch}", flush=True)
        fcntl.flock(lock, fcntl.LOCK_EX)


def tiers_of(groups: set[str], kind: dict[str, Tier]) -> frozenset[Tier]:
    return frozenset(tier for group, tier in kind.items() if group in groups)


def debug_sources(options: argparse.Namespace, groups: set[str]) -> list[str]:
    """The tests to compile in debug mode. That includes the simulated clusters only if the run has no release build for them."""
    if target := only_target(options):
        return [target]
    targets = [target for target in tiers.swift_targets() if options.filter or options.sanitize or target not in tiers.OPTIMIZED_TARGETS]
    return [
        source
        for target in targets
        for source in tiers.sources_to_compile(target, tiers_of(groups, PROCESS_GROUPS if target == "ProcessTests" else UNIT_GROUPS))
    ]


def swift_steps(tests: plan.Plan, groups: set[str], is_quick: bool) -> list[Step]:
    """The steps that run the test bundle, which must have been built."""
    steps = tests.unit_tests(is_quick)
    for group, tier in PROCESS_GROUPS.items():
        if group in groups:
            steps += tests.process_tests(tier)
    if not steps and tests.pattern:
        sys.exit(f"test: no test matches {tests.pattern}")
    return steps


def other_steps(tests: plan.Plan, groups: set[str]) -> list[Step]:
    """The steps that `--filter` leaves out, apart from the simulator's."""
    steps: list[Step] = []
    if "lint" in groups:
        steps.append(plan.lint())
    if "first processes" in groups:
        steps.append(tests.python_tests(Tier.FIRST))
    if "second processes" in groups:
        steps += [plan.packages(install=tests.is_thorough), tests.browser_tests(), tests.python_tests(Tier.SECOND), *tests.python_versions()]
        steps += [tests.swift_interop(), tests.worker_conformance(), tests.field_tests(with_long=tests.is_thorough), tests.library_headers()]
        steps.append(tests.production_guide())
    if "field" in groups:
        steps += [plan.packages(install=False), tests.field_tests(with_long=True), tests.production_guide()]
    if "unit" in groups and tests.is_thorough and not tests.sanitizer:
        steps += [plan.sanitized_tests(tests, sanitizer) for sanitizer in plan.SANITIZED_TARGETS]
    return steps


def run_and_report(steps: list[Step], tests: plan.Plan, options: argparse.Namespace, progress: Progress | None) -> bool:
    is_strict = options.strict or tests.is_thorough

    def is_skip_allowed(reason: str) -> bool:
        return not is_strict or skips.is_expected(reason, tests.is_thorough)

    def record(result: Result, follow_ups: list[Step]) -> None:
        # The files may have changed during the run.
        if progress and progress.commit == current_commit():
            progress.record(result.step.name, verdict_of(result, is_skip_allowed), follow_ups)

    runner = Runner(tests.scratch / "test-logs", options.jobs, CPUHeadroom().admits_step)
    runner.on_result = record
    with directory_in_memory() as tests.process_test_directory:
        runner.run([progress.skipping_passed(step) for step in steps] if progress and options.resume else steps)
    has_passed = report.print_summary(runner, is_skip_allowed, allows_warnings=not is_strict)
    if progress:
        print()
        progress.print_status(steps)
    return has_passed


def main() -> int:
    options = parse_options()
    # These would silently leave tests out.
    for name in ("PYTEST_ADDOPTS", "APUS_ONLY", "APUS_QUICK"):
        os.environ.pop(name, None)
    if options.thorough:
        os.environ["APUS_THOROUGH"] = "1"
    is_thorough = os.environ.get("APUS_THOROUGH") == "1"
    target = only_target(options)
    groups = set(UNIT_GROUPS) if target else selected_groups(options)
    needs_all_tools = bool(groups & {"second processes", "field"})
    tools = "--tests" if not needs_all_tools else "--thorough-tests" if is_thorough else "--all-tests"
    if subprocess.run(["scripts/setup", "--quiet", tools], check=False).returncode != 0:
        return 1

    # Each set of compiler flags has its own directory, so that alternating between them rebuilds nothing.
    scratch = pathlib.Path(".build", f"sanitize-{options.sanitize}" if options.sanitize else "incremental" if options.filter else "")
    tests = plan.Plan(
        scratch,
        options.sanitize,
        is_incremental=bool(options.filter or options.sanitize),
        release_tiers=release_tiers(options, groups),
        pattern=None if target else options.filter,
        is_thorough=is_thorough,
        max_jobs=options.jobs,
        unit_tiers=tiers_of(groups, UNIT_GROUPS),
    )
    sources = debug_sources(options, groups)
    # Builds run in this order. Each one makes tests ready that mostly wait, and the next build uses the CPU time that they leave.
    steps = [tests.debug_build(sources)] if groups & {*PROCESS_GROUPS, "field"} else []
    if tests.release_tiers or (needs_all_tools and not options.filter):
        steps.append(plan.release_build())
    if is_thorough and groups & {"second processes", "field"}:
        steps.append(plan.previous_release())
    if is_thorough and "unit" in groups:
        steps.append(plan.valkey())
    if options.sanitize == "thread" and not (options.part or options.filter):
        steps.append(plan.sanitized_tests(tests, "thread"))
    elif sources:
        steps.append(tests.test_build(lambda: swift_steps(tests, groups, is_quick=not (is_thorough or options.filter)), sources))
    steps.append(plan.python_packages(*(["lint", "test-all"] if needs_all_tools else ["test"])))
    if not options.filter:
        if "second processes" in groups:
            steps += tests.program_builds(sources)
        if "simulation" in groups:
            steps.append(plan.optimized_tests(tests))
            steps += plan.simulation(options.seeds or (THOROUGH_SEEDS if is_thorough else SEEDS))
            steps += plan.planted_bugs() if is_thorough else []
        steps += other_steps(tests, groups)

    if options.step:
        steps = only_named(steps, options.step)
    if not options.status:
        lock_build_directory(scratch)
    progress = release_check_progress(options)
    if progress and options.status:
        return 0 if progress.print_status(steps) else 1
    has_passed = run_and_report(steps, tests, options, progress)
    if groups == {"unit", "first processes"}:
        print("For the rest of CI (lint, simulations and the other cluster tests), run: scripts/test --rest")
    return 0 if has_passed else 1


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
