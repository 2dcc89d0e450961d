"""The steps of a test run."""

import collections.abc
import dataclasses
import os
import pathlib
import re
import shutil
import subprocess

import tiers
from runner import NOT_RUN, Load, Step
from tiers import Tier

PYTHON = str(pathlib.Path(".build/venv/bin/python").absolute())
RELEASE_SCRATCH = pathlib.Path(".build/release-build")
RELEASE_BINARY = (RELEASE_SCRATCH / "release/apus").absolute()
PREVIOUS_BINARY = pathlib.Path(".build/previous-release").absolute()
VALKEY_PREFIX = pathlib.Path(".build/valkey").absolute()
WORKER_CONFORMANCE = "Tests/Libraries/Python/test_worker_conformance.py"
SWIFT_INTEROP = "Tests/Libraries/Python/test_swift_interop.py"
DATA_RACES = "Tests/Libraries/Python/test_data_races.py"
PRODUCTION_GUIDE = "Tests/Cluster/Field/test_production_guide.py"

#: The names of steps that others depend on.
DEBUG_BUILD = "debug build of apus"
TEST_BUILD = "build of the tests"
RELEASE_BUILD = "release build"
PREVIOUS_BUILD = "build of the previous release"
SIMULATOR_BUILD = "simulator build"
PLANTED_BUILD = "simulator build with planted bugs"
PYTHON_PACKAGES = "Python packages"
PACKAGES = "packages"
VALKEY = "Valkey installation"

