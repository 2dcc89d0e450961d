"""Django projects in temporary directories, with their commands as real processes."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import textwrap
import urllib.parse

import pytest
from earlier_libraries import extract_library
from harness import BINARY, LIBRARY, start_session

SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}
FILES = {
    "manage.py": """
        import os
        from django.core.management import execute_from_command_line

        os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
        execute_from_command_line()
    """,
    "shop/__init__.py": "",
    "shop/framework.py": """
        try:
            from django.tasks import default_task_backend, exceptions, signals, task
        except ImportError:
            from django_tasks import default_task_backend, exceptions, signals, task
    """,
}


def postgres_database(server, **settings):
    """The `DATABASES` entry for the database `postgres` of a server."""
    url = urllib.parse.urlsplit(server.server)
    return {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "postgres",
        "USER": url.username,
        "PASSWORD": url.password,
        "HOST": url.hostname,
        "PORT": url.port,
    } | settings


class Project:
    def __init__(self, directory):
        self.directory = directory
        self.python = sys.executable
        self.processes = []
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("APUS_", "DJANGO_"))}
        path = os.pathsep.join([str(LIBRARY), *filter(None, [os.environ.get("PYTHONPATH")])])
        self.environment = inherited | {"PYTHONPATH": path, "APUS_PROGRAM": BINARY, "PYTHONUNBUFFERED": "1"}

    def write(self, files):
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(textwrap.dedent(text))

    def create(self, files, **settings):
        """Writes a project with the app `shop`."""
        settings = {
            "SECRET_KEY": "x",
            "INSTALLED_APPS": ["apus.django", "shop"],
            "DATABASES": {"default": SQLITE},
            "DEFAULT_AUTO_FIELD": "django.db.models.BigAutoField",
        } | settings
        self.write(FILES | {"shop/settings.py": "".join(f"{name} = {value!r}\n" for name, value in settings.items())} | files)
        self.environment["DJANGO_SETTINGS_MODULE"] = "shop.settings"

    def run(self, *arguments, code=0):
        """Runs Python, checks its exit code, and returns its output."""
        completed = subprocess.run(
            [self.python, *arguments],
            cwd=self.directory,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=120,
            check=False,
        )
        assert completed.returncode == code, completed.stdout + self.log
        return completed.stdout

    def manage(self, *arguments, code=0):
        return self.run("manage.py", *arguments, code=code)

    def script(self, source, code=0):
        return self.run("-c", "import django; django.setup()\n" + textwrap.dedent(source), code=code)

    def start(self, *arguments):
        with open(self.directory / "log", "ab") as log:
            self.processes.append(start_session([self.python, *arguments], cwd=self.directory, env=self.environment, stdout=log, stderr=log))
        return self.processes[-1]

    @property
    def log(self):
        """The output of all started processes."""
        return (self.directory / "log").read_text() if self.processes else ""

    def stop(self):
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(10)
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


@pytest.fixture(name="project")
def project_fixture(tmp_path):
    project = Project(tmp_path)
    yield project
    exit_codes = [process.poll() for process in project.processes]
    project.stop()
    # pytest shows this output if the test fails.
    print(f"{project.log}exit codes before the teardown: {exit_codes}")


@pytest.fixture(name="postgres", scope="module")
def postgres_fixture():
    from postgres import Postgres

    with Postgres() as server:
        yield server


@pytest.fixture(name="django_6_python", scope="module")
def django_6_python_fixture(tmp_path_factory):
    """Yields an interpreter with Django 6 or later, which needs Python 3.12."""
    import django

    if django.VERSION >= (6, 0):
        yield sys.executable
        return
    candidates = [
        sys.executable,
        *filter(None, map(shutil.which, ("python3.13", "python3.12"))),
        *pathlib.Path.home().glob(".pyenv/versions/3.1[2-9]*/bin/python"),
    ]
    is_new = "import sys; sys.exit(sys.version_info < (3, 12))"
    found = next((path for path in candidates if subprocess.run([path, "-c", is_new], capture_output=True, check=False).returncode == 0), None)
    if not found:
        pytest.skip("needs an installed interpreter of Python 3.12 or later")
    directory = tmp_path_factory.mktemp("django")
    subprocess.run([found, "-m", "venv", "--without-pip", directory], check=True)
    subprocess.run(
        [
            sys.executable,
            "-m",
            "pip",
            "--quiet",
            "--disable-pip-version-check",
            "--python",
            directory / "bin/python",
            "install",
            "--no-compile",
            "django>=6",
            "pytest",
        ],
        check=True,
        timeout=100,
    )
    yield directory / "bin/python"
    shutil.rmtree(directory)


@pytest.fixture(name="library_1_3", scope="module")
def library_1_3_fixture(tmp_path_factory):
    """A directory with the library of release 1.3."""
    return extract_library("894fbe90", tmp_path_factory.mktemp("library"))
