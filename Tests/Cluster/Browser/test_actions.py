"""Approvals, signals, workflow retries, blockers, time filters and schedules, driven from the dashboard alone."""

import json
import time

import pytest
from dashboard import parse_timestamp, wait_until
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select

HOUR = 3600
MARKUP = "<img src=x onerror=alert(1)>"
# JSON.parse would shorten the decimal, round the integer and move the key "2" to the front.
EXACT = '{"price":1.10,"id":12345678901234567890,"2":1e2}'


@pytest.fixture(autouse=True)
def no_script_errors(page):
    yield
    assert page.errors() == []


def task(cluster, id):
    return cluster.request("node-1", f"/api/tasks/{id}")


def wait_for_status(cluster, path, status):
    wait_until(lambda: cluster.request("node-1", path)["status"] == status, f"{path} is {status}")


def submit_workflow(cluster, name, steps, **options):
    """Returns the workflow's path in the API, and the task ID of each step."""
    path = "/api/workflows/" + cluster.request("node-1", "/api/workflows", {"name": name, "tasks": steps, **options})["id"]
    return path, {step["ref"]: step["id"] for step in cluster.request("node-1", path)["tasks"]}


def set_time_range(page, since, before):
    """Fills the custom range dialog. The times are whole seconds since the epoch, or None."""
    Select(page.find("select.range")[0]).select_by_visible_text("Custom range…")
    wait_until(lambda: page.find("dialog [name=until]"), "the dialog opens")
    for name, seconds in {"since": since, "until": before}.items():
        local = "" if seconds is None else time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(seconds))
        page.script("document.querySelector(`dialog [name=${arguments[0]}]`).value = arguments[1]", name, local)
    page.click("Apply", "dialog")


def wait_until_bulk_actions_include(cluster, id):
    """The dashboard's bulk actions skip tasks that failed within the last second."""
    wait_until(lambda: time.time() > parse_timestamp(task(cluster, id)["finished_at"]) + 1.1, "the last failure is a second old")


def next_second():
    """Waits for the next whole second, and returns it. The range dialog has a resolution of one second."""
    boundary = int(time.time()) + 1
    wait_until(lambda: time.time() > boundary + 0.05, "the next second starts")
    return boundary


def test_approve_a_waiting_step(cluster, page):
    workflow, ids = submit_workflow(
        cluster,
        "refund",
        [
            {"ref": "review", "task_type": "apus.wait", "queue": "refunds", "payload": f"Refund {MARKUP}?"},
            {"ref": "audit", "task_type": "apus.wait", "queue": "refunds", "depends_on": ["review"]},
            {"ref": "pay", "task_type": "noop", "depends_on": ["audit"]},
        ],
    )
    page.open(cluster.address["node-1"])
    page.click("Tasks", "#pages")
    page.click("Awaiting approval")
    page.fill("Queue", "refunds" + Keys.ENTER, "main")
    wait_until(
        lambda: [row.split()[:5] for row in page.rows()] == [["Blocked", "(awaiting", "approval)", "apus.wait", "refunds"]],
        "only the first step is listed",
    )
    page.click("apus.wait", "tbody")
    page.click("Approve", ".panel")
    page.await_text("dialog", f"Refund {MARKUP}?")
    page.fill("Result", "{approved")
    page.click("Approve", "dialog")
    page.await_text("dialog [role=alert]", "Invalid JSON")
    page.fill("Result", EXACT)
    page.click("Approve", "dialog")
    page.await_text(".panel", '"price": 1.10, "id": 12345678901234567890')
    assert f'"result":{EXACT}' in cluster.request_text(f"/api/tasks/{ids['review']}")
    page.click(workflow[-8:], ".panel")
    page.await_row("Blocked (awaiting approval)", "audit")
    page.click("Approve", "tbody")
    page.click("Approve", "dialog")
    wait_for_status(cluster, workflow, "completed")


def test_reject_a_task_and_report_a_late_decision(cluster, page):
    rejected, contested = (cluster.request("node-1", "/api/tasks", {"task_type": "apus.wait"})["id"] for _ in range(2))
    page.open(cluster.address["node-1"], f"#tasks/{rejected}")
    page.click("Reject", ".panel")
    page.fill("Reason", "over budget")
    page.click("Reject", "dialog")
    page.await_text(".panel .alarm", "rejected: over budget")
    page.navigate(f"#tasks/{contested}")
    page.click("Reject", ".panel")
    page.await_text("dialog", "Reject this task?")
    cluster.request("node-1", f"/api/tasks/{contested}/complete", {})
    page.click("Reject", "dialog")
    page.await_text("#toasts", "Your decision was not recorded")


