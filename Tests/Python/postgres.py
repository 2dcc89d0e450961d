"""A real PostgreSQL in a temporary folder, at a free port of loopback."""

import os
import pathlib
import pwd
import secrets
import shutil
import signal
import subprocess
import tempfile

import psycopg
from conftest import free_port, until


def _programs():
    """Debian keeps them out of PATH."""
    found = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None) or shutil.which("initdb")
    assert found, "there is no server of PostgreSQL: scripts/setup --all-tests installs it"
    return pathlib.Path(found).resolve().parent


class Postgres:
    def __init__(self):
        # Not below pytest's folder or TMPDIR, which only their owner may be allowed to enter.
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="apus-postgres-", dir="/tmp"))
        self.process = None
        self.databases = 0

    def __enter__(self):
        try:
            self._start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def _start(self):
        how = {"cwd": self.folder, "env": {"LC_ALL": "C"}}
        if os.geteuid() == 0:
            # The server refuses to run as root.
            nobody = pwd.getpwnam("nobody")
            os.chown(self.folder, nobody.pw_uid, nobody.pw_gid)
            how |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        password = secrets.token_hex(16)
        (self.folder / "password").write_text(password)
        (self.folder / "password").chmod(0o644)
        made = subprocess.run(
            [_programs() / "initdb", "-D", "data", "-U", "apus", "-A", "password", "--pwfile", "password", "-E", "UTF8", "--no-sync"],
            capture_output=True, text=True, check=False, **how)
        assert made.returncode == 0, made.stdout + made.stderr
        for _ in range(5):
            port = free_port()
            self.server = f"postgresql://apus:{password}@127.0.0.1:{port}"
            with open(self.folder / "log", "ab") as log:
                self.process = subprocess.Popen(
                    [_programs() / "postgres", "-D", "data", "-h", "127.0.0.1", "-p", f"{port}", "-k", "", "-F"], stdout=log, stderr=log, **how)
            # A port may have been taken meanwhile: then the server has ended.
            until(lambda: self.process.poll() is not None or "ready to accept" in (self.folder / "log").read_text(), "PostgreSQL is ready")
            if self.process.poll() is None:
                return
        raise AssertionError((self.folder / "log").read_text())

    def database(self):
        """An address at which there are no tables yet. A schema takes far fewer files than a database."""
        self.databases += 1
        with psycopg.connect(f"{self.server}/postgres", autocommit=True) as connection:
            connection.execute(f"CREATE SCHEMA shop{self.databases}")
        return f"{self.server}/postgres?options=-csearch_path%3Dshop{self.databases}"

    def __exit__(self, *_):
        if self.process:
            # It ends its own processes, without waiting for clients.
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait()
        shutil.rmtree(self.folder)
