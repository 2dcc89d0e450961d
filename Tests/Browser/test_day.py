"""What people do each day, at one cluster with real workers: search, reasons, errors, workers, workflows, history, troubles."""

import os
import re
import signal
import sys
import time
import types

import pytest
from conftest import HERE, Cluster, until
from selenium.webdriver.common.keys import Keys

LONG = "customers.switzerland.german-speaking.small-businesses.invoices"
HOUR = 3600


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """A queue for each reason, three mistakes 100 times each, a workflow of 1,000 steps behind 60 messages, and a week of history."""
    cluster = Cluster(tmp_path_factory.mktemp("shop"))
    ask = lambda *words, **more: cluster.ask("node-1", *words, **more)
    try:
        with cluster.worker("web-1", "shop 41", "--queues", "orders", MENDED=str(cluster.home / "mended")):
            cluster.submit([{"task_type": "charge", "queue": "orders", "payload": {"order": n}, "max_retries": 0} for n in range(300)])
            ask(f"/api/queues/{LONG}", {"paused": True}, "PATCH")
            paused = cluster.submit([{"task_type": "echo", "queue": LONG, "metadata": {"order": f"A-{4700 + n}"}} for n in range(60)])
            (later,) = cluster.submit([{"task_type": "noop", "queue": "later", "delay": HOUR}])
            cluster.submit([{"task_type": "noop", "queue": "after", "depends_on": [later]}] * 2)
            cluster.submit([{"task_type": "fail", "queue": "flaky", "payload": {"message": "try later"}, "retry": {"base": HOUR, "max": HOUR}}] * 3)
            cluster.submit([{"task_type": "translate", "queue": "texts"}] * 4)
            ask("/api/queues/slow", {"concurrency": 1}, "PATCH")
            cluster.submit([{"task_type": "sleep", "queue": "slow", "payload": {"seconds": HOUR}, "timeout": 2 * HOUR}] * 6)
            flow = catalogue(cluster)
            ask("/api/subscriptions/billing", {"topic": "orders.#", "task": {"task_type": "echo"}}, "PUT")
            for n in range(60):
                ask("/api/topics/orders.paid", {"payload": n})
            ask("/api/schedules/nightly", {"cron": "0 3 * * *", "task": {"task_type": "noop", "queue": LONG}}, "PUT")
            plant_week(cluster)
            until(lambda: ask("/api/queues/orders")["depth"]["failed"] == 300, "all orders have failed", 120)
            yield types.SimpleNamespace(cluster=cluster, ask=ask, url=cluster.address["node-1"], paused=paused, flow=flow)
        # Nodes that end wait for what runs.
        ask("/api/tasks?queue=slow", method="DELETE")
    finally:
        cluster.run("down", "--wipe")


def catalogue(cluster):
    """Of its 998 pages one fails, and the others wait for their time."""
    pages = [{"ref": f"page-{n}", "task_type": "fail", "depends_on": ["fetch"], "delay": HOUR} for n in range(998)]
    pages[117] |= {"payload": {"message": "no such page"}, "max_retries": 0, "delay": 0}
    steps = [{"ref": "fetch", "task_type": "noop"}, *pages, {"ref": "sum", "task_type": "gather", "depends_on": ["page-0", "page-1"]}]
    flow = {"name": "catalogue", "on_task_failure": "continue", "tasks": [step | {"queue": "pages"} for step in steps]}
    return cluster.ask("node-1", "/api/workflows", flow)["id"]


