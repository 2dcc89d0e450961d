"""Steps and sleeps that last days or years, on the simulated clock of the in-memory cluster."""

import asyncio
import collections
import datetime

import apus
import pytest
from apus.testing import Cluster
from apus.testing.waiting_routes import WaitingRoutes

WEEK = datetime.timedelta(weeks=1)
LARGE = "x" * 5000


@pytest.fixture
def cluster():
    with Cluster(now=datetime.datetime(2030, 1, 1, tzinfo=datetime.timezone.utc)) as cluster:
        yield cluster


@pytest.fixture
def older_node(monkeypatch):
    """Ignores the lease of an upload, as nodes of version 1.3 do."""
    monkeypatch.setattr(WaitingRoutes, "_leased_task", lambda _: None)


def start(cluster, function, **options):
    cluster.task("job")(function)
    id = cluster.client.submit("job", **{"max_retries": 0, "result_ttl": 365 * 86_400} | options)
    cluster.run()
    return id


def files(cluster):
    return [task for task in cluster.tasks if task["queue"] == "files"]


def test_each_step_runs_once_across_failures_and_a_week_long_sleep(cluster):
    effects = []

    def job(_):
        for n in range(10):
            apus.step(f"step {n}", lambda n: effects.append((n, cluster.now.day)) or "x" * 1000, n)
            if effects[-1][0] == n and apus.current.attempt == n + 1 + (n > 4):
                raise apus.Failure("crash", retry_after=0)
            if n == 4:
                apus.sleep("a week", WEEK)

    id = start(cluster, job, max_retries=10)
    cluster.advance(days=7, milliseconds=-1)
    assert (len(effects), cluster.client.task(id)["status"]) == (5, "scheduled")
    cluster.advance(milliseconds=1)
    assert effects == [(n, 1 if n < 5 else 8) for n in range(10)]
    assert (cluster.client.task(id)["status"], len(cluster.failures)) == ("completed", 10)


def test_an_early_start_does_not_move_the_end_of_a_sleep(cluster):
    id = start(cluster, lambda _: apus.sleep("pause", WEEK))
    end = cluster.client.task(id)["run_at"]
    cluster.advance(days=2)
    cluster.client.call("PATCH", f"/api/tasks/{id}", {"run_at": None})
    cluster.run()
    task = cluster.client.task(id)
    assert (task["attempt"], task["run_at"]) == (2, end)


def test_a_sleeping_task_can_be_cancelled_or_expire(cluster):
    expiring = start(cluster, lambda _: apus.sleep("pause", WEEK), expires_in=3600)
    cancelled = cluster.client.submit("job")
    cluster.run()
    cluster.client.cancel(cancelled)
    cluster.advance(hours=2)
    assert [cluster.client.task(id)["status"] for id in (expiring, cancelled)] == ["expired", "cancelled"]


def test_concurrent_sleeps_end_at_their_own_times(cluster):
    woke = {}

    async def branch(days):
        await apus.asleep(f"sleep {days}", datetime.timedelta(days=days))
        await apus.astep(f"wake {days}", lambda: woke.update({days: cluster.now.day}))

    async def job(_):
        await asyncio.gather(branch(5), branch(2), return_exceptions=True)

    start(cluster, job)
    cluster.advance(days=9)
    assert woke == {2: 3, 5: 6}


each_long_pause = pytest.mark.parametrize(
    "pause, most_files",
    [
        (lambda: apus.sleep("long", datetime.timedelta(days=100)), 2),
        (lambda: apus.sleep("beyond a year", datetime.timedelta(days=700)), 4),
        (lambda: [apus.sleep(f"day {n}", datetime.timedelta(days=2)) for n in range(0, 100, 2)], 8),
        (lambda: apus.current.wait("never", datetime.timedelta(days=360)), 2),
        (lambda: apus.current.wait("after 400 days"), 15),
        (lambda: apus.current.attempt == 1 and throw(apus.Later(datetime.timedelta(days=100))), 2),
    ],
)


