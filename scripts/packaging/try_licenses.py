"""Checks that each package has the license texts and notices of the code that is linked statically into the executable.

`scripts/packaging/try` runs it: python3 scripts/packaging/try_licenses.py DEB ARCHIVE SERVER_WHEEL
"""

import json
import pathlib
import subprocess
import sys
import tempfile
import zipfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
#: A phrase from each text that does not come from a Swift package.
PHRASES = {
    "swift/LICENSE.txt": "Runtime Library Exception",
    "libdispatch/LICENSE.txt": "Runtime Library Exception",
    "foundation/LICENSE.txt": "Runtime Library Exception",
    "foundation/NOTICE.txt": "The Foundation Project",
    "foundation/LICENSE-uuid.txt": "Redistributions in binary form",
    "foundation/LICENSE-utf-conversion.txt": "Unicode, Inc.",
    "icu/LICENSE": "UNICODE LICENSE",
    "llvm/LICENSE.TXT": "LLVM Exceptions",
}


def expected_texts(program: pathlib.Path) -> dict[str, str]:
    """Returns the text that each file must contain, by its path in the license directory."""
    texts = dict(PHRASES)
    if "libhiredis" not in subprocess.check_output(["ldd", program], text=True):
        texts["hiredis/COPYING"] = "Redistributions in binary form"
    for pin in json.loads((ROOT / "Package.resolved").read_text())["pins"]:
        checkout = ROOT / ".build/release-build/checkouts" / pin["location"].rpartition("/")[2].removesuffix(".git")
        files = [path for path in checkout.iterdir() if path.is_file() and path.name.upper().startswith(("LICEN", "COPYING", "NOTICE"))]
        assert files, f"{checkout} has no license file"
        texts |= {f"{checkout.name}/{path.name}": path.read_text() for path in files}
    return texts


def main(debian_package: str, archive: str, wheel: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        work = pathlib.Path(directory)
        subprocess.run(["dpkg-deb", "--extract", debian_package, work / "debian"], check=True)
        subprocess.run(["tar", "--extract", "--file", archive, "--directory", work, "--wildcards", "*/usr/share"], check=True)
        with zipfile.ZipFile(wheel) as contents:
            contents.extractall(work / "wheel", [name for name in contents.namelist() if ".dist-info/" in name])
        locations = {
            debian_package: "debian/usr/share/licenses/apus",
            archive: "apus-*/usr/share/licenses/apus",
            wheel: "wheel/*.dist-info/licenses/static",
        }
        texts = expected_texts(work / "debian/usr/bin/apus")
        problems = [
            f"try: {pathlib.Path(package).name} lacks the text of {name}"
            for package, location in locations.items()
            for name, text in texts.items()
            if not any(text in path.read_text() for path in work.glob(f"{location}/{name}"))
        ]
    if problems:
        sys.exit("\n".join(problems))
    print(f"try: each package has all {len(texts)} license texts and notices")


if __name__ == "__main__":
    main(*sys.argv[1:])
