"""The library as pip installs it, each time into an empty environment: a worker runs there, and the fixtures are known to pytest."""

import os
import pathlib
import shutil
import subprocess
import sys
import textwrap

import pytest
from conftest import BINARY, LIBRARY, PROJECT, until

PIP = sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", "--python"
SHOP = """
    import apus

    @apus.task
    def greet(name: str) -> str:
        return f"hello {name}"
"""


def run(*command, folder, **environment):
    """What a program says. It does not see the library of this checkout."""
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(
        [str(part) for part in command], cwd=folder, env=inherited | environment, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    """Wheel and source archive."""
    folder = tmp_path_factory.mktemp("packages")
    return run(PROJECT / "scripts/packaging/python", folder, folder=folder).split()


@pytest.fixture
def environment(tmp_path):
    """Installs something where nothing is, and returns the Python of that."""

    def install(*what):
        run(sys.executable, "-m", "venv", "--without-pip", tmp_path / "user", folder=tmp_path)
        python = tmp_path / "user/bin/python"
        run(*PIP, python, "install", *what, folder=tmp_path)
        (tmp_path / "shop.py").write_text(textwrap.dedent(SHOP))
        return python

    yield install
    shutil.rmtree(tmp_path / "user", ignore_errors=True)


def works(python, folder, url, **environment):
    """Whether a worker runs there that somebody can submit to."""
    with (folder / "worker.log").open("wb") as log:
        worker = subprocess.Popen(
            [python, "-m", "apus", "worker", "shop", "--slots", "1"], cwd=folder, stdout=log, stderr=log,
            env={name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | {"APUS_URL": url} | environment)
    try:
        def says():
            """Until the worker has asked for tasks the type is not known."""
            assert worker.poll() is None, (folder / "worker.log").read_text()
            program = "import apus, shop\ntry: print(shop.greet.submit('Ann').result())\nexcept apus.Refused as error: print(error)"
            said = run(python, "-c", program, folder=folder, APUS_URL=url, **environment)
            assert "hello" in said or "unknown task type" in said, said
            return "hello Ann" in said

        return until(says, "the worker answers", 60)
    finally:
        worker.terminate()
        worker.wait(60)


def test_a_wheel(packages, environment, tmp_path, node):
    python = environment(packages[0], "pytest")
    found = run(python, "-c", "import apus; print(apus.__file__)", folder=tmp_path)
    assert found.strip().endswith("apus/__init__.py")
    assert pathlib.Path(found.strip()).with_name("py.typed").exists()
    assert works(python, tmp_path, node.url)
    # Pytest knows the fixtures by itself.
    (tmp_path / "test_shop.py").write_text(textwrap.dedent("""
        from shop import greet

        def test_in_memory(apus_cluster):
            assert greet.submit("Ann").result() == "hello Ann"

        def test_for_real(apus_node):
            assert greet.submit("Ann").result() == "hello Ann"
    """))
    assert "2 passed" in run(python, "-m", "pytest", "-q", "-p", "no:cacheprovider", folder=tmp_path, APUS_PROGRAM=BINARY)


def test_a_source_archive(packages, environment, tmp_path, node):
    assert works(environment(packages[1]), tmp_path, node.url)


def test_a_git_url(environment, tmp_path, node):
    repository = tmp_path / "repository"
    shutil.copytree(LIBRARY.parent, repository / "Sources/Clients/python", ignore=shutil.ignore_patterns("__pycache__"))
    author = "-c", "user.name=test", "-c", "user.email=test@localhost"
    for command in (["init", "--quiet"], ["add", "."], [*author, "commit", "--quiet", "--message", "The library"]):
        run("git", *command, folder=repository)
    python = environment(f"git+file://{repository}#egg=apus&subdirectory=Sources/Clients/python")
    assert works(python, tmp_path, node.url)
    # Who works on it has it from the checkout.
    run(*PIP, python, "install", "--editable", "Sources/Clients/python", folder=repository)
    found = run(python, "-c", "import apus, apus.testing; print(apus.__file__)", folder=tmp_path)
    assert found.strip() == f"{repository}/Sources/Clients/python/apus/__init__.py"


def test_a_copy_of_the_file_and_its_folder(tmp_path, node):
    (tmp_path / "shop.py").write_text(textwrap.dedent(SHOP))
    assert works(sys.executable, tmp_path, node.url, PYTHONPATH=str(LIBRARY.parent))


def test_library_and_program_have_one_version(packages):
    version = run(BINARY, "--version", folder=PROJECT).split()[1]
    assert [pathlib.Path(package).name for package in packages] == [f"apus-{version}-py3-none-any.whl", f"apus-{version}.tar.gz"]
