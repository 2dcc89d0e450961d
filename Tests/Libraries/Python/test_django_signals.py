"""However an attempt ends, `task_finished` has the task's next status, and only a permanent failure causes an email and a Sentry event."""

import contextlib
import json

import pytest
from django_projects import project_fixture  # noqa: F401
from harness import until

with contextlib.suppress(ModuleNotFoundError):
    import django
    import sentry_sdk

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

FILES = {
    "shop/records.py": """
        import json, os
        from django.core.mail.backends.base import BaseEmailBackend

        def record(kind, value):
            # One write, because several threads and processes append.
            descriptor = os.open("records", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
            os.write(descriptor, json.dumps([kind, value]).encode() + b"\\n")
            os.close(descriptor)

        class Mail(BaseEmailBackend):
            def send_messages(self, messages):
                for message in messages:
                    record("mail", message.subject)
    """,
    "shop/tasks.py": """
        import asyncio, contextlib, json, os, time
        import apus, apus.django, sentry_sdk
        from sentry_sdk.integrations.django import DjangoIntegration
        from shop.framework import signals, task
        from shop.records import record

        class Transport(sentry_sdk.Transport):
            def capture_envelope(self, envelope):
                if event := envelope.get_event():
                    record("event", json.dumps([event.get(name) for name in ("logentry", "message", "extra")], default=str))

        # By default, the SDK would import every framework that other tests have installed, which doubles the worker's start-up time.
        sentry_sdk.init("http://key@127.0.0.1:1/1", transport=Transport, integrations=[DjangoIntegration()], auto_enabling_integrations=False)

        def act(how):
            attempt = apus.current.attempt
            if how == "raise" or how == "twice" and attempt < 3:
                raise OSError("busy")
            if how == "final":
                raise KeyError(how)
            if how == "permanent":
                raise apus.Failure(how, retryable=False)
            if how == "retry_after":
                raise apus.Failure(how, retry_after=0.01)
            if how == "exit":
                raise SystemExit(3)
            if how == "crash":
                os._exit(3)
            if how == "release" and attempt == 1:
                raise apus.Stopped("shutdown")
            if how == "later":
                raise apus.Later(0) if attempt < 3 else OSError("busy")
            if how == "sleep":
                apus.step("first", int)
                apus.sleep("pause", 0.5)
            if how == "swallowed_sleep":
                with contextlib.suppress(apus.Later):
                    apus.sleep("pause", 0.5)
            return float("nan") if how == "nan" else how

        @task
        @apus.django.options(final=(KeyError,))
        def plain(how):
            while how in ("hang", "outlive"):
                try:
                    record("waiting", apus.current.id)
                    apus.current.sleep(60)
                except apus.Stopped:
                    if how == "hang":
                        raise
                    break
            return act(how)

        @task
        @apus.django.options(final=(KeyError,))
        async def coroutine(how):
            if how in ("hang", "outlive"):
                record("waiting", apus.current.id)
            if how == "hang":
                await asyncio.Event().wait()
            if how == "outlive":
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
            if how == "group" and apus.current.attempt == 1:
                raise BaseExceptionGroup("tasks", [apus.Later(0)])
            if how in ("sleep", "swallowed_sleep"):
                with contextlib.suppress(*[apus.Later] * (how != "sleep")):
                    await apus.asleep("pause", 0.5)
                return how
            return act(how)

        @apus.around
        def hook():
            if apus.current.metadata.get("hook"):
                raise OSError("hook")
            # Imitates the leases of release 1.2.
            leased = apus.current._known.get("leased", {})
            if apus.current.metadata.get("node") == "1.2":
                leased.pop("last_attempt", None)
            yield

        def started(task_result, **_):
            record("started", task_result.id)

        def faulty(task_result, **_):
            if task_result.args == ["faulty_receiver"]:
                raise OSError("receiver")

        def finished(task_result, **_):
            if apus.current.stopped == "shutdown":
                # The process must not exit before a slow receiver has finished.
                time.sleep(0.3)
            assert (task_result.finished_at is None) == (task_result.status == "READY")
            record("finished", [task_result.id, task_result.status, [error.exception_class.__name__ for error in task_result.errors]])

        signals.task_started.connect(started)
        signals.task_finished.connect(faulty)
        signals.task_finished.connect(finished)
    """,
}
WORKERS = {
    "processes": ("manage.py", "apus_worker", "--slots", "2", "--stop-seconds", "10"),
    "threads": ("-c", "import apus, apus.django_tasks; apus.work(slots=4)"),
}
READY, FAILED, SUCCESSFUL = "READY", "FAILED", "SUCCESSFUL"
#: The argument and the options of a task that has one retry, the statuses of its signals, and its number of emails and of events.
CASES = [
    ("return", {}, [SUCCESSFUL], 0),
    ("twice", {"max_retries": 3}, [READY, READY, SUCCESSFUL], 0),
    ("raise", {}, [READY, FAILED], 1),
    ("raise", {"delivery": "at_most_once"}, [FAILED], 1),
    ("final", {}, [FAILED], 1),
    ("permanent", {}, [FAILED], 1),
    ("retry_after", {}, [READY, FAILED], 1),
    ("exit", {}, [READY, FAILED], 1),
    ("nan", {}, [FAILED], 1),
    ("release", {"max_retries": 0}, [READY, SUCCESSFUL], 0),
    ("later", {}, [READY, FAILED], 1),
    ("sleep", {"max_retries": 0}, [SUCCESSFUL], 0),
    ("swallowed_sleep", {"max_retries": 0}, [SUCCESSFUL], 0),
    ("return", {"metadata": {"hook": "fails"}}, [], 1),
    ("hang", {"timeout": 2}, [READY, FAILED], 1),
]


