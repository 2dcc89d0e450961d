"""Features specific to the in-memory cluster (the manual clock, task inspection and stub handlers), and the pytest fixtures."""

import asyncio
import concurrent.futures
import datetime
import os
import pathlib
import subprocess
import sys
import textwrap
import threading
import time

import apus
import pytest
from apus.testing import Cluster, NotInMemory

pytestmark = pytest.mark.portable

runs = []


@apus.task(queue=apus.Queue("bank", rate_limit=2.5), timeout=7, retry=apus.exponential(60, max=3600))
def memory_pay(order: int, fails: int = 0) -> int:
    runs.append(order)
    if apus.current.attempt <= fails:
        raise OSError("the bank is unavailable")
    return order


@apus.task(schedule=apus.cron("0 6 * * 1-5", "Europe/Zurich"))
def memory_report() -> str:
    return "all is well"


@pytest.fixture
def cluster():
    runs.clear()
    with Cluster(now=datetime.datetime(2030, 1, 31, 12, tzinfo=datetime.timezone.utc)) as cluster:
        yield cluster


def test_time_advances_only_when_the_test_advances_it(cluster):
    task = memory_pay.submit(7, fails=2)
    cluster.run()
    cluster.run()
    assert runs == [7]
    cluster.advance(minutes=1)
    assert runs == [7, 7]
    cluster.advance(seconds=119)
    assert runs == [7, 7]
    cluster.advance(seconds=1)
    assert (runs, task.result()) == ([7, 7, 7], 7)
    assert [(failure.task_type, failure.attempt, failure.type) for failure in cluster.failures] == [
        ("memory_pay", 1, "OSError"),
        ("memory_pay", 2, "OSError"),
    ]
    assert "the bank is unavailable" in repr(cluster.failures)
    assert cluster.now == datetime.datetime(2030, 1, 31, 12, 3, tzinfo=datetime.timezone.utc)


def test_waiting_for_a_delayed_task_times_out_immediately(cluster):
    task = memory_pay.with_options(delay=datetime.timedelta(minutes=5)).submit(7)
    started_at = time.monotonic()
    with pytest.raises(TimeoutError, match=r"still scheduled after 60 s: .* The test clock does not move by itself; call advance\(\)"):
        task.result()
    assert time.monotonic() - started_at < 10
    cluster.advance(minutes=5)
    assert task.result() == 7


def test_submitted_lists_the_calls_of_a_task(cluster):
    memory_pay.submit(7)
    memory_pay.submit(8, fails=1)
    cluster.client.submit("memory_pay", {"order": 9})
    assert cluster.submitted(memory_pay) == [memory_pay.call(7), memory_pay.call(8, fails=1), memory_pay.call(9)]
    assert cluster.submitted(memory_pay) != [memory_pay.call(7)] * 3
    assert cluster.submitted("memory_pay")[2] == {"order": 9}
    assert cluster.submitted(memory_report) == []
    assert not runs
    cluster.run()
    assert [(task["task_type"], task["status"]) for task in cluster.tasks] == [
        ("memory_pay", "completed"),
        ("memory_pay", "scheduled"),
        ("memory_pay", "completed"),
    ]


def test_schedules_defined_in_code_fire(cluster):
    cluster.advance(hours=17)
    assert len(cluster.submitted(memory_report)) == 1
    cluster.advance(days=7)
    assert len(cluster.submitted(memory_report)) == 6
    assert cluster.tasks[0]["scheduled_for"] == "2030-02-01T05:00:00.000Z"


def test_options_defined_in_code_apply_to_all_submissions(cluster):
    """This includes tasks submitted by type name, as other programs do."""
    task = cluster.client.task(cluster.client.submit("memory_pay", {"order": 7}, max_retries=5))
    assert (task["queue"], task["timeout"], task["retry"]["base"], task["max_retries"]) == ("bank", 7, 60, 5)
    assert cluster.client.call("GET", "/api/queues/bank")["settings"]["rate_limit"] == 2.5
    cluster.client.call("PATCH", "/api/queues/bank", {"timeout": 9, "max_retries": 1})
    task = cluster.client.task(cluster.client.submit("memory_pay", {"order": 7}))
    assert (task["timeout"], task["max_retries"]) == (7, 1)


