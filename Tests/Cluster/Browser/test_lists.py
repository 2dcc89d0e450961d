"""The lists of tasks, dead letters and queues: keyboard navigation, persistent filters and bulk actions."""

from dashboard import wait_until
from selenium.webdriver.common.keys import Keys


def test_a_dead_letter_is_found_and_retried_by_keyboard(cluster, page):
    cluster.create_dead_letter("the disk is full")
    id = cluster.create_dead_letter("no such customer", queue="billing")
    page.open(cluster.address["node-1"])
    page.press("g", "f")
    wait_until(lambda: any("no such customer" in row for row in page.rows()), "the dead letters")
    for _ in range(40):
        page.press(Keys.TAB)
        if page.script("return document.activeElement.name") == "error":
            break
    page.press("such customer", Keys.ENTER)
    wait_until(lambda: len(rows := page.rows()) == 2 and "billing" in rows[1], "the filter leaves one")
    page.press(Keys.ESCAPE, "j")
    assert "such customer" in page.focused_label(), "the error comes first"
    page.press(Keys.TAB * 2)
    assert page.focused_label() == "fail"
    page.press("r")
    wait_until(lambda: "retried" in [e["event"] for e in cluster.request("node-1", f"/api/tasks/{id}/events")["events"]], "r retries it")
    assert page.errors() == []


def test_a_queue_is_paused_by_keyboard_and_resumed_by_undo(cluster, page):
    cluster.request("node-1", "/api/tasks", {"task_type": "noop", "queue": "a-mail"})
    paused = lambda: cluster.request("node-1", "/api/queues/a-mail")["settings"]["paused"]
    page.open(cluster.address["node-1"])
    page.press("g", "q")
    # The overview, which is open until the browser has handled the keys, lists the queue too.
    wait_until(lambda: any("a-mail" in row for row in page.rows(".page-queues tbody tr")), "the queues")
    page.press("j")
    page.move_focus(Keys.ARROW_DOWN, "a-mail")
    page.move_focus(Keys.ARROW_RIGHT, "Pause a-mail")
    page.press(Keys.ENTER)
    wait_until(paused, "the queue is paused")
    wait_until(lambda: page.focused_label() == "Resume a-mail", "the focus stays at the button")
    wait_until(lambda: page.find(".toast button"), "the toast offers Undo")
    page.find(".toast button")[0].click()
    wait_until(lambda: not paused(), "undo resumes it")
    assert page.errors() == []


def test_limits_per_key_are_set_in_the_queue_panel_and_removed_by_undo(cluster, page):
    cluster.request("node-1", "/api/queues/crawl", {"weight": 2}, "PATCH")
    limits = lambda: cluster.request("node-1", "/api/queues/crawl")["settings"].get("per_key")
    page.open(cluster.address["node-1"], "#queues/crawl")
    page.await_text("aside", "Concurrency limit per key")
    page.fill("Concurrency limit per key", "3", within="aside")
    page.click("Save", within="aside")
    wait_until(lambda: limits() == {"concurrency": 3, "rate_limit": None}, "the limit is saved")
    page.click("Undo", within=".toast")
    wait_until(lambda: limits() is None, "undo removes it")
    assert page.errors() == []


def test_filters_survive_reload_and_back_navigation(cluster, page):
    for queue in ("letters", "images"):
        cluster.request("node-1", "/api/tasks/batch", [{"task_type": "noop", "queue": queue, "delay": 600}] * 3)
    page.open(cluster.address["node-1"], "#tasks?status=scheduled")
    wait_until(lambda: len(page.rows()) >= 6, "all scheduled tasks are listed")
    page.find(".filters [name=queue]")[0].send_keys("letters", Keys.ENTER)
    wait_until(lambda: len(page.rows()) == 3, "only the queue's tasks are listed")
    page.find("tbody a")[0].click()
    wait_until(lambda: page.find(".panel .facts"), "one task beside the list")
    page.driver.refresh()
    wait_until(lambda: len(page.rows()) == 3 and page.find(".panel .facts"), "the same after a reload")
    page.driver.back()
    wait_until(lambda: not page.find(".panel"), "back closes the task")
    assert len(page.rows()) == 3
    page.driver.back()
    wait_until(lambda: len(page.rows()) >= 6, "back again takes the filter away")
    assert page.find(".filters [name=queue]")[0].get_attribute("value") == ""


