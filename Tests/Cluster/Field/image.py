"""Builds an image's file system from a Dockerfile without a container engine, by running its steps in a new Debian root."""

import json
import pathlib
import re
import shlex
import shutil
import string
import subprocess


def bootstrap(release, root):
    subprocess.run(["debootstrap", "--variant=minbase", release, root, "http://deb.debian.org/debian"], check=True, capture_output=True)
    # The image's user must be able to enter the root, whatever the umask.
    root.chmod(0o755)
    # Keep packages from starting their services on the host.
    (root / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    (root / "usr/sbin/policy-rc.d").chmod(0o755)
    shutil.copy("/etc/resolv.conf", root / "etc/resolv.conf")
    for settings in pathlib.Path("/etc/apt/apt.conf.d").iterdir():
        shutil.copy(settings, root / "etc/apt/apt.conf.d")


class Image:
    """The last stage of a Dockerfile. Only Debian base images and the instructions that the project's Dockerfile uses are supported."""

    def __init__(self, dockerfile, context, directory, build_arguments):
        self.directory, self.context = pathlib.Path(directory), pathlib.Path(context)
        self.build_arguments = dict(build_arguments)
        self.stage_roots = {}
        text = re.sub(r"^\s*#.*\n", "", pathlib.Path(dockerfile).read_text(), flags=re.MULTILINE).replace("\\\n", " ")
        for line in text.splitlines():
            if line.strip():
                self.apply_instruction(*line.strip().split(None, 1))

    def apply_instruction(self, instruction, arguments):
        match instruction:
            case "ARG":
                self.build_arguments.setdefault(*self.expand(arguments).split("=", 1))
            case "FROM":
                self.start_stage(*re.fullmatch(r"debian:(\w+)-slim(?: AS (\w+))?", self.expand(arguments)).groups())
            case "COPY":
                self.copy(*re.fullmatch(r"(?:--from=(\w+) )?(\S+) (\S+)", arguments).groups())
            case "RUN":
                self.run(arguments)
            case "USER":
                self.user = arguments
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

    def expand(self, text):
        return string.Template(text).substitute(self.build_arguments)

    def start_stage(self, release, name):
        base = self.directory / release
        if not base.exists():
            bootstrap(release, base)
        self.root = self.stage_roots[name] = self.directory / f"stage-{len(self.stage_roots)}"
        subprocess.run(["cp", "--archive", base, self.root], check=True)
        self.environment = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
        self.user, self.workdir, self.entrypoint = "", "/", []

    def copy(self, stage, source, target):
        origin, destination = self.stage_roots[stage] if stage else self.context, self.root / target.lstrip("/")
        if source == ".":
            shutil.copytree(origin, destination, dirs_exist_ok=True)
            return
        paths = list(origin.glob(source.lstrip("/")))
        assert paths, f"COPY: no file matches {source}"
        for path in paths:
            shutil.copy(path, destination)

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
