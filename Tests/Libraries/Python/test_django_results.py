"""A task's options take effect, and every `TaskResult` shows the task as it was enqueued, with times that follow `USE_TZ`."""

import pytest
from django_projects import library_1_3_fixture, postgres_database, postgres_fixture, project_fixture  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

FILES = {
    "shop/tasks.py": """
        import apus.django
        from django.utils import timezone
        from shop.framework import task

        def describe(result):
            task = result.task
            # These raise if a time does not follow USE_TZ, and fail if it is in the wrong time zone.
            for time in filter(None, (result.enqueued_at, result.started_at, result.last_attempted_at, result.finished_at)):
                assert abs(timezone.now() - time).total_seconds() < 1800, time
            assert result.enqueued_at and result.backend == task.backend
            return [task.priority, task.queue_name, task.run_after and task.run_after.isoformat(), task.backend]

        @task(takes_context=True)
        def inspect(context):
            return describe(context.task_result)

        @task(takes_context=True, priority=10, queue_name="mail")
        async def inspect_async(context):
            return describe(context.task_result)

        @task(priority=50)
        @apus.django.options(idempotency_key=lambda order: f"order-{order}", metadata=lambda order: {"order": str(order)})
        def keyed(order):
            return order

        @task
        @apus.django.options(metadata={str(number): "" for number in range(16)})
        def labelled(): ...

        @task
        def large():
            return "x" * 2_000_000
    """,
    "shop/checks.py": """
        import datetime, time
        from django.utils import timezone
        from shop import tasks

        def variants():
            past = timezone.now() - datetime.timedelta(seconds=1, microseconds=1)
            changes = [{}, {"priority": 0}, {"priority": -3, "queue_name": "other"}, {"queue_name": "default"}, {"run_after": past},
                       {"backend": "second", "priority": 51}, {"backend": "second", "queue_name": "bulk"}]
            return [task.using(**each) for task in (tasks.inspect, tasks.inspect_async) for each in changes]

        def finished(result):
            deadline = time.monotonic() + 60
            while not result.is_finished:
                assert time.monotonic() < deadline
                time.sleep(0.02)
                result.refresh()
            assert result.status == "SUCCESSFUL", result.errors
            return result
    """,
}
BACKENDS = {
    "default": {"BACKEND": "apus.django.Backend", "QUEUES": [], "OUTBOX": "default", "OPTIONS": {"max_retries": 0}},
    "second": {"BACKEND": "apus.django.Backend", "QUEUES": [], "OUTBOX": "default", "OPTIONS": {"queue": "bulk", "priority": "high"}},
}
PRELUDE = """
        import apus, apus.testing, pytest
        from django.db import transaction
        from django.test import override_settings
        from shop import checks, tasks
        from shop.framework import default_task_backend, signals
"""


def test_every_priority_other_than_zero_has_an_effect(project):
    project.create(FILES, TASKS=BACKENDS)
    project.script(
        PRELUDE
        + """
        with apus.testing.Cluster() as cluster:
            for backend, default in (("default", 5), ("second", 8)):
                results = [tasks.inspect.using(backend=backend, priority=priority).enqueue() for priority in range(-100, 101)]
                levels = [cluster.client.task(result.id)["priority"] for result in results]
                assert levels == sorted(levels) and set(levels) == set(range(1, 11))
                assert levels[99:102] == [default - 1, default, default + 1]
                assert [default_task_backend.get_result(result.id).task.priority for result in results] == list(range(-100, 101))
            ids = [tasks.inspect.using(backend="second", queue_name=name).enqueue().id for name in ("default", "mail")]
            assert [cluster.client.task(id)["queue"] for id in ids] == ["bulk", "mail"]
    """
    )


