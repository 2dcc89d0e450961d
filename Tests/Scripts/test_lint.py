"""Runs the checks in `scripts/lint` on small source trees."""

import pathlib
import re
import subprocess

import pytest

pytestmark = pytest.mark.second_tier

LINT = pathlib.Path(__file__).parents[2] / "scripts/lint"
INPUT_PARSERS = re.findall(r"Sources/\S+\.swift", (LINT / "trapping-arithmetic").read_text())


def passes(check, root, text, names=INPUT_PARSERS):
    (root / "Tests/Simulation/Simulator").mkdir(parents=True)
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text + "\n")
    result = subprocess.run([LINT / check], cwd=root, capture_output=True, text=True, check=False)
    assert (result.returncode, "lint: " in result.stderr) in [(0, False), (1, True)], result.stderr
    return result.returncode == 0


@pytest.mark.parametrize(
    ("text", "is_allowed"),
    [("let a = b + c", False), ("let a = UInt8(b)", False), ("let a = UInt8(clamping: b)", True), ("let a = b + c  // Holds: both are bytes.", True)],
)
def test_arithmetic_on_input_needs_a_reason(tmp_path, text, is_allowed):
    assert passes("trapping-arithmetic", tmp_path, text) == is_allowed


@pytest.mark.parametrize(
    ("text", "is_allowed"),
    [("try? close()", False), ("do { try close() } catch {}", False), ("// Dropped: it is retried.\ntry? close()", True), ("try close()", True)],
)
def test_a_dropped_error_needs_a_reason(tmp_path, text, is_allowed):
    assert passes("dropped-errors", tmp_path, text) == is_allowed


@pytest.mark.parametrize(
    ("keyword", "code"), [("@unchecked", "final class A: @unchecked Sendable {}"), ("nonisolated(unsafe)", "nonisolated(unsafe) var a = 0")]
)
@pytest.mark.parametrize(
    ("name", "header", "is_allowed"),
    [
        ("IO/A", "import ApusCLibuv\n{reason}", True),
        ("IO/A", "import ApusCLibuv\n/// A handle.", False),
        ("IO/A", "import ApusCLibuv\n{reason}\nlet other = 0", False),
        ("IO/A", "import ApusClient\nimport Glibc\n{reason}", False),
        ("Server/A", "import ApusCLibuv\n{reason}", False),
        ("IO/EventLoop/Loop/LoopBound", "{reason}", True),
        ("IO/EventLoop/Loop/LoopBound", "", False),
    ],
)
def test_disabling_data_race_checks_needs_the_c_boundary_and_a_reason(tmp_path, keyword, code, name, header, is_allowed):
    text = header.format(reason=f"/// `{keyword}`: it is never modified.") + "\n" + code
    assert passes("unchecked-sendable", tmp_path, text, [f"Sources/{name}.swift"]) == is_allowed
