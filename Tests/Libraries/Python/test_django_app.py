"""The Django app: the `APUS` setting, management commands, the migration and the admin page. The app needs no task framework."""

import pathlib
import shutil
import subprocess
import sys
import zipfile

import psycopg
import pytest
from django_projects import SQLITE, postgres_database, postgres_fixture, project_fixture  # noqa: F401
from harness import LIBRARY, until

pytestmark = pytest.mark.second_tier

FILES = {
    "shop/tasks.py": """
        import sys
        import apus
        from django.conf import settings

        # Importing a task framework now fails.
        assert not {"django_tasks", "django.tasks"} & sys.modules.keys()
        sys.modules["django_tasks"] = sys.modules["django.tasks"] = None

        @apus.task(timeout=7)
        def shop_name() -> str:
            return getattr(settings, "SHOP_NAME", "")
    """,
    "jobs.py": """
        import apus

        @apus.task
        def nightly() -> None: ...
    """,
}


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ({"URLS": "http://127.0.0.1:1"}, "APUS has the unknown key 'URLS'; the valid keys are URL, TOKEN"),
        ({"URL": [8000]}, "APUS['URL'] must be a URL or a list of URLs"),
        ({"MODULES": "jobs"}, "APUS['MODULES'] must be a list of module names"),
        ("http://127.0.0.1:1", "APUS must be a dict"),
    ],
)
def test_an_invalid_setting_is_rejected_by_name(project, setting, message):
    project.create({}, APUS=setting)
    assert message in project.manage("check", code=1)


def test_the_worker_command_captures_log_lines(project, node) -> None:
    source = """
        import logging
        import apus

        log = logging.getLogger(__name__).info

        @apus.task
        def logs_and_fails() -> None:
            log("plain")
            raise KeyError

        @apus.task
        async def logs_in_a_step() -> None:
            await apus.astep("log", log, "step")
            raise KeyError
    """
    project.create({"shop/tasks.py": source}, APUS={"URL": node.url})
    project.start("manage.py", "apus_worker", "--slots", "1", "--capture-logs")
    for task_type, message in (("logs_and_fails", "plain"), ("logs_in_a_step", "step")):
        (line,) = node.wait_for_task(node.submit(task_type, {}, max_retries=0))["error"]["logs"]
        assert line.endswith(f" INFO shop.tasks: {message}")


def test_environment_variables_take_precedence_and_override_settings_applies(project):
    project.create({}, APUS={"URL": ["http://a.invalid", "http://b.invalid"], "TOKEN": "apus_setting", "TIMEOUT": 2.5})
    project.environment["APUS_TOKEN"] = "apus_environment"
    project.script("""
        import os
        from django.test import override_settings

        def variables():
            return [os.environ.get(f"APUS_{key}") for key in ("URL", "TOKEN", "TIMEOUT")]

        with override_settings(APUS={"URL": "http://c.invalid"}):
            assert variables() == ["http://c.invalid", "apus_environment", None]
        assert variables() == ["http://a.invalid,http://b.invalid", "apus_environment", "2.5"]
    """)


def test_declare_and_check_use_the_project(project, node):
    project.create(FILES, APUS={"URL": node.url, "MODULES": ["jobs"]})
    checked = project.manage("apus_check")
    assert "shop_name" in checked and "timeout=7" in checked and "nightly" in checked
    assert "shop: 2 added" in project.manage("apus_declare")
    assert "other: 2 added" in project.manage("apus_declare", "--app", "other", "--dry-run")
    assert "missing" in project.manage("apus_declare", "missing", code=78)
    assert "billing: 2 added" in project.script("""
        from django.core.management import call_command
        from django.test import override_settings

        with override_settings(APUS={**django.conf.settings.APUS, "APP": "billing"}):
            call_command("apus_declare", dry_run=True)
    """)


def test_worker_and_relay_use_the_given_settings_and_the_supervisor_holds_no_connection(project, node, postgres):
    project.create(
        FILES
        | {
            "elsewhere/production.py": f"""
            from shop.settings import *
            SHOP_NAME = "production"
            APUS = {{"URL": {node.url!r}}}
            DATABASES["orders"] = {postgres_database(postgres)!r}
            TASKS = {{"default": {{"BACKEND": "apus.django.Backend", "OUTBOX": "orders"}}}}
        """,
            "shop/apps.py": """
            import sys
            from django.apps import AppConfig
            from django.db import connections

            class Shop(AppConfig):
                name = "shop"

                def ready(self):
                    if "apus_worker" in sys.argv:
                        connections["orders"].ensure_connection()
        """,
        }
    )
    flags = "--settings", "production", "--pythonpath", "elsewhere", "--skip-checks"
    project.manage("migrate", "--database", "orders", *flags)
    project.manage(
        "shell",
        *flags[:4],
        "-c",
        """if True:
        from django.db import connections, transaction
        from shop.tasks import shop_name
        with transaction.atomic("orders"), connections["orders"].cursor() as cursor:
            shop_name.submit_in(cursor)""",
    )
    project.manage("apus_relay", "--once", *flags)
    assert "'typo'" in project.manage("apus_relay", "typo", "--once", *flags, code=2)
    worker = project.start("manage.py", "apus_worker", "--slots", "1", *flags)
    (task,) = until(lambda: node.request("GET", "/api/tasks?task_type=shop_name")["tasks"], "the task is listed")
    assert node.wait_for_task(task["id"])["result"] == "production"
    with psycopg.connect(f"{postgres.server}/postgres") as connection:
        assert connection.execute("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'").fetchone() == (1,)
    worker.terminate()
    assert worker.wait(30) == 0


