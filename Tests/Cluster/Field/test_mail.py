"""Realistic SMTP servers: slow, rejecting some recipients, and with self-signed certificates."""

import importlib.util
import pathlib
import shutil
import sys

import pytest
from machines import run, wait_until

pytestmark = pytest.mark.skipif(not importlib.util.find_spec("aiosmtpd"), reason="requires aiosmtpd")

# Accepts each message after the number of seconds in its subject, and logs both its arrival and its acceptance.
SERVER = """
import asyncio, ssl, sys
from aiosmtpd.controller import Controller

class Inbox:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("nobody"):
            return "550 5.1.1 no such user here"
        envelope.rcpt_tos.append(address)
        return "250 fine"

    async def handle_DATA(self, server, session, envelope):
        subject = envelope.content.decode().split("Subject: ")[1].split()[0]
        print("has", subject, bool(session.ssl), flush=True)
        await asyncio.sleep(float(subject))
        print("takes", subject, flush=True)
        return "250 taken"

context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
context.load_cert_chain(sys.argv[1] + "/own.pem", sys.argv[1] + "/key.pem")
controller = Controller(Inbox(), hostname="10.77.0.254", port=2525, tls_context=context, timeout=600)
controller.start()
print("ready", flush=True)
while True:
    controller._thread.join()
"""


def create_certificate(file, key):
    run(
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-days",
        "2",
        "-subj",
        f"/CN={file.stem}",
        "-addext",
        "subjectAltName=IP:10.77.0.254",
        "-keyout",
        key,
        "-out",
        file,
    )


@pytest.fixture
def server(network):
    """Starts a slow SMTP server with a self-signed certificate, and returns its URL."""
    directory = network.directory
    create_certificate(directory / "own.pem", directory / "key.pem")
    with open(directory / "mails", "wb") as log:
        network.start([sys.executable, "-c", SERVER, directory], network.hub, stdout=log)
    wait_until(lambda: "ready" in server_log(network), "the mail server is ready")
    return "smtp://10.77.0.254:2525"


@pytest.fixture
def node(network, server):
    started = network.machine().node("--smtp", server)
    wait_until(lambda: started.request("GET", "/readyz")[0] == 200, "the node is ready")
    return started


def server_log(network):
    return (network.directory / "mails").read_text().splitlines()


def submit_email(node, seconds, to="ann@example.org"):
    return node.submit({"task_type": "email", "payload": {"to": to, "subject": str(seconds)}})


def test_slow_smtp_server_does_not_block_other_tasks(node):
    slow = submit_email(node, 10)
    wait_until(lambda: "has 10 True" in server_log(node.network), "the server receives the message over TLS")
    url = f"http://{node.machine.address}:8000/livez"
    node.await_completed(node.submit({"task_type": "http", "payload": {"url": url}}, 10))
    node.await_completed(submit_email(node, 0))
    assert "takes 10" not in server_log(node.network), "the other tasks finished before the slow message"
    node.await_completed(slow)


@pytest.mark.thorough
def test_email_that_takes_over_a_minute_is_sent_once(node):
    (id,) = submit_email(node, 65)
    node.await_completed([id], 120)
    assert node.request("GET", f"/api/tasks/{id}")[1]["attempt"] == 1
    assert server_log(node.network) == ["ready", "has 65 True", "takes 65"]


def test_recipient_rejection_appears_in_the_task_error(node):
    (id,) = submit_email(node, 0, "nobody@example.org")
    task = wait_until(
        lambda: (task := node.request("GET", f"/api/tasks/{id}?wait=5")[1])["status"] == "failed" and task, "the task fails permanently"
    )
    assert "550 5.1.1 no such user here (nobody@example.org)" in task["error"]["message"]


@pytest.mark.parametrize(("option", "is_sent"), [("own.pem", True), ("other.pem", False)])
def test_ca_file_replaces_the_system_trust_store(network, server, option, is_sent):
    machine = network.machine()
    # `ip netns exec` mounts this over /etc/ssl, so only this machine's system trusts the server.
    trusted = pathlib.Path("/etc/netns", machine.namespace, "ssl/certs")
    trusted.mkdir(parents=True)
    shutil.copy(network.directory / "own.pem", trusted)
    run("openssl", "rehash", trusted)
    create_certificate(network.directory / "other.pem", network.directory / "other.key")
    node = machine.node("--smtp", f"{server}?ca={network.directory / option}")
    wait_until(lambda: node.request("GET", "/readyz")[0] == 200, "the node is ready")
    (id,) = node.submit({"task_type": "email", "payload": {"to": "ann@example.org", "subject": "0"}, "max_retries": 0})
    task = wait_until(
        lambda: (task := node.request("GET", f"/api/tasks/{id}?wait=5")[1])["status"] in ("completed", "failed") and task, "the task finishes"
    )
    assert ("takes 0" in server_log(network)) == is_sent
    assert is_sent or "only the certificates in" in task["error"]["message"]
