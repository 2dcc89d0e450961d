"""Projects outside the checkout that have installed the archive of the TypeScript library."""

import functools
import os
import shutil
import subprocess

from harness import PROJECT

#: Where `scripts/packaging/node-tools` installs the tools.
TOOLS = PROJECT / ".build/node"
#: `APUS_TEST_NODE` selects another version of Node.js than the oldest that the library supports.
NODE = os.environ.get("APUS_TEST_NODE", TOOLS / "bin/node")
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("APUS_")}
ENVIRONMENT |= {"CONDA_PREFIX": f"{TOOLS}", "PATH": f"{TOOLS}/bin{os.pathsep}{os.environ['PATH']}"}
NO_TOOLS_REASON = "needs micromamba and conda-forge, to install Node.js and TypeScript"


@functools.cache
def lacks_tools():
    """Installs the tools if that is possible."""
    code = subprocess.run([PROJECT / "scripts/packaging/node-tools"], stdout=subprocess.DEVNULL, check=False).returncode
    assert code in (0, 75)
    return code != 0


def run_tool(*command, directory, check=True, **environment):
    """Returns the output, which has both streams."""
    completed = subprocess.run(
        [f"{part}" for part in command],
        cwd=directory,
        env=ENVIRONMENT | environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=300,
        check=False,
    )
    # The test runner of Node.js prints its failures last, and a summary shows only the start of this message.
    assert (completed.returncode == 0) == check, completed.stdout.rpartition("✖ failing tests:")[2]
    return completed.stdout


def make_project(directory):
    """Installs the library into a new directory, and adds the files of `Tests/Libraries/TypeScript`."""
    directory.mkdir()
    archive = run_tool(PROJECT / "scripts/packaging/npm", directory.parent, directory=directory).splitlines()[-1]
    run_tool("npm", "install", "--offline", "--no-audit", "--prefix", ".", "--cache", directory.parent / "npm-cache", archive, directory=directory)
    return shutil.copytree(PROJECT / "Tests/Libraries/TypeScript", directory, dirs_exist_ok=True)