def plant_week(cluster):
    """`report` was slow for an hour of last night. `mail` fails and is slower since a deploy, 20 minutes ago."""
    sys.path.append(str(HERE.parent / "Python"))
    from history_fixtures import write_history

    now = int(time.time()) // 60 * 60
    # In the zone of the browser, which is that of this machine. This evening is slow, too: midnight may pass during the tests.
    night = int(time.mktime((*time.localtime(now - 24 * HOUR)[:3], 21, 0, 0, 0, 0, -1)))
    deploy = now - 20 * 60
    rows = []
    for at in [*range(now - 6 * 24 * HOUR, now - HOUR, 900), *range(now - HOUR, now - 120, 60)]:
        count = 10 if at >= now - HOUR else 150
        rows.append((at, "report", "reports", {"completed": count, "run": 12 if at >= night and time.localtime(at).tm_hour == 21 else 1}))
        rows.append((at, "backup", "reports", {"completed": count, "run": 40}))
        rows.append((at, "mail", "mail", {"completed": 6, "failed_attempts": 4, "run": 0.9} if at >= deploy else {"completed": count, "run": 0.2}))
    write_history(cluster.home / "node-1/data", "node-1", rows, deploys=[(deploy, "mailer 7", ["mail"])])


def tab_to(page, words):
    for _ in range(60):
        page.press(Keys.TAB)
        if words in (page.focus() or ""):
            return
    raise AssertionError(f"Tab does not lead to {words}")


def test_an_order_that_does_not_arrive_is_found_and_its_reason_told(shop, page):
    page.open(shop.url)
    page.press("/", "order A-4711", Keys.ENTER)
    page.click("Search for order=A-4711")
    page.row("Paused", "order=A-4711", "Queue is paused")
    page.press("j", Keys.ENTER)
    page.says(".panel", "Resume queue")
    assert page.errors() == []


def test_a_search_finds_parts_and_a_whole_id_opens_what_it_is(shop, page):
    page.open(shop.url)
    for words, parts in [("TRANSL", ["translate", "No worker serves"]), ("order 27 exp", ["charge", "order 27 expired"]),
                         (shop.paused[0][:23], ["order=A-4700"])]:
        page.press("/", words, Keys.ENTER)
        page.row(*parts)
    page.press("/", shop.flow, Keys.ENTER)
    page.says("main h1", "catalogue")
    page.press("/", shop.paused[1], Keys.ENTER)
    page.says(".panel", "A-4701")
    page.press("/", "nothing-has-this", Keys.ENTER)
    page.says("main", "No matching tasks")
    page.says(".foot", "none from the task archive (searched back to")
    assert page.errors() == []


def test_each_reason_has_one_word_in_all_views(shop, page):
    reasons = {LONG: ("Paused", 60), "later": ("Delayed", 1), "after": ("Blocked", 2), "flaky": ("Retrying", 3),
               "texts": ("No worker", 4), "slow": ("Throttled", 5)}
    page.open(shop.url, "#queues")
    for queue, (word, count) in reasons.items():
        page.row(queue[-12:], f" {count} {word.lower()} ".replace("no worker", "without a worker"))
    for queue, (word, count) in reasons.items():
        page.go(f"#tasks?queue={queue}")
        page.says(".toolbar", f"{word} {count}")
        page.click(word, ".toolbar")
        page.says(".chip[aria-current]", word)
        until(lambda word=word, count=count: [row.strip().startswith(word) for row in page.rows()] == [True] * min(50, count), f"{count} are {word}")
    page.go("#overview")
    page.says(".figures", "Paused 60")
    assert page.errors() == []


def test_a_link_leads_to_no_other_route(shop, page):
    page.open(shop.url, "#tasks/..%2Fcluster")
    page.says("main", "Invalid name")
    assert page.errors() == []


def test_pages_turn_by_keys_and_stand_in_the_address(shop, page):
    page.open(shop.url, f"#tasks?queue={LONG}")
    page.says(".foot", "50 of 60 tasks")
    page.press("]")
    page.row("A-4700")
    page.driver.refresh()
    page.says(".foot", "10 of 60 tasks")
    page.press("[")
    page.row("A-4759")
    page.find("th.pick input")[0].click()
    page.says(".bulk", "All 60 matching tasks: Cancel all")
    # The middle of a long name is out of sight, but in what is copied.
    assert page.script("getSelection().selectAllChildren(document.querySelector('td .name[title]')); return String(getSelection())") == LONG


