"""Everyday investigations on one cluster with real workers: search, wait reasons, errors, workers, workflows, history and alerts."""

import os
import re
import signal
import sys
import time
import types

import pytest
from dashboard import HERE, LAYOUT_PROBLEMS, Cluster, wait_until
from selenium.webdriver.common.keys import Keys

LONG_QUEUE_NAME = "customers.switzerland.german-speaking.small-businesses.invoices"
HOUR = 3600


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """A cluster with a queue for each wait reason, three errors with 100 tasks each, a 1,000-step workflow, 60 newer topic messages, and a week
    of history.
    """
    cluster = Cluster(tmp_path_factory.mktemp("shop"))
    request = lambda *arguments, **options: cluster.request("node-1", *arguments, **options)
    try:
        with cluster.worker("web-1", "shop 41", "--queues", "orders", FIX_MARKER=str(cluster.home / "fixed")):
            cluster.submit([{"task_type": "charge", "queue": "orders", "payload": {"order": n}, "max_retries": 0} for n in range(300)])
            request(f"/api/queues/{LONG_QUEUE_NAME}", {"paused": True}, "PATCH")
            paused = cluster.submit([{"task_type": "echo", "queue": LONG_QUEUE_NAME, "metadata": {"order": f"A-{4700 + n}"}} for n in range(60)])
            (later,) = cluster.submit([{"task_type": "noop", "queue": "later", "delay": HOUR}])
            cluster.submit([{"task_type": "noop", "queue": "after", "depends_on": [later]}] * 2)
            cluster.submit([{"task_type": "fail", "queue": "flaky", "payload": {"message": "try later"}, "retry": {"base": HOUR, "max": HOUR}}] * 3)
            cluster.submit([{"task_type": "translate", "queue": "texts"}] * 4)
            request("/api/queues/slow", {"concurrency": 1}, "PATCH")
            cluster.submit([{"task_type": "sleep", "queue": "slow", "payload": {"seconds": HOUR}, "timeout": 2 * HOUR}] * 6)
            flow = submit_catalogue_workflow(cluster)
            request("/api/subscriptions/billing", {"topic": "orders.#", "task": {"task_type": "echo"}}, "PUT")
            for n in range(60):
                request("/api/topics/orders.paid", {"payload": n})
            request("/api/schedules/nightly", {"cron": "0 3 * * *", "task": {"task_type": "noop", "queue": LONG_QUEUE_NAME}}, "PUT")
            write_week_of_history(cluster)
            wait_until(lambda: request("/api/queues/orders")["depth"]["failed"] == 300, "all orders have failed", 120)
            yield types.SimpleNamespace(cluster=cluster, request=request, url=cluster.address["node-1"], paused=paused, flow=flow)
        # Cancel the long tasks, because a stopping node waits for running tasks.
        request("/api/tasks?queue=slow", method="DELETE")
    finally:
        cluster.run("down", "--wipe")


def submit_catalogue_workflow(cluster):
    """Submits a workflow with 998 page steps, of which one fails and the others are delayed. Returns its ID."""
    pages = [{"ref": f"page-{n}", "task_type": "fail", "depends_on": ["fetch"], "delay": HOUR} for n in range(998)]
    pages[117] |= {"payload": {"message": "no such page"}, "max_retries": 0, "delay": 0}
    steps = [{"ref": "fetch", "task_type": "noop"}, *pages, {"ref": "sum", "task_type": "gather", "depends_on": ["page-0", "page-1"]}]
    flow = {"name": "catalogue", "on_task_failure": "continue", "tasks": [step | {"queue": "pages"} for step in steps]}
    return cluster.request("node-1", "/api/workflows", flow)["id"]


