"""Mail servers as they are: slow, particular about their recipients, and with certificates of their own."""

import importlib.util
import pathlib
import shutil
import sys

import pytest
from machines import run, until

pytestmark = pytest.mark.skipif(not importlib.util.find_spec("aiosmtpd"), reason="it takes aiosmtpd")

# Takes a mail after as many seconds as its subject says, and writes that down.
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


def certificate(file, key):
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", f"/CN={file.stem}", "-addext",
        "subjectAltName=IP:10.77.0.254", "-keyout", key, "-out", file)


@pytest.fixture
def server(network):
    """A mail server that has made its certificate itself, and is slow. Returns its address."""
    folder = network.folder
    certificate(folder / "own.pem", folder / "key.pem")
    with open(folder / "mails", "wb") as log:
        network.start([sys.executable, "-c", SERVER, folder], network.hub, stdout=log)
    until(lambda: "ready" in mails(network), "the mail server is ready")
    return "smtp://10.77.0.254:2525"


@pytest.fixture
def node(network, server):
    made = network.machine().node("--smtp", server)
    until(lambda: made.ask("GET", "/readyz")[0] == 200, "the node is ready")
    return made


def mails(network):
    return (network.folder / "mails").read_text().splitlines()


def mail(node, seconds, to="ann@example.org"):
    return node.submit({"task_type": "email", "payload": {"to": to, "subject": str(seconds)}})


def test_a_slow_server_holds_up_nobody(node):
    slow = mail(node, 10)
    until(lambda: "has 10 True" in mails(node.network), "it has the mail, encrypted")
    url = f"http://{node.machine.address}:8000/livez"
    node.completed(node.submit({"task_type": "http", "payload": {"url": url}}, 10))
    node.completed(mail(node, 0))
    assert "takes 10" not in mails(node.network), "all of that was done meanwhile"
    node.completed(slow)


@pytest.mark.long
def test_a_mail_that_takes_a_minute_is_sent_once(node):
    (id,) = mail(node, 65)
    node.completed([id], 120)
    assert node.ask("GET", f"/api/tasks/{id}")[1]["attempt"] == 1
    assert mails(node.network) == ["ready", "has 65 True", "takes 65"]


def test_what_the_server_says_of_a_recipient_is_told(node):
    (id,) = mail(node, 0, "nobody@example.org")
    task = until(lambda: (task := node.ask("GET", f"/api/tasks/{id}?wait=5")[1])["status"] == "failed" and task, "it fails for good")
    assert "550 5.1.1 no such user here (nobody@example.org)" in task["error"]["message"]


@pytest.mark.parametrize(("option", "is_sent"), [("own.pem", True), ("other.pem", False)])
def test_a_ca_file_replaces_the_authorities_of_the_system(network, server, option, is_sent):
    machine = network.machine()
    # `ip netns exec` mounts this over /etc/ssl, so only this machine's system trusts the server.
    trusted = pathlib.Path("/etc/netns", machine.space, "ssl/certs")
    trusted.mkdir(parents=True)
    shutil.copy(network.folder / "own.pem", trusted)
    run("openssl", "rehash", trusted)
    certificate(network.folder / "other.pem", network.folder / "other.key")
    node = machine.node("--smtp", f"{server}?ca={network.folder / option}")
    until(lambda: node.ask("GET", "/readyz")[0] == 200, "the node is ready")
    (id,) = node.submit({"task_type": "email", "payload": {"to": "ann@example.org", "subject": "0"}, "max_retries": 0})
    task = until(lambda: (task := node.ask("GET", f"/api/tasks/{id}?wait=5")[1])["status"] in ("completed", "failed") and task, "it ends")
    assert ("takes 0" in mails(network)) == is_sent
    assert is_sent or "only the certificates in" in task["error"]["message"]