def test_a_row_follows_its_task_and_keeps_its_place(shop, page):
    first, _ = shop.cluster.submit([{"task_type": "noop", "queue": "live", "delay": HOUR}] * 2)
    page.open(shop.url, "#tasks?queue=live&waiting=delayed")
    page.says(".foot", "2 tasks")
    shop.ask(f"/api/tasks/{first}", {"run_at": None}, "PATCH")
    page.row("Completed")
    assert [row.split()[0] for row in page.rows()] == ["Delayed", "Completed"]
    page.click("Refresh (1 task changed)")
    page.says(".foot", "1 task")


def test_a_list_without_answers_says_how_old_it_is(shop, page):
    page.open(shop.url, "#queues")
    page.says(".age", "Live")
    page.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*/api/queues*"]})
    try:
        until(lambda: page.find(".list.stale") and re.fullmatch(r"Updated \d+ s ago", page.text(".age")), "it is grey, and tells its age")
    finally:
        page.driver.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})
    page.says(".age", "Live")
    assert not page.find(".stale")


def test_a_late_first_event_leaves_no_wrong_clock(shop, page):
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
    until(lambda: abs(page.driver.execute_async_script(skew)) < 500, "browser and nodes have one clock here")


def test_three_mistakes_are_three_rows_and_a_retry_tells_its_outcome(shop, page):
    page.open(shop.url, "#errors?type=charge")
    causes = ["PaymentError: card of order", "KeyError: 'total'", "ZeroDivisionError"]
    for cause in causes:
        assert page.row(cause, "shop.py", "in charge", " 100 ", "shop 41 only").strip().startswith(cause)
    assert len(page.rows("[aria-label=Errors] tbody tr")) == 3 and "Traceback" not in page.text("main")
    page.click("PaymentError")
    page.says(".sample", "raise PaymentError")
    page.says(".foot", "1 error")
    shop.cluster.home.joinpath("mended").touch()
    page.click("Retry 100")
    page.click("Retry all 100", "dialog")
    page.says(".outcome", "Retried 100 tasks: 98 completed, 2 failed again")
    page.click("View failures")
    page.row("PaymentError", " 2 ")
    assert page.errors() == []


def test_a_busy_worker_stays_and_a_killed_one_comes_first(shop, page):
    with shop.cluster.worker("web-2", "shop 42", "--queues", "exports") as worker:
        shop.cluster.submit([{"task_type": "export", "queue": "exports", "payload": {"seconds": HOUR}}] * 2)
        page.open(shop.url)
        page.press("g", "o")
        page.row("web-2", "Online", "shop 42", "2 of 2", "export")
        assert "web-1" in page.rows()[0]
        page.go("#overview")
        page.says(".figures", "Workers 2 online 2 of 4 slots busy")
        page.says(".figures", "Running 3 tasks 2 on workers, 1 on nodes")
        page.go("#workers")
        page.click("shop 42")
        page.says(".foot", "1 worker")
        os.killpg(worker.pid, signal.SIGKILL)
    page.driver.back()
    page.row("web-2", "Offline", seconds=60)
    until(lambda: [row.split()[0][:5] for row in page.rows()] == ["web-2", "web-1"], "the silent one is the first")
    assert page.errors() == []


def test_messages_hide_no_workflow_and_its_failed_step_is_near(shop, page):
    page.open(shop.url)
    page.press("g", "w")
    page.row("catalogue", "1 of 1,000", "page-117", "no such page")
    assert len(page.rows()) == 1
    page.press("j", Keys.ENTER)
    page.says(".graph", "998 ×")
    assert len(page.find(".box")) == 3
    tab_to(page, "998 ×")
    page.press(Keys.ENTER)
    page.says(".foot", "1 step")
    page.row("Failed", "page-117", "no such page")
    page.go("#messages")
    page.says(".foot", "50 messages")
    page.press("]")
    page.says(".foot", "10 messages")
    assert page.errors() == []