TEST_PRODUCT = "ApusPackageTests"
#: Unit test targets that use real sockets, files or timers. The others only compute.
WAITING_TARGETS = {
    "EventLoop",
    "Security",
    "WebServer",
    "Journal",
    "Registry",
    "Peers",
    "Node",
    "HTTPAPI",
    "TaskHandlers",
    "Traces",
    "Command",
    "Library",
}
#: The targets that `--thorough` tests with each sanitizer. Those under `address` call C or use unsafe pointers. Those under `thread`
#: test the node, its I/O and its HTTP API.
SANITIZED_TARGETS = {
    "address": ("Primitives", "Wire", "Digests", "EventLoop", "Security", "WebServer", "Journal", "Registry", "Peers", "TaskHandlers"),
    "thread": ("EventLoop", "Security", "WebServer", "Journal", "Registry", "Peers", "Node", "HTTPAPI"),
}
#: The oldest and the newest version that the library supports.
PYTHON_VERSIONS = ("3.10", "3.15")
#: Prefixes of the names of the steps that take longest. They start first, so that the run does not end with one of them alone.
LONGEST = re.compile(
    "FeatureTests|TaskLedgerTests|TaskHandlersTests|HTTPAPITests|JournalTests|Python|Browser|Field|packages"
    "|ProcessTests/(Restart|Crash|Conformance|Partition|LargeResults)"
)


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
    is_thorough: bool
    #: The most processes in which one pytest step may run tests.
    max_jobs: int = 1
    #: The `TMPDIR` of `Tests/Cluster/ProcessTests`. The journal's tests and the Python tests keep using the disk.
    process_test_directory: str | None = None
    #: The tiers whose unit tests run.
    unit_tiers: frozenset[Tier] = frozenset(Tier)

    def debug_build(self, sources: collections.abc.Sequence[str]) -> Step:
        """The executable is built on its own, so that the Python tests can run while the Swift tests compile."""
        return self._swift_build(self._label(DEBUG_BUILD), "apus", sources)

    def test_build(self, tests: collections.abc.Callable[[], list[Step]], sources: collections.abc.Sequence[str]) -> Step:
        return dataclasses.replace(self._swift_build(self._label(TEST_BUILD), TEST_PRODUCT, sources), follow_ups=tests)

    def program_builds(self, sources: collections.abc.Sequence[str]) -> list[Step]:
        """The Swift programs that Python tests run."""
        return [self._swift_build(f"build of {program}", program, sources) for program in ("ConformanceWorker", "InteropProgram")]

    def unit_tests(self, is_quick: bool) -> list[Step]:
        targets = sorted({test.split(".")[0] for test in self._swift_tests()} - {"ProcessTests"})
        return [self._unit_step(target, is_quick) for target in targets]

    def process_tests(self, tier: Tier) -> list[Step]:
        tests = [test for test in self._swift_tests() if test.startswith("ProcessTests.")]
        # A test outside the ProcessTests suite would match no step, and silently never run.
        strays = [test for test in tests if not test.startswith("ProcessTests.ProcessTests/")]
        assert not strays, f"declare these tests in an extension of ProcessTests: {strays}"
        suites = {test.split("/")[1] for test in tests}
        first = tiers.process_suites(Tier.FIRST)
        return [self._process_step(suite, tier) for suite in sorted(suites) if (suite in first) == (tier is Tier.FIRST)]

    def python_tests(self, tier: Tier) -> Step:
        if tier is Tier.FIRST:
            arguments = ["-m", "not second_tier and not thorough", *tiers.first_tier_python_modules()]
            return self._pytest_step("Python, first tier", arguments, tier, jobs=2)
        markers = "second_tier or thorough" if self.is_thorough else "second_tier and not thorough"
        ignored = [f"--ignore={file}" for file in (WORKER_CONFORMANCE, SWIFT_INTEROP, DATA_RACES)]
        return self._pytest_step("Python, second tier", ["-m", markers, *ignored, "Tests/Libraries/Python", "Tests/Scripts"], jobs=4)

    def worker_conformance(self) -> Step:
        """It runs its cells concurrently, in enough processes to stall other tests, so it runs last and takes all jobs."""
        return dataclasses.replace(
            self._with_swift_program("Python, worker conformance", WORKER_CONFORMANCE, "ConformanceWorker"), jobs=self.max_jobs, rank=1
        )

    def data_races(self) -> Step:
        """Sanitized nodes need all cores, so it runs last and takes all jobs. `APUS_TEST_BINARY` must not replace their executable."""
        step = self._pytest_step(self._label("cluster under load"), ["-rA", DATA_RACES], Tier.FIRST)
        environment = step.environment | {"APUS_TEST_BINARY": str(self.scratch.absolute() / "debug/apus")}
        return dataclasses.replace(step, after=(PYTHON_PACKAGES, self._label(DEBUG_BUILD)), environment=environment, jobs=self.max_jobs, rank=1)

    def swift_interop(self) -> Step:
        return self._with_swift_program("Python with Swift", SWIFT_INTEROP, "InteropProgram")

    def _with_swift_program(self, name: str, file: str, program: str) -> Step:
        """A step of its own, because it waits for one of the `program_builds`."""
        step = self._pytest_step(name, [file])
        environment = {"APUS_TEST_SWIFT_PROGRAMS": str(self.scratch.absolute() / "debug")}
        return dataclasses.replace(step, after=(*step.after, f"build of {program}"), environment=step.environment | environment)

    def python_versions(self) -> list[Step]:
        """The library's tests under the oldest and the newest Python that it supports."""
        markers = "(python_versions or portable) and not thorough" if self.is_thorough else "python_versions and not thorough"
        return [
            self._pytest_step(f"Python {version}", ["-m", markers, "Tests/Libraries/Python"], pytest=("scripts/testing/python-version", version))
            for version in PYTHON_VERSIONS
        ]

    def library_headers(self) -> Step:
        command = ["scripts/testing/library-headers", str(self.scratch)]
        return Step("headers of the oldest and newest libraries", command, Load.COMPUTE, after=(self._label(TEST_BUILD),))

    def browser_tests(self) -> Step:
        step = self._pytest_step("Browser", ["-m", "" if self.is_thorough else "not thorough", "Tests/Cluster/Browser"])
        has_browser = shutil.which("chromedriver") and shutil.which("chromium-headless-shell")
        return step if has_browser else unavailable(step, "chromium-driver and chromium-headless-shell")

    def field_tests(self, with_long: bool) -> Step:
        # `-rA` prints the output of passed tests, which has their measurements.
        markers = "" if with_long else "not thorough"
        step = self._pytest_step("Field", ["-rA", "-m", markers, f"--ignore={PRODUCTION_GUIDE}", "Tests/Cluster/Field"], jobs=3)
        if os.geteuid() != 0:
            return unavailable(step, "root")
        # Container images are made from the Debian package.
        return dataclasses.replace(step, after=(*step.after, PACKAGES)) if with_long else step

    def production_guide(self) -> Step:
        """A step of its own, because it waits for the Debian package."""
        step = self._pytest_step("Production guide", [PRODUCTION_GUIDE])
        return dataclasses.replace(step, after=(*step.after, PACKAGES)) if os.geteuid() == 0 else unavailable(step, "root")

    def _pytest_step(
        self, name: str, arguments: list[str], tier: Tier = Tier.SECOND, jobs: int = 1, pytest: tuple[str, ...] = (PYTHON, "-m", "pytest")
    ) -> Step:
        jobs = min(jobs, self.max_jobs)
        step = test_step(name, [*pytest, "-q", "-n", str(jobs if jobs > 1 else 0), *arguments])
        return self._with_nodes(dataclasses.replace(step, after=(PYTHON_PACKAGES,), jobs=jobs, report_option="--junitxml"), tier)

    def _process_step(self, suite: str, tier: Tier) -> Step:
        step = self._swift_step(f"ProcessTests/{suite}", rf"^ProcessTests\.ProcessTests/{suite}/", Load.WAITING)
        if self.process_test_directory:
            step.environment["TMPDIR"] = self.process_test_directory
        return self._with_nodes(step, tier)

    def _with_nodes(self, step: Step, tier: Tier) -> Step:
        """Gives the step the executables of its tier, and makes it wait for their builds."""
        build, binary = self._label(DEBUG_BUILD), self.scratch.absolute() / "debug/apus"
        if tier in self.release_tiers:
            build, binary = RELEASE_BUILD, RELEASE_BINARY
        after = [*step.after, build]
        environment = {"APUS_TEST_BINARY": os.environ.get("APUS_TEST_BINARY") or str(binary), "TEST_APUS_INVARIANTS": "1"}
        if self.is_thorough and tier is Tier.SECOND:
            after.append(PREVIOUS_BUILD)
            environment["APUS_TEST_EARLIER_BINARY"] = os.environ.get("APUS_TEST_EARLIER_BINARY") or str(PREVIOUS_BINARY)
        return dataclasses.replace(step, after=tuple(after), environment=step.environment | environment)

    @property
    def _is_optimized(self) -> bool:
        return self.scratch == RELEASE_SCRATCH

    def _label(self, name: str) -> str:
        return f"{name} with the {self.sanitizer} sanitizer" if self.sanitizer else f"{name}, optimized" if self._is_optimized else name

    def _swift_build(self, name: str, product: str, sources: collections.abc.Sequence[str]) -> Step:
        """`sources` selects the tests in the package, or all if it is empty. SwiftPM plans its build again whenever they change."""
        mode = "release" if self._is_optimized else "incremental" if self.is_incremental else "debug"
        command = ["scripts/packaging/swift-build", mode, "--product", product, "--scratch-path", str(self.scratch)]
        if self.sanitizer:
            # Its reports need debug information.
            command += ["--sanitize", self.sanitizer, "-debug-info-format", "dwarf"]
        environment = {"APUS_ONLY": ",".join(sources)} if sources else {}
        if self.sanitizer == "thread":
            environment["APUS_THREAD_SANITIZER"] = "1"
        return dataclasses.replace(build_step(name, command), environment=environment)

    def _unit_step(self, target: str, is_quick: bool) -> Step:
        load = Load.WAITING if target.removesuffix("Tests") in WAITING_TARGETS else Load.COMPUTE
        step = self._swift_step(self._label(target), rf"^{target}\.", load)
        # Swift Testing would record a backtrace for each of the errors that fuzz tests provoke.
        step.environment.update(APUS_QUICK=str(int(is_quick)), SWT_SWIFT_ERROR_BACKTRACING_ENABLED="0")
        # Targets already run in parallel. In one process, tests that compute would hold the threads that others' timers need.
        step.command.append("--no-parallel")
        if Tier.FIRST not in self.unit_tiers:
            # The second tier is compiled with the first. A test's ID ends with its source location.
            for file in tiers.swift_files(target, {Tier.FIRST}):
                step.command.extend(["--skip", f"/{re.escape(file.name)}:"])
        if self.sanitizer == "address":
            # The journal's crash tests abandon journals on purpose.
            suppressions = pathlib.Path("scripts/testing/leak-suppressions").absolute()
            step.environment["LSAN_OPTIONS"] = "detect_leaks=0" if target == "JournalTests" else f"suppressions={suppressions}"
        if target == "RegistryTests" and self.is_thorough:
            step.environment["PATH"] = f"{os.environ['PATH']}:{VALKEY_PREFIX}/bin"
            return dataclasses.replace(step, after=(*step.after, VALKEY))
        return step

    def _swift_step(self, name: str, prefix: str, load: Load) -> Step:
        selection = f"(?={prefix}).*(?:{self.pattern})" if self.pattern else prefix
        step = test_step(name, [*self._test_bundle(), "--filter", selection], load)
        return dataclasses.replace(step, after=(PYTHON_PACKAGES,), environment={"APUS_PYTHON": PYTHON}, report_option="--xunit-output")

    def _swift_tests(self) -> list[str]:
        """The names of the tests that were built and match the pattern."""
        tests = subprocess.run([*self._test_bundle(), "--list-tests"], capture_output=True, text=True, check=True).stdout.splitlines()
        return [test for test in tests if re.search(self.pattern or "", test)]

    def _test_bundle(self) -> list[str]:
        """The bundle is run directly, because `swift test` takes seconds to start and locks the build directory."""
        products = self.scratch.absolute() / ("release" if self._is_optimized else "debug")
        return [str(products / f"{TEST_PRODUCT}.xctest"), "--testing-library", "swift-testing"]


