"""The steps of a test run, and the tier of each.

The first tier is `scripts/test`. A suite or a file that no list here names belongs to the second tier if it is in
`Tests/ProcessTests`, and to the first otherwise, so `scripts/test --all` always runs everything.
"""

import collections.abc
import dataclasses
import enum
import os
import pathlib
import re
import shutil
import subprocess

from runner import NOT_RUN, Load, Step

PYTHON = str(pathlib.Path(".build/venv/bin/python").absolute())
RELEASE_BINARY = pathlib.Path(".build/release-build/release/apus").absolute()

#: The names of steps that others depend on.
DEBUG_BUILD = "debug build of apus"
TEST_BUILD = "debug build of the tests"
RELEASE_BUILD = "release build"
SIMULATOR_BUILD = "simulator build"
PYTHON_PACKAGES = "Python packages"

#: Compiles each module in one compiler run, instead of one for every 25 files and another for its interface. That saves a quarter
#: of a cold build. With `-num-threads`, the compiler writes an object for each file, which SwiftPM expects.
WHOLE_MODULE_FLAGS = (
    "-whole-module-optimization",
    "-no-emit-module-separately-wmo",
    "-num-threads",
    "1",
    "-Xfrontend",
    "-enable-single-module-llvm-emission",
)
#: Unit test targets that use real sockets, files or timers. The others only compute.
WAITING_TARGETS = {"EventLoop", "Security", "WebServer", "Journal", "Registry", "Peers", "Node", "HTTPAPI", "TaskHandlers", "Traces", "Command"}
#: The suites of `Tests/ProcessTests` in the first tier: submit anywhere, steal, kill, restart, status, and the README.
FIRST_TIER_SUITES = {"AnyNode", "WorkStealing", "Crash", "Restart", "LocalClusterCommands", "ReadmeCommands", "DocumentedLayout"}
#: The unit tests that disable themselves in a quick run. The second tier runs them.
SECOND_TIER_UNIT_TESTS = ("retainedStateDoesNotGrowOverAYear", "orderHoldsWithFiftyOwnersWhenOneIsSlow")
#: The files of `Tests/Python` in the second tier: they need a database server or a web framework, build packages, or mainly test the server.
SECOND_TIER_PYTHON = {
    "test_outbox",
    "test_backup",
    "test_error_causes",
    "test_large_workflows",
    "test_packages",
    "test_history",
    "test_checkpoint_recovery",
    "test_observability",
    "test_tls",
    "test_operations",
    "test_combinations",
    "test_outbox_drivers",
    "test_relay_database",
    "test_examples",
    "test_flask",
    "test_django_app",
    "test_django_backend",
    "test_django_connections",
    "test_django_example",
    "test_django_test_cases",
    "test_declare_checks",
    "test_steps_crashes",
    "test_testing_django",
    "test_gevent",
    "test_worker_recovery",
    "test_failover",
    "test_logging",
    "test_forward_proxy",
    "test_process_lifecycle",
    "test_prefetch",
}
#: The oldest and the newest version that the library supports.
PYTHON_VERSIONS = ("3.10", "3.15")
#: The files of `Tests/Python` that also run under those versions. They cover what changes between versions: annotations, asyncio,
#: exception groups and forking.
VERSION_SENSITIVE_PYTHON = ("typed", "task_definitions", "async", "isolation", "error_causes", "steps", "forks", "worker_interrupts")
#: The files that `--thorough` adds to those.
PORTABLE_PYTHON = (
    "worker_matrix",
    "logging",
    "released",
    "hooks",
    "failure_reporting",
    "typed_calls",
    "codec",
    "testing",
    "waits_and_workflows",
    "round_trip",
    "version_skew",
    "testing_async",
    "django_backend",
    "timeouts",
    "connections",
)
PYTEST_OPTIONS = ("-q", "-p", "no:cacheprovider", "--disable-plugin-autoload", "--durations=10")
#: Prefixes of the names of the steps that take longest. They start first, so that the run does not end with one of them alone.
LONGEST = (
    "SimulationTests",
    "FeatureTests",
    "TaskHandlersTests",
    "HTTPAPITests",
    "JournalTests",
    "ProcessTests/Restart",
    "ProcessTests/Crash",
    "ProcessTests/Conformance",
    "ProcessTests/Partition",
    "ProcessTests/LargeResults",
    "packages",
    "Python 3.",
    "Python/test_worker_matrix",
    "Python/test_worker_shutdown",
    "Browser",
    "Field/test_network_latency",
)


class Tier(enum.Enum):
    #: Real processes run the debug build, which is ready minutes before the release build.
    FIRST = enum.auto()
    #: Real processes run the release build, which needs a fraction of the CPU time.
    SECOND = enum.auto()