def test_cancel_all_cancels_only_the_previewed_matches(cluster, page):
    submit = lambda queue, n: cluster.request("node-1", "/api/tasks/batch", [{"task_type": "noop", "queue": queue, "delay": 600}] * n)
    depth = lambda queue: cluster.request("node-1", f"/api/queues/{queue}")["depth"]
    submit("spring", 120)
    submit("summer", 1)
    for mistake, message in [("meta=customer:7", "write it as key=value"), ("customer=7", 'no filter "customer"')]:
        page.open(cluster.address["node-1"], f"#tasks?queue=spring&{mistake}")
        page.await_text("main", message)
        assert "Cancel all" not in " ".join(page.buttons())
    page.open(cluster.address["node-1"], "#tasks?queue=spring")
    wait_until(lambda: page.find(".toolbar .tools button"), "Cancel all is offered")
    page.find(".toolbar .tools button")[0].click()
    wait_until(lambda: page.text("dialog h2") == "Cancel 120 tasks?", "the dialog shows the count")
    submit("spring", 1)
    page.press("120")
    next(b for b in page.find("dialog button") if b.text == "Cancel all").click()
    wait_until(lambda: depth("spring")["cancelled"] == 120, "they are cancelled")
    assert (depth("spring")["scheduled"], depth("summer")["scheduled"]) == (1, 1), "no other task is cancelled"
    page.open(cluster.address["node-1"], "#tasks?status=completed")
    wait_until(lambda: page.find(".chip[aria-current]"), "tasks that have ended")
    assert not page.find(".toolbar .tools button")
    assert page.errors() == []


def test_new_rows_wait_behind_a_button_and_selected_rows_can_be_cancelled(cluster, page):
    submit = lambda: cluster.request("node-1", "/api/tasks", {"task_type": "noop", "delay": 600, "queue": "still"})["id"]
    first = submit()
    page.open(cluster.address["node-1"], "#tasks?queue=still")
    wait_until(lambda: len(page.rows()) == 1, "one task")
    submit()
    wait_until(lambda: page.text(".more") == "Show 1 new task", "the new one waits behind a button")
    assert len(page.rows()) == 1
    page.find("td.pick input")[0].click()
    wait_until(lambda: "1 selected" in page.text(".bulk"), "the selection has its actions")
    next(b for b in page.find(".bulk button") if b.text == "Cancel").click()
    page.click("Cancel task", "dialog")
    wait_until(lambda: cluster.request("node-1", f"/api/tasks/{first}")["status"] == "cancelled", "the selected one is cancelled")
    wait_until(lambda: page.find(".more"), "the button is back")
    page.find(".more")[0].click()
    wait_until(lambda: len(page.rows()) == 2, "the button shows the new one")


def test_bulk_retry_skips_tasks_that_fail_after_the_preview(cluster, page):
    old = [cluster.create_dead_letter(f"no such account {n}", queue="accounts") for n in range(3)]
    other = cluster.create_dead_letter("the disk is full", queue="accounts")
    page.open(cluster.address["node-1"], "#errors?queue=accounts")
    wait_until(lambda: len(page.rows()) == 6, "two groups and four tasks")
    # The preview excludes tasks that failed within the last second, so reopen it until it counts all three.
    wait_until(
        lambda: page.script("""const dialog = document.querySelector("dialog");
        if (dialog?.innerText.includes("3 tasks")) return true;
        if (dialog) dialog.close();
        else [...document.querySelectorAll("tbody tr")].find(row => row.innerText.includes("account")).querySelector("button").click();"""),
        "the preview counts them",
    )
    late = cluster.create_dead_letter("no such account 9", queue="accounts")
    page.find("dialog .primary")[0].click()
    runs = lambda id: cluster.request("node-1", f"/api/tasks/{id}")["run"]
    wait_until(lambda: all(runs(id) == 2 for id in old), "all three are retried")
    assert runs(other) == 1 and runs(late) == 1


def test_a_task_is_submitted_by_keyboard(cluster, page):
    page.open(cluster.address["node-1"])
    page.press("n")
    wait_until(lambda: page.focused_label() == "" and page.find("dialog[open]"), "the dialog is open, with the focus in it")
    page.press("noop", Keys.ENTER)
    wait_until(lambda: "Submitted task noop to" in page.text(".toast"), "it is accepted")
    assert page.errors() == []
