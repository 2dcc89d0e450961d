"""The steps of a test run, and the tier of each.

The first tier is `scripts/test`. A suite or a file that no list here names belongs to the second tier if it is in
`Tests/ProcessTests`, and to the first otherwise, so `scripts/test --all` always runs everything.
"""

import dataclasses
import os
import pathlib
import re
import shutil
import subprocess

from runner import NOT_RUN, Load, Step

PYTHON = str(pathlib.Path(".build/venv/bin/python").absolute())
RELEASE_BINARY = pathlib.Path(".build/release-build/release/apus").absolute()
BUILD_TIMEOUT_SECONDS = 3600

#: Unit test targets that use real sockets, files or timers. The others only compute.
WAITING_TARGETS = {"EventLoop", "Security", "WebServer", "Journal", "Registry", "Peers", "Node", "HTTPAPI", "TaskHandlers", "Traces", "Command"}
#: The suites of `Tests/ProcessTests` in the first tier: submit anywhere, steal, kill, restart, status, and the README.
FIRST_TIER_SUITES = {"AnyNode", "WorkStealing", "Crash", "Restart", "LocalClusterCommands", "ReadmeCommands", "DocumentedLayout"}
#: The files of `Tests/Python` in the second tier: they need a database server or a web framework, build packages, or mainly test the server.
SECOND_TIER_PYTHON = {
    "test_outbox", "test_backup", "test_error_causes", "test_large_workflows", "test_packages", "test_history", "test_checkpoint_recovery",
    "test_observability", "test_tls", "test_operations", "test_combinations", "test_outbox_drivers", "test_relay_database", "test_examples",
    "test_flask", "test_django_app", "test_django_backend", "test_django_connections", "test_django_example", "test_django_test_cases",
    "test_declare_checks", "test_steps_crashes", "test_testing_django", "test_gevent", "test_worker_recovery", "test_failover", "test_logging",
    "test_forward_proxy", "test_process_lifecycle", "test_prefetch",
}
#: The oldest and the newest version that the library supports.
PYTHON_VERSIONS = ("3.10", "3.15")
#: The files of `Tests/Python` that also run under those versions.
PORTABLE_PYTHON = (
    "worker_matrix", "isolation", "logging", "released", "async", "hooks", "forks", "failure_reporting", "error_causes", "worker_interrupts", "typed",
    "typed_calls", "codec", "testing", "waits_and_workflows", "round_trip", "task_definitions", "version_skew", "steps", "testing_async",
    "django_backend", "timeouts", "connections",
)
PYTEST_OPTIONS = ("-q", "-p", "no:cacheprovider", "--disable-plugin-autoload", "--durations=10")
#: Suites and files whose results depend on timeouts, such as those of failure detection.
TIMED = {"WorkStealing", "Crash", "LocalClusterCommands", "Partition", "Leave", "Browser", "test_stalled_disk", "test_failover"}
#: `apus up --ports auto` takes the first free ports, which may belong to a killed node of another test.
AUTO_PORTS = {
    "LocalClusterCommands", "ReadmeCommands", "DocumentedCommands", "ClusterKeys", "test_backup", "test_observability", "test_up_without_redis",
    "test_proxies", "Browser",
}
#: Prefixes of the names of the steps that take longest.
LONGEST = (
    "SimulationTests", "TaskLedgerTests", "TaskHandlersTests", "ProcessTests/Restart", "ProcessTests/Conformance", "packages", "Python 3.",
    "Python/test_worker_matrix",
)