@dataclasses.dataclass
class Plan:
    scratch: pathlib.Path
    sanitizer: str | None
    #: Whether an edit recompiles only the affected files. Otherwise it recompiles their whole module.
    is_incremental: bool
    #: The tiers whose real processes run the release build.
    release_tiers: set[Tier]
    #: A regular expression that selects Swift tests. None selects all tests.
    pattern: str | None

    def debug_build(self) -> Step:
        """The executable is built on its own, so that the Python tests can run while the Swift tests compile."""
        return build_step(DEBUG_BUILD, self._swift_build("--product", "apus"))

    def test_build(self, tests: collections.abc.Callable[[], list[Step]], only_target: str | None) -> Step:
        environment = {"APUS_ONLY": only_target} if only_target else {}
        return dataclasses.replace(build_step(TEST_BUILD, self._swift_build("--build-tests")), environment=environment, follow_ups=tests)

    def unit_tests(self, is_quick: bool) -> list[Step]:
        targets = sorted({test.split(".")[0] for test in self._swift_tests()} - {"ProcessTests"})
        return [self._unit_step(target, is_quick) for target in targets]

    def second_tier_unit_tests(self) -> Step:
        for name in SECOND_TIER_UNIT_TESTS:
            assert any(f"/{name}(" in test for test in self._swift_tests()), f"this test does not exist: {name}"
        return self._swift_step("SimulationTests of the second tier", "|".join(SECOND_TIER_UNIT_TESTS), Load.COMPUTE)

    def process_tests(self, tier: Tier) -> list[Step]:
        tests = [test for test in self._swift_tests() if test.startswith("ProcessTests.")]
        # A test outside the ProcessTests suite would match no step, and silently never run.
        strays = [test for test in tests if not test.startswith("ProcessTests.ProcessTests/")]
        assert not strays, f"declare these tests in an extension of ProcessTests: {strays}"
        suites = {test.split("/")[1] for test in tests}
        assert self.pattern or suites >= FIRST_TIER_SUITES, f"these suites do not exist: {FIRST_TIER_SUITES - suites}"
        return [
            self._with_nodes(self._swift_step(f"ProcessTests/{suite}", rf"^ProcessTests\.ProcessTests/{suite}/", Load.WAITING), tier)
            for suite in sorted(suites)
            if (suite in FIRST_TIER_SUITES) == (tier is Tier.FIRST)
        ]

    def python_tests(self, tier: Tier) -> list[Step]:
        files = sorted(pathlib.Path("Tests/Python").glob("test_*.py"))
        return [self._with_nodes(pytest_step(file), tier) for file in files if (file.stem in SECOND_TIER_PYTHON) == (tier is Tier.SECOND)]

    def python_versions(self, is_thorough: bool) -> list[Step]:
        """The library's tests under the oldest and the newest Python that it supports."""
        files = [f"Tests/Python/test_{name}.py" for name in VERSION_SENSITIVE_PYTHON + (PORTABLE_PYTHON if is_thorough else ())]
        return [
            self._with_nodes(test_step(f"Python {version}", ["scripts/testing/python-version", version, *PYTEST_OPTIONS, *files]), Tier.SECOND)
            for version in PYTHON_VERSIONS
        ]

    def current_libraries(self) -> Step:
        return Step("headers of current libraries", ["scripts/testing/current-libraries", str(self.scratch)], Load.COMPUTE, after=(TEST_BUILD,))

    def browser_tests(self) -> Step:
        step = self._with_nodes(pytest_step(pathlib.Path("Tests/Browser")), Tier.SECOND)
        return step if shutil.which("chromedriver") else unavailable(step, "chromium-driver")

    def field_tests(self, with_long: bool) -> list[Step]:
        selection = [] if with_long else ["-m", "not long"]
        files = sorted(pathlib.Path("Tests/Field").glob("test_*.py"))
        steps = [self._with_nodes(pytest_step(file, "-rA", *selection), Tier.SECOND) for file in files]
        if os.geteuid() != 0:
            return [unavailable(step, "root") for step in steps]
        # Container images are made from the Debian package.
        return [dataclasses.replace(step, after=(*step.after, "packages")) for step in steps] if with_long else steps

    def _with_nodes(self, step: Step, tier: Tier) -> Step:
        """Gives the step the executable of its tier, and makes it wait for that build."""
        build, binary = (RELEASE_BUILD, RELEASE_BINARY) if tier in self.release_tiers else (DEBUG_BUILD, self.scratch.absolute() / "debug/apus")
        environment = {"APUS_TEST_BINARY": os.environ.get("APUS_TEST_BINARY") or str(binary), "TEST_APUS_INVARIANTS": "1"}
        return dataclasses.replace(step, after=(*step.after, build), environment=step.environment | environment)

    def _swift_build(self, *selection: str) -> list[str]:
        # Debug information slows the build down, and only the reports of sanitizers need it.
        options = ["--sanitize", self.sanitizer] if self.sanitizer else ["-debug-info-format", "none"]
        # SwiftPM needs an index of the tests, but not of Foundation and the standard library.
        for flag in ("-index-ignore-system-modules", *(() if self.is_incremental else WHOLE_MODULE_FLAGS)):
            options += ["-Xswiftc", flag]
        return ["scripts/packaging/swift-build", *selection, "--scratch-path", str(self.scratch), *options]

    def _unit_step(self, target: str, is_quick: bool) -> Step:
        step = self._swift_step(target, rf"^{target}\.", Load.WAITING if target.removesuffix("Tests") in WAITING_TARGETS else Load.COMPUTE)
        step.environment["APUS_QUICK"] = str(int(is_quick))
        # Targets already run in parallel. In one process, tests that compute would hold the threads that others' timers need.
        step.command.append("--no-parallel")
        return step

    def _swift_step(self, name: str, prefix: str, load: Load) -> Step:
        selection = f"(?={prefix}).*(?:{self.pattern})" if self.pattern else prefix
        step = test_step(name, [*self._test_bundle(), "--filter", selection], load)
        return dataclasses.replace(step, after=(PYTHON_PACKAGES,), environment={"APUS_PYTHON": PYTHON})

    def _swift_tests(self) -> list[str]:
        """The names of the tests that were built and match the pattern."""
        tests = subprocess.run([*self._test_bundle(), "--list-tests"], capture_output=True, text=True, check=True).stdout.splitlines()
        return [test for test in tests if re.search(self.pattern or "", test)]

    def _test_bundle(self) -> list[str]:
        """The bundle is run directly, because `swift test` takes seconds to start and locks the build directory."""
        return [str(self.scratch.absolute() / "debug/ApusPackageTests.xctest"), "--testing-library", "swift-testing"]


