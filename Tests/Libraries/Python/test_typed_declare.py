"""`python -m apus declare`, which sends an app's task types, queues and schedules to the cluster on each deploy."""

import json
import os
import subprocess
import sys

import pytest
from harness import LIBRARY
from test_client_responses import Handler, StubServer

pytestmark = pytest.mark.second_tier

SHOP = """
import datetime
import apus

images = apus.Queue("images", concurrency=4, rate_limit=10)

@apus.task(queue=images, timeout=datetime.timedelta(minutes=1), max_retries=5, retry=apus.exponential(2, max=600), former=("scale",),
           idempotency_key=lambda photo: photo, metadata={"shop": "7"})
def resize(photo: str) -> None: pass

@apus.task(queue=images)
def crop(photo: str) -> None: pass

@apus.task(schedule=apus.cron("0 6 * * 1-5", "Europe/Zurich", catch_up="one"), priority="high", metadata={"shop": "7"})
async def Report(days: int = 1) -> int: pass

@apus.task(concurrency=1)
def load() -> None: pass
"""
EXPECTED_DECLARATION = {
    "types": {
        "resize": {"queue": "images", "timeout": 60, "max_retries": 5, "retry": {"backoff": "exponential", "base": 2, "max": 600, "jitter": 0.2}},
        "crop": {"queue": "images"},
        "Report": {"priority": "high"},
        "load": {"queue": "load"},
    },
    "queues": {"images": {"concurrency": 4, "rate_limit": 10}, "load": {"concurrency": 1}},
    "schedules": {
        "report": {
            "cron": "0 6 * * 1-5",
            "time_zone": "Europe/Zurich",
            "catch_up": "one",
            "task": {"task_type": "Report", "payload": {}, "metadata": {"shop": "7"}},
        }
    },
}
EXPECTED_DECLARATION["types"]["scale"] = EXPECTED_DECLARATION["types"]["resize"]


class AppsHandler(Handler):
    def do_PUT(self):
        self.respond()

    def do_GET(self):
        body = b'{"apps": []}'
        self.send_response(200)
        self.send_header("Content-Length", f"{len(body)}")
        self.end_headers()
        self.wfile.write(body)


def declare(directory, source, *arguments, url="http://127.0.0.1:1", file="shop/tasks.py", module="shop.*", command="declare", **variables):
    """Writes `source` to `file` and runs the command. Returns the exit code and all output."""
    (directory / file).parent.mkdir(exist_ok=True)
    (directory / file).write_text(source)
    completed = subprocess.run(
        [sys.executable, "-B", "-m", "apus", command, module, *arguments],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env=os.environ | {"PYTHONPATH": f"{LIBRARY}:{directory}", "APUS_URL": url} | variables,
    )
    return completed.returncode, completed.stdout + completed.stderr


def test_declare_sends_the_definitions_and_prints_the_changes(tmp_path):
    report = {
        "name": "shop",
        "dry_run": True,
        "added": ["types/resize", "schedules/report"],
        "changed": ["queues/images"],
        "removed": ["schedules/nightly"],
        "kept": ["types/crop", "types/load"],
        "overridden": ["queues/images"],
    }
    with StubServer((200, json.dumps(report).encode())) as stub:
        stub.RequestHandlerClass = AppsHandler
        code, output = declare(tmp_path, SHOP, "--dry-run", url=stub.url)
    assert stub.requests == [("/api/apps/shop?dry_run=true", EXPECTED_DECLARATION)]
    assert (code, output.splitlines()) == (
        0,
        [
            "added    type      resize   queue=images timeout=60 max_retries=5 retry=exponential",
            "added    schedule  report   0 6 * * 1-5 Europe/Zurich catch_up=one",
            "changed  queue     images   concurrency=4 rate_limit=10  (overridden by an operator or another app)",
            "removed  schedule  nightly",
            "shop: 2 added, 1 changed, 1 removed, 2 unchanged. Dry run: nothing was changed",
        ],
    )


