"""Reads the JUnit XML reports of pytest and Swift Testing."""

import dataclasses
import pathlib
import re
from xml.etree import ElementTree

#: Swift Testing copies control characters from a failure into its report, although XML forbids them.
FORBIDDEN_BYTES = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]")


@dataclasses.dataclass(frozen=True)
class TestCase:
    name: str
    seconds: float
    #: None if the test ran.
    skip_reason: str | None
    failures: tuple[str, ...]


def read_report(path: pathlib.Path) -> list[TestCase]:
    """Returns no tests if the process ended before it had written its report."""
    try:
        return [read_case(case) for case in ElementTree.fromstring(FORBIDDEN_BYTES.sub(b"?", path.read_bytes())).iter("testcase")]
    except (FileNotFoundError, ElementTree.ParseError):
        return []


def read_case(case: ElementTree.Element) -> TestCase:
    skipped = case.find("skipped")
    return TestCase(
        name=".".join(filter(None, (case.get("classname", "").rpartition(".")[2], case.get("name")))),
        seconds=float(case.get("time", 0)),
        skip_reason=None if skipped is None else message(skipped) or "no reason is given",
        failures=tuple(message(child) for child in case if child.tag in ("failure", "error")),
    )


def message(element: ElementTree.Element) -> str:
    """pytest puts a reason in the attribute, except when it skips a whole module. Swift Testing puts it in the text."""
    attribute = element.get("message")
    return (attribute if attribute and attribute != "collection skipped" else element.text or "").strip()