def test_a_test_can_stub_built_in_and_registered_task_types(cluster):
    id = cluster.client.submit("http", {"url": "https://example.org"})
    with pytest.raises(NotInMemory, match="@apus_cluster.task"):
        cluster.run()

    @cluster.task("http")
    def fake_http(payload):
        return {"status": 200, "url": payload["url"]}

    assert cluster.client.result(id)["url"] == "https://example.org"

    @cluster.task("memory_pay")
    def decline(payload):
        raise apus.Failure("no money", retryable=False)

    memory_pay.submit(7)
    cluster.run()
    assert (runs, [failure.message for failure in cluster.failures]) == ([], ["no money"])


def test_unsupported_features_raise_not_in_memory(cluster):
    id = cluster.client.submit("echo")
    filters = ("fairness_key", "ordering_key")
    for method, path, body in (
        ("POST", "/api/cluster/drain", None),
        ("GET", "/api/cluster", None),
        ("PATCH", "/api/queues/a", {"max_bytes": 7}),
        ("POST", "/api/tasks", {"task_type": "echo", "newer_field": 7}),
        ("GET", "/api/queues/default?newer=true", None),
        ("GET", "/api/tasks?queue=a&queue=b", None),
        ("POST", "/api/dead-letters/purge", {"error": ""}),
        ("DELETE", f"/api/tasks/{id}?dry_run=true", None),
        ("POST", f"/api/dead-letters/{id}/purge", {"dry_run": True}),
        *((method, f"/api/tasks?{name}=a", None) for method in ("GET", "DELETE") for name in filters),
        *(("GET", f"/api/dead-letters?{name}=a", None) for name in (*filters, "metadata.a")),
        *(("POST", f"/api/dead-letters/{action}", {name: "a"}) for action in ("retry", "purge") for name in (*filters, "metadata", "dry_run")),
    ):
        with pytest.raises(NotInMemory, match="apus_node"):
            cluster.client.call(method, path, body)
    with pytest.raises(NotInMemory, match="callback_url"):
        cluster.client.submit("echo", callback_url="https://example.org/done")


@pytest.mark.parametrize("mode", ["keep", "append"])
def test_withdrawing_a_step_that_others_share_needs_a_node(cluster, mode):
    flow, options = apus.Workflow(), {"delay": 60, "unique": {"key": "index", "on_repeat": mode}}
    flow.add("echo", "a", **options)
    handle = flow.submit()
    if mode == "keep":
        cluster.client.submit("echo", "b", **options)
    else:
        (other := apus.Workflow()).add("echo", "b", **options)
        other.submit()
    with pytest.raises(NotInMemory, match="work of other callers"):
        handle.cancel()


@pytest.mark.parametrize("is_step", [False, True])
def test_a_task_cannot_wait_for_one_that_is_queued_behind_it(cluster, is_step):
    @cluster.task(ordering_key="account-7")
    def parent() -> None:
        (flow := apus.Workflow()).add("noop", ordering_key="account-7")
        apus.current.wait(task=flow.submit() if is_step else cluster.client.submit("noop", ordering_key="account-7"))

    assert parent.submit().wait() == "failed"
    assert [(failure.type, "account-7" in failure.message) for failure in cluster.failures] == [("cannot_wait", True)]
    assert cluster.tasks[1]["status"] == "completed"


def test_a_full_queue_raises_immediately(cluster):
    cluster.client.call("PATCH", "/api/queues/small", {"max_length": 1})
    cluster.client.submit("echo", queue="small")
    started_at = time.monotonic()
    with pytest.raises(apus.Unavailable, match="limit: 1 unfinished task"):
        cluster.client.submit("echo", queue="small")
    assert time.monotonic() - started_at < 10