@pytest.mark.parametrize(("use_tz", "database"), [(True, "sqlite"), (False, "sqlite"), (False, "postgres")])
def test_results_show_the_enqueued_task_in_workers_and_in_the_outbox(project, node, request, use_tz, database):
    databases = {"DATABASES": {"default": postgres_database(request.getfixturevalue("postgres"))}} if database == "postgres" else {}
    project.create(FILES, TASKS=BACKENDS, USE_TZ=use_tz, TIME_ZONE="Asia/Tokyo", APUS={"URL": node.url}, **databases)
    project.manage("migrate")
    project.start("manage.py", "apus_worker", "--slots", "1")
    project.script(
        PRELUDE
        + """
        direct = [(task, task.enqueue()) for task in checks.variants()]
        with transaction.atomic():
            in_outbox = [(task, task.enqueue()) for task in checks.variants()]
            on_commit = []
            for task in checks.variants():
                transaction.on_commit(lambda task=task: on_commit.append((task, task.enqueue())))
        for task, result in direct + in_outbox + on_commit:
            stored = default_task_backend.get_result(result.id)
            assert result.task == stored.task == task and tasks.describe(result) == tasks.describe(stored), (task, stored)
            assert result.enqueued_at == stored.enqueued_at or result.id.startswith("outbox-")
        assert apus.Relay("django:default").drain() == 0
        for task, result in direct + in_outbox + on_commit:
            assert checks.finished(result).return_value == tasks.describe(result), (task, result)
            assert default_task_backend.get_result(result.id).task == task
        assert len(checks.finished(tasks.large.enqueue()).return_value) == 2_000_000
    """
    )


def test_signals_show_the_enqueued_task_in_the_in_memory_cluster(project):
    project.create(FILES, TASKS=BACKENDS, USE_TZ=False, TIME_ZONE="Asia/Tokyo")
    project.script(
        PRELUDE
        + """
        seen = []
        def record(task_result, **_):
            seen.append((task_result.task, task_result.backend, task_result.enqueued_at))
        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.connect(record)

        for task in checks.variants():
            with apus.testing.Cluster() as cluster:
                seen.clear()
                result = task.enqueue()
                cluster.advance(seconds=5)
                assert seen == [(task, task.backend, result.enqueued_at)] * 3, seen
    """
    )


def test_results_do_not_depend_on_valid_metadata_or_current_settings(project):
    project.create(FILES, TASKS={"default": BACKENDS["default"]})
    project.script(
        PRELUDE
        + """
        with apus.testing.Cluster() as cluster:
            plain, keyed, full = tasks.inspect.enqueue(), tasks.keyed.enqueue(7), tasks.labelled.using(priority=50).enqueue()
            assert cluster.client.task(plain.id)["metadata"] == {} and cluster.client.task(keyed.id)["metadata"]["order"] == "7"
            assert tasks.labelled.get_result(full.id).task.priority == 60
            with pytest.raises(apus.Refused, match="key"):
                tasks.keyed.using(priority=-50).enqueue(7)

            removed = tasks.inspect.using(queue_name="removed").enqueue()
            records = ["{", "[]", '{"priority": 101, "queue_name": 1, "run_after": 1, "backend": "unknown"}', '{"backend": [], "run_after": "x"}']
            forged = [cluster.client.submit("shop.tasks.inspect", metadata={"apus.django": record}) for record in records]
            with override_settings(TASKS={"default": {"BACKEND": "apus.django.Backend"}}):
                cluster.run()
                assert tasks.inspect.get_result(removed.id).return_value == [0, "removed", None, "default"]
                assert [tasks.inspect.get_result(id).return_value for id in forged] == [[0, "default", None, "default"]] * 4
    """
    )


@pytest.mark.parametrize("worker", ["1.3", "current"])
def test_release_1_3_and_this_one_run_each_others_tasks(project, node, library_1_3, worker):
    project.create(FILES, TASKS=BACKENDS, APUS={"URL": node.url})
    libraries = {"1.3": str(library_1_3), "current": project.environment["PYTHONPATH"]}
    project.environment["PYTHONPATH"] = libraries[worker]
    project.start("manage.py", "apus_worker", "--slots", "1")
    enqueue = f"""
        results = [task.enqueue() for task in [*checks.variants(), tasks.inspect.using(priority=100)]] + [tasks.keyed.enqueue({worker!r})]
        print(*(checks.finished(result).id for result in results))
    """
    ids = {}
    for name, library in libraries.items():
        project.environment["PYTHONPATH"] = library
        ids[name] = project.script(PRELUDE + enqueue).split()
    assert ids["1.3"][-1] == ids["current"][-1], "an idempotency key of release 1.3 is still recognized"
    project.script(
        PRELUDE
        + f"""
        earlier = [default_task_backend.get_result(id).task for id in {ids["1.3"]!r}]
        assert (earlier[2].queue_name, earlier[7].priority, earlier[-2].priority, earlier[-1].priority) == ("other", 10, 100, 50), earlier
    """
    )
