"""Finds the executable that a benchmark measures."""

import functools
import pathlib
import subprocess

SCRIPTS = pathlib.Path(__file__).resolve().parents[2]


@functools.cache
def release_executable() -> str:
    """Builds it if necessary. Benchmarks must not run `./cluster`, which may be set to the debug build."""
    subprocess.run([SCRIPTS / "setup", "--quiet"], check=True)
    return subprocess.run([SCRIPTS / "packaging/build", "apus"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