class Shop:
    def __init__(self, project, node):
        self.project, self.node = project, node
        project.create(
            FILES,
            ADMINS=["admin@example.com"] if django.VERSION[0] >= 6 else [("Admin", "admin@example.com")],
            EMAIL_BACKEND="shop.records.Mail",
            APUS={"URL": node.url},
            TASKS={"default": {"BACKEND": "apus.django.Backend"}},
        )
        if django.VERSION[0] < 6:
            # The backport's logger is not below `django`, so Django's default logging sends no emails for it.
            with open(project.directory / "shop/settings.py", "a") as file:
                handlers = {"mail": {"class": "django.utils.log.AdminEmailHandler", "level": "ERROR"}}
                logging = {"version": 1, "disable_existing_loggers": False, "handlers": handlers, "loggers": {"django_tasks": {"handlers": ["mail"]}}}
                file.write(f"LOGGING = {logging!r}\n")

    def submit(self, function, how, **options):
        return self.node.submit(f"shop.tasks.{function}", {"args": [how]}, **{"max_retries": 1, "retry": {"base": 0.01}} | options)

    def records(self, kind, task_id):
        path = self.project.directory / "records"
        lines = path.read_text().split("\n")[:-1] if path.exists() else []
        return [value for each, value in map(json.loads, lines) if each == kind and task_id in str(value)]

    def summary(self, task_id):
        statuses = [status for _, status, _ in self.records("finished", task_id)]
        return statuses, len(self.records("mail", task_id)), len(self.records("event", task_id))

    def check(self, expected):
        """Takes a name and a summary for each task id. Stops the worker, so that a late duplicate is counted."""

        def has_arrived(task_id, summary):
            (statuses, *counts), (seen, *seen_counts) = summary, self.summary(task_id)
            return len(seen) >= len(statuses) and all(one >= other for one, other in zip(seen_counts, counts))

        for task_id in expected:
            self.node.wait_for_task(task_id)
        try:
            until(lambda: all(has_arrived(task_id, summary) for task_id, (_, summary) in expected.items()), "the failures are reported")
        finally:
            self.project.stop()
            assert {name: self.summary(task_id) for task_id, (name, _) in expected.items()} == dict(expected.values())


@pytest.fixture
def shop(project, node):
    yield Shop(project, node)
    node.cancel_all()


@pytest.mark.parametrize("worker", WORKERS)
def test_only_a_permanent_failure_is_reported_and_only_once(shop, worker):
    shop.project.start(*WORKERS[worker])
    expected = {}
    for how, options, statuses, count in CASES:
        if how == "hang":
            # Rendering all the emails at once can starve the event loop, and a timeout would then kill the process with its other tasks.
            for task_id in expected:
                shop.node.wait_for_task(task_id)
        for function in ("plain", "coroutine"):
            task_id = shop.submit(function, how, **options)
            expected[task_id] = f"{function} {how} {options}", (statuses, count, count)
    shop.check(expected)
    errors = {name: [each[2] for each in shop.records("finished", task_id)] for task_id, (name, _) in expected.items()}
    assert errors["plain raise {}"] == errors["coroutine raise {}"] == [["OSError"]] * 2
    assert errors["plain hang {'timeout': 2}"] == errors["coroutine hang {'timeout': 2}"] == [["TimeoutError"]] * 2


