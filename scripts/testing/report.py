"""The summary at the end of a test run."""

import collections
import collections.abc
import os
import re
import time

from runner import NOT_RUN, Result, Runner

SLOWEST_COUNT = 5
MAX_ERROR_LINES = 40
MAX_FAILED_TESTS = 10
#: Finds the cause of a failure that no report describes, such as a compiler error or a crash.
ERROR_LINE = re.compile(r"error:|✘|↳|Fatal|Sanitizer|^VIOLATIONS|SURVIVES")
#: A compiler warning about the project's own code. A compiler flag would make the builds of users fail with a newer toolchain, or keep
#: the tests from sharing them.
WARNING_LINE = re.compile(rf"^{re.escape(os.getcwd())}/((?:Sources|Tests)/\S+\.swift:\d+:\d+: warning: .*)", re.MULTILINE)
NOTABLE_LINE = re.compile(r"^(?:measured:|\d+ runs|faults:|recovery after healing|seeds: |all \d+ planted).*", re.MULTILINE)


def print_summary(runner: Runner, is_skip_allowed: collections.abc.Callable[[str], bool], allows_warnings: bool = True) -> bool:
    """Returns whether the run passed: no step failed, and `is_skip_allowed` accepts the reason of every skip."""
    results = list(runner.results.values())
    for result in results:
        for line in NOTABLE_LINE.findall(result.output):
            print(line)
    print_slowest_steps(results)
    print_slowest_tests(results)
    skips = skips_by_reason(results)
    for reason, names in skips.items():
        print(f"\nskipped: {reason}", *names, sep="\n  ")
    for result in results:
        if result.failed:
            print_failure(result)

    print()
    failures = [result.step.name for result in results if result.failed]
    failures += [f"unexpected skip of {names[0]}: {reason}" for reason, names in skips.items() if not is_skip_allowed(reason)]
    warnings = sorted({line for result in results for line in WARNING_LINE.findall(result.output)})
    for warning in warnings[:MAX_ERROR_LINES]:
        print(warning)
    if warnings and not allows_warnings:
        failures.append("the compiler printed warnings")
    for failure in failures:
        print(f"FAILED {failure}")
    print_failed_tests(results)
    tests = [test for result in results for test in result.tests if test.skip_reason is None]
    failed_count = sum(bool(test.failures) for test in tests)
    counts = f"{len(tests) - failed_count} tests passed, {failed_count} failed, {sum(map(len, skips.values()))} skipped"
    duration = f"{len(results)} steps in {time.monotonic() - runner.started:.0f} s, CPU {sum(result.cpu_seconds for result in results):.0f} s"
    print(f"{'FAILED' if failures else 'PASSED'}: {counts}; {duration}; logs are in {runner.logs}")
    return not failures


def skips_by_reason(results: list[Result]) -> dict[str, list[str]]:
    """The names of the skipped tests, and of the steps that this machine cannot run."""
    skips = collections.defaultdict(list)
    for result in results:
        if result.code == NOT_RUN:
            skips["".join(result.output.splitlines()[-1:])].append(f"{result.step.name}: the whole step")
        for test in result.tests:
            if test.skip_reason is not None:
                skips[test.skip_reason].append(f"{result.step.name}: {test.name}")
    return dict(sorted(skips.items()))


def print_slowest_steps(results: list[Result]) -> None:
    print("\nslowest steps, in CPU time:")
    for result in sorted(results, key=lambda result: -result.cpu_seconds)[:SLOWEST_COUNT]:
        print(f"{result.cpu_seconds:7.1f} s  {result.step.name}")


def print_slowest_tests(results: list[Result]) -> None:
    durations = [(test.seconds, f"{result.step.name}: {test.name}") for result in results for test in result.tests]
    if durations:
        print("\nslowest tests, in elapsed time beside other steps:")
    for seconds, name in sorted(durations, reverse=True)[:SLOWEST_COUNT]:
        print(f"{seconds:7.1f} s  {name[:120]}")


def print_failed_tests(results: list[Result]) -> None:
    """One line each, because a CI service may show only the end of the output."""
    failures = [f"{test.name}: {' '.join(test.failures[0].split())}" for result in results for test in result.tests if test.failures]
    for failure in failures[:MAX_FAILED_TESTS]:
        print(f"  {failure[:300]}")


def print_failure(result: Result) -> None:
    lines = result.output.splitlines()
    print(f"\n== {result.step.name} failed with exit code {result.code}; the full output is in {result.log}")
    errors = [f"{test.name}: {failure}" for test in result.tests for failure in test.failures]
    errors = errors or [line for line in lines[:-15] if ERROR_LINE.search(line)]
    for line in [*errors[:MAX_ERROR_LINES], "-- the last lines", *lines[-15:]]:
        print(line[:2000])
