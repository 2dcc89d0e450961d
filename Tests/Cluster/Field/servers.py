"""Boots Debian servers: systemd runs as PID 1 of a machine, on a private copy-on-write view of this machine's file system."""

import contextlib
import os
import pathlib
import signal
import subprocess

from machines import run, wait_until

# `$1` is an empty directory, and `$2` the host name. All writes go to memory, and the kernel's settings are read-only.
BOOT = """
mount -t tmpfs tmpfs "$1"
mkdir "$1/changes" "$1/work" "$1/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/changes,workdir=$1/work" "$1/root"
cd "$1/root"
hostname "$2"
echo "$2" > etc/hostname
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for directory in dev run root; do mount -t tmpfs -o mode=755 tmpfs $directory; done
for device in null zero full random urandom tty; do cp -a /dev/$device dev; done
mkdir dev/pts .old
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx /proc/self/fd dev
# No unit of this machine starts, and apt knows only the installed packages, because the server has no route to a mirror.
rm -rf etc/systemd/system/* usr/lib/systemd/system/*.wants var/lib/apt/lists/* usr/sbin/policy-rc.d
pivot_root . .old
umount --lazy /.old
exec env -i container=apus-test /lib/systemd/systemd --unit=systemd-journald.service
"""
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}


class Server:
    """A new server on `machine`. Leaving the context cuts its power and discards its disk."""

    def __init__(self, machine, name):
        self.machine, self.name = machine, name
        self.exports = []

    def __enter__(self):
        network = self.machine.network
        tag = f"{network.tag}-{len(network.processes)}"
        self.cgroup = pathlib.Path(run("findmnt", "--noheadings", "--first-only", "--types", "cgroup2", "--output", "TARGET").strip(), tag)
        self.cgroup.mkdir()
        (network.directory / tag).mkdir()
        self.log = network.directory / f"{tag}.log"
        namespaces = ["unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child"]
        with open(self.log, "wb") as log:
            command = [*namespaces, "sh", "-ec", BOOT, "sh", network.directory / tag, self.name]
            self.process = network.start(command, self.machine.namespace, stdout=log, stderr=log, preexec_fn=self._enter_cgroup)
        try:
            wait_until(self._is_booted, lambda: f"{self.name} has booted: {self.log.read_text()}")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        if self.process.poll() is None and self._init_pid:
            os.kill(self._init_pid, signal.SIGKILL)
        self.process.wait()
        wait_until(self._remove_cgroup, f"the processes of {self.name} have exited")

    def _enter_cgroup(self):
        """Confines systemd, which manages all cgroups below its own."""
        (self.cgroup / "cgroup.procs").write_text("0")

    def _remove_cgroup(self):
        with contextlib.suppress(OSError):
            for directory, _, _ in os.walk(self.cgroup, topdown=False):
                os.rmdir(directory)
        return not self.cgroup.exists()

    @property
    def _init_pid(self):
        return int(pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text() or 0)

    def _is_booted(self):
        assert self.process.poll() is None, self.log.read_text()
        # Until then, a command would run in this machine's file system.
        is_systemd = self._init_pid and pathlib.Path(f"/proc/{self._init_pid}/comm").read_text() == "systemd\n"
        return is_systemd and self.run("systemctl is-active systemd-journald").returncode == 0

    def run(self, command, input=b""):
        """Runs a command as root in /root, with the variables of earlier `export` commands. Its output includes standard error."""
        if command.startswith("export "):
            self.exports.append(command)
        script = "\n".join(["cd /root", *self.exports, command])
        enter = ["nsenter", f"--target={self._init_pid}", "--mount", "--pid", "--uts", "--ipc", "--net", "bash", "-ec", script]
        return subprocess.run(enter, input=input, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=ENVIRONMENT, timeout=180, check=False)

    def output(self, command, input=b""):
        result = self.run(command, input)
        assert result.returncode == 0, f"{self.name}: {command}\n{result.stdout.decode()}\n{self.run('journalctl -n 30').stdout.decode()}"
        return result.stdout

    def write(self, path, content):
        self.output(f"mkdir -p $(dirname {path}) && cat > {path}", content)