def test_a_crash_sends_no_signal_but_is_reported(shop):
    shop.project.start(*WORKERS["processes"])
    shop.check({shop.submit(function, "crash"): (function, ([], 1, 1)) for function in ("plain", "coroutine")})


@pytest.mark.parametrize("worker", WORKERS)
def test_a_cancelled_task_has_failed_but_is_not_reported(shop, node, worker):
    shop.project.start(*WORKERS[worker])
    expected = {}
    for function in ("plain", "coroutine"):
        for how, status in (("hang", FAILED), ("outlive", SUCCESSFUL)):
            task_id = shop.submit(function, how)
            # `task_started` is sent before the function is called, and a function that has not been called cannot outlive a cancellation.
            until(lambda task_id=task_id: shop.records("waiting", task_id), "the function is waiting")
            node.request("DELETE", f"/api/tasks/{task_id}")
            assert node.wait_for_task(task_id)["status"] == {FAILED: "cancelled", SUCCESSFUL: "completed"}[status]
            expected[task_id] = f"{function} {how}", ([status], 0, 0)
    shop.check(expected)


def test_a_shutdown_fails_only_at_most_once_tasks(shop, node):
    process = shop.project.start(*WORKERS["processes"])
    statuses = {
        shop.submit(function, "hang", max_retries=0, delivery=delivery): status
        for function in ("plain", "coroutine")
        for delivery, status in (("at_least_once", READY), ("at_most_once", FAILED))
    }
    until(lambda: all(shop.records("started", task_id) for task_id in statuses), "the attempts have started")
    process.terminate()
    process.wait(60)
    for task_id, status in statuses.items():
        until(lambda task_id=task_id: node.task(task_id)["status"] != "processing", "the lease has ended")
        assert node.task(task_id)["status"] == {READY: "pending", FAILED: "failed"}[status]
        signals, mails, events = shop.summary(task_id)
        # Whether there is an event depends on the worker's own log, which has the failure only if the lease names the delivery mode.
        assert (signals, mails) == ([status], status == FAILED) and events <= mails


def test_the_last_attempt_is_recognized_on_nodes_that_do_not_name_it(shop, node):
    poll = {"worker": "prefetcher", "task_types": ["shop.tasks.plain", "shop.tasks.coroutine"]}
    node.request("POST", "/api/leases", poll)
    cases = [
        ("twice", {"max_retries": 2}, [READY, READY, SUCCESSFUL], 0),
        ("raise", {}, [READY, FAILED], 1),
        ("later", {}, [READY, FAILED], 1),
        ("raise", {"delivery": "at_most_once"}, [FAILED], 1),
    ]
    # The worker logs these failures at WARNING, and since version 3 the SDK ignores Django's record.
    has_events = sentry_sdk.VERSION.startswith("2.")
    expected = {
        shop.submit(function, how, metadata={"node": "1.2"}, **options): (f"{function} {how} {options}", (statuses, count, count * has_events))
        for function in ("plain", "coroutine")
        for how, options, statuses, count in cases
    }
    # The backend compares its attempt's number with those in the history, so a returned lease must count in neither.
    leases = node.request("POST", "/api/leases", poll, {"Apus-Prefetch": "2"})["leases"]
    assert len(leases) == 3
    node.request("POST", "/api/leases/outcomes", [{"lease": each["lease"], "release": True, "started": False} for each in leases])
    shop.project.start(*WORKERS["threads"])
    shop.check(expected)


def test_the_status_is_right_in_the_in_memory_cluster(shop):
    shop.project.script("""
        import sys
        import apus.testing
        from shop import tasks
        from shop.framework import signals

        seen = []
        def remember(task_result, **_):
            seen.append(task_result.status)
        signals.task_finished.connect(remember)

        def check(function, how, statuses, **options):
            seen.clear()
            task_id = cluster.client.submit(function.module_path, {"args": [how]}, **{"max_retries": 1} | options)
            cluster.advance(minutes=1)
            assert seen == statuses and function.get_result(task_id).status == statuses[-1], (how, seen)

        with apus.testing.Cluster() as cluster:
            for function in (tasks.plain, tasks.coroutine):
                check(function, "raise", ["READY", "FAILED"])
                check(function, "faulty_receiver", ["SUCCESSFUL"])
            check(tasks.plain, "hang", ["READY", "FAILED"], timeout=1)
            check(tasks.plain, "outlive", ["FAILED"], timeout=1, max_retries=0)
            if sys.version_info >= (3, 11):
                check(tasks.coroutine, "group", ["SUCCESSFUL"])
            check(tasks.plain, "later", ["FAILED"], delivery="at_most_once")
    """)