def test_what_was_slow_last_night(shop, page):
    page.open(shop.url)
    page.says(".figures", "last night")
    tab_to(page, "last night")
    page.press(Keys.ENTER)
    until(lambda: page.rows() and re.match(r"report .* slower 12 s 1\.?0? s (\w+ )?21:\d\d", page.rows()[0].strip()), "the slower one is first")
    page.press("j", Keys.ARROW_RIGHT, Keys.ENTER)
    page.says("main h1", "report")
    page.says(".chip[aria-current]", "Hour")
    page.click("Table", ".plot.processing")
    page.says(".plot.processing", "12 s")
    assert page.errors() == []


@pytest.mark.parametrize("span", ["hour", "day", "week"])
def test_which_deploy_made_the_mails_fail(shop, page, span):
    page.open(shop.url, f"#types/mail?span={span}")
    marks = "return [...document.querySelectorAll('.marked')].map(mark => mark.textContent)"
    until(lambda: page.script(marks) == ["mailer 7"] * 4, "each plot has this deploy, and none of other types")
    assert page.script("""return [...document.querySelectorAll(".marked")].every(label => [...label.closest("svg").querySelectorAll(".level")]
        .every(level => label.getBoundingClientRect().bottom < level.getBoundingClientRect().top))"""), "a label is inside the plot area"
    if span == "hour":
        page.row("mailer 7", "40%", "× slower")
        page.row("Earlier", " 0% ")
    assert page.errors() == []


def test_a_column_sorts_and_limits_of_a_type_can_be_undone(shop, page):
    page.open(shop.url, "#queues")
    page.row("pages")
    next(head for head in page.find("th") if head.text == "Waiting").click()
    until(lambda: [row.split()[0][:9] for row in page.rows()[:2]] == ["pages", "customers"], "the queues in which most wait")
    assert page.driver.current_url.endswith("#queues?sort=waiting")
    settings = lambda: next(t["settings"] for t in shop.ask("/api/task-types")["task_types"] if t["name"] == "export")
    page.go("#types/export")
    until(lambda: page.find("[name=failures]"), "the limits")
    page.find("[name=failures]")[0].send_keys("7")
    page.click("Save")
    until(lambda: settings()["breaker"] == {"failures": 7, "rest": 30}, "the breaker is set")
    page.says(".facts", "Circuit breaker Closed")
    page.click("Undo", "#toasts")
    until(lambda: settings()["breaker"] is None, "it is taken back")


def test_a_trouble_has_a_line_until_it_is_mended(shop, page):
    shop.cluster.submit([{"task_type": "http", "queue": "hooks", "payload": {}, "max_retries": 0}] * 25)
    page.open(shop.url)
    page.row("translate", "Waiting tasks")
    page.row("http", "Application code", "Errors")
    assert sum("translate" in row for row in page.rows(".alerts tbody tr")) == 1
    assert shop.ask("/api/cluster")["status"] == "healthy"
    page.says(".sentence", "Healthy")
    page.script("[...document.querySelectorAll('.alerts tr')].find(row => row.innerText.includes('http')).querySelector('a').click()")
    page.row("http", " 25 ")
    page.go("#tasks?type=translate")
    page.click("Cancel all")
    page.click("Cancel all", "dialog")
    page.go("#overview")
    until(lambda: "http" in page.text(".alerts") and "translate" not in page.text(".alerts"), "nothing waits for that type any more")
    assert page.errors() == []


# What is out of the window, or too small for a finger. Links in rows and in sentences are text: a row itself is their target.
FAULTS = """const seen = e => e.checkVisibility() && !e.closest(".hidden, .skip"), told = e => e.outerHTML.slice(0, 120);
    const {clientWidth, scrollWidth} = document.documentElement;
    const all = selector => [...document.querySelectorAll(selector)].filter(seen), box = e => e.getBoundingClientRect();
    return [
        ...scrollWidth > clientWidth ? [`the page is ${scrollWidth} px wide`] : [],
        ...all("table, .chips, .picture, .panel").filter(e => e.scrollWidth > e.parentNode.clientWidth + 1).map(told),
        ...clientWidth > 400 ? [] : all("button, .button, select, summary, input:not([type=checkbox]), nav a, .box, .grid tbody tr, td.pick")
            .filter(e => Math.min(box(e).width, box(e).height) < 43.9).map(told)]"""

