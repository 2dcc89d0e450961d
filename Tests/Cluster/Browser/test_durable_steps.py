"""The timeline of durable steps and sleeps in the task panel."""

import json
import re
import time
from collections.abc import Iterator

import pytest
from dashboard import Cluster, Page, wait_until

DAY = 86400


@pytest.fixture(scope="module")
def worker(cluster: Cluster) -> Iterator[None]:
    with cluster.worker("steps-1", "shop 41", "--queues", "steps"):
        yield


def suspend(cluster: Cluster, checkpoint: object) -> str:
    """Creates a task that is suspended for a day with this checkpoint."""
    (id,) = cluster.submit([{"task_type": "suspended", "queue": "checkpoints"}])
    cluster.request("node-1", cluster.lease("suspended") + "/wait", {"seconds": DAY, "checkpoint": checkpoint})
    return id


def suspend_with_file(cluster: Cluster, content: object) -> str:
    return suspend(cluster, {"apus:steps": {}, "apus:file": {"id": cluster.request("node-1", "/api/files", content)["id"]}})


def count_requests(page: Page, text: str) -> int:
    return page.script("return performance.getEntriesByType('resource').filter(e => e.name.includes(arguments[0])).length", text)


@pytest.mark.usefixtures("worker")
def test_sleeping_task_shows_its_steps_and_suspended_attempts(cluster: Cluster, page: Page) -> None:
    (id,) = cluster.submit([{"task_type": "onboard", "queue": "steps"}])
    page.open_task(cluster, id, 'Sleeping in "trial period"')
    assert re.fullmatch(r'Sleeping in "trial period"\. Resumes in (14 d|13 d 23 h)\.', page.text(".panel .notice"))
    page.await_row("Scheduled (sleeping) onboard", "Resumes in")
    page.await_text(".panel", "Retries 0 of 3")
    wait_until(lambda: {row.split()[-1] for row in page.rows(".attempts .attempt")} == {"suspended"}, "every attempt is suspended")
    assert page.rows(".step-name") == ["create account", "provision", "create mailbox", "charge card", "short pause", "7", "trial period"]
    assert page.rows(".sleep .step-name") == ["short pause", "trial period"]
    assert page.rows(".steps [style*='depth: 1'] .step-name") == ["create mailbox"]
    for text in (
        "5 durable steps and 2 sleeps",
        '{"id":12345678901234567890}',
        "failed PaymentError: card <b>expired</b>",
        "14 d sleep Sleeps until",
    ):
        page.await_text(".steps", text)
    offsets = page.script("return [...document.querySelectorAll('.steps .ran')].map(bar => bar.offsetLeft)")
    assert offsets == sorted(offsets) and offsets[0] < offsets[-1]
    assert "Run now" not in page.buttons()
    page.assert_fits_phone_and_desktop()
    page.find("th.pick input")[0].click()
    page.await_text(".bulk", "Cancel")
    assert "Run now" not in page.buttons()
    cluster.request("node-1", f"/api/tasks/{id}", method="DELETE")
    page.await_text(".steps", "Would have slept until")
    assert page.errors() == []


@pytest.mark.usefixtures("worker")
@pytest.mark.parametrize("files", [20, 21])
def test_at_most_20_step_files_are_downloaded_once(cluster: Cluster, page: Page, files: int) -> None:
    (id,) = cluster.submit([{"task_type": "crawl", "queue": "steps", "payload": {"pages": files}}])
    wait_until(lambda: cluster.request("node-1", f"/api/tasks/{id}")["status"] == "scheduled", "the task sleeps")
    page.open_task(cluster, id, 'Sleeping in "next crawl"')
    assert page.rows(".step .step-name") == [f"page {n}" for n in range(files - 20, files)]
    assert ("only the newest 20 step files" in page.text(".steps")) == (files > 20)
    page.script("performance.clearResourceTimings()")
    wait_until(lambda: count_requests(page, "/why") >= 2, "the panel refreshes")
    assert count_requests(page, "/api/files/") == 0
    page.assert_fits_phone_and_desktop()


def test_downloaded_bytes_and_rows_are_bounded(cluster: Cluster, page: Page) -> None:
    fitting = "x" * ((2 << 20) - len(json.dumps({"steps": {"large": ""}})))
    page.open_task(cluster, suspend_with_file(cluster, {"steps": {"large": fitting}}), "1 durable step")
    page.open_task(cluster, suspend_with_file(cluster, {"steps": {"large": fitting + "x"}}), "their results are too large")
    assert "Run now" not in page.buttons()
    for count in (200, 201):
        page.open_task(cluster, suspend_with_file(cluster, {"steps": dict.fromkeys(range(count))}), f"{count} durable steps")
        assert page.rows(".step-name") == [str(n) for n in range(count - 200, count)]
        assert ("Showing the last 200" in page.text(".steps")) == (count > 200)


def test_run_now_is_offered_only_if_it_ends_the_wait(cluster: Cluster, page: Page) -> None:
    without_timeline = {"apus:steps": {"count": 3, "2": None, "grace period": round((time.time() + DAY) * 1000)}}
    page.open_task(cluster, suspend(cluster, without_timeline), 'Sleeping in "grace period"')
    assert page.rows(".step-name") == ["count", "2", "grace period"] and "Run now" not in page.buttons()
    page.open_task(cluster, suspend(cluster, {"apus:encoded": "AAAA"}), "The checkpoint is encoded")
    assert "Run now" not in page.buttons()
    id = suspend(cluster, {"page": 3})
    page.open_task(cluster, id, '"page": 3')
    page.click("Run now", ".panel")
    page.await_text(".panel h2", "Ready")
    cluster.request("node-1", f"/api/tasks/{id}", method="DELETE")


def test_malformed_checkpoints_are_shown_without_errors(cluster: Cluster, page: Page) -> None:
    steps, no_text = {"apus:steps": {"a": 1, "__proto__": 1e300}}, {"toString": 1}
    for checkpoint, text in [
        ({"apus:steps": [1]}, '"apus:steps": ['),
        (steps | {"apus:timeline": {"a": [1e300, "x"], "__proto__": [5]}, "apus:failures": 7}, "2 durable steps"),
        (steps | {"apus:timeline": {"a": [0, 0], "__proto__": no_text}}, "2 durable steps"),
        (steps | {"apus:parents": {"a": "__proto__", "__proto__": "a", "c": no_text}}, "2 durable steps"),
        (steps | {"apus:failures": {"b": {"exception": {"classes": [no_text], "args": [no_text]}}, "c": 1, "d": None}}, "4 durable steps"),
        (steps | {"apus:file": {"id": "../cluster"}}, "unknown format"),
        ({"apus:steps": {"<img src=x>\u202e": "\u202e"}}, r'<img src=x>\u202e "\u202e"'),
    ]:
        page.open_task(cluster, suspend(cluster, checkpoint), text)
        assert not re.search(r"undefined|NaN", page.text(".panel")), checkpoint
    page.open_task(cluster, suspend_with_file(cluster, "no object"), "unknown format")
    assert page.errors() == []
