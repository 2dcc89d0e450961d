"""Runs the checks in `scripts/lint` on small source trees."""

import pathlib
import subprocess
import sys

import pytest

LINT = pathlib.Path(__file__).parents[2] / "scripts/lint"
DIRECTORIES = ("Sources/Core", "Sources/IO", "Sources/Server", "Sources/CLI", "Tests/Simulator", "Sources/Apus", "Sources/Clients/swift")


def lint(check, root, files):
    subprocess.run(["git", "init", "--quiet"], cwd=root, check=True)
    for name, text in ({f"{directory}/Empty.swift": "" for directory in DIRECTORIES} | files).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    result = subprocess.run([sys.executable, LINT / check], cwd=root, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (int(bool(result.stdout)), "")
    return result.stdout


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.swift", "let keyPatience = 1\n"),
        ("a.swift", 'let url = "http://host"  // The patience of a client.\n'),
        ("a.py", 'def wait():\n    """Waits until the patience ends."""\n'),
        ("a.js", "const MAX_PATIENCE = 1;\n"),
        ("script", "#!/usr/bin/env bash\nsleep 1 # patience\n"),
        ("Patience/a.txt", ""),
    ],
)
def test_a_retired_word_is_reported_with_its_replacement(tmp_path, name, text):
    assert '"patience" is a retired word; use: timeout' in lint("retired_words.py", tmp_path, {name: text})


@pytest.mark.parametrize(
    "text",
    [
        'let route = "/api/troubles"\n',
        "/// The alias `--folder` is released.\n",
        "let task = 1, mask = 2, headroom = 3\n",
        'let text = """\n    no room\n    """\n',
    ],
)
def test_strings_quotations_and_longer_words_are_allowed(tmp_path, text):
    assert lint("retired_words.py", tmp_path, {"a.swift": text}) == ""


def test_a_released_identifier_is_allowed_only_where_it_was_released(tmp_path):
    output = lint("retired_words.py", tmp_path, {"Sources/Clients/python/apus/testing/node.py": "folder = 1\n", "other.py": "folder = 1\n"})
    assert [line.split(":")[0] for line in output.splitlines()] == ["other.py"]


@pytest.mark.parametrize(("kind", "member", "limit"), [("struct", "var x{} = 0", 20), ("protocol", "func f{}()", 15)])
def test_a_type_may_reach_its_member_limit_but_not_exceed_it(tmp_path, kind, member, limit):
    for count in (limit, limit + 1):
        members = "".join(f"    {member.format(index)}\n" for index in range(count))
        output = lint("type_sizes.py", tmp_path, {"Sources/Core/A.swift": f"{kind} A {{\n{members}}}\n"})
        assert (f"A has {count} " in output) == (count > limit)


def test_computed_static_and_local_variables_are_not_counted(tmp_path):
    members = "".join(f"    var c{n}: Int {{ 0 }}\n    static let s{n} = 0\n    func f{n}() {{\n        let x = 0\n    }}\n" for n in range(21))
    assert lint("type_sizes.py", tmp_path, {"Sources/Core/A.swift": f"struct A {{\n{members}}}\n"}) == ""


def test_a_type_in_too_many_files_needs_a_reason(tmp_path):
    extensions = {f"Sources/Server/A{index}.swift": "extension A {}\n" for index in range(15)}
    assert "A spans 16 files" in lint("type_sizes.py", tmp_path, extensions | {"Sources/Core/A.swift": "enum A {}\n"})
    assert lint("type_sizes.py", tmp_path, {"Sources/Core/A.swift": "/// Size: a namespace.\nenum A {}\n"}) == ""
