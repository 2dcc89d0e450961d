"""Runs Django's own tests for task backends against ours.

They come from `tests/tasks` in the source distribution of the installed Django. Django 5.2 has no such tests, so there the test
installs Django 6 into an environment of its own.
"""

import json
import subprocess
import sys
import tarfile

import pytest
from django_projects import django_6_python_fixture, project_fixture  # noqa: F401

pytestmark = pytest.mark.thorough

#: For each of Django's files, the module of the backend under test. It is replaced with `adapters`.
REPLACED_MODULES = {
    "test_tasks.py": "django.tasks.backends.dummy",
    "test_dummy_backend.py": "django.tasks.backends.dummy",
    "test_immediate_backend.py": "django.tasks.backends.immediate",
    "test_custom_backend.py": "django.tasks.backends.base",
}
INAPPLICABLE = {
    "DummyBackendTestCase.test_refresh_result": "modifies a result in the list of the dummy backend",
    "DummyBackendTestCase.test_refresh_result_async": "modifies a result in the list of the dummy backend",
    "DummyBackendTestCase.test_clear": "only the dummy backend has `clear`",
    "ImmediateBackendTestCase.test_cannot_get_result": "Apus supports `get_result`",
    "ImmediateBackendTestCase.test_cannot_refresh_result": "Apus supports `refresh`",
    "ImmediateBackendTestCase.test_cannot_pass_run_after": "Apus supports `run_after`",
    "CustomBackendTestCase.test_backend_does_not_support_priority": "Apus supports priorities",
    "CustomBackendTestCase.test_no_enqueue": "needs an abstract base class",
}
FILES = {
    "adapters.py": '''
        import apus.django
        import apus.testing

        BaseTaskBackend = apus.django.Backend

        class DummyBackend(apus.django.Backend):
            """Enqueues to a real node that has no worker."""

            ids = []

            def enqueue(self, task, args, kwargs):
                result = super().enqueue(task, args, kwargs)
                self.ids.append(result.id)
                return result

            @property
            def results(self):
                return [self.get_result(id) for id in self.ids]

            def clear(self):
                self.ids.clear()

        class ImmediateBackend(apus.django.Backend):
            """Runs each task once in this process, where the tests capture the log, and returns the stored result."""

            def default_options(self, task):
                return super().default_options(task) | {"max_retries": 0}

            def enqueue(self, task, args, kwargs):
                with apus.testing.Cluster() as cluster:
                    result = super().enqueue(task, args, kwargs)
                    cluster.run()
                    result.refresh()
                return result
    ''',
    "run.py": """
        import json, pathlib, unittest
        import django
        from django.test.utils import iter_test_cases

        django.setup()
        suite = unittest.defaultTestLoader.discover("tasks", top_level_dir=".")
        name = lambda test: ".".join(getattr(test, "test_case", test).id().split(".")[-2:])
        problems = {name(test): None for test in iter_test_cases(suite)}
        result = suite.run(unittest.TestResult())
        problems |= {name(test): text for test, text in result.failures + result.errors + result.skipped}
        pathlib.Path("problems.json").write_text(json.dumps(problems))
    """,
}


def download_tests(version, directory):
    """Returns the text of each file in `tests/tasks`, by name."""
    # The installed pip may run under a Python that this version of Django does not support.
    options = ["--quiet", "--disable-pip-version-check", "--no-deps", "--ignore-requires-python", "--no-binary", "django", "--dest", directory]
    subprocess.run([sys.executable, "-m", "pip", "download", *options, f"django=={version}"], check=True, timeout=300)
    (path,) = directory.glob("*.tar.gz")
    with tarfile.open(path) as archive:
        members = (member for member in archive if member.isfile() and member.name.split("/")[1:-1] == ["tests", "tasks"])
        return {member.name.rpartition("/")[2]: archive.extractfile(member).read().decode() for member in members}


def test_the_backend_passes_the_tests_of_django(django_6_python, project, node, tmp_path_factory):
    project.python = django_6_python
    version = project.run("-m", "django", "--version").strip()
    files = download_tests(version, tmp_path_factory.mktemp("source"))
    assert {name for name in files if name.startswith("test")} == REPLACED_MODULES.keys()
    for name, module in REPLACED_MODULES.items():
        assert module in files[name], name
        files[name] = files[name].replace(module, "adapters")
    files = FILES | {f"tasks/{name}": text for name, text in files.items()}
    project.create(files, INSTALLED_APPS=[], APUS={"URL": node.url}, TASKS={"default": {"BACKEND": "apus.django.Backend"}})
    project.run("run.py")

    problems = json.loads((project.directory / "problems.json").read_text())
    failed = {name for name, text in problems.items() if text}
    print(f"Django {version}: {len(problems) - len(failed)} tests pass, and {len(INAPPLICABLE)} do not apply:")
    print(*(f"  {name}: {reason}" for name, reason in INAPPLICABLE.items()), sep="\n")
    assert failed == INAPPLICABLE.keys(), "\n".join(f"{name}\n{problems[name]}" for name in failed - INAPPLICABLE.keys())
