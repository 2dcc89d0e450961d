"""Tests that `scripts/setup` reports outdated dependencies. The real pkg-config reads fake descriptions of older libraries."""

import os
import pathlib
import shutil
import subprocess

import pytest

PROJECT = pathlib.Path(__file__).resolve().parents[2]


def run_setup(directory, *options, **versions):
    for name, version in versions.items():
        (directory / f"{name}.pc").write_text(f"Name: {name}\nDescription: test\nVersion: {version}\n")
    environment = os.environ | {"PKG_CONFIG_PATH": str(directory), "PATH": f"{directory}:{os.environ['PATH']}"}
    return subprocess.run([PROJECT / "scripts/setup", "--quiet", *options], env=environment, capture_output=True, text=True, timeout=120, check=False)


def test_every_outdated_library_is_reported(tmp_path):
    result = run_setup(tmp_path, libcurl="7.80.0", libuv="1.9.2")
    assert result.returncode == 1
    assert "libcurl 7.80.0 is too old; Apus needs 7.81 or later" in result.stderr
    assert "libuv 1.9.2 is too old; Apus needs 1.43 or later" in result.stderr


@pytest.mark.parametrize("version", ["7.81", "7.81.0", "7.100.1", "8.14.1-DEV"])
def test_the_minimum_and_later_versions_are_accepted(tmp_path, version):
    result = run_setup(tmp_path, libcurl=version)
    assert (result.returncode, result.stdout) == (0, "") and "libcurl" not in result.stderr


def test_outdated_swift_toolchain_is_reported(tmp_path):
    fake_program(tmp_path, "swiftc", "echo 'Swift version 6.1.2 (swift-6.1.2-RELEASE)'")
    result = run_setup(tmp_path)
    assert result.returncode == 1 and "Swift 6.1.2 is too old" in result.stderr


def fake_program(directory, name, script):
    (directory / name).write_text(f"#!/bin/sh\n{script}\n")
    (directory / name).chmod(0o755)


def test_another_operating_system_gets_one_message(tmp_path):
    fake_program(tmp_path, "uname", "echo Darwin")
    result = run_setup(tmp_path)
    assert result.returncode == 1 and result.stderr.count("\n") == 1 and "need Linux, and this is Darwin" in result.stderr


def test_old_curl_gets_a_hint_and_old_python_stops_only_the_tests(tmp_path):
    fake_program(tmp_path, "curl", "echo curl 7.81.0")
    fake_program(tmp_path, "python3", "echo Python 3.9.18")
    build, tests = run_setup(tmp_path), run_setup(tmp_path, "--tests")
    assert build.returncode == 0 and "curl 7.81.0 lacks the option --json" in build.stderr
    assert tests.returncode == 1 and "need Python 3.10 or later" in tests.stderr


def test_only_the_tests_need_redis(tmp_path):
    """The directory is the whole PATH of a system without apt."""
    for name in ("bash", "uname", "grep", "head", "sort", "cut", "pkg-config", "curl"):
        (tmp_path / name).symlink_to(shutil.which(name))
    fake_program(tmp_path, "swift", "true")
    build, tests = (
        subprocess.run([PROJECT / "scripts/setup", option], env=os.environ | {"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)
        for option in ("--quiet", "--tests")
    )
    assert build.returncode == 0 and "without the optional redis-server" in build.stderr, build.stderr
    assert tests.returncode == 1 and "package manager: redis-server" in tests.stderr
