"""Database connections and other Django state around attempts, for every kind of function and both workers."""

import json

import psycopg
import pytest
from django_projects import postgres_database, postgres_fixture, project_fixture  # noqa: F401
from harness import ATTEMPT_TIMEOUT_SECONDS, until

pytestmark = pytest.mark.second_tier

TASKS = """
    import asyncio, os
    import apus
    import apus.django
    from asgiref.sync import sync_to_async
    from django.db import connection, transaction
    from django.utils import timezone, translation
    from shop.framework import signals, task

    def perform(action):
        state = [translation.get_language(), timezone.get_current_timezone_name(), connection.in_atomic_block, len(connection.queries)]
        with connection.cursor() as cursor:
            if action == "atomic":
                transaction.atomic().__enter__()
            elif action == "begin":
                cursor.execute("BEGIN")
            elif action == "autocommit":
                transaction.set_autocommit(False)
            elif action == "block":
                cursor.execute("SELECT pg_advisory_xact_lock_shared(1)")
            if action in ("atomic", "begin", "autocommit"):
                cursor.execute("SELECT txid_current()")
                translation.activate("de")
                timezone.activate("Asia/Tokyo")
            cursor.execute("SELECT pg_backend_pid(), txid_current_if_assigned()")
            process, transaction_id = cursor.fetchone()
        return {"process": process, "state": [*state, transaction_id]}

    @task
    def django_def(action):
        return perform(action)

    @task
    async def django_async(action):
        return await sync_to_async(perform)(action)

    @apus.task
    def apus_def(action):
        return perform(action)

    @apus.task
    async def apus_async(action):
        return await sync_to_async(perform)(action)

    @apus.task(runs="thread")
    def apus_thread(action):
        return perform(action)

    @apus.task(chunk=5, within=0.01)
    def apus_chunk(actions: list[str]):
        return [perform(action) for action in actions]

    @apus.task(chunk=5, within=0.01)
    async def apus_async_chunk(actions: list[str]):
        return [await sync_to_async(perform)(action) for action in actions]

    @apus.task
    async def apus_astep(action):
        return await apus.astep("act", perform, action)

    @apus.task
    def step_in_transaction(action):
        with transaction.atomic():
            apus.step("act", perform, action)

    def report(task_result, **_):
        # One write, because `print` interleaves the output of threads.
        os.write(1, f"finished {task_result.id} {task_result.status}\\n".encode())

    signals.task_finished.connect(report)
"""
KINDS = ("django_def", "django_async", "apus_def", "apus_async", "apus_thread", "apus_chunk", "apus_async_chunk", "apus_astep")
CLEAN = ["en-us", "UTC", False, 0, None]
WORKERS = {
    "processes": ("-m", "apus", "worker", "apus.django_tasks", "--slots", "1"),
    "threads": ("-c", "import apus, apus.django_tasks; apus.work(slots=4)"),
    # Only the backend connects this worker to Apus.
    "backend": ("-c", "import apus, django; django.setup(); import shop.tasks; apus.work(slots=1)"),
}


@pytest.fixture
def start(project, postgres, node):
    """Starts a worker for a project that does not install the app."""

    def start(worker, **database):
        project.create(
            {"shop/tasks.py": TASKS},
            INSTALLED_APPS=["shop"],
            DEBUG=True,
            TIME_ZONE="UTC",
            APUS={"URL": node.url},
            DATABASES={"default": postgres_database(postgres, **database)},
            TASKS={"default": {"BACKEND": "apus.django.Backend"}},
        )
        project.start(*WORKERS[worker])

    yield start
    node.cancel_all()


def submit(node, kind, action="query", **options):
    if kind.startswith("django"):
        return node.submit(f"shop.tasks.{kind}", {"args": [action]}, max_retries=0, **options)
    return node.submit(kind, action if "chunk" in kind else {"action": action}, max_retries=0, **options)


def result(node, task_id):
    task = node.wait_for_task(task_id, within=20)
    assert task["status"] == "completed", json.dumps(task)
    return task["result"]


def count_connections(postgres, condition="true"):
    with psycopg.connect(f"{postgres.server}/postgres") as connection:
        query = f"SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND {condition}"
        return connection.execute(query).fetchone()[0]


