"""The start times and durations of steps and sleeps, which the dashboard reads from the checkpoint and the step files."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import contextlib
import json
import time
import unittest.mock

import apus
import pytest
from apus.testing.runs import _Lease
from test_steps_clock import LARGE, cluster, files, start, throw  # noqa: F401


def checkpoint_of(cluster, id: str) -> dict:
    return cluster.client.task(id)["checkpoint"]


def plain_job(_) -> None:
    apus.step("slow", time.sleep, 0.02)
    with contextlib.suppress(OSError):
        apus.step("caught", throw, OSError())
    apus.sleep("pause", 60)
    apus.step("outer", lambda: apus.step("inner", int))
    apus.step("uncaught", throw, OSError())


async def async_job(_) -> None:
    await apus.astep("slow", time.sleep, 0.02)
    with contextlib.suppress(OSError):
        await apus.astep("caught", throw, OSError())
    await apus.asleep("pause", 60)
    await apus.astep("outer", lambda: apus.step("inner", int))
    await apus.astep("uncaught", throw, OSError())


@pytest.mark.parametrize("job", [plain_job, async_job])
def test_saved_steps_and_sleeps_have_times_that_a_replay_keeps(cluster, job) -> None:
    now = round(cluster.now.timestamp() * 1000)
    with unittest.mock.patch.object(_Lease, "save", autospec=True, side_effect=_Lease.save) as save:
        id = start(cluster, job)
        first = checkpoint_of(cluster, id)["apus:timeline"]
        assert cluster.client.call("GET", f"/api/tasks/{id}/why")["detail"] == "Sleeping, and scheduled to resume in 60s."
        cluster.advance(seconds=60)
    any_duration = unittest.mock.ANY
    assert first == {"slow": [now, any_duration], "caught": [now, any_duration], "pause": [now]} and first["slow"][1] >= 20
    assert checkpoint_of(cluster, id)["apus:timeline"] == first | {name: [now + 60_000, any_duration] for name in ("outer", "inner")}
    assert checkpoint_of(cluster, id)["apus:steps"]["pause"] == now + 60_000
    # One for each result, and one that records that a step has followed the caught failure.
    assert save.call_count == 5


def test_times_are_removed_with_the_failure_of_their_step(cluster) -> None:
    def job(_) -> None:
        try:
            apus.step("charge", throw, OSError())
        finally:
            apus.step("clean up", int)

    assert list(checkpoint_of(cluster, start(cluster, job))["apus:timeline"]) == ["clean up"]


def test_times_move_to_the_file_with_their_results(cluster) -> None:
    id = start(cluster, lambda _: (apus.step("large", lambda: LARGE), apus.sleep("pause", 60)))
    (file,) = files(cluster)
    assert list(json.loads(cluster.client.download(file["id"]))["timeline"]) == ["large"]
    assert list(checkpoint_of(cluster, id)["apus:timeline"]) == ["pause"]


def test_a_file_that_only_the_timeline_needs_is_tried_once_and_cannot_fail_the_task(cluster) -> None:
    with unittest.mock.patch.object(cluster.client, "_upload_file", side_effect=apus.Unavailable("no capacity for files")) as upload:
        id = start(cluster, lambda _: ([apus.step(f"{n}", int) for n in range(150)], apus.sleep("pause", 60)))
    assert (cluster.failures, upload.call_count, list(checkpoint_of(cluster, id))) == ([], 1, ["apus:steps"])
    assert len(checkpoint_of(cluster, id)["apus:steps"]) == 151