def test_declare_reports_invalid_code_and_unusable_clusters(tmp_path):
    other = (
        SHOP
        + """
@apus.task(queue=apus.Queue("images", concurrency=5))
def rotate(photo: str) -> None: pass
"""
    )
    for source, code, message in [
        (other, 78, "the queue 'images' is declared with conflicting limits (see 'rotate')"),
        ("import nothing_like_it", 78, "No module named 'nothing_like_it'"),
        ("import apus\n@apus.task\ndef f(n: 'Missing'): pass", 78, "f: an annotation cannot be resolved at run time: name 'Missing'"),
        ("x = 1", 78, "no function has @apus.task"),
        (SHOP, 75, "the cluster is unavailable: 127.0.0.1:1"),
    ]:
        outcome = declare(tmp_path, source, "--timeout", "0.1")
        assert outcome[0] == code and message in outcome[1], outcome
    with StubServer((404, b'{"status": 404, "detail": "no such route"}')) as stub:
        stub.RequestHandlerClass = AppsHandler
        outcome = declare(tmp_path, SHOP, url=stub.url)
    assert outcome[0] == 78 and "these nodes do not support apps yet: upgrade them first" in outcome[1], outcome


def test_a_redeploy_applies_code_changes_and_keeps_operator_overrides(tmp_path, node):
    """A schedule that was removed from the code is deleted."""
    code, output = declare(tmp_path, SHOP, url=node.url)
    assert code == 0 and output.splitlines()[-1] == "shop: 8 added, 0 unchanged", output
    assert node.request("GET", "/api/schedules/report")["task"]["task_type"] == "Report"
    node.request("PATCH", "/api/queues/images", {"concurrency": 7})
    again = declare(tmp_path, SHOP, url=node.url)
    assert again == (0, "shop: no changes, 8 unchanged\n")
    later = SHOP.replace('schedule=apus.cron("0 6 * * 1-5", "Europe/Zurich", catch_up="one"), ', "").replace("rate_limit=10", "rate_limit=20")
    dry_run = declare(tmp_path, later, "--dry-run", url=node.url)
    code, output = declare(tmp_path, later, url=node.url)
    assert dry_run == (0, output.rstrip() + ". Dry run: nothing was changed\n")
    assert code == 0 and output.splitlines()[1:] == ["removed  schedule  report", "shop: 1 changed, 1 removed, 6 unchanged"], output
    assert "changed  queue" in output and "rate_limit=20" in output
    schedules = node.request("GET", "/api/schedules")["schedules"]
    images = next(queue for queue in node.request("GET", "/api/queues")["queues"] if queue["name"] == "images")
    assert "report" not in [schedule["name"] for schedule in schedules] and images["settings"]["concurrency"] == 7, (schedules, images)


def test_two_projects_with_the_same_name_do_not_overwrite_each_other(tmp_path, node):
    """Replacing the other project's declarations requires an explicit `--app`."""
    one, other = "import apus\n@apus.task\ndef one(): pass", "import apus\n@apus.task\ndef other(): pass"
    for module in ("tasks", "tasks.py"):
        code, output = declare(tmp_path, one, url=node.url, file="tasks.py", module=module)
        assert code == 2 and "is not in a package" in output and "--app shop" in output, output
    code, output = declare(tmp_path, one, url=node.url, file="tasks.py", module="tasks", command="check")
    assert code == 0 and "pass --app NAME" in output, output
    assert declare(tmp_path, one, "--app", "mine", url=node.url, file="tasks.py", module="tasks")[0] == 0
    assert declare(tmp_path, one, url=node.url, file="bank/one.py", module="bank.one")[0] == 0
    code, output = declare(tmp_path, other, url=node.url, file="bank/other.py", module="bank.other")
    assert code == 78 and "types/one would be removed" in output and "--app bank" in output, output
    code, output = declare(tmp_path, other, "--app", "bank", url=node.url, file="bank/other.py", module="bank.other")
    assert code == 0 and output.endswith("bank: 1 added, 1 removed, 0 unchanged\n"), output


def test_a_rejection_reason_is_printed_once(tmp_path, node):
    wrong = SHOP.replace("Europe/Zurich", "Europe/Zuerich")
    code, output = declare(tmp_path, wrong, url=node.url)
    assert code == 78 and output.count("unknown time zone") == 1, output
