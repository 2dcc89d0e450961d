"""Tasks, dead letters and queues: by keyboard alone, with filters that last, and with many tasks."""

from conftest import until
from selenium.webdriver.common.keys import Keys


def test_a_dead_letter_is_found_and_retried_by_keyboard(cluster, page):
    cluster.failed("the disk is full")
    id = cluster.failed("no such customer", queue="billing")
    page.open(cluster.address["node-1"])
    page.press("g", "f")
    until(lambda: any("no such customer" in row for row in page.rows()), "the dead letters")
    for _ in range(40):
        page.press(Keys.TAB)
        if page.script("return document.activeElement.name") == "error":
            break
    page.press("such customer", Keys.ENTER)
    until(lambda: len(page.rows()) == 2 and "billing" in page.rows()[1], "the filter leaves one")
    page.press(Keys.ESCAPE, "j")
    assert "such customer" in page.focus(), "the error comes first"
    page.press(Keys.TAB * 2)
    assert page.focus() == "fail"
    page.press("r")
    until(lambda: "retried" in [e["event"] for e in cluster.ask("node-1", f"/api/tasks/{id}/events")["events"]], "r retries it")
    assert page.errors() == []


def test_a_queue_is_paused_by_keyboard_and_resumed_by_undo(cluster, page):
    cluster.ask("node-1", "/api/tasks", {"task_type": "noop", "queue": "a-mail"})
    paused = lambda: cluster.ask("node-1", "/api/queues/a-mail")["settings"]["paused"]
    page.open(cluster.address["node-1"])
    page.press("g", "q")
    until(lambda: any("a-mail" in row for row in page.rows()), "the queues")
    page.press("j")
    while page.focus() != "a-mail":
        page.press(Keys.ARROW_DOWN)
    page.press(Keys.ARROW_RIGHT)
    while page.focus() != "Pause a-mail":
        page.press(Keys.ARROW_RIGHT)
    page.press(Keys.ENTER)
    until(paused, "the queue is paused")
    until(lambda: page.focus() == "Resume a-mail", "the focus stays at the button")
    until(lambda: page.find(".toast button"), "there is a way back")
    page.find(".toast button")[0].click()
    until(lambda: not paused(), "undo resumes it")
    assert page.errors() == []


def test_filters_survive_a_reload_and_the_way_back(cluster, page):
    for queue in ("letters", "images"):
        cluster.ask("node-1", "/api/tasks/batch", [{"task_type": "noop", "queue": queue, "delay": 600}] * 3)
    page.open(cluster.address["node-1"], "#tasks?status=scheduled")
    until(lambda: len(page.rows()) >= 6, "all that are scheduled")
    page.find(".filters [name=queue]")[0].send_keys("letters", Keys.ENTER)
    until(lambda: len(page.rows()) == 3, "those of the queue")
    page.find("tbody a")[0].click()
    until(lambda: page.find(".panel .facts"), "one task beside the list")
    page.driver.refresh()
    until(lambda: len(page.rows()) == 3 and page.find(".panel .facts"), "the same after a reload")
    page.driver.back()
    until(lambda: not page.find(".panel"), "back closes the task")
    assert len(page.rows()) == 3
    page.driver.back()
    until(lambda: len(page.rows()) >= 6, "back again takes the filter away")
    assert page.find(".filters [name=queue]")[0].get_attribute("value") == ""


def test_all_that_fit_a_filter_are_cancelled(cluster, page):
    submit = lambda queue, n: cluster.ask("node-1", "/api/tasks/batch", [{"task_type": "noop", "queue": queue, "delay": 600}] * n)
    depth = lambda queue: cluster.ask("node-1", f"/api/queues/{queue}")["depth"]
    submit("spring", 120)
    submit("summer", 1)
    page.open(cluster.address["node-1"], "#tasks?queue=spring")
    until(lambda: page.find(".toolbar .tools button"), "what fits can be cancelled")
    page.find(".toolbar .tools button")[0].click()
    until(lambda: page.text("dialog h2") == "Cancel 120 tasks?", "their number is told")
    submit("spring", 1)
    page.press("120")
    next(b for b in page.find("dialog button") if b.text == "Cancel all").click()
    until(lambda: depth("spring")["cancelled"] == 120, "they are cancelled")
    assert (depth("spring")["scheduled"], depth("summer")["scheduled"]) == (1, 1), "nothing else is"
    page.open(cluster.address["node-1"], "#tasks?status=completed")
    until(lambda: page.find(".chip[aria-current]"), "tasks that have ended")
    assert not page.find(".toolbar .tools button")
    assert page.errors() == []


def test_rows_stand_still_while_one_is_selected(cluster, page):
    submit = lambda: cluster.ask("node-1", "/api/tasks", {"task_type": "noop", "delay": 600, "queue": "still"})["id"]
    first = submit()
    page.open(cluster.address["node-1"], "#tasks?queue=still")
    until(lambda: len(page.rows()) == 1, "one task")
    submit()
    until(lambda: page.text(".more") == "Show 1 new task", "the new one waits behind a button")
    assert len(page.rows()) == 1
    page.find("td.pick input")[0].click()
    until(lambda: "1 selected" in page.text(".bulk"), "the selection has its actions")
    next(b for b in page.find(".bulk button") if b.text == "Cancel").click()
    page.click("Cancel task", "dialog")
    until(lambda: cluster.ask("node-1", f"/api/tasks/{first}")["status"] == "cancelled", "the selected one is cancelled")
    until(lambda: page.find(".more"), "the button is back")
    page.find(".more")[0].click()
    until(lambda: len(page.rows()) == 2, "the button shows the new one")


def test_all_that_fit_are_retried_but_not_what_fails_later(cluster, page):
    old = [cluster.failed(f"no such account {n}", queue="accounts") for n in range(3)]
    other = cluster.failed("the disk is full", queue="accounts")
    page.open(cluster.address["node-1"], "#errors?queue=accounts")
    until(lambda: len(page.rows()) == 6, "two groups and four tasks")
    # What has failed within the last second is not in a preview: it is asked for again then.
    until(lambda: page.script("""const dialog = document.querySelector("dialog");
        if (dialog?.innerText.includes("3 tasks")) return true;
        if (dialog) dialog.close();
        else [...document.querySelectorAll("tbody tr")].find(row => row.innerText.includes("account")).querySelector("button").click();"""),
        "the preview counts them")
    late = cluster.failed("no such account 9", queue="accounts")
    page.find("dialog .primary")[0].click()
    runs = lambda id: cluster.ask("node-1", f"/api/tasks/{id}")["run"]
    until(lambda: all(runs(id) == 2 for id in old), "all three begin again")
    assert runs(other) == 1 and runs(late) == 1


def test_a_task_is_submitted_by_keyboard(cluster, page):
    page.open(cluster.address["node-1"])
    page.press("n")
    until(lambda: page.focus() == "" and page.find("dialog[open]"), "the dialog is open, with the focus in it")
    page.press("noop", Keys.ENTER)
    until(lambda: "Submitted task noop to" in page.text(".toast"), "it is accepted")
    assert page.errors() == []