def write_week_of_history(cluster):
    """Writes a week of history: `report` was slow for an hour last night, and `mail` is failing and slower since a deploy 20 minutes ago."""
    sys.path.append(str(HERE.parents[1] / "Libraries/Python"))
    from history_fixtures import write_history

    now = int(time.time()) // 60 * 60
    # Times are local, like the browser's. This evening is slow too, because midnight may pass during the tests.
    night = int(time.mktime((*time.localtime(now - 24 * HOUR)[:3], 21, 0, 0, 0, 0, -1)))
    deploy = now - 20 * 60
    rows = []
    for at in [*range(now - 6 * 24 * HOUR, now - HOUR, 900), *range(now - HOUR, now - 120, 60)]:
        count = 10 if at >= now - HOUR else 150
        rows.append((at, "report", "reports", {"completed": count, "run": 12 if at >= night and time.localtime(at).tm_hour == 21 else 1}))
        rows.append((at, "backup", "reports", {"completed": count, "run": 40}))
        rows.append((at, "mail", "mail", {"completed": 6, "failed_attempts": 4, "run": 0.9} if at >= deploy else {"completed": count, "run": 0.2}))
    write_history(cluster.home / "node-1/data", "node-1", rows, deploys=[(deploy, "mailer 7", ["mail"])])


def tab_to(page, text):
    for _ in range(60):
        page.press(Keys.TAB)
        if text in (page.focused_label() or ""):
            return
    raise AssertionError(f"Tab does not lead to {text}")


def test_search_finds_a_task_by_metadata_and_shows_why_it_waits(shop, page):
    page.open(shop.url)
    page.press("/", "order A-4711", Keys.ENTER)
    page.click("Search for order=A-4711")
    page.await_row("Ready (paused)", "order=A-4711", "Queue is paused")
    page.press("j", Keys.ENTER)
    page.await_text(".panel", "Resume queue")
    assert page.errors() == []


def test_search_matches_substrings_and_opens_a_full_id(shop, page):
    page.open(shop.url)
    for text, parts in [
        ("TRANSL", ["translate", "No worker serves"]),
        ("order 27 exp", ["charge", "order 27 expired"]),
        (shop.paused[0][:23], ["order=A-4700"]),
    ]:
        page.press("/", text, Keys.ENTER)
        page.await_row(*parts)
    page.press("/", shop.flow, Keys.ENTER)
    page.await_text("main h1", "catalogue")
    page.press("/", shop.paused[1], Keys.ENTER)
    page.await_text(".panel", "A-4701")
    page.press("/", "nothing-has-this", Keys.ENTER)
    page.await_text("main", "No matching tasks")
    page.await_text(".foot", "none from the task archive (searched back to")
    assert page.errors() == []


def test_wait_reasons_have_the_same_label_in_all_views(shop, page):
    reasons = {
        LONG_QUEUE_NAME: ("Paused", 60),
        "later": ("Scheduled", 1),
        "after": ("Blocked", 2),
        "flaky": ("Retrying", 3),
        "texts": ("No worker", 4),
        "slow": ("Throttled", 5),
    }
    page.open(shop.url, "#queues")
    for queue, (word, count) in reasons.items():
        page.await_row(queue[-12:], f" {count} {word.lower()} ".replace("no worker", "without a worker"))
    for queue, (word, count) in reasons.items():
        page.navigate(f"#tasks?queue={queue}")
        page.await_text(".toolbar", f"{word} {count}")
        page.click(word, ".toolbar")
        page.await_text(".chip[aria-current]", word)
        state = {"Retrying": "Scheduled", "Scheduled": None, "Blocked": None}.get(word, "Ready")
        labels = [f"{state} ({word.lower()})" if state else word] * min(50, count)
        wait_until(lambda labels=labels: page.rows("tbody .state") == labels, f"{count} are {word}")
    page.navigate("#overview")
    page.await_text(".stats", "Paused 60")
    assert page.errors() == []


def test_link_with_path_traversal_is_rejected(shop, page):
    page.open(shop.url, "#tasks/..%2Fcluster")
    page.await_text("main", "Invalid name")
    assert page.errors() == []


def test_keyboard_paging_is_kept_in_the_url(shop, page):
    page.open(shop.url, f"#tasks?queue={LONG_QUEUE_NAME}")
    page.await_text(".foot", "50 of 60 tasks")
    page.press("]")
    page.await_row("A-4700")
    page.driver.refresh()
    page.await_text(".foot", "10 of 60 tasks")
    page.press("[")
    page.await_row("A-4759")
    page.find("th.pick input")[0].click()
    page.await_text(".bulk", "All 60 matching tasks: Cancel all")
    # The middle of a long name is hidden, but is still part of the copied text.
    copied = page.script("getSelection().selectAllChildren(document.querySelector('td .name[title]')); return String(getSelection())")
    assert copied == LONG_QUEUE_NAME


