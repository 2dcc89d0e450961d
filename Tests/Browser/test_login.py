"""The page at a node that wants a token."""

import json
import os
import socket
import subprocess
import urllib.request

import pytest
from conftest import BINARY, until


class Guarded:
    """One node that was given an operator's token, and started again to want one."""

    def __init__(self, folder):
        with socket.socket() as http, socket.socket() as peer, socket.socket() as wall:
            for taken in (http, peer, wall):
                taken.bind(("127.0.0.1", 0))
            places = [f"127.0.0.1:{taken.getsockname()[1]}" for taken in (http, peer, wall)]
        self.url = f"http://{places[0]}"
        self.wall = f"http://{places[2]}"
        self.command = [BINARY, "node", "--http", places[0], "--peer", places[1], "--read-only", places[2], "--data", folder / "data",
                        "--log-level", "error"]
        self.token = ""

    def start(self, *options):
        self.process = subprocess.Popen([*self.command, *options])
        until(self.is_ready, "the node is ready")

    def is_ready(self):
        try:
            with urllib.request.urlopen(f"{self.url}/readyz", timeout=5) as answer:
                return json.load(answer)
        except OSError:
            return None

    def verb(self, *words):
        environment = {**os.environ, "APUS_URL": self.url, "APUS_TOKEN": self.token}
        return subprocess.run([BINARY, "token", *words], env=environment, capture_output=True, text=True, timeout=60, check=True).stdout.strip()

    def end(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    node = Guarded(tmp_path_factory.mktemp("guarded"))
    try:
        node.start()
        node.token = node.verb("add", "operator", "--scopes", "admin")
        node.end()
        node.start("--tokens", "required")
        yield node
    finally:
        node.end()


def sign_in(page, token):
    field = page.find(".login input")[0]
    field.clear()
    field.send_keys(token + "\n")


def test_it_asks_for_a_token_and_again_when_that_is_revoked(guarded, page):
    page.driver.get(guarded.url)
    until(lambda: "requires an API token" in page.text(".login"), "the page asks")
    token = guarded.verb("add", "ada", "--scopes", "read")
    blind = guarded.verb("add", "shop", "--scopes", "submit")
    for wrong, reason in [("secret", "starts with apus_"), (token[:-1], "mistyped"), (blind, "cannot open the dashboard")]:
        sign_in(page, wrong)
        until(lambda reason=reason: reason in page.text(".login"), reason)
    sign_in(page, token)
    until(lambda: "Connected to" in page.text(".source") and "Sign out ada" in page.text("#health"), "the page gets events")
    assert not page.find("#submit")[0].is_displayed() and not page.driver.get_cookies()
    guarded.verb("revoke", "ada")
    until(lambda: "revoked" in page.text(".login"), "the page asks again")
    assert page.errors() == []


def test_who_may_only_watch_sees_numbers_and_is_told_what_the_rest_takes(guarded, page):
    page.open(guarded.url, f"#token={guarded.verb('add', 'wall', '--scopes', 'watch')}")
    try:
        views = {"#overview": "completed/s", "#types": "Completed per minute", "#workers": "No worker", "#tasks": "read", "#errors": "read"}
        for place, words in views.items():
            page.go(place)
            page.says("main [role=alert]" if words == "read" else "main", words)
        assert page.errors() == []
    finally:
        page.script("sessionStorage.clear()")


def test_the_address_for_reading_has_the_search_and_no_buttons(guarded, page):
    task = json.dumps({"task_type": "fail", "payload": {"message": "no such order"}, "max_retries": 0}).encode()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {guarded.token}"}
    urllib.request.urlopen(urllib.request.Request(f"{guarded.url}/api/tasks?wait=20", task, headers), timeout=30).close()
    page.open(guarded.wall, f"#token={guarded.token}")
    for place, words in {"#tasks?text=SUCH": "no such order", "#errors": "1 dead letter", "#queues/default": "Last minute",
                         "#types/fail": "Served by"}.items():
        page.go(place)
        page.says("main", words)
        assert page.buttons() <= {"Table", "Copy"}, place
    assert page.errors() == []


@pytest.fixture(scope="module")
def write_buttons(guarded):
    """For each view with write actions: its link, a text that shows it has loaded, and its buttons for the submit and admin scopes."""
    def send(path, body, method="POST"):
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {guarded.token}"}
        request = urllib.request.Request(guarded.url + path, json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.load(response)

    approval = send("/api/tasks", {"task_type": "apus.wait"})["id"]
    workflow = send("/api/workflows", {"tasks": [{"ref": "review", "task_type": "apus.wait"}]})["id"]
    send("/api/schedules/yearly", {"cron": "@yearly", "task": {"task_type": "noop"}}, "PUT")
    return [
        (f"#tasks/{approval}", "Waiting for approval", {"Approve", "Reject", "Cancel task", "Send signal"}, set()),
        (f"#workflows/{workflow}", "Awaiting approval", {"Approve", "Reject", "Cancel"}, set()),
        ("#schedules", "yearly", {"Run now"}, {"New schedule", "Edit", "Pause", "Delete"}),
    ]


@pytest.mark.parametrize(("address", "scopes", "label", "explanation"), [
    ("wall", "admin", "Read-only", "This address is read-only"),
    ("url", "read", "Read-only", "require the submit scope"),
    ("url", "read,submit", "Limited access", "require the admin scope"),
    ("url", "admin", None, None),
])
def test_only_permitted_actions_are_offered(guarded, write_buttons, page, address, scopes, label, explanation):
    token = guarded.verb("add", f"{address}-{scopes.replace(',', '-')}", "--scopes", scopes)
    page.open(getattr(guarded, address), f"#token={token}")
    try:
        page.says("#health", "Sign out")
        may_submit = address == "url" and scopes != "read"
        may_administer = address == "url" and scopes == "admin"
        for place, text, submit, admin in write_buttons:
            page.go(place)
            page.says("main", text)
            expected = (submit if may_submit else set()) | (admin if may_administer else set())
            until(lambda expected=expected: page.buttons() - {"Copy"} == expected, f"{place} offers {expected}")
        if label:
            page.click(label, "#health")
            page.says("dialog", explanation)
        assert page.errors() == []
    finally:
        page.script("sessionStorage.clear()")


@pytest.mark.parametrize("has_websockets", [True, False])
def test_a_link_signs_in_and_leaves_the_address_bar(guarded, page, has_websockets):
    # As behind a proxy that refuses them.
    refused = "window.WebSocket = class { constructor() { setTimeout(() => this.onclose()); } close() {} };"
    script = page.driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": "" if has_websockets else refused})
    try:
        page.open(*guarded.verb("link").rsplit("/", 1))
    finally:
        page.driver.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)
    assert "apus_" not in page.driver.current_url
    until(lambda: "Sign out link-" in page.text("#health"), "it knows whose token it has")
    page.script("[...document.querySelectorAll('#health button')].find(b => b.innerText.startsWith('Sign out')).click()")
    until(lambda: "requires an API token" in page.text(".login"), "the page asks")
    assert page.errors() == []
