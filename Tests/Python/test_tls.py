"""HTTPS and Redis over TLS, with real nodes, a real Redis, curl, the command line and the library."""

import concurrent.futures
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time

import pytest
from conftest import BINARY, PROJECT, Program, free_port, until
from pki import Authority

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("APUS_") and name != "SSL_CERT_FILE"}
MANUAL = (PROJECT / "Sources/Apus/Documentation.docc/Security.md").read_text()


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


class Node:
    def __init__(self, folder, arguments, context):
        self.port, self.context, self.log = free_port(), context, folder / "log"
        self.url = f"{'https' if context else 'http'}://127.0.0.1:{self.port}"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [BINARY, "node", "--name", folder.name, "--http", f"127.0.0.1:{self.port}", "--peer", f"127.0.0.1:{free_port()}", "--data",
                 folder / "data", "--slots", "4", *arguments], stdout=log, stderr=log, env=ENVIRONMENT)

    def connect(self):
        if self.context:
            return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=30, context=self.context)
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)

    def ask(self, path, body=None, connection=None):
        with contextlib.nullcontext(connection) if connection else contextlib.closing(self.connect()) as used:
            used.request("GET" if body is None else "POST", path, body and json.dumps(body), {"Content-Type": "application/json"})
            answer = used.getresponse()
            text = answer.read().decode()
            return answer.status, json.loads(text) if "json" in answer.headers.get("Content-Type", "") else text

    def answers(self, path="/readyz"):
        assert self.process.poll() is None, self.log.read_text()
        with contextlib.suppress(ConnectionRefusedError):
            return self.ask(path)[0] == 200

    def warns(self, text):
        return until(lambda: self.answers("/livez") and text in self.warnings, f"a warning with {text!r}")

    @property
    def warnings(self):
        return "\n".join(self.ask("/api/cluster")[1].get("warnings", []))

    def metric(self, name):
        return float(re.search(rf"(?m)^{re.escape(name)} (\S+)", self.ask("/metrics")[1])[1])

    @property
    def shown(self):
        with contextlib.closing(self.connect()) as connection:
            connection.connect()
            return connection.sock.getpeercert(binary_form=True)

    def completes(self, payload=None):
        """Returns the task."""
        status, accepted = self.ask("/api/tasks", {"task_type": "noop", "payload": payload})
        assert status == 202, accepted
        return until(lambda: (task := self.ask(f"/api/tasks/{accepted['id']}?wait=5")[1])["status"] == "completed" and task, "the task ends")


@pytest.fixture
def processes():
    started = []
    yield started
    for process in started:
        process.kill()
        process.wait()


@pytest.fixture
def start(tmp_path, processes):
    def start(*arguments, context=None, ready=True):
        folder = tmp_path / f"node-{len(processes)}"
        folder.mkdir()
        node = Node(folder, arguments, context)
        processes.append(node.process)
        if ready:
            until(node.answers, "the node is ready")
        return node

    return start


@pytest.fixture
def serve(tmp_path, start, authority):
    """Starts a node whose files are in `live`: a link to a folder, as orchestrators mount them."""

    def serve(pair, *arguments, context=None):
        mount(tmp_path, pair)
        return start("--http-certificate", tmp_path / "live/certificate", "--http-certificate-key", tmp_path / "live/key", *arguments,
                     context=context or authority.context())

    return serve


def mount(folder, pair):
    version = folder / pair.certificate.stem
    version.mkdir()
    shutil.copy(pair.certificate, version / "certificate")
    shutil.copy(pair.key, version / "key")
    (folder / "next").symlink_to(version)
    (folder / "next").replace(folder / "live")


def run(*words, **environment):
    ended = subprocess.run(words, check=False, capture_output=True, text=True, timeout=60, env={**ENVIRONMENT, **environment})
    return ended.returncode, ended.stdout + ended.stderr


