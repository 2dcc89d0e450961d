"""The summary at the end of a test run."""

import re
import time

from runner import NOT_RUN, Result, Runner

SLOWEST_COUNT = 10
ERROR_LINE = re.compile(r"error:|✘|↳|recorded an issue|Fatal|Sanitizer|^E  |^FAILED|^ERROR|^VIOLATIONS")
NOTABLE_LINE = re.compile(r"^(?:measured:|\d+ runs|faults:|recovery after healing|no violation).*", re.MULTILINE)
SWIFT_DURATION = re.compile(r"Test (?!run |case )(?P<name>\S+).* (?:passed|failed) after (?P<seconds>[\d.]+) seconds")
PYTEST_DURATION = re.compile(r"^(?P<seconds>[\d.]+)s (?:call|setup) +\S+?::(?P<name>.+)", re.MULTILINE)
TEST_COUNT = re.compile(r"Test run with (\d+) test|^=*\s?(?:\d+ failed, )?(\d+) passed", re.MULTILINE)


def print_summary(runner: Runner) -> None:
    results = list(runner.results.values())
    print()
    for result in results:
        for line in NOTABLE_LINE.findall(result.output):
            print(line)
    print_slowest_tests(results)
    for result in results:
        if result.failed:
            print_failure(result)

    print()
    for result in results:
        if result.failed:
            print(f"FAILED {result.step.name}")
        elif result.code == NOT_RUN:
            print(f"not run: {result.step.name}:", *result.output.splitlines()[-1:])
    tests = sum(int(swift or python) for result in results for swift, python in TEST_COUNT.findall(result.output))
    verdict = "FAILED" if runner.failed else "all passed"
    print(f"{verdict}: {len(results)} steps with {tests} tests in {time.monotonic() - runner.started:.0f} s; logs are in {runner.logs}")


def print_slowest_tests(results: list[Result]) -> None:
    durations = [
        (float(match["seconds"]), f"{result.step.name}: {match['name']}")
        for result in results
        for pattern in (SWIFT_DURATION, PYTEST_DURATION)
        for match in pattern.finditer(result.output)
    ]
    if durations:
        print("\nslowest tests, in elapsed time beside other steps:")
    for seconds, name in sorted(durations, reverse=True)[:SLOWEST_COUNT]:
        print(f"{seconds:7.1f} s  {name[:120]}")


def print_failure(result: Result) -> None:
    lines = result.output.splitlines()
    print(f"\n== {result.step.name} failed with exit code {result.code}; the full output is in {result.log}")
    errors = [line for line in lines[:-15] if ERROR_LINE.search(line)]
    for line in [*errors[:40], "-- the last lines", *lines[-15:]]:
        print(line[:2000])
