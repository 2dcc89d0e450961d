"""Runs `./cluster` in a small package, with the real toolchain."""

import json
import pathlib
import shutil
import subprocess

import pytest

pytestmark = pytest.mark.second_tier
PROJECT = pathlib.Path(__file__).parents[2]
MANIFEST = """// swift-tools-version: 6.2
import PackageDescription
let package = Package(name: "apus", targets: [.executableTarget(name: "apus")])
"""


@pytest.fixture
def package(tmp_path):
    for name in ("cluster", "scripts/setup", "scripts/packaging/build", "scripts/packaging/swift-build"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(PROJECT / name, tmp_path / name)
    (tmp_path / "Package.swift").write_text(MANIFEST)
    (tmp_path / "Sources/apus").mkdir(parents=True)
    return tmp_path


def run_cluster(package, source):
    (package / "Sources/apus/main.swift").write_text(source)
    return subprocess.run([package / "cluster"], capture_output=True, text=True, check=False)


def test_a_failed_static_link_falls_back_to_dynamic_linking(package):
    # Only the static link is given a library that does not exist.
    wrapper = package / "scripts/packaging/swift-build"
    breakage = 'if [[ ${APUS_STATIC_RUNTIME:-} == 1 ]]; then set -- "$@" -Xlinker -lmissing; fi\nexec swift build'
    wrapper.write_text(wrapper.read_text().replace("exec swift build", breakage))
    first = run_cluster(package, 'print("first")')
    assert (first.returncode, first.stdout) == (0, "first\n") and "static linking failed" in first.stderr, first.stderr
    assert "-lmissing" in (package / ".build/release-build/apus.log").read_text()
    second = run_cluster(package, 'print("second")')
    assert "-lmissing" not in (package / ".build/release-build/apus.log").read_text(), "the static link is tried only once"
    assert (second.returncode, second.stdout) == (0, "second\n"), second.stderr


def test_a_compiler_error_is_shown_and_does_not_disable_static_linking(package):
    result = run_cluster(package, "print(undefined)")
    assert result.returncode == 1 and "cannot find 'undefined'" in result.stderr, result.stderr
    assert "static linking failed" not in (package / ".build/release-build/apus.log").read_text()


def test_the_chosen_build_is_kept_until_another_is_chosen(package):
    def run(*arguments):
        return subprocess.run([package / "cluster", *arguments], capture_output=True, text=True, check=False)

    (package / "Sources/apus/main.swift").write_text("print(_isDebugAssertConfiguration(), CommandLine.arguments.count)")
    misplaced = run("up", "3", "--debug")
    assert misplaced.returncode == 64 and "./cluster --debug up 3" in misplaced.stderr and not (package / ".build").exists()
    assert run("--debug", "up").stdout == run("up").stdout == "true 2\n" and not (package / ".build/release-build").exists()
    release = run("--release", "up")
    assert release.stdout == run("up").stdout == "false 2\n" and "./cluster --debug up 3" in release.stderr.splitlines()[0]


def test_on_other_systems_the_node_library_is_only_an_explanation(tmp_path):
    (tmp_path / "Package.swift").write_text((PROJECT / "Package.swift").read_text().replace("#if !os(Linux)", "#if true"))
    manifest = json.loads(subprocess.check_output(["swift", "package", "dump-package"], cwd=tmp_path))
    paths = {target["name"]: PROJECT / target["path"] for target in manifest["targets"]}
    assert set(paths) == {"Apus", "ApusTesting", "ApusNode"}
    result = subprocess.run(["swiftc", "-typecheck", *paths["ApusNode"].iterdir()], capture_output=True, text=True, check=False)
    assert result.returncode == 1 and "error: Apus nodes need Linux" in result.stderr