@dataclasses.dataclass
class Plan:
    scratch: pathlib.Path
    sanitizer: str | None
    #: Whether tests with real processes run the release build.
    uses_release: bool
    #: A regular expression that selects Swift tests. None selects all tests.
    pattern: str | None

    def build(self, only_target: str | None = None) -> Step:
        # Debug information slows the build down, and only the reports of sanitizers need it.
        options = ["--sanitize", self.sanitizer] if self.sanitizer else ["-debug-info-format", "none"]
        command = ["scripts/packaging/swift-build", "--build-tests", "--scratch-path", str(self.scratch), *options]
        environment = {"APUS_ONLY": only_target} if only_target else {}
        return Step("debug build", command, Load.COMPUTE, environment=environment, timeout_seconds=BUILD_TIMEOUT_SECONDS)

    def unit_tests(self, is_quick: bool) -> list[Step]:
        targets = sorted({test.split(".")[0] for test in self._swift_tests()} - {"ProcessTests"})
        return [self._unit_step(target, target, rf"^{target}\.", is_quick) for target in targets]

    def full_scale_tests(self) -> list[Step]:
        """The tests that a quick run shortens. The identifier of a test ends with its file name and line."""
        steps = []
        for target in sorted(pathlib.Path("Tests").glob("*Tests")):
            files = sorted(file.stem for file in target.rglob("*.swift") if "TestScale." in file.read_text())
            if files:
                selection = rf"^{target.name}\..*/({'|'.join(files)})\.swift:"
                steps.append(self._unit_step(f"{target.name} at full scale", target.name, selection, is_quick=False))
        return steps

    def process_tests(self, first_tier: bool) -> list[Step]:
        suites = {test.split("/")[1] for test in self._swift_tests() if test.startswith("ProcessTests.")}
        # A test outside the ProcessTests suite would match no step, and silently never run.
        strays = [test for test in self._swift_tests() if test.startswith("ProcessTests.") and not test.startswith("ProcessTests.ProcessTests/")]
        assert not strays, f"declare these tests in an extension of ProcessTests: {strays}"
        assert self.pattern or suites >= FIRST_TIER_SUITES, f"these suites do not exist: {FIRST_TIER_SUITES - suites}"
        return [
            with_constraints(self._swift_step(f"ProcessTests/{suite}", rf"^ProcessTests\.ProcessTests/{suite}/", Load.WAITING), suite)
            for suite in sorted(suites) if (suite in FIRST_TIER_SUITES) == first_tier]

    def python_tests(self, first_tier: bool) -> list[Step]:
        files = sorted(pathlib.Path("Tests/Python").glob("test_*.py"))
        return [self._pytest(file) for file in files if (file.stem not in SECOND_TIER_PYTHON) == first_tier]

    def python_versions(self) -> list[Step]:
        """The library's tests under the oldest and the newest Python that it supports."""
        files = [f"Tests/Python/test_{name}.py" for name in PORTABLE_PYTHON]
        return [
            Step(f"Python {version}", ["scripts/testing/python-version", version, *PYTEST_OPTIONS, *files],
                 environment={"APUS_TEST_BINARY": self._binary()}, timeout_seconds=1800) for version in PYTHON_VERSIONS]

    def script_tests(self) -> list[Step]:
        return [self._pytest(pathlib.Path("Tests/Scripts"))]

    def current_libraries(self) -> Step:
        return Step("headers of current libraries", ["scripts/testing/current-libraries", str(self.scratch)], Load.COMPUTE)

    def browser_tests(self) -> list[Step]:
        step = self._pytest(pathlib.Path("Tests/Browser"))
        return [step if shutil.which("chromedriver") else unavailable(step, "chromium-driver")]

    def field_tests(self, with_long: bool) -> list[Step]:
        selection = [] if with_long else ["-m", "not long"]
        steps = [self._pytest(file, "-rA", *selection) for file in sorted(pathlib.Path("Tests/Field").glob("test_*.py"))]
        if os.geteuid() != 0:
            return [unavailable(step, "root") for step in steps]
        # Container images are made from the Debian package.
        return [dataclasses.replace(step, after=("packages",), timeout_seconds=2400) for step in steps] if with_long else steps

    def _pytest(self, path: pathlib.Path, *options: str) -> Step:
        # pytest exits with 5 if a marker deselects every test of the file.
        script = '"$@"; code=$?; exit $((code == 5 ? 0 : code))'
        command = ["bash", "-c", script, "pytest", PYTHON, "-m", "pytest", *PYTEST_OPTIONS, *options, str(path)]
        step = Step(str(path.relative_to("Tests").with_suffix("")), command, environment={"APUS_TEST_BINARY": self._binary()})
        return with_constraints(step, path.stem)

    def _binary(self) -> str:
        return os.environ.get("APUS_TEST_BINARY") or str(RELEASE_BINARY if self.uses_release else self.scratch.absolute() / "debug/apus")

    def _unit_step(self, name: str, target: str, selection: str, is_quick: bool) -> Step:
        step = self._swift_step(name, selection, Load.WAITING if target.removesuffix("Tests") in WAITING_TARGETS else Load.COMPUTE)
        step.environment["APUS_QUICK"] = str(int(is_quick))
        # Targets already run in parallel. In one process, tests that compute would hold the threads that others' timers need.
        step.command.append("--no-parallel")
        return step

    def _swift_step(self, name: str, prefix: str, load: Load) -> Step:
        selection = f"(?={prefix}).*(?:{self.pattern})" if self.pattern else prefix
        environment = {"APUS_PYTHON": PYTHON} | ({"APUS_TEST_BINARY": str(RELEASE_BINARY)} if self.uses_release else {})
        return Step(name, [*self._test_bundle(), "--filter", selection], load, environment=environment, timeout_seconds=1800)

    def _swift_tests(self) -> list[str]:
        """The names of the tests that were built and match the pattern."""
        tests = subprocess.run([*self._test_bundle(), "--list-tests"], capture_output=True, text=True, check=True).stdout.splitlines()
        return [test for test in tests if re.search(self.pattern or "", test)]

    def _test_bundle(self) -> list[str]:
        """The bundle is run directly, because `swift test` takes seconds to start and locks the build directory."""
        return [str(self.scratch.absolute() / "debug/ApusPackageTests.xctest"), "--testing-library", "swift-testing"]