def build_step(name: str, command: list[str]) -> Step:
    """A build uses all cores, so builds run one at a time. They start before other steps, since most of those wait for a build."""
    return Step(name, command, Load.COMPUTE, lock="build", rank=-2)


def test_step(name: str, command: list[str], load: Load = Load.WAITING) -> Step:
    return Step(name, command, load, rank=-1 if name.startswith(LONGEST) else 0)


def pytest_step(path: pathlib.Path, *options: str) -> Step:
    # pytest exits with 5 if a marker deselects every test of the file.
    script = '"$@"; code=$?; exit $((code == 5 ? 0 : code))'
    command = ["bash", "-c", script, "pytest", PYTHON, "-m", "pytest", *PYTEST_OPTIONS, *options, str(path)]
    return dataclasses.replace(test_step(str(path.relative_to("Tests").with_suffix("")), command), after=(PYTHON_PACKAGES,))


def unavailable(step: Step, need: str) -> Step:
    return Step(step.name, ["sh", "-c", f"echo 'it needs {need}'; exit {NOT_RUN}"])


def python_packages(*groups: str) -> Step:
    return Step(PYTHON_PACKAGES, ["scripts/packaging/pip", *groups])


def lint() -> Step:
    return Step("format, lint and types", ["scripts/format", "--check"], Load.COMPUTE)


def release_build() -> Step:
    return build_step(RELEASE_BUILD, ["scripts/packaging/build", "apus"])


def packages(install: bool) -> Step:
    step = test_step("packages", ["scripts/package", *(["--test"] if install else [])])
    step = dataclasses.replace(step, after=(RELEASE_BUILD,))
    return step if os.geteuid() == 0 and shutil.which("debootstrap") else unavailable(step, "root and debootstrap")


def simulation(seeds: int) -> list[Step]:
    """Short, long and busy runs each find some of the planted bugs much sooner than the others. Model runs find different bugs."""
    runs = [
        ("short", seeds, ["--minutes", "1"]),
        ("long", (seeds + 3) // 4, ["--minutes", "6"]),
        ("busy", (seeds + 29) // 30, ["--minutes", "6", "load=400", "intensity=90"]),
        ("model", (seeds + 1) // 2, ["--model"]),
    ]
    runner = str(RELEASE_BINARY.with_name("SimulatorRunner"))
    return [build_step(SIMULATOR_BUILD, ["scripts/packaging/build", "SimulatorRunner"])] + [
        Step(f"simulator, {kind} runs", [runner, "--seeds", str(count), *options], Load.COMPUTE, after=(SIMULATOR_BUILD,))
        for kind, count, options in runs
    ]
