"""Tests that `scripts/setup` reports outdated dependencies. The real pkg-config reads fake descriptions of older libraries."""

import os
import pathlib
import subprocess

import pytest

PROJECT = pathlib.Path(__file__).resolve().parents[2]


def run_setup(directory, **versions):
    for name, version in versions.items():
        (directory / f"{name}.pc").write_text(f"Name: {name}\nDescription: test\nVersion: {version}\n")
    environment = os.environ | {"PKG_CONFIG_PATH": str(directory), "PATH": f"{directory}:{os.environ['PATH']}"}
    return subprocess.run([PROJECT / "scripts/setup", "--quiet"], env=environment, capture_output=True, text=True, timeout=120, check=False)


def test_every_outdated_library_is_reported(tmp_path):
    result = run_setup(tmp_path, libcurl="7.80.0", libuv="1.9.2")
    assert result.returncode == 1
    assert "libcurl 7.80.0 is too old; Apus needs 7.81 or later" in result.stderr
    assert "libuv 1.9.2 is too old; Apus needs 1.43 or later" in result.stderr


@pytest.mark.parametrize("version", ["7.81", "7.81.0", "7.100.1", "8.14.1-DEV"])
def test_the_minimum_and_later_versions_are_accepted(tmp_path, version):
    result = run_setup(tmp_path, libcurl=version)
    assert (result.returncode, result.stdout, result.stderr) == (0, "", "")


def test_outdated_swift_toolchain_is_reported(tmp_path):
    (tmp_path / "swiftc").write_text("#!/bin/sh\necho 'Swift version 6.1.2 (swift-6.1.2-RELEASE)'\n")
    (tmp_path / "swiftc").chmod(0o755)
    result = run_setup(tmp_path)
    assert result.returncode == 1 and "Swift 6.1.2 is too old" in result.stderr