def test_concurrent_submissions_from_threads_all_run(cluster):
    threads = [threading.Thread(target=lambda: [memory_pay.submit(order) for order in range(50)]) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    cluster.run()
    assert sorted(runs) == sorted(list(range(50)) * 4)


def test_a_task_can_wait_for_other_tasks(cluster):
    """Covers waits in the task's own thread, in other threads, and on the shared event loop."""

    @cluster.task("parent")
    def parent(payload):
        with concurrent.futures.ThreadPoolExecutor() as threads:
            return [memory_pay.submit(0).result(), *threads.map(lambda order: memory_pay.submit(order).result(), range(1, 5))]

    @cluster.task("double")
    async def double(payload):
        await asyncio.sleep(0.01)
        return 2 * payload

    @cluster.task("sum")
    async def add(payload):
        client = apus.AsyncClient()
        ids = [await client.submit("double", number) for number in payload]
        return sum(await asyncio.gather(*map(client.result, ids)))

    started_at = time.monotonic()
    assert cluster.client.result(cluster.client.submit("parent")) == [0, 1, 2, 3, 4]
    assert cluster.client.result(cluster.client.submit("sum", [1, 2, 3])) == 12
    assert not cluster.failures
    assert time.monotonic() - started_at < 10


def test_the_cluster_serves_the_functions_of_a_given_worker():
    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task("own")
    def own(payload):
        return payload + 1

    with Cluster(worker) as cluster:
        assert cluster.client.result(cluster.client.submit("own", 1)) == 2
    with Cluster() as cluster, pytest.raises(apus.Refused, match='unknown task type "own"'):
        cluster.client.submit("own", 1)


def test_a_nested_cluster_leaves_no_state_behind(cluster):
    before = apus.operations.time
    with Cluster() as inner:
        inner.client.submit("echo")
    assert apus.operations.time is before
    assert cluster.tasks == []


SHOP = """
    import dataclasses
    import decimal
    import apus

    @dataclasses.dataclass
    class Size:
        width: int
        height: int

    @apus.task
    def charge(order: int, amount: decimal.Decimal) -> str:
        return f"{order} paid"

    @apus.task
    def resize(photo: str, width: int = 640) -> Size:
        return Size(width, width // 2)

    def place_order(number):
        charge.submit(number, decimal.Decimal("12.50"))
"""
TESTS = """
    import decimal
    import apus
    from shop import Size, charge, place_order, resize

    def test_an_order(apus_cluster):
        place_order(7)
        assert apus_cluster.submitted(charge) == [charge.call(7, decimal.Decimal("12.50"))]
        apus_cluster.run()
        apus_cluster.advance(minutes=5)
        assert not apus_cluster.failures

    def test_for_real(apus_node):
        assert resize.submit("a.png").result(timeout=10) == Size(640, 320)

    def test_another_node(apus_node):
        assert apus_node.client.call("GET", "/api/tasks")["tasks"] == []
"""


def test_the_pytest_fixtures_work_in_a_user_project(tmp_path):
    (tmp_path / "shop.py").write_text(textwrap.dedent(SHOP))
    (tmp_path / "test_shop.py").write_text(textwrap.dedent(TESTS))
    program = os.path.abspath(os.environ.get("APUS_TEST_BINARY", ".build/debug/apus"))
    completed = subprocess.run(
        check=False,
        args=[sys.executable, "-m", "pytest", "-q", "-p", "apus.fixtures", "-p", "no:cacheprovider"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=120,
        env=os.environ | {"PYTHONPATH": str(pathlib.Path(apus.__file__).parents[1]), "APUS_PROGRAM": program},
    )
    assert completed.returncode == 0, completed.stdout + completed.stderr
    assert "3 passed" in completed.stdout