def test_curl_reaches_both_ports_by_both_versions(serve, authority):
    looking = free_port()
    node = serve(authority.pair(kind=["-newkey", "rsa:2048"]), "--read-only", f"127.0.0.1:{looking}")
    curl = ["curl", "-sv", "--noproxy", "*", "--cacert", authority.root]
    for port, version, name in [(node.port, ["--tls-max", "1.2"], "TLSv1.2"), (looking, ["--tlsv1.3"], "TLSv1.3")]:
        code, output = run(*curl, *version, f"https://localhost:{port}/readyz")
        assert code == 0 and f"using {name}" in output and "accepted http/1.1" in output and "HTTP/1.1 200" in output, output
    # An old version, and a suite without forward secrecy.
    for refused in (["--tlsv1.1", "--tls-max", "1.1", "--ciphers", "ALL:@SECLEVEL=0"], ["--tls-max", "1.2", "--ciphers", "AES128-GCM-SHA256"]):
        code, output = run(*curl, *refused, f"{node.url}/readyz")
        assert code == 35 and "alert" in output, output
    code, output = run(*curl, "--json", "{}", f"http://127.0.0.1:{node.port}/api/tasks")
    assert code == 0 and "HTTP/1.1 400" in output and "use an https:// URL" in output, output


def test_large_bodies_go_both_ways(serve, authority):
    payload = os.urandom(450_000).hex()
    assert serve(authority.pair()).completes(payload)["payload"] == payload


def test_the_command_line_and_the_library_believe_an_own_authority(serve, authority, tmp_path, monkeypatch):
    node = serve(authority.pair(), "--copies", "1")
    code, output = run(BINARY, "status", "--node", node.url)
    assert code == 2 and "certificate" in output and "SSL_CERT_FILE" in output, output
    code, output = run(BINARY, "status", "--node", node.url.replace("https", "http"))
    assert code != 0 and "https://" in output, output
    code, output = run(BINARY, "status", "--node", node.url, SSL_CERT_FILE=str(authority.root))
    assert code == 0 and "node-0" in output, output
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.root))
    program = Program(tmp_path, """
        import sys, apus

        @apus.task("double")
        def double(payload):
            return payload * 2

        apus.work(sys.argv[1])
        """, node.url)
    try:
        id = until(lambda: node.ask("/api/tasks", {"task_type": "double", "payload": 21})[1].get("id"), "a worker serves the type")
        assert until(lambda: node.ask(f"/api/tasks/{id}?wait=5")[1].get("result"), "the task ends") == 42
    finally:
        program.kill()


def test_a_node_tells_its_members_with_https(serve, authority):
    node = serve(authority.pair())
    with contextlib.closing(node.connect()) as connection:
        connection.request("GET", "/")
        answer = connection.getresponse()
        assert f"{node.url} wss://127.0.0.1:{node.port}" in answer.headers["Content-Security-Policy"]
        answer.read()
        connection.request("GET", "/api/events")
        events = connection.getresponse()
        hello = json.loads(next(line for line in events if line.startswith(b"data:"))[5:])
        assert [member["http"] for member in hello["members"]] == [node.url]
        node.process.terminate()
        assert b"event: bye" in events.read()
    assert node.process.wait(30) == 0


def test_a_renewal_under_load_loses_no_request(serve, authority, tmp_path):
    node = serve(authority.pair())
    is_over, accepted = threading.Event(), []

    def submit(keeps):
        with contextlib.closing(node.connect()) as kept:
            while not is_over.is_set():
                status, answer = node.ask("/api/tasks", {"task_type": "noop"}, kept if keeps else None)
                assert status == 202, answer
                accepted.append(keeps)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(submit, keeps) for keeps in (True, True, False, False)]
        try:
            for _ in range(3):
                pair = authority.pair()
                mount(tmp_path, pair)
                node.process.send_signal(signal.SIGHUP)
                until(lambda pair=pair: node.shown == pair.der, "the new certificate is shown")
                accepted.clear()
                until(lambda: min(accepted.count(True), accepted.count(False)) >= 10, "all clients go on")
        finally:
            is_over.set()
        for client in clients:
            client.result()
    assert node.metric("apus_certificate_end_timestamp_seconds") == pair.ends.timestamp()


