"""The backend for Django's `@task`: per-task options, signals, and which function a task may run."""

import pytest
from django_projects import project_fixture  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

TASKS = """
    import asyncio
    import pathlib
    import apus
    import apus.django
    from shop.framework import task

    @task
    def greet(name="nobody"):
        return f"hello {name}"

    @task
    def refund():
        pathlib.Path("refunded").touch()

    @task
    @apus.django.options(timeout=900, max_retries=0, idempotency_key=lambda order, copies: f"export-{order}-{copies}")
    def export(order, copies=1):
        return order

    @task(takes_context=True)
    @apus.django.options(unique={"key": lambda order: f"order-{order}"}, delay=60)
    def reindex(context, order): ...

    @task
    @apus.django.options(final=(KeyError,), former=("shop.tasks.old_lookup",))
    async def lookup(kind):
        if kind == "later" and not apus.current.checkpoint:
            apus.current.save(True)
            raise apus.Later(5)
        if kind != "later":
            raise {"final": KeyError, "other": OSError}[kind]()
        return "found"

    @task(queue_name="reports")
    @apus.django.options(schedule=apus.every(3600))
    def report():
        return "reported"
"""
BACKEND = {"default": {"BACKEND": "apus.django.Backend", "QUEUES": [], "OUTBOX": "default", "OPTIONS": {"max_retries": 2, "timeout": 20}}}
PRELUDE = """
        import apus, apus.django, apus.testing, pytest
        from django.db import transaction
        from shop import tasks
        from shop.framework import default_task_backend, exceptions, signals, task
"""


@pytest.mark.parametrize("codec", ["", "import zlib; apus.use_codec(zlib.compress, zlib.decompress)"])
def test_task_options_override_backend_options(project, codec):
    project.create({"shop/tasks.py": TASKS}, TASKS=BACKEND)
    project.manage("migrate")
    project.script(
        PRELUDE
        + f"""
        {codec}
        with apus.testing.Cluster() as cluster:
            assert tasks.export.enqueue(7).id == tasks.export.enqueue(7).id
            assert tasks.reindex.enqueue(1).id == tasks.reindex.enqueue(1).id != tasks.reindex.enqueue(2).id
            tasks.greet.enqueue()
            export, *_, greet = cluster.tasks
            assert (export["timeout"], export["max_retries"], export["idempotency_key"]) == (900, 0, "export-7-1")
            assert (greet["timeout"], greet["max_retries"]) == (20, 2)

            final, other = tasks.lookup.enqueue("final"), tasks.lookup.enqueue("other")
            renamed = cluster.client.submit("shop.tasks.old_lookup", dict(task="shop.tasks.old_lookup", args=["later"], kwargs=dict()))
            cluster.advance(minutes=61)
            final.refresh(), other.refresh()
            assert (final.attempts, final.errors[0].exception_class, other.attempts) == (1, KeyError, 3)
            assert tasks.lookup.get_result(renamed).return_value == "found"
            (report,) = [each for each in cluster.tasks if each["task_type"] == "shop.tasks.report"]
            assert (report["queue"], report["timeout"], tasks.report.get_result(report["id"]).return_value) == ("reports", 20, "reported")

            with transaction.atomic():
                keyed = tasks.export.enqueue(8)
            assert tasks.export.get_result(keyed.id).args == [8]
            # This is not a test database, so the in-memory cluster must leave its outbox alone.
            cluster.run()
            assert django.apps.apps.get_model("apus.OutboxEntry").objects.count() == 1
    """
    )


def test_invalid_options_are_rejected_by_name(project):
    project.create({"shop/tasks.py": TASKS}, TASKS=BACKEND)
    project.script(
        PRELUDE
        + """
        for options, message in [({"timeot": 1}, "did you mean 'timeout'"), ({"queue": "a"}, "queue_name"), ({"chunk": 2}, "chunk"),
                                 ({"unique": {"key": "a", "on_repeat": "append"}}, "append")]:
            with pytest.raises(TypeError, match=message):
                apus.django.options(**options)
        with pytest.raises(TypeError, match="below @task"):
            apus.django.options(timeout=1)(tasks.greet)
        with pytest.raises(django.core.exceptions.ImproperlyConfigured, match="OUTBOX.*'orders'"):
            apus.django.Backend("other", {"OUTBOX": "orders"})
    """
    )


def test_signal_receivers_may_use_the_database_and_see_the_outcome(project):
    project.create({"shop/tasks.py": TASKS}, TASKS=BACKEND)
    project.script(
        PRELUDE
        + """
        seen = []

        def record(task_result, **_):
            django.db.connection.cursor().execute("SELECT 1")
            outcome = task_result.return_value if task_result.status == "SUCCESSFUL" else [each.exception_class for each in task_result.errors]
            seen.append((task_result.status, outcome))

        signals.task_started.connect(record)
        signals.task_finished.connect(record)
        with apus.testing.Cluster() as cluster:
            tasks.greet.enqueue("Ann"), tasks.lookup.enqueue("final"), tasks.lookup.enqueue("later")
            cluster.advance(seconds=10)
        started = "RUNNING", []
        assert seen == [started, ("SUCCESSFUL", "hello Ann"), started, ("FAILED", [KeyError]), started, started, ("SUCCESSFUL", "found")], seen
    """
    )


def test_a_token_restricted_to_one_type_cannot_run_or_import_other_code(project, node):
    worker_token = node.request("POST", "/api/tokens/worker", {"scopes": ["submit", "work", "read"]})["token"]
    token = node.request("POST", "/api/tokens/greeter", {"scopes": ["submit"], "types": ["shop.tasks.greet"]})["token"]
    project.create(
        {"shop/tasks.py": TASKS, "unrelated.py": "open('imported', 'w').close()"}, TASKS=BACKEND, APUS={"URL": node.url, "TOKEN": worker_token}
    )
    project.start("manage.py", "apus_worker", "--slots", "1")
    try:
        plain = node.wait_for_task(node.submit("shop.tasks.greet", {"task": "shop.tasks.greet", "args": [], "kwargs": {}}))["id"]
        project.script(
            PRELUDE
            + f"""
        assert apus.Client().call("GET", "/api/whoami")["name"] == "worker"
        client = apus.Client(token={token!r})
        with pytest.raises(apus.Refused):
            client.submit("shop.tasks.refund")
        for path in ("shop.tasks.refund", "unrelated.anything"):
            forged = client.submit("shop.tasks.greet", dict(task=path, args=[], kwargs=dict()))
            assert client.result(forged) == "hello nobody"
            assert default_task_backend.get_result(forged).task.func is tasks.greet.func
            with pytest.raises(exceptions.TaskResultDoesNotExist):
                default_task_backend.get_result(apus.Client().submit("echo", dict(task=path, args=[], kwargs=dict())))
        for payload in ([], dict(args="ab"), dict(name="Ann")):
            with pytest.raises(apus.TaskFailed, match="invalid_payload"):
                client.result(client.submit("shop.tasks.greet", payload))
        """
        )
        # `get_result` imports the module of the task type when it has to.
        project.script(f"""
        from shop.framework import default_task_backend
        assert default_task_backend.get_result({plain!r}).return_value == "hello nobody"
        """)
        assert not (project.directory / "refunded").exists() and not (project.directory / "imported").exists()
    finally:
        for name in ("worker", "greeter"):
            node.request("DELETE", f"/api/tokens/{name}")
