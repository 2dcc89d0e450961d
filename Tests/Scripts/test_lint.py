"""Runs the checks in `scripts/lint` on small source trees."""

import pathlib
import re
import subprocess

import pytest

LINT = pathlib.Path(__file__).parents[2] / "scripts/lint"
INPUT_PARSERS = re.findall(r"Sources/\S+\.swift", (LINT / "trapping-arithmetic").read_text())


def passes(check, root, text):
    (root / "Tests/Simulator").mkdir(parents=True)
    for name in INPUT_PARSERS:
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
