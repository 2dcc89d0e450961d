"""A connection has a shorter time limit than its request, so its error must not name the limit of the request or the task."""

import pytest
from faulty_servers import full_backlog
from harness import Node

pytestmark = pytest.mark.second_tier


def test_tasks_report_which_limit_expired(tmp_path, monkeypatch, request):
    with full_backlog() as url:
        monkeypatch.setenv("APUS_SMTP", url.replace("http", "smtp"))
        monkeypatch.setenv("APUS_WEBHOOK_SECRETS", "whsec_" + "A" * 32)
        node = Node(tmp_path)
        request.addfinalizer(node.stop)
        node.request("PATCH", "/api/task-types/invoice", {"endpoint": url})
        ids = [
            node.submit("http", {"url": url}, max_retries=0),
            node.submit("invoice", max_retries=0),
            node.submit("invoice", max_retries=0, timeout=5),
            node.submit("email", {"to": "ann@example.org"}, max_retries=0),
        ]
        *errors, mail_error = [node.wait_for_task(id)["error"] for id in ids]
    assert [(error["type"], error["message"]) for error in errors] == [
        ("http_timeout", f"GET {url}/: no connection within 10.0s"),
        ("http_timeout", f"POST {url}/: no connection within 10.0s"),
        ("timeout", "the attempt timed out after 5s"),
    ]
    assert mail_error["message"].endswith("timed out before the message was sent")