def test_bad_files_change_nothing_and_are_told(serve, authority, tmp_path):
    old, new = authority.pair(), authority.pair()
    node = serve(old)
    chain, key = new.certificate.read_text(), new.key.read_text()
    ended, early = authority.pair(begins=-2, ends=-1), authority.pair(begins=1)
    for certificate_text, key_text, warning in [
        (chain[:300], key, "is truncated or damaged"),
        ("", key, "contains no PEM certificate"),
        (chain[:-300], key, "is truncated or damaged"),
        (chain, key[:100], "must contain a complete PEM private key"),
        (chain[:chain.rindex("BEGIN")], key, "is truncated or damaged"),
        (chain, old.key.read_text(), "the private key does not match"),
        (ended.certificate.read_text(), ended.key.read_text(), "the new certificate expired at"),
        (early.certificate.read_text(), early.key.read_text(), "the new certificate is not valid until"),
        (chain + "#" * (65_537 - len(chain)), key, "the size limit is 65536 bytes"),
        (chain, None, "does not exist"),
    ]:
        (tmp_path / "live/certificate").write_text(certificate_text)
        if key_text is None:
            (tmp_path / "live/key").unlink()
        else:
            (tmp_path / "live/key").write_text(key_text)
        node.process.send_signal(signal.SIGHUP)
        node.warns(warning)
        assert node.shown == old.der
    assert node.metric('apus_concerns{kind="certificate"}') == 1
    # Without a signal.
    (tmp_path / "live/key").write_text(key)
    until(lambda: "certificate" not in node.warnings, "the warning ends")
    assert node.shown == new.der


def test_the_end_of_a_certificate_is_told_in_time(serve, authority, tmp_path):
    unchecked = ssl.create_default_context()
    unchecked.check_hostname, unchecked.verify_mode = False, ssl.CERT_NONE
    node = serve(authority.pair(begins=-2, ends=-1), context=unchecked)
    node.warns("expired at")
    for begins, ends, is_told in [(-300, 21.1, False), (-300, 20.9, True), (-0.7, 0.3, False), (-0.8, 0.2, True)]:
        pair = authority.pair(begins=begins, ends=ends)
        mount(tmp_path, pair)
        node.process.send_signal(signal.SIGHUP)
        until(lambda pair=pair: node.shown == pair.der, "the new certificate is shown")
        assert node.metric('apus_concerns{kind="certificate"}') == is_told


def test_the_dates_of_intermediate_certificates_count(serve, authority, tmp_path):
    pair = authority.pair()
    node = serve(pair)
    leaf, expired = ssl.DER_cert_to_PEM_cert(pair.der), authority.intermediate(-2, -1)

    def renew(*chain):
        (tmp_path / "live/certificate").write_text("".join(chain))
        node.process.send_signal(signal.SIGHUP)

    renew(leaf, expired)
    node.warns("the intermediate certificate /CN=signer expired at")
    renew(leaf, authority.intermediate(-1, 2))
    node.warns("the intermediate certificate /CN=signer of node-0 expires at")
    assert node.metric("apus_certificate_end_timestamp_seconds") < time.time() + 3 * 86_400
    # Clients pick the valid one of two, and ignore the root, which expires in two days.
    renew(leaf, expired, authority.intermediate(-1, 365), authority.root.read_text())
    until(lambda: "certificate" not in node.warnings, "the warning ends")


def test_a_node_starts_only_with_a_pair(start, authority, tmp_path):
    pair = authority.pair()
    authority.openssl("pkey", "-in", pair.key, "-aes128", "-passout", "pass:word", "-out", tmp_path / "locked")
    for arguments, message in [
        (["--http-certificate", pair.certificate], "must contain a complete PEM private key"),
        (["--http-certificate", pair.certificate, "--http-certificate-key", tmp_path / "locked"], "passphrase"),
        (["--http-certificate", pair.certificate, "--http-certificate-key", authority.pair().key], "the private key does not match"),
        (["--http-certificate", tmp_path / "none"], "does not exist"),
        (["--http-certificate-key", pair.key], "requires --http-certificate"),
    ]:
        node = start(*arguments, ready=False)
        assert node.process.wait(30) == 78 and message in node.log.read_text(), node.log.read_text()
    (tmp_path / "both").write_text(pair.key.read_text() + pair.certificate.read_text())
    assert start("--http-certificate", tmp_path / "both", context=authority.context()).shown == pair.der


def test_handshakes_wait_for_their_turn_and_who_says_nothing_is_let_go(serve, authority):
    node = serve(authority.pair())
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(30) as pool:
        assert len(set(pool.map(lambda _: node.shown, range(110)))) == 1
    # A busy machine only makes it longer.
    assert time.monotonic() - began >= 1
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as half:
        half.sendall(b"\x16\x03\x01")
        assert half.recv(1) == b""


