"""Looks for tables in a node without a bound: `scripts/format --check` runs it.

What is kept by names grows as long as somebody thinks of new ones. So each stored dictionary or set is a `Table`, or its line ends with
"// Bound: WHAT BOUNDS IT".
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

# These targets run outside a node, or hold values only while one message is processed.
EXEMPT = [Path("Sources", name) for name in ("Apus", "CLI", "Clients/swift/ApusTesting", "Core/Wire", "Server/APIModel", "Server/APIReports", "Server/Service")]
TYPE = re.compile(r'^[^"/]*\b(struct|class|actor|enum) \w')
COMPUTED = re.compile(r"^[^=]*(\{ .*\}|\{)$")
TABLE = re.compile(r"\b(var \w+|let \w+ = Mutex<).*(\[\[?[A-Z][\w.]*\]?: |\bSet<|\bSortedChunks<)")

# What has to be found here, and nothing else.
EXAMPLE = """
struct Example {
    /// Not this: [String: Int]
    private(set) var found1: [String: Int] = [:]
    let constant: [String: Int]
    let found2 = Mutex<[NodeName: Int]>([:])
    var bounded = Table<String, Set<String>>("names", limit: 1, age: .zero, whenFull: .refuse)
    var computed: Set<String> { [] }
    var list: [String] = []

    func look() {
        var local: Set<String> = []
    }
    var found3 = SortedChunks<TaskID>()
    var found4: [Cell: Int] = [:] { didSet { changes += 1 } }
}
"""


def tables(text: str) -> Iterator[tuple[int, str]]:
    """The lines that declare stored dictionaries and sets, but for constants. The indentation tells what stands in a type."""
    blocks: list[tuple[int, bool]] = []
    for number, line in enumerate(text.splitlines(), 1):
        code = line.strip()
        if not code or code.startswith("//"):
            continue
        indentation = len(line) - len(line.lstrip())
        while blocks and blocks[-1][0] >= indentation:
            blocks.pop()
        is_stored = bool(blocks) and blocks[-1][1] and not COMPUTED.search(code)
        if is_stored and "Table<" not in code and TABLE.search(code):
            yield number, code
        blocks.append((indentation, bool(TYPE.search(code))))


def main() -> int:
    found = [code for _, code in tables(EXAMPLE)]
    assert len(found) == EXAMPLE.count("found") == 4, found
    assert all(directory.is_dir() for directory in EXEMPT), EXEMPT
    code = 0
    for path in sorted(Path("Sources").rglob("*.swift")):
        if any(path.is_relative_to(directory) for directory in EXEMPT):
            continue
        for number, line in tables(path.read_text()):
            if "  // Bound: " not in line:
                print(f'{path}:{number}: make this a Table, or end the line with "// Bound: WHAT BOUNDS IT": {line}')
                code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
