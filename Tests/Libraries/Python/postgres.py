"""A real PostgreSQL server in a temporary directory, on a free loopback port."""

import os
import pathlib
import pwd
import secrets
import shutil
import signal
import subprocess
import tempfile

import psycopg
from harness import free_port, until


def _bin_directory():
    """Debian does not put the server programs on PATH."""
    found = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None) or shutil.which("initdb")
    assert found, "PostgreSQL is not installed: scripts/setup --all-tests installs it"
    return pathlib.Path(found).resolve().parent


class Postgres:
    def __init__(self):
        # Not under pytest's directory or TMPDIR, which may be accessible only to their owner.
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="apus-postgres-", dir="/tmp"))
        self._popen_options = {"cwd": self.directory, "env": {"LC_ALL": "C"}}
        self.process = None
        self.databases = 0

    def __enter__(self):
        try:
            self._create()
        except BaseException:
            self.__exit__()
            raise
        return self

    def _create(self):
        if os.geteuid() == 0:
            # The server refuses to run as root.
            nobody = pwd.getpwnam("nobody")
            os.chown(self.directory, nobody.pw_uid, nobody.pw_gid)
            self._popen_options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        password = secrets.token_hex(16)
        (self.directory / "password").write_text(password)
        (self.directory / "password").chmod(0o644)
        initdb = subprocess.run(
            [_bin_directory() / "initdb", "-D", "data", "-U", "apus", "-A", "password", "--pwfile", "password", "-E", "UTF8", "--no-sync"],
            capture_output=True,
            text=True,
            check=False,
            **self._popen_options,
        )
        assert initdb.returncode == 0, initdb.stdout + initdb.stderr
        self.port = free_port()
        self.server = f"postgresql://apus:{password}@127.0.0.1:{self.port}"
        self.start()

    def start(self):
        """Starts the server and waits until it accepts connections."""
        log = self.directory / "log"
        with open(log, "wb") as output:
            self.process = subprocess.Popen(
                [_bin_directory() / "postgres", "-D", "data", "-h", "127.0.0.1", "-p", f"{self.port}", "-k", "", "-F"],
                stdout=output,
                stderr=output,
                **self._popen_options,
            )
        until(lambda: self.process.poll() is not None or "ready to accept" in log.read_text(), "PostgreSQL is ready")
        assert self.process.poll() is None, log.read_text()

    def stop(self):
        """Performs a fast shutdown, which closes every client connection."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait(30)

    def restart(self):
        """Stops the server, then starts it on the same port with the same data."""
        self.stop()
        self.start()

    def database(self):
        """Creates an empty schema and returns its URL. A schema needs far fewer files than a database."""
        self.databases += 1
        with psycopg.connect(f"{self.server}/postgres", autocommit=True) as connection:
            connection.execute(f"CREATE SCHEMA shop{self.databases}")
        return f"{self.server}/postgres?options=-csearch_path%3Dshop{self.databases}"

    def __exit__(self, *_):
        if self.process:
            # Immediate shutdown: the server stops its child processes without waiting for clients.
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait()
        shutil.rmtree(self.directory)
