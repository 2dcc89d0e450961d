"""Reports dictionaries and sets in a node that have no size limit. `scripts/format --check` runs it.

A collection keyed by name grows for as long as clients send new names. Every stored dictionary or set must therefore be a `BoundedTable`, or
have a "// Bound: WHAT BOUNDS IT" comment at the end of its line, or as the last line of its doc comment.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

# These targets run outside a node, or hold values only while one message is processed.
EXEMPT = [Path("Sources", name) for name in ("CLI", "Clients/swift", "Core/Wire", "Server/APIModel", "Server/APIReports", "Server/Service")]
TYPE = re.compile(r'^[^"/]*\b(struct|class|actor|enum) \w')
COMPUTED = re.compile(r"^[^=]*(\{ .*\}|\{)$")
TABLE = re.compile(r"\b(var \w+|let \w+ = Mutex<).*(\[\[?[A-Z][\w.]*\]?: |\bSet<|\bSortedChunks<)")

# A self-test: the check must report exactly the properties named `found...`.
EXAMPLE = """
struct Example {
    /// Not this: [String: Int]
    private(set) var found1: [String: Int] = [:]
    let constant: [String: Int]
    let found2 = Mutex<[NodeName: Int]>([:])
    var bounded = BoundedTable<String, Set<String>>("names", limit: 1, age: .zero, whenFull: .refuse)
    var computed: Set<String> { [] }
    var list: [String] = []

    func look() {
        var local: Set<String> = []
    }
    var found3 = SortedChunks<TaskID>()
    var found4: [Cell: Int] = [:] { didSet { changes += 1 } }
}
"""


def stored_tables(text: str) -> Iterator[tuple[int, str]]:
    """Yields the lines that declare mutable stored dictionaries and sets. Indentation shows which lines are members of a type."""
    blocks: list[tuple[int, bool]] = []
    for number, line in enumerate(text.splitlines(), 1):
        code = line.strip()
        if not code or code.startswith("//"):
            continue
        indentation = len(line) - len(line.lstrip())
        while blocks and blocks[-1][0] >= indentation:
            blocks.pop()
        is_stored = bool(blocks) and blocks[-1][1] and not COMPUTED.search(code)
        if is_stored and "BoundedTable<" not in code and TABLE.search(code):
            yield number, code
        blocks.append((indentation, bool(TYPE.search(code))))


def main() -> int:
    found = [code for _, code in stored_tables(EXAMPLE)]
    assert len(found) == EXAMPLE.count("found") == 4, found
    assert all(directory.is_dir() for directory in EXEMPT), EXEMPT
    code = 0
    for path in sorted(Path("Sources").rglob("*.swift")):
        if any(path.is_relative_to(directory) for directory in EXEMPT):
            continue
        text = path.read_text()
        for number, line in stored_tables(text):
            if "  // Bound: " not in line and not text.splitlines()[number - 2].lstrip().startswith("/// Bound: "):
                print(f'{path}:{number}: make this a BoundedTable, or end the line with "// Bound: WHAT BOUNDS IT": {line}')
                code = 1
    return code


if __name__ == "__main__":
    sys.exit(main())