@pytest.mark.parametrize(("worker", "max_age"), [("processes", 0), ("processes", None), ("threads", 600), ("backend", 600)])
def test_attempts_start_clean_and_survive_a_database_restart(start, node, postgres, worker, max_age):
    start(worker, CONN_MAX_AGE=max_age)
    for kind in KINDS:
        for action in ("atomic", "begin", "autocommit"):
            result(node, submit(node, kind, action))
            assert count_connections(postgres, "state = 'idle in transaction'") == 0, (kind, action)
            assert result(node, submit(node, kind))["state"] == CLEAN, (kind, action)
    for kind in KINDS:
        result(node, submit(node, kind))
    if max_age == 0:
        until(lambda: count_connections(postgres) == 0, "all connections are closed")
    elif worker != "threads":
        assert len({result(node, submit(node, "apus_def"))["process"] for _ in range(3)}) == 1
    postgres.restart()
    for kind in KINDS * 2:
        assert result(node, submit(node, kind))["state"] == CLEAN, kind


@pytest.mark.parametrize("worker", ["processes", "threads"])
def test_concurrent_async_attempts_have_their_own_connections(start, project, node, postgres, worker):
    start(worker, CONN_MAX_AGE=600)
    with psycopg.connect(f"{postgres.server}/postgres") as lock:
        lock.execute("SELECT pg_advisory_xact_lock(1)")
        blocked = [submit(node, kind, "block") for kind in ("django_async", "apus_async")]
        cancelled = submit(node, "django_async", "block")
        until(lambda: count_connections(postgres, "wait_event = 'advisory'") == 3, "three attempts wait in the database")
        assert result(node, submit(node, "apus_async"))["state"] == CLEAN
        node.request("DELETE", f"/api/tasks/{cancelled}")
        # This attempt also needs a slot, and ends while the cancelled query is still running.
        assert node.wait_for_task(submit(node, "django_async", "block", timeout=0.5))["error"]["type"] == "timeout"
        assert result(node, submit(node, "apus_async"))["state"] == CLEAN
    assert len({result(node, task_id)["process"] for task_id in blocked}) == 2
    until(lambda: count_connections(postgres) == 0, "all connections are closed")
    until(lambda: f"finished {cancelled} FAILED" in project.log, "task_finished is sent for the cancelled attempt")


def test_a_timeout_inside_a_query_sends_task_finished_and_leaves_the_worker_usable(start, project, node, postgres):
    start("processes", CONN_MAX_AGE=600)
    with psycopg.connect(f"{postgres.server}/postgres") as lock:
        lock.execute("SELECT pg_advisory_xact_lock(1)")
        task_id = submit(node, "django_def", "block", timeout=ATTEMPT_TIMEOUT_SECONDS)
        assert node.wait_for_task(task_id)["error"]["type"] == "timeout"
        until(lambda: count_connections(postgres, "wait_event = 'advisory'") == 0, "the query is cancelled")
        for kind in ("apus_def", "django_def"):
            assert result(node, submit(node, kind))["state"] == CLEAN
    assert f"finished {task_id} FAILED" in project.log
    error = f"from shop.tasks import django_def; error, = django_def.get_result({task_id!r}).errors"
    assert project.script(f"{error}; print(error.exception_class_path, error.exception_class.__name__)").strip() == "timeout TimeoutError"


def test_a_step_inside_a_transaction_is_rejected(start, node):
    start("threads")
    assert "put atomic() inside the step" in node.wait_for_task(submit(node, "step_in_transaction"))["error"]["message"]


@pytest.mark.parametrize("health_checks", [True, False])
def test_connections_return_to_the_pool(start, node, postgres, health_checks):
    pytest.importorskip("psycopg_pool")
    start("threads", CONN_HEALTH_CHECKS=health_checks, OPTIONS={"pool": {"min_size": 2, "max_size": 2, "timeout": 10}})
    for task_id in [submit(node, kind, action) for kind in KINDS for action in ("atomic", "query", "begin", "query")]:
        result(node, task_id)
    assert count_connections(postgres, "state = 'idle'") == count_connections(postgres) == 2
    postgres.restart()
    if not health_checks:
        assert node.wait_for_task(submit(node, "apus_def"))["status"] == "failed"
    for kind in KINDS:
        assert result(node, submit(node, kind))["state"] == CLEAN, kind