def test_row_updates_without_changing_position(shop, page):
    first, _ = shop.cluster.submit([{"task_type": "noop", "queue": "live", "delay": HOUR}] * 2)
    page.open(shop.url, "#tasks?queue=live&waiting=delayed")
    page.await_text(".foot", "2 tasks")
    shop.request(f"/api/tasks/{first}", {"run_at": None}, "PATCH")
    page.await_row("Completed")
    assert [row.split()[0] for row in page.rows()] == ["Scheduled", "Completed"]
    page.click("Refresh (1 task changed)")
    page.await_text(".foot", "1 task")


def test_list_shows_its_age_when_requests_fail(shop, page):
    page.open(shop.url, "#queues")
    page.await_text(".age", "Live")
    page.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*/api/queues*"]})
    try:
        wait_until(
            lambda: page.find(".list.stale") and re.fullmatch(r"Updated \d+ s ago", page.text(".age")), "the list is grayed out and shows its age"
        )
    finally:
        page.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})
    page.await_text(".age", "Live")
    assert not page.find(".stale")


def test_delayed_first_event_does_not_skew_the_clock(shop, page):
    busy = """const Socket = WebSocket;
        window.WebSocket = class extends Socket {
          set onmessage(take) {
            super.onmessage = event => {
              for (const end = Date.now() + (JSON.parse(event.data).type === "hello" ? 2000 : 0); Date.now() < end;);
              take(event);
            };
          }
        };"""
    script = page.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": busy})
    try:
        page.open(shop.url)
    finally:
        page.driver.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)
    skew = "import('./assets/format.js').then(({clock}) => arguments[0](clock.skew))"
    wait_until(lambda: abs(page.driver.execute_async_script(skew)) < 500, "the estimated clock skew is near zero")


def test_errors_are_grouped_by_cause_and_a_bulk_retry_shows_its_outcome(shop, page):
    page.open(shop.url, "#errors?type=charge")
    causes = ["PaymentError: card of order", "KeyError: 'total'", "ZeroDivisionError"]
    for cause in causes:
        assert page.await_row(cause, "shop.py", "in charge", " 100 ", "shop 41 only").strip().startswith(cause)
    assert len(page.rows("[aria-label=Errors] tbody tr")) == 3 and "Traceback" not in page.text("main")
    page.click("PaymentError")
    page.await_text(".sample", "raise PaymentError")
    page.await_text(".foot", "1 error")
    shop.cluster.home.joinpath("fixed").touch()
    page.click("Retry 100")
    page.click("Retry all 100", "dialog")
    page.await_text(".outcome", "Retried 100 tasks: 98 completed, 2 failed again")
    page.click("View failures")
    page.await_row("PaymentError", " 2 ")
    assert page.errors() == []


def test_busy_worker_stays_online_and_a_killed_worker_is_listed_first(shop, page):
    with shop.cluster.worker("web-2", "shop 42", "--queues", "exports") as worker:
        shop.cluster.submit([{"task_type": "export", "queue": "exports", "payload": {"seconds": HOUR}}] * 2)
        page.open(shop.url)
        page.press("g", "o")
        page.await_row("web-2", "Online", "shop 42", "2 of 2", "export")
        assert "web-1" in page.rows()[0]
        page.navigate("#overview")
        page.await_text(".stats", "Workers 2 online 2 of 4 slots busy")
        page.await_text(".stats", "Running 3 tasks 1 of 12 node slots busy")
        page.navigate("#workers")
        page.click("shop 42")
        page.await_text(".foot", "1 worker")
        os.killpg(worker.pid, signal.SIGKILL)
    page.driver.back()
    page.await_row("web-2", "Offline", seconds=60)
    wait_until(lambda: [row.split()[0][:5] for row in page.rows()] == ["web-2", "web-1"], "the offline worker is listed first")
    assert page.errors() == []


