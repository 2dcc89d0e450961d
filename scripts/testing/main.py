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
from runner import CORES, Runner, Step

DESCRIPTION = """\
Installs missing packages, builds in debug mode and runs tests in parallel. Exits with 0 if all of them pass.

Without options it runs the first tier: lint and types, all unit tests, a short run of the simulator, the Python library, and real
clusters that submit, steal, fail over, restart and follow the README."""


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> typing.NoReturn:
        self.exit(64, f"test: {message}; see --help\n")


def parse_options() -> argparse.Namespace:
    parser = Parser(prog="scripts/test", description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False)
    for part, text in {
        "all": "both tiers. The second adds all other tests with real processes, the manual's commands, the browser, PostgreSQL, proxies, "
               "the packages, and hundreds of simulator runs in a release build",
        "rest": "only the second tier",
        "quick": "only lint and unit tests",
        "simulation": "only the simulator runs of the second tier",
        "processes": "only the tests that start real processes, of both tiers",
        "field": "only Tests/Field, including its long tests: distant networks, containers, proxies, slow disks. Needs root",
    }.items():
        parser.add_argument(f"--{part}", dest="part", action="store_const", const=part, help=text)
    parser.add_argument("--thorough", action="store_true", help="like --all, with five times as many simulator runs and the long test cases")
    parser.add_argument("--seeds", type=int, metavar="N", help="like --all, with N short simulator runs, N/4 long and N/30 busy ones (400)")
    parser.add_argument("--filter", metavar="PATTERN", help="only the Swift tests of either tier whose names match. The name of a directory "
                        "in Tests (Schedules) builds and runs that target alone, which takes seconds after an edit")
    parser.add_argument("--sanitize", choices=["thread", "address"], help="the unit tests, or with --processes those tests, in a build with "
                        "this sanitizer. Only EventLoop and Registry are clean under `thread`, which cannot see the standard library's Mutex")
    parser.add_argument("--release", action="store_true", help="real processes run the release build of ./cluster")
    parser.add_argument("--jobs", type=int, metavar="N", help="how many steps that mostly wait run at a time (two for each core, "
                        "or one with the second tier)")
    options = parser.parse_args()
    if any(number is not None and number < 1 for number in (options.jobs, options.seeds)):
        parser.error("--jobs and --seeds must be at least 1")
    try:
        re.compile(options.filter or "")
    except re.error as error:
        parser.error(f"--filter is not a regular expression: {error}")
    return options


def selected_groups(options: argparse.Namespace) -> set[str]:
    first, second = {"lint", "unit", "first processes"}, {"full scale", "second processes", "simulation"}
    if options.part is None and options.sanitize:
        return {"unit"}
    if options.part is None and (options.thorough or options.seeds or options.filter):
        return first | second
    return {
        None: first, "all": first | second, "rest": second, "quick": {"lint", "unit"}, "simulation": {"simulation"},
        "processes": {"first processes", "second processes"}, "field": {"field"},
    }[options.part]


def lock_build_directory(scratch: pathlib.Path, exclusive: bool) -> pathlib.Path:
    """Building a single target replaces the test bundle, so beside another run it gets a directory of its own."""
    scratch.mkdir(parents=True, exist_ok=True)
    lock = os.open(scratch / "tests.lock", os.O_WRONLY | os.O_CREAT)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB if exclusive else fcntl.LOCK_SH)
    except BlockingIOError:
        return scratch / "apart"
    return scratch


def test_steps(tests: plan.Plan, groups: set[str], seeds: int) -> list[Step]:
    steps: list[Step] = []
    is_filtered = tests.pattern is not None
    if "unit" in groups:
        steps += tests.unit_tests(is_quick="full scale" not in groups)
    elif "full scale" in groups and not is_filtered:
        steps += tests.full_scale_tests()
    if "first processes" in groups:
        steps += tests.process_tests(first_tier=True)
    if "second processes" in groups:
        steps += tests.process_tests(first_tier=False)
    if is_filtered:
        return steps

    if "first processes" in groups:
        steps += tests.python_tests(first_tier=True) + tests.script_tests()
    if "second processes" in groups:
        steps += tests.python_tests(first_tier=False) + tests.browser_tests() + tests.field_tests(with_long=False)
        steps += [plan.release_build(), plan.packages(install=True), tests.current_libraries(), *tests.python_versions()]
    if "field" in groups:
        steps += [plan.release_build(), plan.packages(install=False), *tests.field_tests(with_long=True)]
    if "simulation" in groups:
        steps += plan.simulation(seeds)
    return steps


def main() -> int:
    options = parse_options()
    if options.thorough:
        os.environ["APUS_THOROUGH"] = "1"
    seeds = options.seeds or (2000 if os.environ.get("APUS_THOROUGH") == "1" else 400)
    groups = selected_groups(options)

    target = f"{options.filter.removesuffix('Tests')}Tests" if options.filter and options.part is None else None
    if target and (target == "ProcessTests" or not os.path.isdir(f"Tests/{target}")):
        target = None
    if target:
        groups = {"unit", "full scale"}
    scratch = pathlib.Path(f".build/sanitize-{options.sanitize}" if options.sanitize else ".build")
    tests = plan.Plan(lock_build_directory(scratch, exclusive=bool(target)), options.sanitize, options.release, None if target else options.filter)

    needs_all_tools = bool(groups & {"second processes", "field"})
    if subprocess.run(["scripts/setup", "--quiet", "--all-tests" if needs_all_tools else "--tests"], check=False).returncode != 0:
        return 1

    # The clusters of the second tier are under more load, and its builds and simulations use whatever they leave of the cores.
    runner = Runner(tests.scratch / "test-logs", options.jobs or (CORES if needs_all_tools else 2 * CORES))
    preparation = [plan.release_build()] if options.release else []
    if groups != {"simulation"}:
        preparation += [tests.build(target), plan.python_packages("lint", "test", *(["test-all"] if needs_all_tools else []))]
    if "lint" in groups and not options.filter:
        preparation.append(plan.lint())
    runner.run(preparation)
    # A lint error does not keep the tests from running.
    if not any(result.failed for result in runner.results.values() if result.step != plan.lint()):
        steps = test_steps(tests, groups, seeds)
        if not steps:
            sys.exit(f"test: no test matches {options.filter}")
        runner.run(plan.in_starting_order(steps))
    report.print_summary(runner)
    return int(runner.failed)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