def build_step(name: str, command: list[str]) -> Step:
    """A build uses all cores, so builds run one at a time. They start before other steps, since most of those wait for a build."""
    return Step(name, command, Load.COMPUTE, lock="build", rank=-2)


def test_step(name: str, command: list[str], load: Load = Load.WAITING) -> Step:
    return Step(name, command, load, rank=-1 if LONGEST.match(name) else 0)


def unavailable(step: Step, need: str) -> Step:
    return Step(step.name, ["sh", "-c", f"echo 'needs {need}'; exit {NOT_RUN}"])


def python_packages(*groups: str) -> Step:
    return Step(PYTHON_PACKAGES, ["scripts/packaging/pip", *groups])


def valkey() -> Step:
    return Step(VALKEY, ["scripts/testing/conda-environment", str(VALKEY_PREFIX), "valkey-server"])


def lint() -> Step:
    return Step("format, lint and types", ["scripts/format", "--check"], Load.COMPUTE)


def release_build() -> Step:
    return build_step(RELEASE_BUILD, ["scripts/packaging/build", "apus"])


def previous_release() -> Step:
    return build_step(PREVIOUS_BUILD, ["scripts/testing/previous-release"])


def packages(install: bool) -> Step:
    step = test_step(PACKAGES, ["scripts/package", *(["--test"] if install else [])])
    # The default compression of the Debian package takes a minute, so only the release check uses it.
    step = dataclasses.replace(step, after=(RELEASE_BUILD,), environment={} if install else {"DPKG_DEB_COMPRESSOR_LEVEL": "1"})
    return step if os.geteuid() == 0 and shutil.which("debootstrap") else unavailable(step, "root and debootstrap")


