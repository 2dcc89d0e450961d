"""Emulates containers without a container engine: a node runs as PID 1 of a namespace, with its own file system and limits."""

import contextlib
import os
import pathlib
import re
import signal

from machines import BINARY, Node, wait_until

# Sets up the container. `$1` is its root directory, `$2` a directory of cgroup files, `$3` its user, and the rest is the command for PID 1.
ENTER_CONTAINER = """
mount --make-rprivate /
mount -t proc proc "$1/proc"
if [ -n "$2" ]; then
    mkdir -p "$1/sys/fs/cgroup"
    mount --bind "$2" "$1/sys/fs/cgroup"
fi
root=$1 user=$3
shift 3
exec chroot ${user:+--userspec="$user"} "$root" "$@"
"""


class HostImage:
    """An image that consists of the host's file system and the executable under test."""

    root, user, workdir, entrypoint = "/", "", "/tmp", (BINARY, "node")
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": "/tmp",
        "APUS_HTTP": "0.0.0.0:8000",
        "APUS_PEER": "0.0.0.0:9000",
        "APUS_ADVERTISE": "auto",
        "APUS_NAME": "auto",
    }


class Container(Node):
    """A node in a container. `cgroup` maps the names of cgroup v2 files to their contents, and `files` is the limit on open files."""

    def __init__(self, machine, *arguments, image=HostImage, cgroup=None, files=None, data=None):
        self.machine, self.network, self.name = machine, machine.network, f"container-{machine.number}"
        self.log = self.network.directory / f"{self.name}.log"
        self.environment, self.options = {}, {}
        variables = {**image.environment, "APUS_DATA": data or self.network.directory / self.name}
        inside = ["env", "-i", f"--chdir={image.workdir}", *(f"{name}={value}" for name, value in variables.items()), *image.entrypoint, *arguments]
        if files:
            inside = ["sh", "-c", f'ulimit -n {files}; exec "$@"', "sh", *inside]
        # `unshare` stays outside the container, and exits when its child does.
        self.command = [
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "sh",
            "-ec",
            ENTER_CONTAINER,
            "sh",
            image.root,
            self._write_cgroup(cgroup) if cgroup else "",
            image.user,
            *inside,
        ]
        self.start()

    def _write_cgroup(self, files):
        directory = self.network.directory / f"{self.name}-cgroup"
        directory.mkdir()
        for name, content in files.items():
            (directory / name).write_text(f"{content}\n")
        return directory

    def await_ready(self):
        wait_until(
            lambda: self.process.poll() is not None or self.request("GET", "/readyz")[0] == 200, lambda: f"ready: {self.log.read_text()[-3000:]}"
        )
        assert self.process.poll() is None, self.log.read_text()
        return self

    @property
    def init_pid(self):
        """The host's process ID for the container's PID 1."""
        return int(pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())

    def stop(self, number=signal.SIGTERM):
        """Sends a signal to PID 1, and returns the container's exit code."""
        os.kill(self.init_pid, number)
        return self.process.wait(60)

    def processes(self):
        """Returns the state and command line of each process in the container, including zombies, by process ID."""
        found = {}
        for entry in pathlib.Path(f"/proc/{self.init_pid}/root/proc").glob("[0-9]*"):
            # Skip a process that exits while it is being read.
            with contextlib.suppress(OSError):
                state = re.search(r"^State:\s*(\S)", (entry / "status").read_text(), re.MULTILINE)[1]
                found[int(entry.name)] = state, (entry / "cmdline").read_text().replace("\0", " ").strip()
        return found


def write_script(directory, name, text):
    """Writes a shell script for `exec` tasks, and returns its directory."""
    directory.mkdir(exist_ok=True)
    (directory / name).write_text("#!/bin/sh\n" + text)
    (directory / name).chmod(0o755)
    return directory