LOADED = "return document.querySelector('main:not(:has([aria-busy]))')?.textContent ?? ''"


@pytest.mark.parametrize(("width", "theme"), [(1440, "light"), (1150, "dark"), (390, "dark")])
def test_each_view_fits_its_window(shop, page, width, theme):
    views = {"#overview": LONG[-12:], "#tasks": "tasks", f"#tasks?queue={LONG}": "A-4759", f"#tasks/{shop.paused[2]}": "A-4702",
             "#errors": "KeyError", "#queues": LONG[-12:], f"#queues/{LONG}": "Completed per minute", "#types?span=week": "report",
             "#types/mail": "Deploys", "#workflows": "catalogue", f"#workflows/{shop.flow}": "50 steps", "#workers": "web-1", "#schedules": "nightly",
             "#topics": "orders.#", "#messages": "50 messages", "#nodes": "Unfinished tasks on disk", "#nodes/node-2": "Journal"}
    page.look(width, theme)
    page.open(shop.url)
    for place, words in views.items():
        page.go(place)
        until(lambda words=words: words in page.script(LOADED), place)
        assert page.script(FAULTS) == [], place
        assert not re.search(r"\b(null|undefined|NaN|false)\b", page.text("main")), place
    ground = page.script("return getComputedStyle(document.body).backgroundColor")
    assert (int(re.findall(r"\d+", ground)[0]) < 128) == (theme == "dark")
    assert page.errors() == []


def test_the_register_has_what_no_ledger_keeps(shop, page):
    submit = lambda tasks: shop.cluster.ask("node-3", "/api/tasks/batch", tasks)["results"]
    id = submit([{"task_type": "noop", "metadata": {"order": "B-0815"}, "result_ttl": 1}])[0]["id"]
    until(lambda: shop.ask("/api/archive?text=B-0815")["tasks"], "it has ended")
    # A ledger lists the 10,000 tasks that have ended last. To be cancelled is the quickest end.
    for _ in range(2):
        submit([{"task_type": "noop", "queue": "crowd", "delay": HOUR, "result_ttl": 1}] * 5100)
    until(lambda: not shop.ask("/api/tasks?queue=crowd", method="DELETE")["cancelled"], "all are cancelled", 120)
    until(lambda: not shop.ask("/api/tasks?text=B-0815")["tasks"], "only the register has it", 60)
    page.open(shop.url, "#tasks?text=b-0815")
    page.row("Completed", "order=B-0815")
    page.says(".foot", "1 from the task archive")
    page.press("j", Keys.ENTER)
    page.says(".panel", "only in the task archive")
    assert id in page.text(".panel")
    page.go("#tasks?queue=crowd&in=register")
    page.row("Cancelled", "crowd")
    page.press("]")
    page.says(".foot", "50 tasks Newest")
    assert page.errors() == []


def test_on_a_phone_the_header_is_short_and_times_do_not_wrap(shop, page):
    page.look(390, "light")
    page.open(shop.url, "#types/mail")
    page.row("mailer 7")
    assert page.script("return document.querySelector('main').getBoundingClientRect().top") < 110
    assert page.script("""const range = document.createRange();
        range.selectNodeContents(document.querySelector("[aria-label=Deploys] tbody td:nth-child(2)"));
        return range.getClientRects().length""") == 1


def test_on_a_phone_no_bar_covers_another(shop, page):
    page.look(390, "light")
    page.open(shop.url)
    page.click("More", "#pages")
    page.click("Workers", "dialog")
    page.row("web-1")
    page.go(f"#tasks?queue={LONG}")
    page.row("A-4759")
    page.find("td.pick")[0].click()
    page.says(".bulk", "1 selected")
    assert page.script("""return [...document.querySelectorAll(".bulk button")].map(button => {
        const {x, y, width, height} = button.getBoundingClientRect();
        return [2, height - 2].every(dy => document.elementFromPoint(x + width / 2, y + dy) === button);
    })""") == [True] * 3