def test_workflow_list_excludes_messages_and_leads_to_the_failed_step(shop, page):
    page.open(shop.url)
    page.press("g", "w")
    page.await_row("catalogue", "1 of 1,000", "page-117", "no such page")
    assert len(page.rows()) == 1
    page.press("j", Keys.ENTER)
    page.await_text(".graph", "998 ×")
    assert len(page.find(".box")) == 3
    tab_to(page, "998 ×")
    page.press(Keys.ENTER)
    page.await_text(".foot", "1 step")
    page.await_row("Failed", "page-117", "no such page")
    page.navigate("#messages")
    page.await_text(".foot", "50 messages")
    page.press("]")
    page.await_text(".foot", "10 messages")
    assert page.errors() == []


def test_history_shows_the_task_type_that_was_slow_last_night(shop, page):
    page.open(shop.url)
    page.await_text(".stats", "last night")
    tab_to(page, "last night")
    page.press(Keys.ENTER)
    wait_until(
        lambda: any(re.match(r"report .* slower 12 s 1\.?0? s (\w+ )?21:\d\d", row.strip()) for row in page.rows()[:1]),
        "the slower task type is listed first",
    )
    page.press("j", Keys.ARROW_RIGHT, Keys.ENTER)
    page.await_text("main h1", "report")
    page.await_text(".chip[aria-current]", "Hour")
    page.click("Table", ".plot.processing")
    page.await_text(".plot.processing", "12 s")
    assert page.errors() == []


@pytest.mark.parametrize("span", ["hour", "day", "week"])
def test_charts_mark_the_deploy_that_caused_failures(shop, page, span):
    page.open(shop.url, f"#types/mail?span={span}")
    marks = "return [...document.querySelectorAll('.marked')].map(mark => mark.textContent)"
    wait_until(lambda: page.script(marks) == ["mailer 7"] * 4, "each plot has this deploy, and none of other types")
    assert page.script("""return [...document.querySelectorAll(".marked")].every(label => [...label.closest("svg").querySelectorAll(".level")]
        .every(level => label.getBoundingClientRect().bottom < level.getBoundingClientRect().top))"""), "a label is inside the plot area"
    if span == "hour":
        page.await_row("mailer 7", "40%", "× slower")
        page.await_row("Earlier", " 0% ")
    assert page.errors() == []


def test_columns_sort_and_task_type_limits_can_be_undone(shop, page):
    page.open(shop.url, "#queues")
    page.await_row("pages")
    next(head for head in page.find("th") if head.text == "Waiting").click()
    wait_until(lambda: [row.split()[0][:9] for row in page.rows()[:2]] == ["pages", "customers"], "queues are sorted by waiting tasks")
    assert page.driver.current_url.endswith("#queues?sort=waiting")
    settings = lambda: next(t["settings"] for t in shop.request("/api/task-types")["task_types"] if t["name"] == "export")
    page.navigate("#types/export")
    wait_until(lambda: page.find("[name=failures]"), "the limits")
    page.find("[name=failures]")[0].send_keys("7")
    page.click("Save")
    wait_until(lambda: settings()["breaker"] == {"failures": 7, "rest": 30}, "the breaker is set")
    page.await_text(".facts", "Circuit breaker Closed")
    page.click("Undo", "#toasts")
    wait_until(lambda: settings()["breaker"] is None, "the change is undone")


def test_alert_is_listed_until_it_is_resolved(shop, page):
    shop.cluster.submit([{"task_type": "http", "queue": "hooks", "payload": {}, "max_retries": 0}] * 25)
    page.open(shop.url)
    page.await_row("translate", "Waiting tasks")
    page.await_row("http", "Application code", "Errors")
    assert sum("translate" in row for row in page.rows(".alerts tbody tr")) == 1
    assert shop.request("/api/cluster")["status"] == "healthy"
    page.await_text(".health-summary", "Healthy")
    page.script("[...document.querySelectorAll('.alerts tr')].find(row => row.innerText.includes('http')).querySelector('a').click()")
    page.await_row("http", " 25 ")
    page.navigate("#tasks?type=translate")
    page.click("Cancel all")
    page.click("Cancel all", "dialog")
    page.navigate("#overview")
    wait_until(lambda: "http" in page.text(".alerts") and "translate" not in page.text(".alerts"), "the alert for translate disappears")
    assert page.errors() == []


LOADED_TEXT = "return document.querySelector('main:not(:has([aria-busy]))')?.textContent ?? ''"


