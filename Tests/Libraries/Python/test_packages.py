"""Installs the library with pip into empty virtual environments, and checks that a worker runs and pytest finds the fixtures."""

import os
import pathlib
import shutil
import subprocess
import sys
import textwrap

import pytest
from harness import BINARY, LIBRARY, PROJECT, until

pytestmark = pytest.mark.second_tier

PIP = sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--python"
SHOP = """
    import apus

    @apus.task
    def greet(name: str) -> str:
        return f"hello {name}"
"""


def run(*command, directory, **environment):
    """Runs a command without this checkout's library on PYTHONPATH, and returns its stdout."""
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    completed = subprocess.run(
        [str(part) for part in command], cwd=directory, env=inherited | environment, capture_output=True, text=True, timeout=100, check=False
    )
    assert completed.returncode == 0, completed.stdout + completed.stderr
    return completed.stdout


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """Builds the packages. Returns the paths of the wheel and the source distribution."""
    directory = tmp_path_factory.mktemp("packages")
    return run(PROJECT / "scripts/packaging/python", directory, directory=directory).split()


@pytest.fixture
def environment(tmp_path):
    """Returns a function that installs packages into a new virtual environment and returns its interpreter."""

    def install(*requirements):
        run(sys.executable, "-m", "venv", "--without-pip", tmp_path / "user", directory=tmp_path)
        python = tmp_path / "user/bin/python"
        run(*PIP, python, "install", *requirements, directory=tmp_path)
        (tmp_path / "shop.py").write_text(textwrap.dedent(SHOP))
        return python

    yield install
    shutil.rmtree(tmp_path / "user", ignore_errors=True)


def worker_completes_task(python, directory, url, **environment):
    """Starts a worker with the interpreter `python`, and returns True once it has completed a task."""
    with (directory / "worker.log").open("wb") as log:
        worker = subprocess.Popen(
            [python, "-m", "apus", "worker", "shop", "--slots", "1"],
            cwd=directory,
            stdout=log,
            stderr=log,
            env={name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | {"APUS_URL": url} | environment,
        )
    try:

        def try_task():
            """The node rejects the task type until the worker has polled for it."""
            assert worker.poll() is None, (directory / "worker.log").read_text()
            program = "import apus, shop\ntry: print(shop.greet.submit('Ann').result())\nexcept apus.Refused as error: print(error)"
            output = run(python, "-c", program, directory=directory, APUS_URL=url, **environment)
            assert "hello" in output or "unknown task type" in output, output
            return "hello Ann" in output

        return until(try_task, "the worker completes a task", 60)
    finally:
        worker.terminate()
        worker.wait(60)


def test_the_wheel_provides_a_worker_and_the_pytest_fixtures(packages, environment, tmp_path, node):
    python = environment(packages[0], "pytest")
    found = run(python, "-c", "import apus; print(apus.__file__)", directory=tmp_path)
    assert found.strip().endswith("apus/__init__.py")
    assert pathlib.Path(found.strip()).with_name("py.typed").exists()
    assert worker_completes_task(python, tmp_path, node.url)
    # pytest discovers the fixtures through the package's entry point.
    (tmp_path / "test_shop.py").write_text(
        textwrap.dedent("""
        from shop import greet

        def test_in_memory(apus_cluster):
            assert greet.submit("Ann").result() == "hello Ann"

        def test_for_real(apus_node):
            assert greet.submit("Ann").result() == "hello Ann"
    """)
    )
    assert "2 passed" in run(python, "-m", "pytest", "-q", "-p", "no:cacheprovider", directory=tmp_path, APUS_PROGRAM=BINARY)


@pytest.mark.thorough
def test_the_source_distribution_provides_a_worker(packages, environment, tmp_path, node):
    assert worker_completes_task(environment(packages[1]), tmp_path, node.url)


@pytest.mark.thorough
def test_the_library_installs_from_a_git_url_and_as_editable(environment, tmp_path, node):
    repository = tmp_path / "repository"
    shutil.copytree(LIBRARY, repository / "Sources/Clients/python", ignore=shutil.ignore_patterns("__pycache__"))
    author = "-c", "user.name=test", "-c", "user.email=test@localhost"
    for command in (["init", "--quiet"], ["add", "."], [*author, "commit", "--quiet", "--message", "The library"]):
        run("git", *command, directory=repository)
    python = environment(f"git+file://{repository}#egg=apus&subdirectory=Sources/Clients/python")
    assert worker_completes_task(python, tmp_path, node.url)
    # Contributors use an editable install of the checkout.
    run(*PIP, python, "install", "--editable", "Sources/Clients/python", directory=repository)
    found = run(python, "-c", "import apus, apus.testing; print(apus.__file__)", directory=tmp_path)
    assert found.strip() == f"{repository}/Sources/Clients/python/apus/__init__.py"


def test_the_library_works_from_its_source_directory(tmp_path, node):
    (tmp_path / "shop.py").write_text(textwrap.dedent(SHOP))
    assert worker_completes_task(sys.executable, tmp_path, node.url, PYTHONPATH=str(LIBRARY))


def test_the_library_and_the_server_have_the_same_version(packages):
    version = run(BINARY, "--version", directory=PROJECT).split()[1]
    assert [pathlib.Path(package).name for package in packages] == [f"apus-{version}-py3-none-any.whl", f"apus-{version}.tar.gz"]
