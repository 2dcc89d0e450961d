"""The log lines of failed attempts in the task panel. `test_login.py` covers restricted tokens."""

from dashboard import Cluster, Page

MARKUP = "<img src=x onerror=alert(1)><b>&amp;"


def test_each_failed_attempt_shows_its_lines_as_plain_text(cluster: Cluster, page: Page) -> None:
    shown = {
        MARKUP: MARKUP,
        "\x1b[31mred\x1b]0;title\x07\r\x9b2J": r"\x1b[31mred\x1b]0;title\x07\x0d\x9b2J",
        "invoice\u202efdp.exe\u2066\u061c": r"invoice\u202efdp.exe\u2066\u061c",
        "ü" * 300: "ü" * 300,
    }
    with cluster.worker("logs-1", "shop 41", "--queues", "logs", "--capture-logs"):
        task = {"task_type": "log_and_fail", "queue": "logs", "payload": {"lines": list(shown)}, "max_retries": 1, "retry": {"base": 0.01}}
        (id,) = cluster.submit([task])
        cluster.request("node-1", f"/api/tasks/{id}?wait=30")
    page.open_task(cluster, id, "Retries 1 of 1")
    assert [line.partition(" WARNING shop.mail: ")[2] for line in page.rows(".logs [open] pre div")] == [*shown.values(), "giving up attempt 2"]
    assert not page.find(".logs :is(img, b)")
    page.find(".logs summary")[1].click()
    page.await_text(".logs", "giving up attempt 1")
    page.assert_fits_phone_and_desktop()
    assert page.errors() == []


def test_encoded_lines_get_a_notice_that_outlasts_a_successful_retry(cluster: Cluster, page: Page) -> None:
    (id,) = cluster.submit([{"task_type": "sealed", "queue": "sealed", "retry": {"base": 0.01}}])
    cluster.request("node-1", cluster.lease("sealed") + "/fail", {"message": "no", "logs": {"apus:encoded": "c2VjcmV0"}})
    cluster.request("node-1", cluster.lease("sealed") + "/complete", {"result": 1})
    page.open_task(cluster, id, "These log lines are encoded")
    assert "c2VjcmV0" not in page.driver.page_source
    assert page.errors() == []