@each_long_pause
def test_files_of_the_task_are_uploaded_once(cluster, pause, most_files):
    assert count_files_after(cluster, pause) == 1


@each_long_pause
def test_expiring_files_outlive_long_suspensions(cluster, older_node, pause, most_files):
    assert 2 <= count_files_after(cluster, pause) <= most_files


def count_files_after(cluster, pause):
    effects = collections.Counter()

    def job(_):
        value = apus.step("large", lambda: effects.update(["large"]) or LARGE)
        pause()
        effects[value] += 1

    start(cluster, job)
    cluster.advance(days=400)
    cluster.client.signal("after 400 days")
    cluster.advance(days=400)
    assert (cluster.failures, effects) == ([], {"large": 1, LARGE: 1})
    return len(files(cluster))


def test_a_chain_with_an_expiring_file_is_uploaded_again_once_after_an_upgrade(cluster, monkeypatch):
    def job(_):
        with monkeypatch.context() as patch:
            patch.setattr(WaitingRoutes, "_leased_task", lambda _: None)
            first = apus.step("before the upgrade", lambda: LARGE)
        second = apus.step("after the upgrade", lambda: LARGE)
        for n in range(3):
            apus.sleep(f"pause {n}", datetime.timedelta(days=100))
        return len(first + second)

    id = start(cluster, job)
    cluster.advance(days=300)
    assert (cluster.client.result(id), len(files(cluster))) == (10_000, 3)


def test_files_are_deleted_with_their_task(cluster):
    start(cluster, lambda _: len(apus.step("large", lambda: LARGE)), result_ttl=60)
    (file,) = files(cluster)
    assert cluster.client.download(file["id"])
    cluster.advance(seconds=60)
    with pytest.raises(apus.Refused):
        cluster.client.download(file["id"])


def test_an_upload_with_a_lost_lease_stops_the_attempt_without_failing_the_task(cluster):
    def large():
        if apus.current.attempt == 1:
            apus.current._lease.id += "0"
        return LARGE

    id = start(cluster, lambda _: len(apus.step("large", large)))
    assert (cluster.client.result(id), cluster.failures, len(files(cluster))) == (5000, [], 1)


def throw(error):
    raise error


def test_an_expired_file_fails_the_task_without_a_retry(cluster, older_node):
    effects = []

    def job(_):
        apus.step("charge", lambda: effects.append(1) or LARGE)
        raise apus.Failure("broken", retry_after=86_400)

    id = start(cluster, job, max_retries=40)
    cluster.advance(days=31)
    task = cluster.client.task(id)
    assert (task["status"], task["attempt"], task["error"]["type"], effects) == ("failed", 31, "steps_lost", [1])
    assert "step 'charge'" in task["error"]["message"]


def test_results_that_exceed_one_file_are_renewed_in_several(cluster, older_node):
    def job(_):
        sizes = [len(apus.step(f"{n}", lambda: "x" * 5_000_000)) for n in range(3)]
        apus.sleep("pause", datetime.timedelta(days=60))
        return sizes

    id = start(cluster, job)
    cluster.advance(days=60)
    assert cluster.client.result(id) == [5_000_000] * 3


def test_a_saved_result_that_no_longer_matches_is_retried(cluster):
    def old() -> str:
        return "seven"

    def new() -> int:
        return 7

    def job(_):
        value = apus.step("count", new if apus.current.attempt == 2 else old)
        apus.sleep("pause", 1)
        return value

    id = start(cluster, job, max_retries=1)
    cluster.advance(minutes=5)
    assert (cluster.client.result(id), [failure.type for failure in cluster.failures]) == ("seven", ["invalid_step_result"])


def test_a_task_that_runs_inside_a_step_has_its_own_steps(cluster):
    @cluster.task("child")
    def child(_):
        with pytest.raises(RuntimeError):
            apus.current.step_key  # noqa: B018
        return apus.step("same", lambda: 7)

    id = start(cluster, lambda _: apus.step("same", lambda: cluster.client.result(cluster.client.submit("child"))))
    assert cluster.client.result(id) == 7
