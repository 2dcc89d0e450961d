"""A project that uses only the task backend, without the app: on Django 6, and on Django 5.2 with the backport."""

import sys

import pytest
from django_projects import FILES as PROJECT_FILES
from django_projects import django_6_python_fixture, project_fixture  # noqa: F401
from harness import until

pytestmark = pytest.mark.second_tier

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
        import datetime
        from django.contrib.auth import get_user_model
        from django.db import connection
        from shop.framework import task

        @task
        def add(a, b=1):
            with connection.cursor() as cursor:
                return cursor.execute("select %s + %s", [a, b]).fetchone()[0]

        @task(takes_context=True, priority=50, queue_name="mail")
        async def greet(context, name):
            return f"hello {name}, {context.attempt}"

        @task
        def receipt():
            return {"on": datetime.date(2030, 1, 2), "text": b"paid"}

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

        django.setup()
        from shop import tasks
        from shop.framework import exceptions

        def check(advance):
            def ended(result):
                end = time.monotonic() + 30
                while not result.is_finished and time.monotonic() < end:
                    advance()
                    result.refresh()
                return result

            assert ended(tasks.add.enqueue(2, b=3)).return_value == 5
            assert ended(tasks.greet.enqueue("Ann")).return_value == "hello Ann, 1"
            assert ended(tasks.a_function_whose_name_is_longer_than_a_type_of_tasks_may_be_here.enqueue()).return_value == "long"
            assert ended(tasks.receipt.enqueue()).return_value == {"on": "2030-01-02", "text": "paid"}
            failed = ended(tasks.find.enqueue(7))
            assert (failed.status, failed.errors[0].exception_class, failed.attempts) == ("FAILED", LookupError, 2)
            assert "raise LookupError(number)" in failed.errors[0].traceback and failed.errors[0].traceback.startswith("Traceback (")
            later = tasks.add.using(run_after=datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(hours=1)).enqueue(1)
            assert tasks.add.get_result(later.id).status == "READY"
            assert tasks.add.get_result(later.id).kwargs == {}
            with pytest.raises(exceptions.TaskResultDoesNotExist):
                tasks.add.get_result("7")

        def test_in_memory(apus_cluster):
            tasks.greet.enqueue("Bob")
            (document,) = apus_cluster.tasks
            assert [document[field] for field in ("task_type", "queue", "priority", "status")] == ["shop.tasks.greet", "mail", 8, "pending"]
            check(lambda: apus_cluster.advance(seconds=1))

        def test_with_a_worker():
            check(lambda: time.sleep(0.02))

        def test_in_a_transaction():
            with connection.cursor() as cursor:
                apus.create_outbox(cursor)
            with pytest.raises(ZeroDivisionError), transaction.atomic():
                rolled_back = tasks.add.enqueue(1)
                1 / 0
            with transaction.atomic():
                kept = tasks.add.enqueue(2, b=5)
                with pytest.raises(ZeroDivisionError), transaction.atomic():
                    tasks.add.enqueue(3)
                    1 / 0
                rejected = tasks.add.using(queue_name="no queue has this name").enqueue(4)
            assert (tasks.add.get_result(kept.id).status, tasks.add.get_result(kept.id).args) == ("READY", [2])
            assert apus.Relay("django:default").drain() == 1
            end = time.monotonic() + 30
            while not kept.is_finished and time.monotonic() < end:
                kept.refresh()
            assert kept.return_value == 7
            rejected.refresh()
            assert (rejected.status, rejected.errors[0].exception_class) == ("FAILED", apus.Refused)
            with pytest.raises(exceptions.TaskResultDoesNotExist):
                tasks.add.get_result(rolled_back.id)
    """,
}


@pytest.fixture(scope="module", params=["installed", "Django 6"])
def python(request):
    return sys.executable if request.param == "installed" else request.getfixturevalue("django_6_python")


def test_the_backend_works_without_the_django_app(python, node, project):
    project.python = python
    project.write(FILES | {"shop/framework.py": PROJECT_FILES["shop/framework.py"]})
    project.environment |= {"DJANGO_SETTINGS_MODULE": "settings", "APUS_URL": node.url}
    worker = project.start("-m", "apus", "worker", "apus.django_tasks", "--slots", "1")
    until(
        lambda: worker.poll() is not None or "shop.tasks.add" in [each["name"] for each in node.request("GET", "/api/task-types")["task_types"]],
        "the worker has requested tasks",
    )
    assert "3 passed" in project.run("-m", "pytest", "-q", "--disable-plugin-autoload", "-p", "apus.fixtures", "test_shop.py")