@pytest.fixture
def redis(tmp_path, processes, authority):
    """Starts a Redis that speaks only TLS. Returns its port, and a function that asks it."""

    def redis(pair, *arguments):
        port, local = free_port(), tmp_path / f"redis-{len(processes)}"
        local.mkdir()
        processes.append(subprocess.Popen(
            ["redis-server", "--port", "0", "--bind", "127.0.0.1", "--tls-port", str(port), "--tls-cert-file", pair.certificate,
             "--tls-key-file", pair.key, "--tls-ca-cert-file", authority.root, "--unixsocket", "socket", "--save", "", *arguments],
            cwd=local, stdout=subprocess.DEVNULL))

        def ask(*words):
            return subprocess.run(["redis-cli", "-s", "socket", *words], cwd=local, check=False, capture_output=True, text=True).stdout.strip()

        until(lambda: ask("ping") == "PONG", "Redis answers")
        return port, ask

    return redis


def test_two_nodes_meet_and_keep_results_with_the_rights_of_the_manual(start, redis, authority, tmp_path):
    port, ask = redis(authority.pair(names="DNS:localhost"))
    assert ask("acl", "setuser", *re.search(r"(?m)^user (apus .*)", MANUAL)[1].split()) == "OK"
    own = authority.pair()
    (tmp_path / "registry").write_text(f"rediss://apus:PASSWORD@localhost:{port}/2?ca={authority.root}&cert={own.certificate}&key={own.key}\n")
    first, second = (start("--registry", tmp_path / "registry") for _ in range(2))
    until(lambda: len(first.ask("/api/cluster")[1]["members"]) == 2, "they meet")
    for _ in range(2):
        task = second.completes("x" * 100_000)
        until(lambda task=task: task["id"] in ask("-n", "2", "get", f"apus:default:result:{task['id']}"), "the result is in Redis")
        ask("client", "kill", "user", "apus")
    second.process.terminate()
    assert second.process.wait(30) == 0
    assert ask("acl", "log") == ""
    assert "PASSWORD" not in first.log.read_text() and "a password on the command line" not in first.log.read_text()


def test_a_redis_in_cluster_mode_leads_to_its_shard(start, redis, authority):
    pair, bus = authority.pair(names="DNS:localhost"), free_port()
    common = ["--tls-auth-clients", "no", "--cluster-enabled", "yes", "--tls-cluster", "yes", "--cluster-port"]
    (port, ask), (other, ask_other) = redis(pair, *common, str(free_port())), redis(pair, *common, str(bus))
    ask_other("cluster", "addslotsrange", "0", "16383")
    ask("cluster", "meet", "127.0.0.1", str(other), str(bus))
    start("--registry", f"rediss://localhost:{port}?ca={authority.root}")
    assert ask_other("exists", "apus:{default}:sentinel") == "1"


@pytest.mark.parametrize("pair, address, warning", [
    ({}, "rediss://127.0.0.1:{port}", "unable to get local issuer certificate"),
    ({"names": "DNS:other.example"}, "rediss://localhost:{port}?ca={ca}", "hostname mismatch"),
    ({"names": None, "common_name": "localhost"}, "rediss://localhost:{port}?ca={ca}", "hostname mismatch"),
    ({"names": "DNS:localhost"}, "rediss://127.0.0.1:{port}?ca={ca}", "IP address mismatch"),
    ({"begins": -2, "ends": -1}, "rediss://127.0.0.1:{port}?ca={ca}", "certificate has expired"),
])
def test_a_redis_that_does_not_prove_its_name_gets_no_password(start, redis, authority, pair, address, warning):
    port, ask = redis(authority.pair(**pair), "--tls-auth-clients", "no")
    node = start("--registry", address.format(port=port, ca=authority.root).replace("//", "//:secret@"), ready=False)
    node.warns(warning)
    assert "cmdstat_auth" not in ask("info", "commandstats")
    assert "--registry: a password on the command line" in node.log.read_text() and "secret" not in node.log.read_text()


def test_files_for_redis_are_read_for_each_attempt(start, redis, authority, tmp_path):
    port, _ = redis(authority.pair(), "--tls-auth-clients", "no")
    (tmp_path / "ca").write_text(authority.root.read_text()[:200])
    node = start("--registry", f"rediss://127.0.0.1:{port}?ca={tmp_path}/ca", ready=False)
    node.warns("the CA file is truncated or damaged")
    shutil.copy(authority.root, tmp_path / "ca")
    until(node.answers, "the node is ready")