def test_send_a_signal(cluster, page):
    name = f"order/7 {MARKUP}"
    (waiting,) = cluster.submit([{"task_type": "gather", "depends_on": [{"signal": name}]}])
    page.open(cluster.address["node-1"], "#tasks?queue=signals")
    page.await_row("Blocked (awaiting signal)", f"Waiting for signal {name}")
    page.navigate(f"#tasks/{waiting}")
    page.await_text(".blockers", f"Signal {name}")
    page.click("Send signal", ".blockers")
    page.fill("Value", EXACT)
    page.click("Send signal", "dialog")
    wait_for_status(cluster, f"/api/tasks/{waiting}", "completed")
    assert EXACT in cluster.request_text(f"/api/tasks/{waiting}")
    page.click("Send signal", ".toolbar")
    page.fill("Signal name", name)
    page.click("Send signal", "dialog")
    page.await_text("#toasts", "was already sent")


def test_retry_a_paused_workflow_with_a_corrected_payload(cluster, page):
    workflow, ids = submit_workflow(
        cluster,
        "order 7",
        [
            {"ref": "pack", "task_type": "sleep", "payload": {"seconds": "soon"}, "max_retries": 0},
            {"ref": "ship", "task_type": "noop", "depends_on": ["pack"]},
        ],
        on_task_failure="pause",
    )
    submit_workflow(cluster, "order 8", [{"ref": "wait", "task_type": "noop", "delay": HOUR}])
    wait_for_status(cluster, workflow, "paused")
    page.open(cluster.address["node-1"])
    page.click("Workflows", "#pages")
    page.await_row("order 8")
    page.click("Paused", ".toolbar")
    wait_until(lambda: [row.split()[:3] for row in page.rows()] == [["order", "7", "Paused"]], "only the paused workflow is listed")
    page.click("order 7")
    page.click("Retry", ".about")
    page.await_text("dialog", "invalid_payload")
    assert '"seconds": "soon"' in page.find("dialog textarea")[0].get_attribute("value")
    page.fill("Payload of pack", '{"seconds": 0.010}')
    page.click("Retry workflow", "dialog")
    page.await_text(".about", "Completed")
    assert task(cluster, ids["ship"])["status"] == "completed"
    assert '"payload":{"seconds":0.010}' in cluster.request_text(f"/api/tasks/{ids['pack']}")


def test_cancel_a_paused_workflow(cluster, page):
    workflow, _ = submit_workflow(cluster, "import", [{"ref": "load", "task_type": "fail", "max_retries": 0}], on_task_failure="pause")
    wait_for_status(cluster, workflow, "paused")
    page.open(cluster.address["node-1"], workflow.replace("/api/", "#"))
    page.click("Cancel", ".about")
    page.click("Cancel workflow", "dialog")
    wait_for_status(cluster, workflow, "cancelled")
    page.await_text(".about .state", "Cancelled")
    wait_until(lambda: not page.find(".about button"), "a cancelled workflow offers no actions")


def test_retry_a_failed_workflow_unchanged(cluster, page):
    workflow, ids = submit_workflow(cluster, "export", [{"ref": "load", "task_type": "fail", "max_retries": 0}])
    wait_for_status(cluster, workflow, "failed")
    page.open(cluster.address["node-1"], workflow.replace("/api/", "#"))
    page.click("Retry", ".about")
    page.click("Retry workflow", "dialog")
    page.await_text("#toasts", "Retrying the workflow")
    wait_until(lambda: task(cluster, ids["load"])["run"] == 2, "the step runs again")


