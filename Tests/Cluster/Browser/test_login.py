"""The dashboard on a node that requires API tokens."""

import json
import os
import socket
import subprocess
import typing
import urllib.request

import pytest
from dashboard import BINARY, Page, wait_until


class SecuredNode:
    """A single node with a main and a read-only address. The fixture creates an admin token, and restarts the node to require tokens."""

    def __init__(self, directory):
        with socket.socket() as http, socket.socket() as peer, socket.socket() as read_only:
            for listener in (http, peer, read_only):
                listener.bind(("127.0.0.1", 0))
            addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in (http, peer, read_only)]
        self.url = f"http://{addresses[0]}"
        self.read_only_url = f"http://{addresses[2]}"
        self.command = [
            BINARY,
            "node",
            "--http",
            addresses[0],
            "--peer",
            addresses[1],
            "--read-only",
            addresses[2],
            "--data",
            directory / "data",
            "--log-level",
            "error",
        ]
        self.token = ""

    def start(self, *options):
        self.process = subprocess.Popen([*self.command, *options])
        wait_until(self.is_ready, "the node is ready")

    def is_ready(self):
        try:
            with urllib.request.urlopen(f"{self.url}/readyz", timeout=5) as response:
                return json.load(response)
        except OSError:
            return None

    def token_command(self, *arguments):
        environment = {**os.environ, "APUS_URL": self.url, "APUS_TOKEN": self.token}
        return subprocess.run([BINARY, "token", *arguments], env=environment, capture_output=True, text=True, timeout=60, check=True).stdout.strip()

    def send(self, path: str, body: object, method: str = "POST") -> dict[str, typing.Any]:
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {self.token}"}
        request = urllib.request.Request(self.url + path, json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.load(response)

    def kill(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture(scope="module")
def secured_node(tmp_path_factory):
    node = SecuredNode(tmp_path_factory.mktemp("guarded"))
    try:
        node.start()
        node.token = node.token_command("add", "operator", "--scopes", "admin")
        node.kill()
        node.start("--tokens", "required")
        yield node
    finally:
        node.kill()


def sign_in(page, token):
    field = page.find(".login input")[0]
    field.clear()
    field.send_keys(token + "\n")


def test_sign_in_is_required_initially_and_after_revocation(secured_node, page):
    page.driver.get(secured_node.url)
    wait_until(lambda: "requires an API token" in page.text(".login"), "the sign-in form appears")
    token = secured_node.token_command("add", "ada", "--scopes", "read")
    submit_only = secured_node.token_command("add", "shop", "--scopes", "submit")
    for wrong, reason in [("secret", "starts with apus_"), (token[:-1], "mistyped"), (submit_only, "cannot open the dashboard")]:
        sign_in(page, wrong)
        wait_until(lambda reason=reason: reason in page.text(".login"), reason)
    sign_in(page, token)
    wait_until(lambda: "Connected to" in page.text(".source") and "Sign out ada" in page.text("#health"), "the dashboard connects")
    assert not page.find("#submit")[0].is_displayed() and not page.driver.get_cookies()
    secured_node.token_command("revoke", "ada")
    wait_until(lambda: "revoked" in page.text(".login"), "the sign-in form reappears")
    assert page.errors() == []


def test_watch_scope_shows_statistics_and_explains_denied_views(secured_node, page):
    page.open(secured_node.url, f"#token={secured_node.token_command('add', 'wall', '--scopes', 'watch')}")
    try:
        views = {"#overview": "completed/s", "#types": "Completed per minute", "#workers": "No worker", "#tasks": "read", "#errors": "read"}
        for fragment, text in views.items():
            page.navigate(fragment)
            page.await_text("main [role=alert]" if text == "read" else "main", text)
        assert page.errors() == []
    finally:
        page.script("sessionStorage.clear()")


def test_read_only_address_allows_search_but_no_actions(secured_node, page):
    task = json.dumps({"task_type": "fail", "payload": {"message": "no such order"}, "max_retries": 0}).encode()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {secured_node.token}"}
    urllib.request.urlopen(urllib.request.Request(f"{secured_node.url}/api/tasks?wait=20", task, headers), timeout=30).close()
    page.open(secured_node.read_only_url, f"#token={secured_node.token}")
    for fragment, text in {
        "#tasks?text=SUCH": "no such order",
        "#errors": "1 dead letter",
        "#queues/default": "Last minute",
        "#types/fail": "Served by",
    }.items():
        page.navigate(fragment)
        page.await_text("main", text)
        assert page.buttons() <= {"Table", "Copy"}, fragment
    assert page.errors() == []


@pytest.fixture(scope="module")
def write_buttons(secured_node):
    """For each view with write actions: its link, a text that shows it has loaded, and its buttons for the submit and admin scopes."""
    send = secured_node.send
    approval = send("/api/tasks", {"task_type": "apus.wait"})["id"]
    workflow = send("/api/workflows", {"tasks": [{"ref": "review", "task_type": "apus.wait"}]})["id"]
    send("/api/schedules/yearly", {"cron": "@yearly", "task": {"task_type": "noop"}}, "PUT")
    return [
        (f"#tasks/{approval}", "Waiting for approval", {"Approve", "Reject", "Cancel task", "Send signal"}, set()),
        (f"#workflows/{workflow}", "Blocked (awaiting approval)", {"Approve", "Reject", "Cancel"}, set()),
        ("#schedules", "yearly", {"Run now"}, {"New schedule", "Edit", "Pause", "Delete"}),
    ]


@pytest.mark.parametrize(
    ("address", "scopes", "label", "explanation"),
    [
        ("read_only_url", "admin", "Read-only", "This address is read-only"),
        ("url", "read", "Read-only", "require the submit scope"),
        ("url", "read,submit", "Limited access", "require the admin scope"),
        ("url", "admin", None, None),
    ],
)
def test_only_permitted_actions_are_offered(secured_node, write_buttons, page, address, scopes, label, explanation):
    token = secured_node.token_command("add", f"{address}-{scopes.replace(',', '-')}", "--scopes", scopes)
    page.open(getattr(secured_node, address), f"#token={token}")
    try:
        page.await_text("#health", "Sign out")
        may_submit = address == "url" and scopes != "read"
        may_administer = address == "url" and scopes == "admin"
        for fragment, text, submit, admin in write_buttons:
            page.navigate(fragment)
            page.await_text("main", text)
            expected = (submit if may_submit else set()) | (admin if may_administer else set())
            wait_until(lambda expected=expected: page.buttons() - {"Copy"} == expected, f"{fragment} offers {expected}")
        if label:
            page.click(label, "#health")
            page.await_text("dialog", explanation)
        assert page.errors() == []
    finally:
        page.script("sessionStorage.clear()")


@pytest.mark.parametrize("has_websockets", [True, False])
def test_sign_in_link_works_and_is_removed_from_the_address_bar(secured_node, page, has_websockets):
    # Emulates a proxy that rejects WebSockets.
    rejecting_stub = "window.WebSocket = class { constructor() { setTimeout(() => this.onclose()); } close() {} };"
    script = page.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": "" if has_websockets else rejecting_stub})
    try:
        page.open(*secured_node.token_command("link").rsplit("/", 1))
    finally:
        page.driver.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)
    assert "apus_" not in page.driver.current_url
    wait_until(lambda: "Sign out link-" in page.text("#health"), "the token's name is shown")
    page.script("[...document.querySelectorAll('#health button')].find(b => b.innerText.startsWith('Sign out')).click()")
    wait_until(lambda: "requires an API token" in page.text(".login"), "the sign-in form appears")
    assert page.errors() == []


def test_restricted_token_sees_only_the_log_lines_and_steps_of_its_queue(secured_node: SecuredNode, page: Page) -> None:
    send, ids = secured_node.send, {}
    poll = {"worker": "mailer", "task_types": ["notify"]}
    send("/api/leases", poll | {"wait": 0})
    file = send("/api/files", {"steps": {"secret step": 1}, "previous": None})["id"]
    for queue in ("mail", "payroll"):
        ids[queue] = send("/api/tasks", {"task_type": "notify", "queue": queue, "max_retries": 0})["id"]
        suspension = {"seconds": 0, "checkpoint": {"apus:steps": {"render": 1}, "apus:file": {"id": file}}}
        for action, body in [("wait", suspension), ("fail", {"message": "no route", "logs": [f"line of {queue}"]})]:
            (lease,) = send("/api/leases", poll | {"wait": 20})["leases"]
            send(f"/api/leases/{lease['lease']}/{action}", body)
    page.open(secured_node.url, f"#token={secured_node.token_command('add', 'mail-team', '--scopes', 'read', '--queues', 'mail')}")
    try:
        page.navigate(f"#tasks/{ids['mail']}?queue=mail")
        page.await_text(".logs", "line of mail")
        page.await_text(".steps", "your API token cannot read it")
        assert page.rows(".step-name") == ["render"]
        page.navigate(f"#tasks/{ids['payroll']}?queue=mail")
        page.await_text(".panel [role=alert]", "Not found")
        assert "line of" not in page.driver.page_source
        assert page.errors() == []
    finally:
        page.script("sessionStorage.clear()")