def optimized_tests(run: Plan) -> Step:
    """Links the tests of simulated clusters with the modules of the release build, and then runs them."""
    tests = dataclasses.replace(run, scratch=RELEASE_SCRATCH, sanitizer=None)
    return tests.test_build(lambda: tests.unit_tests(is_quick=not run.is_thorough), tiers.OPTIMIZED_TARGETS)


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


def planted_bugs() -> list[Step]:
    """Each run updates the same patched copy of the package, so they share a lock."""
    command = ["scripts/simulate", "--mutants", "--seeds", "1000"]
    return [
        build_step(PLANTED_BUILD, [*command, "--options"]),
        Step("planted bugs", command, Load.COMPUTE, after=(PLANTED_BUILD,), lock="planted bugs", rank=-1),
        Step("planted bugs of the model runs", [*command, "--model"], Load.COMPUTE, after=(PLANTED_BUILD,), lock="planted bugs"),
    ]


def sanitized_tests(run: Plan, sanitizer: str) -> Step:
    """Builds this sanitizer's `SANITIZED_TARGETS`, and then runs their tests at the quick scale. `thread` also tests a real cluster."""
    tests = dataclasses.replace(run, scratch=run.scratch / f"thorough-{sanitizer}", sanitizer=sanitizer, is_incremental=False)
    targets = [f"{target}Tests" for target in SANITIZED_TARGETS[sanitizer]]

    def steps() -> list[Step]:
        units = [dataclasses.replace(step, environment=step.environment | {"APUS_THOROUGH": "0"}) for step in tests.unit_tests(is_quick=True)]
        return units + ([tests.debug_build(targets), tests.data_races()] if sanitizer == "thread" else [])

    return tests.test_build(steps, targets)
