"""The backend for Django's tasks, in a project that knows nothing else of Apus: in memory, and with a node and a worker."""

import os
import pathlib
import shutil
import subprocess
import sys
import textwrap

import pytest
from conftest import BINARY, LIBRARY, until

FILES = {
    "settings.py": """
        SECRET_KEY = "x"
        USE_TZ = True
        INSTALLED_APPS = ["shop"]
        DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
        TASKS = {"default": {"BACKEND": "apus.django.Backend", "QUEUES": [], "OPTIONS": {"max_retries": 1, "retry": {"base": 0.01}}}}
        TASKS["default"]["OUTBOX"] = "default"
    """,
    "shop/__init__.py": "",
    "shop/tasks.py": """
        from django.contrib.auth import get_user_model
        from django.db import connection
        from django.tasks import task

        @task
        def add(a, b=1):
            with connection.cursor() as cursor:
                return cursor.execute("select %s + %s", [a, b]).fetchone()[0]

        @task(takes_context=True, priority=50, queue_name="mail")
        async def greet(context, name):
            return f"hello {name}, {context.attempt}"

        @task
        def find(number):
            raise LookupError(number)

        @task
        def a_function_whose_name_is_longer_than_a_type_of_tasks_may_be_here():
            return "long"
    """,
    "test_shop.py": """
        import datetime
        import time
        import apus
        import django
        import pytest
        from django.db import connection, transaction
        from django.tasks import TaskResultStatus
        from django.tasks.exceptions import TaskResultDoesNotExist

        django.setup()
        from shop import tasks

        def check(go_on):
            def ended(result):
                end = time.monotonic() + 30
                while not result.is_finished and time.monotonic() < end:
                    go_on()
                    result.refresh()
                return result

            assert ended(tasks.add.enqueue(2, b=3)).return_value == 5
            assert ended(tasks.greet.enqueue("Ann")).return_value == "hello Ann, 1"
            assert ended(tasks.a_function_whose_name_is_longer_than_a_type_of_tasks_may_be_here.enqueue()).return_value == "long"
            failed = ended(tasks.find.enqueue(7))
            assert (failed.status, failed.errors[0].exception_class, failed.attempts) == (TaskResultStatus.FAILED, LookupError, 2)
            assert "raise LookupError(number)" in failed.errors[0].traceback and failed.errors[0].traceback.startswith("Traceback (")
            later = tasks.add.using(run_after=datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(hours=1)).enqueue(1)
            assert tasks.add.get_result(later.id).status == TaskResultStatus.READY
            assert tasks.add.get_result(later.id).kwargs == {}
            with pytest.raises(TaskResultDoesNotExist):
                tasks.add.get_result("7")

        def test_in_memory(apus_cluster):
            later = tasks.greet.enqueue("Bob")
            (told,) = apus_cluster.tasks
            assert (told["task_type"], told["queue"], told["priority"], told["status"]) == ("shop.tasks.greet", "mail", 7, "pending")
            check(lambda: apus_cluster.advance(seconds=1))

        def test_with_a_worker():
            check(lambda: time.sleep(0.02))

        def test_in_a_transaction():
            with connection.cursor() as cursor:
                apus.create_outbox(cursor)
            with pytest.raises(ZeroDivisionError), transaction.atomic():
                undone = tasks.add.enqueue(1)
                1 / 0
            with transaction.atomic():
                kept = tasks.add.enqueue(2, b=5)
                with pytest.raises(ZeroDivisionError), transaction.atomic():
                    tasks.add.enqueue(3)
                    1 / 0
                wrong = tasks.add.using(queue_name="no queue has this name").enqueue(4)
            assert (tasks.add.get_result(kept.id).status, tasks.add.get_result(kept.id).args) == (TaskResultStatus.READY, [2])
            assert apus.Relay("django:default").drain() == 1
            end = time.monotonic() + 30
            while not kept.is_finished and time.monotonic() < end:
                kept.refresh()
            assert kept.return_value == 7
            wrong.refresh()
            assert (wrong.status, wrong.errors[0].exception_class) == (TaskResultStatus.FAILED, apus.Refused)
            with pytest.raises(TaskResultDoesNotExist):
                tasks.add.get_result(undone.id)
    """,
}


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """One with Django 6, which wants Python 3.12."""
    installed = [sys.executable, *filter(None, map(shutil.which, ("python3.13", "python3.12"))),
                 *pathlib.Path.home().glob(".pyenv/versions/3.1[2-9]*/bin/python")]
    is_new = "import sys; sys.exit(sys.version_info < (3, 12))"
    found = next((path for path in installed if subprocess.run([path, "-c", is_new], capture_output=True, check=False).returncode == 0), None)
    if not found:
        pytest.skip("there is no Python 3.12")
    folder = tmp_path_factory.mktemp("django")
    subprocess.run([found, "-m", "venv", folder], check=True)
    subprocess.run([folder / "bin/pip", "install", "--quiet", "--disable-pip-version-check", "django>=6", "pytest"], check=True, timeout=100)
    yield folder / "bin/python"
    shutil.rmtree(folder)


def test_a_project(python, node, tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(textwrap.dedent(text))
    environment = os.environ | {
        "PYTHONPATH": f"{LIBRARY.parent}:{tmp_path}", "DJANGO_SETTINGS_MODULE": "settings", "APUS_URL": node.url, "APUS_PROGRAM": str(BINARY)}
    log = tmp_path / "log"
    with log.open("wb") as output:
        worker = subprocess.Popen(
            [python, "-m", "apus", "worker", "apus.django_tasks", "--slots", "1"], cwd=tmp_path, env=environment, stdout=output, stderr=output)
    try:
        until(lambda: worker.poll() is not None or "shop.tasks.add" in [each["name"] for each in node.ask("GET", "/api/task-types")["task_types"]],
              "the worker has asked")
        done = subprocess.run(
            [python, "-m", "pytest", "-q", "-p", "apus.fixtures", "-p", "no:cacheprovider", "test_shop.py"], cwd=tmp_path, env=environment,
            capture_output=True, text=True, timeout=120, check=False)
        assert "3 passed" in done.stdout, done.stdout + done.stderr + pathlib.Path(log).read_text()
    finally:
        worker.terminate()
        worker.wait(60)
