"""Builds an image's file system from a Dockerfile without a container engine, by running its steps in a new Debian root."""

import json
import pathlib
import re
import shlex
import shutil
import subprocess


class Image:
    """The result of a Dockerfile. Only the instructions that the project's Dockerfile uses are supported."""

    def __init__(self, dockerfile, context, root):
        self.root, self.context = pathlib.Path(root), pathlib.Path(context)
        self.environment = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
        self.user, self.workdir, self.entrypoint = "", "/", []
        text = re.sub(r"^\s*#.*\n", "", pathlib.Path(dockerfile).read_text(), flags=re.MULTILINE).replace("\\\n", " ")
        for line in text.splitlines():
            if line.strip():
                self.apply_instruction(*line.strip().split(None, 1))

    def apply_instruction(self, instruction, arguments):
        match instruction:
            case "FROM":
                self.bootstrap(re.fullmatch(r"debian:(\w+)-slim", arguments)[1])
            case "COPY":
                source, target = shlex.split(arguments)
                for path in self.context.glob(source):
                    shutil.copy(path, self.root / target.lstrip("/"))
            case "RUN":
                self.run(arguments)
            case "USER":
                self.user = f"{arguments}:{arguments}"
            case "WORKDIR":
                self.workdir = arguments
            case "ENV":
                self.environment |= dict(word.split("=", 1) for word in shlex.split(arguments))
            case "ENTRYPOINT":
                self.entrypoint = json.loads(arguments)
            case "VOLUME" | "EXPOSE":
                pass
            case _:
                raise AssertionError(f"{instruction} is not supported")

    def bootstrap(self, release):
        subprocess.run(["debootstrap", "--variant=minbase", release, self.root, "http://deb.debian.org/debian"], check=True, capture_output=True)
        # pytest creates directories that only their owner can access.
        self.root.chmod(0o755)
        # Keep packages from starting their services on the host.
        (self.root / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
        (self.root / "usr/sbin/policy-rc.d").chmod(0o755)
        shutil.copy("/etc/resolv.conf", self.root / "etc/resolv.conf")
        for settings in pathlib.Path("/etc/apt/apt.conf.d").iterdir():
            shutil.copy(settings, self.root / "etc/apt/apt.conf.d")

    def run(self, command):
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        result = subprocess.run(
            [
                "unshare",
                "--mount",
                "--pid",
                "--fork",
                "--kill-child",
                "sh",
                "-ec",
                'mount -t proc proc "$0/proc"; exec chroot "$0" "$@"',
                self.root,
                "env",
                "-i",
                "DEBIAN_FRONTEND=noninteractive",
                *variables,
                "sh",
                "-c",
                command,
            ],
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, f"{command}\n{result.stdout[-2000:]}{result.stderr[-2000:]}"