def with_constraints(step: Step, key: str) -> Step:
    return dataclasses.replace(step, load=Load.TIMED if key in TIMED else step.load, lock="auto ports" if key in AUTO_PORTS else None)


def unavailable(step: Step, need: str) -> Step:
    return Step(step.name, ["sh", "-c", f"echo 'it needs {need}'; exit {NOT_RUN}"])


def python_packages(*groups: str) -> Step:
    script = 'for group; do scripts/packaging/pip --group "$group"; done'
    return Step("Python packages", ["sh", "-ec", script, "pip", *groups])


def lint() -> Step:
    return Step("format, lint and types", ["scripts/format", "--check"], Load.COMPUTE)


def release_build() -> Step:
    return Step("release build", ["scripts/packaging/build", "apus"], Load.COMPUTE, lock="release", timeout_seconds=BUILD_TIMEOUT_SECONDS)


def packages(install: bool) -> Step:
    step = Step("packages", ["scripts/package", *(["--test"] if install else [])], after=("release build",), timeout_seconds=2400)
    return step if os.geteuid() == 0 and shutil.which("debootstrap") else unavailable(step, "root and debootstrap")


def simulation(seeds: int) -> list[Step]:
    """Short, long and busy runs each find some of the planted bugs much sooner than the other two."""
    runs = [("short", seeds, ["--minutes", "1"]), ("long", (seeds + 3) // 4, ["--minutes", "6"]),
            ("busy", (seeds + 29) // 30, ["--minutes", "6", "load=400", "intensity=90"])]
    build = Step(
        "simulator build", ["scripts/packaging/build", "SimulatorRunner"], Load.COMPUTE, lock="release", timeout_seconds=BUILD_TIMEOUT_SECONDS)
    return [build] + [
        Step(f"simulator, {kind} runs", [str(RELEASE_BINARY.with_name("SimulatorRunner")), "--seeds", str(count), *options], Load.COMPUTE,
             after=(build.name,), timeout_seconds=3600)
        for kind, count, options in runs]


def in_starting_order(steps: list[Step]) -> list[Step]:
    """TIMED steps come first, while there are COMPUTE steps to use the idle cores. Long steps and chains must not start last."""
    return sorted(steps, key=lambda step: (step.load is not Load.TIMED, step.lock is None, not step.name.startswith(LONGEST)))