@pytest.mark.parametrize("vendor", ["sqlite", "postgresql"])
def test_the_migration_creates_or_adopts_the_table(project, postgres, vendor):
    options = "-csearch_path=" + postgres.database().rpartition("%3D")[2]
    project.create({}, DATABASES={"default": SQLITE if vendor == "sqlite" else postgres_database(postgres, OPTIONS={"options": options})})
    project.script("""
        import apus
        from apus.django.models import OutboxEntry
        from django.core.management import call_command
        from django.db import connection, transaction

        def columns():
            return connection.introspection.get_table_description(connection.cursor(), "apus_outbox")

        call_command("makemigrations", check=True)
        call_command("migrate")
        migrated = columns()
        assert [column.name for column in migrated] == [field.column for field in OutboxEntry._meta.fields]
        call_command("migrate", "apus", "zero")
        connection.cursor().execute("DROP TABLE apus_outbox")

        apus.create_outbox(connection.cursor())
        with transaction.atomic():
            key = apus.Client("http://a.invalid").submit_in(connection.cursor(), "echo")
        call_command("migrate")
        assert columns() == migrated
        entry = OutboxEntry.objects.get()
        assert (entry.key, entry.is_refused, entry.tries) == (key, False, 0) and entry.created_at.tzinfo
    """)


def test_the_admin_page_lists_rows_and_retries_them_only_with_permission(project):
    contrib = [f"django.contrib.{name}" for name in ("admin", "auth", "contenttypes", "sessions", "messages")]
    middleware = ["sessions.middleware.SessionMiddleware", "auth.middleware.AuthenticationMiddleware", "messages.middleware.MessageMiddleware"]
    project.create(
        {"shop/urls.py": "from django.contrib import admin\nfrom django.urls import path\nurlpatterns = [path('admin/', admin.site.urls)]"},
        INSTALLED_APPS=[*contrib, "apus.django"],
        ROOT_URLCONF="shop.urls",
        ALLOWED_HOSTS=["testserver"],
        STATIC_URL="/static/",
        MIDDLEWARE=[f"django.contrib.{name}" for name in middleware],
        TEMPLATES=[
            {
                "BACKEND": "django.template.backends.django.DjangoTemplates",
                "APP_DIRS": True,
                "OPTIONS": {"context_processors": ["django.contrib.auth.context_processors.auth"]},
            }
        ],
    )
    project.script("""
        from apus.django.models import OutboxEntry
        from django.contrib.auth.models import Permission, User
        from django.core.management import call_command
        from django.test import Client

        call_command("migrate")
        rejected = OutboxEntry.objects.create(task='{"task_type": "invoice"}', is_refused=True, tries=1, problem="invalid queue")
        OutboxEntry.objects.create(task="not JSON", is_refused=True)
        user, client, page = User.objects.create(username="ann", is_staff=True), Client(), "/admin/apus/outboxentry/"
        client.force_login(user)
        for permission, still_rejected in (("view", 2), ("change", 1)):
            user.user_permissions.add(Permission.objects.get(codename=f"{permission}_outboxentry"))
            assert all(text in client.get(page).content.decode() for text in ("invoice", "invalid queue"))
            client.post(page, {"action": "retry", "_selected_action": [rejected.id]})
            assert OutboxEntry.objects.filter(is_refused=True).count() == still_rejected
        assert client.get(f"{page}{rejected.id}/change/").status_code == 200
        assert client.post(f"{page}{rejected.id}/change/", {"task": "{}"}).status_code == 403
    """)


def test_the_wheel_contains_the_migration_and_the_commands(tmp_path):
    pytest.importorskip("setuptools")
    source = shutil.copytree(LIBRARY, tmp_path / "source", ignore=shutil.ignore_patterns("__pycache__"))
    subprocess.run([sys.executable, "-c", "from setuptools import build_meta; build_meta.build_wheel('..')"], cwd=source, check=True)
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        names = {pathlib.Path(name) for name in wheel.namelist() if name.startswith("apus/django/")}
    assert names == {file.relative_to(source) for file in (source / "apus/django").rglob("*.py")}
    assert pathlib.Path("apus/django/migrations/0001_initial.py") in names