def test_find_the_task_that_blocks_an_ordering_key(cluster, page):
    key = {"ordering_key": "customer-42", "queue": "crm"}
    failing = {"task_type": "fail", "payload": {"message": f"CRM says {MARKUP}"}, "retry": {"base": HOUR, "max": HOUR}}
    head = cluster.request("node-1", "/api/tasks", failing | key)["id"]
    behind = [cluster.request("node-1", "/api/tasks", {"task_type": "echo"} | key)["id"] for _ in range(3)]
    page.open(cluster.address["node-1"])
    page.press("/", "customer-42", Keys.ENTER)
    page.await_row("Blocked", "ordering key customer-42")
    page.click("echo", "tbody")
    page.await_text(".blockers", f"fail {head[-8:]} Scheduled (retrying) asked_to_fail: CRM says {MARKUP} Next retry in")
    page.click("fail", ".blockers")
    page.await_text(".panel .id", head)
    page.click("Cancel task", ".panel")
    page.click("Go back", "dialog")
    wait_until(lambda: not page.find("dialog, [aria-busy]"), "the dialog closes")
    assert task(cluster, head)["status"] == "scheduled"
    page.click("Cancel task", ".panel")
    page.click("Cancel task", "dialog")
    wait_for_status(cluster, f"/api/tasks/{behind[-1]}", "completed")


def test_cancel_all_respects_the_time_filter(cluster, page):
    def submit(count):
        return cluster.submit([{"task_type": "noop", "queue": "timed", "delay": HOUR}] * count)

    earlier, since, inside, before, later = submit(1), next_second(), submit(2), next_second(), submit(3)
    page.open(cluster.address["node-1"], "#tasks?queue=timed")
    page.await_text(".foot", "6 tasks")
    set_time_range(page, before, since)
    page.await_text("dialog [role=alert]", "the end must be later than the start")
    page.click("Cancel", "dialog")
    wait_until(lambda: not page.find("dialog"), "the dialog closes")
    set_time_range(page, since, before)
    page.await_text(".foot", "2 tasks")
    page.driver.refresh()
    page.await_text(".foot", "2 tasks")
    page.click("Cancel all")
    page.await_text("dialog", "Cancel 2 tasks?")
    page.click("Cancel all", "dialog")
    page.await_text("#toasts", "Cancelled 2 tasks")
    assert [id for id in earlier + inside + later if task(cluster, id)["status"] == "cancelled"] == inside
    Select(page.find("select.range")[0]).select_by_visible_text("Last hour")
    page.await_text(".foot", "6 tasks")
    assert page.driver.current_url.endswith("#tasks?queue=timed&since=3600")


@pytest.mark.parametrize("action", ["Retry", "Purge"])
def test_dead_letter_actions_respect_the_time_filter(cluster, page, action):
    queue = f"timed-{action.lower()}"
    earlier = [cluster.create_dead_letter(message, queue=queue) for message in ("disk full", "no route")]
    since, inside = next_second(), cluster.create_dead_letter("no route", queue=queue)
    before, later = next_second(), cluster.create_dead_letter("no route", queue=queue)
    page.open(cluster.address["node-1"], f"#errors?queue={queue}")
    page.await_text("main", "2 errors")
    set_time_range(page, since, before)
    page.await_text("main", "1 error")
    page.await_text("main", "1 dead letter")
    wait_until_bulk_actions_include(cluster, later)
    page.click(f"{action} all")
    page.click(f"{action} all 1", "dialog")
    page.await_text("#toasts", "Retrying 1 task" if action == "Retry" else "Purged 1 task")
    untouched = {letter["id"] for letter in cluster.request("node-1", f"/api/dead-letters?queue={queue}")["tasks"] if letter["run"] == 1}
    assert untouched == {*earlier, later} and inside not in untouched


def test_retry_10_first_shows_its_outcome(cluster, page):
    cluster.submit([{"task_type": "fail", "queue": "trial", "payload": {"message": "flaky"}, "max_retries": 0}] * 25)
    dead_letters = lambda: cluster.request("node-1", "/api/dead-letters?queue=trial&age=1.1&limit=50")["tasks"]
    wait_until(lambda: len(dead_letters()) == 25, "all tasks have failed")
    page.open(cluster.address["node-1"], "#errors?queue=trial")
    page.click("Retry 25")
    page.click("Retry 10 first", "dialog")
    page.await_text(".outcome", "Retried 10 tasks: 10 failed again")


def test_create_a_schedule(cluster, page):
    def create(cron):
        wait_until(lambda: not page.find("dialog"), "no dialog is open")
        page.click("New schedule")
        for label, text in {"Name": "report", "Cron": cron, "Time zone": "Europe/Zurich", "Task type": "echo", "Payload": EXACT}.items():
            page.fill(label, text)
        page.click("Create", "dialog")

    page.open(cluster.address["node-1"], "#schedules")
    create("0 25 * * *")
    page.await_text("dialog [role=alert]", "cron")
    page.fill("Cron", "0 9 1 1 *")
    page.click("Create", "dialog")
    page.await_row("report", "0 9 1 1 * Europe/Zurich", "echo")
    create("@yearly")
    page.await_text("dialog [role=alert]", "schedule report exists")
    assert f'"payload":{EXACT}' in cluster.request_text("/api/schedules/report")