@pytest.mark.parametrize(("width", "theme"), [(1440, "light"), pytest.param(1150, "dark", marks=pytest.mark.thorough), (390, "dark")])
def test_each_view_fits_its_window(shop, page, width, theme):
    views = {
        "#overview": LONG_QUEUE_NAME[-12:],
        "#tasks": "tasks",
        f"#tasks?queue={LONG_QUEUE_NAME}": "A-4759",
        f"#tasks/{shop.paused[2]}": "A-4702",
        "#errors": "KeyError",
        "#queues": LONG_QUEUE_NAME[-12:],
        f"#queues/{LONG_QUEUE_NAME}": "Completed per minute",
        "#types?span=week": "report",
        "#types/mail": "Deploys",
        "#workflows": "catalogue",
        f"#workflows/{shop.flow}": "50 steps",
        "#workers": "web-1",
        "#schedules": "nightly",
        "#topics": "orders.#",
        "#messages": "50 messages",
        "#nodes": "Unfinished tasks on disk",
        "#nodes/node-2": "Journal",
    }
    page.emulate_screen(width, theme)
    page.open(shop.url)
    for fragment, text in views.items():
        page.navigate(fragment)
        wait_until(lambda text=text: text in page.script(LOADED_TEXT), fragment)
        assert page.script(LAYOUT_PROBLEMS) == [], fragment
        assert not re.search(r"\b(null|undefined|NaN|false)\b", page.text("main")), fragment
    background = page.script("return getComputedStyle(document.body).backgroundColor")
    assert (int(re.findall(r"\d+", background)[0]) < 128) == (theme == "dark")
    assert page.errors() == []


def test_search_finds_an_evicted_task_in_the_archive(shop, page):
    submit = lambda tasks: shop.cluster.request("node-3", "/api/tasks/batch", tasks)["results"]
    id = submit([{"task_type": "noop", "metadata": {"order": "B-0815"}, "result_ttl": 1}])[0]["id"]
    wait_until(lambda: shop.request("/api/archive?text=B-0815")["tasks"], "the task is archived")
    # A ledger lists only its 10,000 most recently finished tasks. Cancelling is the fastest way to finish that many.
    for _ in range(2):
        submit([{"task_type": "noop", "queue": "crowd", "delay": HOUR, "result_ttl": 1}] * 5100)
    wait_until(lambda: not shop.request("/api/tasks?queue=crowd", method="DELETE")["cancelled"], "all are cancelled", 120)
    wait_until(lambda: not shop.request("/api/tasks?text=B-0815")["tasks"], "only the archive has the task", 60)
    page.open(shop.url, "#tasks?text=b-0815")
    page.await_row("Completed", "order=B-0815")
    page.await_text(".foot", "1 from the task archive")
    page.press("j", Keys.ENTER)
    page.await_text(".panel", "only in the task archive")
    assert id in page.text(".panel")
    page.navigate("#tasks?queue=crowd&in=register")
    page.await_row("Cancelled", "crowd")
    page.press("]")
    page.await_text(".foot", "50 tasks Newest")
    assert page.errors() == []


def test_on_a_phone_the_header_is_short_and_times_do_not_wrap(shop, page):
    page.emulate_screen(390, "light")
    page.open(shop.url, "#types/mail")
    page.await_row("mailer 7")
    assert page.script("return document.querySelector('main').getBoundingClientRect().top") < 110
    assert (
        page.script("""const range = document.createRange();
        range.selectNodeContents(document.querySelector("[aria-label=Deploys] tbody td:nth-child(2)"));
        return range.getClientRects().length""")
        == 1
    )


def test_on_a_phone_no_bar_covers_another(shop, page):
    page.emulate_screen(390, "light")
    page.open(shop.url)
    page.click("More", "#pages")
    page.click("Workers", "dialog")
    page.await_row("web-1")
    page.navigate(f"#tasks?queue={LONG_QUEUE_NAME}")
    page.await_row("A-4759")
    page.find("td.pick")[0].click()
    page.await_text(".bulk", "1 selected")
    assert (
        page.script("""return [...document.querySelectorAll(".bulk button")].map(button => {
        const {x, y, width, height} = button.getBoundingClientRect();
        return [2, height - 2].every(dy => document.elementFromPoint(x + width / 2, y + dy) === button);
    })""")
        == [True] * 3
    )
