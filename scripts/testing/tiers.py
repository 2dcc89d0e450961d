"""Which tests belong to which tier.

The tier of a Swift test follows from its directory, so that the first tier compiles only what it runs. Python tests select their tier
with the markers in `.pytest.ini`.
"""

import collections.abc
import enum
import pathlib
import re

TESTS = pathlib.Path("Tests")
#: Simulated clusters. They are linked with the release build, which runs them many times faster.
OPTIMIZED_TARGETS = ("FeatureTests", "SimulationTests")


class Tier(enum.Enum):
    #: `scripts/test`. Real processes run the debug build.
    FIRST = enum.auto()
    #: What CI adds. Real processes run the release build, which needs a fraction of the CPU time.
    SECOND = enum.auto()


def swift_tier(path: pathlib.Path) -> Tier:
    """Returns the tier of a file or directory in a test target."""
    _, target, entry, *_ = path.relative_to(TESTS).parts
    if target == "ProcessTests":
        return Tier.FIRST if entry in ("Harness", "Smoke") else Tier.SECOND
    # A unit test target keeps its simulations and long randomized tests in `Model`, and its slow tests with real I/O in `Integration`.
    return Tier.SECOND if target in (*OPTIMIZED_TARGETS, "WhiteBoxTests") or entry in ("Model", "Integration") else Tier.FIRST


def swift_targets() -> list[str]:
    return sorted(path.name for path in TESTS.glob("*/*Tests") if path.parent.name != "Support")


def swift_files(target: str, tiers: collections.abc.Container[Tier]) -> list[pathlib.Path]:
    return sorted(file for file in TESTS.glob(f"*/{target}/**/*.swift") if swift_tier(file) in tiers)


def sources_to_compile(target: str, tiers: collections.abc.Container[Tier]) -> list[str]:
    """Returns the target's entries for `APUS_ONLY` in Package.swift. Second-tier tests may use the helpers of the first tier."""
    files = swift_files(target, tiers)
    if files and (Tier.SECOND in tiers or files == swift_files(target, set(Tier))):
        return [target]
    return sorted({"/".join(file.parts[2:4]) for file in files})


def process_suites(tier: Tier) -> set[str]:
    return {name for file in swift_files("ProcessTests", {tier}) for name in re.findall(r"@Suite\b[^{]*?\bstruct (\w+)", file.read_text())}


def first_tier_python_modules() -> list[str]:
    """Leaves out the modules that are marked as a whole. Importing them takes time, and packages that the first tier lacks."""
    marked = re.compile(r"^pytestmark = .*\.(second_tier|thorough)\b", re.MULTILINE)
    modules = [*TESTS.glob("Libraries/Python/test_*.py"), *TESTS.glob("Scripts/test_*.py")]
    return sorted(str(module) for module in modules if not marked.search(module.read_text()))
