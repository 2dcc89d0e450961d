"""Reports Swift types that have grown too large. `scripts/format --check` runs it.

Splitting a type into extensions does not make it smaller, because every extension can change every field. A type that exceeds a
limit must be divided, or its doc comment must give the reason in a paragraph that starts with "Size:". Protocols have no exception.
"""

import collections
import dataclasses
import re
import sys
from pathlib import Path

MAX_FILES = 15
MAX_STORED_PROPERTIES = 20
MAX_REQUIREMENTS = 15

KEYWORDS = "public|package|internal|private|fileprivate|final|indirect|mutating|weak|unowned|lazy|nonisolated"
MODIFIERS = rf"(?:@\w+(?:\([^)]*\))? |(?:{KEYWORDS})(?:\(\w+\))? )*"
TYPE = re.compile(MODIFIERS + r"(struct|class|actor|enum|protocol|extension) ([A-Z][\w.]*)")
PROPERTY = re.compile(MODIFIERS + r"(?:var|let) ")
COMPUTED = re.compile(r"^[^=]*\{(?! *(?:didSet|willSet))")
REQUIREMENT = re.compile(MODIFIERS + r"(?:static )?(?:func|var|init|subscript|associatedtype)\b")


@dataclasses.dataclass
class TypeSize:
    #: The file and line of the declaration. Empty for a type that this package only extends.
    location: str = ""
    is_protocol: bool = False
    has_reason: bool = False
    files: set[Path] = dataclasses.field(default_factory=set)
    #: Stored properties, or the requirements of a protocol.
    members: int = 0


def measure(path: Path, text: str, sizes: dict[str, TypeSize]) -> None:
    """Adds the types of one file to `sizes`. The source is formatted, so indentation shows which type a line belongs to."""
    enclosing: list[tuple[int, str, str]] = []
    comment = ""
    lines = text.splitlines()
    for number, line in enumerate(lines, 1):
        code = line.strip()
        if not code or code.startswith("//"):
            comment += code
            continue
        indentation = len(line) - len(line.lstrip())
        while enclosing and enclosing[-1][0] >= indentation and code != "{":
            enclosing.pop()
        if declaration := TYPE.match(code):
            kind = declaration[1]
            name = f"{enclosing[-1][2]}.{declaration[2]}" if enclosing else declaration[2]
            enclosing.append((indentation, kind, name))
            size = sizes[name]
            size.files.add(path)
            if kind != "extension":
                size.location, size.is_protocol, size.has_reason = f"{path}:{number}", kind == "protocol", "/// Size: " in comment
                size.members = 0
        elif enclosing and indentation == enclosing[-1][0] + 4:
            _, kind, name = enclosing[-1]
            has_observer = "didSet" in "".join(lines[number : number + 1])
            is_stored = PROPERTY.match(code) and (has_observer or not COMPUTED.search(code.split("//")[0]))
            sizes[name].members += bool(REQUIREMENT.match(code) if kind == "protocol" else is_stored)
        if not re.fullmatch(r"@\w+(\(.*\))?", code):
            comment = ""


def problems(sizes: dict[str, TypeSize]) -> list[str]:
    found = []
    for name, size in sizes.items():
        advice = 'divide it, or give the reason in a "Size:" paragraph of its doc comment'
        if size.is_protocol and size.members > MAX_REQUIREMENTS:
            found.append(f"{size.location}: {name} has {size.members} requirements (limit: {MAX_REQUIREMENTS}); divide it")
        elif size.location and not size.has_reason:
            if len(size.files) > MAX_FILES:
                found.append(f"{size.location}: {name} spans {len(size.files)} files (limit: {MAX_FILES}); {advice}")
            if size.members > MAX_STORED_PROPERTIES:
                found.append(f"{size.location}: {name} has {size.members} stored properties (limit: {MAX_STORED_PROPERTIES}); {advice}")
    return found


def main() -> int:
    # The Swift client has its own types, some with the same names as the server's.
    groups = (("Sources/Core", "Sources/IO", "Sources/Server", "Sources/CLI", "Tests/Simulator"), ("Sources/Apus", "Sources/Clients/swift"))
    found = []
    for directories in groups:
        sizes: dict[str, TypeSize] = collections.defaultdict(TypeSize)
        for directory in directories:
            paths = sorted(Path(directory).rglob("*.swift"))
            assert paths, f"{directory} has no Swift files"
            for path in paths:
                measure(path, path.read_text(), sizes)
        found += problems(sizes)
    sys.stdout.writelines(f"{problem}\n" for problem in sorted(found))
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