def test_editing_a_schedule_keeps_the_fields_that_the_form_does_not_show(cluster, page):
    hidden = {
        "max_retries": 7,
        "retry": {"backoff": "fixed", "base": 5},
        "timeout": 12,
        "expires_in": 90,
        "delivery": "at_least_once",
        "result_ttl": 60,
        "metadata": {"payload": "x"},
        "fairness_key": "tenant-1",
        "submitted_by": "ops",
    }
    body = {
        "cron": "@yearly",
        "time_zone": "Asia/Tokyo",
        "paused": True,
        "overlap": "queue",
        "catch_up": "one",
        "jitter": 1.5,
        "task": {"task_type": "echo", "queue": "digests", "priority": 8, "payload": "PAYLOAD", **hidden},
    }
    payload = EXACT.replace(",", ", ")
    before = json.loads(cluster.request_text("/api/schedules/digest", json.dumps(body).replace('"PAYLOAD"', payload), "PUT"))
    read = lambda: cluster.request("node-1", "/api/schedules/digest")
    kept = lambda schedule: {name: schedule[name] for name in ("overlap", "catch_up", "jitter", "task")}
    page.open(cluster.address["node-1"], "#schedules?text=digest")
    page.click("Edit")
    page.fill("Trigger", "Fixed interval")
    page.fill("Interval", "7200")
    page.click("Save", "dialog")
    page.await_row("digest", "Paused", "Every 2 h")
    assert kept(read()) == kept(before) and read()["cron"] is None
    page.click("Undo", "#toasts")
    page.await_row("digest", "@yearly Asia/Tokyo")
    page.click("Resume")
    wait_until(lambda: not read()["paused"], "the schedule is resumed")
    assert kept(read()) == kept(before)
    assert f'"payload":{payload}' in cluster.request_text("/api/schedules/digest")


def test_duplicate_keeps_the_payload_exactly(cluster, page):
    payload = '{"payload":[1.0,{"task":{"result":-0}},"a\\\\\\"},:",{},[]],"1":12345678901234567890.5}'
    id = json.loads(cluster.request_text("/api/tasks", f'{{"task_type":"echo","queue":"duplicates","payload":{payload}}}'))["id"]
    page.open(cluster.address["node-1"], f"#tasks/{id}")
    page.click("Duplicate", ".panel")
    page.click("Submit", "dialog")
    page.await_text("#toasts", "Submitted task echo")
    (copy,) = [t["id"] for t in cluster.request("node-1", "/api/tasks?queue=duplicates")["tasks"] if t["id"] != id]
    assert f'"payload":{payload},' in cluster.request_text(f"/api/tasks/{copy}")


@pytest.mark.parametrize("interface", ["dashboard", "command"])
def test_retry_one_customers_failures_since_a_time(cluster, page, interface):
    def fail(customer):
        return cluster.create_dead_letter("outage", queue=f"billing-{interface}", fairness_key=f"{interface}-{customer}")

    others = [fail(7)]
    since = next_second()
    wanted = [fail(7), fail(7)]
    others += [fail(70), fail(8)]
    if interface == "command":
        arguments = ["--fairness-key", "command-7", "--since", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(since))]
        assert cluster.run("dlq", "retry", *arguments, "--dry-run") == "Would retry 2 dead letters.\n"
        assert "Retried 2 dead letters." in cluster.run("dlq", "retry", *arguments)
    else:
        page.open(cluster.address["node-1"], "#errors")
        page.fill("Fairness key", "dashboard-7" + Keys.ENTER, "main")
        page.await_row("outage", " 3 ")
        set_time_range(page, since, None)
        page.await_row("outage", " 2 ")
        page.assert_fits_phone_and_desktop()
        wait_until_bulk_actions_include(cluster, others[-1])
        page.click("Retry all")
        page.click("Retry all 2", "dialog")
    wait_until(lambda: [task(cluster, id)["run"] for id in wanted] == [2, 2], "the customer's recent failures are retried")
    assert [task(cluster, id)["run"] for id in others] == [1, 1, 1]
