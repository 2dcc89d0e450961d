"""The Python libraries of earlier releases, read from git history."""

import functools
import shutil
import subprocess

import pytest
from harness import LIBRARY, PROJECT

#: The commit of release 1.0. The other releases descend from it.
FIRST_RELEASE = "de97643"
SKIP_REASON = "needs the git history, which a shallow clone or a source archive lacks"


@functools.cache
def lacks_history():
    command = ["git", "cat-file", "-e", FIRST_RELEASE]
    return not shutil.which("git") or subprocess.run(command, cwd=PROJECT, capture_output=True, check=False).returncode != 0


def extract_library(commit, directory):
    """Writes the library of a commit to `directory`, and returns the directory."""
    if lacks_history():
        pytest.skip(SKIP_REASON)
    archive = subprocess.run(["git", "archive", f"{commit}:{LIBRARY.relative_to(PROJECT)}"], cwd=PROJECT, stdout=subprocess.PIPE, check=True)
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory
