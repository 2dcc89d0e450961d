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

import manual
import pytest
from harness import BINARY, Program, free_port, until
from pki import Authority

pytestmark = pytest.mark.second_tier

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("APUS_") and name != "SSL_CERT_FILE"}


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


class Node:
    def __init__(self, directory, arguments, context):
        self.port, self.context, self.log = free_port(), context, directory / "log"
        self.url = f"{'https' if context else 'http'}://127.0.0.1:{self.port}"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [
                    BINARY,
                    "node",
                    "--name",
                    directory.name,
                    "--http",
                    f"127.0.0.1:{self.port}",
                    "--peer",
                    f"127.0.0.1:{free_port()}",
                    "--data",
                    directory / "data",
                    "--slots",
                    "4",
                    *arguments,
                ],
                stdout=log,
                stderr=log,
                env=ENVIRONMENT,
            )

    def connect(self):
        if self.context:
            return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=30, context=self.context)
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)

    def request(self, path, body=None, connection=None):
        with contextlib.nullcontext(connection) if connection else contextlib.closing(self.connect()) as used:
            used.request("GET" if body is None else "POST", path, body and json.dumps(body), {"Content-Type": "application/json"})
            response = used.getresponse()
            text = response.read().decode()
            return response.status, json.loads(text) if "json" in response.headers.get("Content-Type", "") else text

    def responds(self, path="/readyz"):
        assert self.process.poll() is None, self.log.read_text()
        with contextlib.suppress(ConnectionRefusedError):
            return self.request(path)[0] == 200

    def wait_for_warning(self, text):
        return until(lambda: self.responds("/livez") and text in self.warnings, f"a warning with {text!r}")

    @property
    def warnings(self):
        return "\n".join(self.request("/api/cluster")[1].get("warnings", []))

    def metric(self, name):
        return float(re.search(rf"(?m)^{re.escape(name)} (\S+)", self.request("/metrics")[1])[1])

    @property
    def served_certificate(self):
        with contextlib.closing(self.connect()) as connection:
            connection.connect()
            return connection.sock.getpeercert(binary_form=True)

    def run_task(self, payload=None):
        """Submits a task, waits for it to complete, and returns it."""
        status, accepted = self.request("/api/tasks", {"task_type": "noop", "payload": payload})
        assert status == 202, accepted
        return until(lambda: (task := self.request(f"/api/tasks/{accepted['id']}?wait=5")[1])["status"] == "completed" and task, "the task ends")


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
        directory = tmp_path / f"node-{len(processes)}"
        directory.mkdir()
        node = Node(directory, arguments, context)
        processes.append(node.process)
        if ready:
            until(node.responds, "the node is ready")
        return node

    return start


@pytest.fixture
def start_https_node(tmp_path, start, authority):
    """Returns a function that starts an HTTPS node. Its key pair is in `live`, a symlink to a directory, as orchestrators mount secrets."""

    def start_https_node(pair, *arguments, context=None):
        mount(tmp_path, pair)
        return start(
            "--http-certificate",
            tmp_path / "live/certificate",
            "--http-certificate-key",
            tmp_path / "live/key",
            *arguments,
            context=context or authority.context(),
        )

    return start_https_node


def mount(directory, pair):
    version = directory / pair.certificate.stem
    version.mkdir()
    shutil.copy(pair.certificate, version / "certificate")
    shutil.copy(pair.key, version / "key")
    (directory / "next").symlink_to(version)
    (directory / "next").replace(directory / "live")


def run(*arguments, **environment):
    completed = subprocess.run(arguments, check=False, capture_output=True, text=True, timeout=60, env={**ENVIRONMENT, **environment})
    return completed.returncode, completed.stdout + completed.stderr


def test_both_ports_accept_tls_1_2_and_1_3_and_reject_weaker_settings(start_https_node, authority):
    read_only_port = free_port()
    node = start_https_node(authority.pair(key_options=["-newkey", "rsa:2048"]), "--read-only", f"127.0.0.1:{read_only_port}")
    curl = ["curl", "-sv", "--noproxy", "*", "--cacert", authority.root]
    for port, version, name in [(node.port, ["--tls-max", "1.2"], "TLSv1.2"), (read_only_port, ["--tlsv1.3"], "TLSv1.3")]:
        code, output = run(*curl, *version, f"https://localhost:{port}/readyz")
        assert code == 0 and f"using {name}" in output and "accepted http/1.1" in output and "HTTP/1.1 200" in output, output
    # An obsolete TLS version, and a cipher suite without forward secrecy.
    for refused in (["--tlsv1.1", "--tls-max", "1.1", "--ciphers", "ALL:@SECLEVEL=0"], ["--tls-max", "1.2", "--ciphers", "AES128-GCM-SHA256"]):
        code, output = run(*curl, *refused, f"{node.url}/readyz")
        assert code == 35 and "alert" in output, output
    code, output = run(*curl, "--json", "{}", f"http://127.0.0.1:{node.port}/api/tasks")
    assert code == 0 and "HTTP/1.1 400" in output and "use an https:// URL" in output, output


def test_large_request_and_response_bodies_arrive_intact(start_https_node, authority):
    payload = os.urandom(450_000).hex()
    assert start_https_node(authority.pair()).run_task(payload)["payload"] == payload


def test_openssl_stays_usable_while_the_process_exits(start_https_node, authority, tmp_path):
    """Another thread may still be in a handshake. A library's destructor runs after the handlers of `atexit`."""
    source = r"""
        #include <openssl/crypto.h>
        #include <stdio.h>
        __attribute__((destructor)) static void report(void) { fprintf(stderr, "usable: %d\n", OPENSSL_init_crypto(0, NULL)); }
        """
    probe = tmp_path / "probe.so"
    subprocess.run(["gcc", "-shared", "-fPIC", "-x", "c", "-", "-o", probe, "-lcrypto"], input=source, text=True, check=True)
    node = start_https_node(authority.pair(), "--copies", "1")
    for expected_code, trust in [(2, {}), (0, {"SSL_CERT_FILE": str(authority.root)})]:
        code, output = run(BINARY, "status", "--node", node.url, LD_PRELOAD=str(probe), **trust)
        assert code == expected_code and "usable: 1" in output, output


def test_the_cli_suggests_ssl_cert_file_only_if_it_would_help(start, start_https_node, authority):
    secure = start_https_node(authority.pair(names="IP:127.0.0.1"), "--copies", "1")
    for url, advice in [(secure.url.replace("127.0.0.1", "localhost"), "certificate lists"), (start().url.replace("http", "https"), "use http://")]:
        code, output = run(BINARY, "status", "--node", url, SSL_CERT_FILE=str(authority.root))
        assert code == 2 and advice in output and "SSL_CERT_FILE" not in output, output


def test_the_cli_without_a_local_cluster_says_how_to_reach_another(tmp_path):
    for command in ("status", "list"):
        code, output = run(BINARY, command, APUS_HOME=str(tmp_path))
        assert code == 2 and "--node" in output and "APUS_URL" in output, output


def test_the_cli_and_the_library_trust_a_private_ca_via_ssl_cert_file(start_https_node, authority, tmp_path, monkeypatch):
    node = start_https_node(authority.pair(), "--copies", "1")
    code, output = run(BINARY, "status", "--node", node.url)
    assert code == 2 and "certificate" in output and "SSL_CERT_FILE" in output, output
    code, output = run(BINARY, "status", "--node", node.url.replace("https", "http"))
    assert code != 0 and "https://" in output, output
    code, output = run(BINARY, "status", "--node", node.url, SSL_CERT_FILE=str(authority.root))
    assert code == 0 and "node-0" in output, output
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.root))
    program = Program(
        tmp_path,
        """
        import sys, apus

        @apus.task("double")
        def double(payload):
            return payload * 2

        apus.work(sys.argv[1])
        """,
        node.url,
    )
    try:
        id = until(lambda: node.request("/api/tasks", {"task_type": "double", "payload": 21})[1].get("id"), "a worker serves the type")
        assert until(lambda: node.request(f"/api/tasks/{id}?wait=5")[1].get("result"), "the task ends") == 42
    finally:
        program.kill()


def test_a_node_advertises_https_urls(start_https_node, authority):
    node = start_https_node(authority.pair())
    with contextlib.closing(node.connect()) as connection:
        connection.request("GET", "/")
        response = connection.getresponse()
        assert f"{node.url} wss://127.0.0.1:{node.port}" in response.headers["Content-Security-Policy"]
        response.read()
        connection.request("GET", "/api/events")
        events = connection.getresponse()
        hello = json.loads(next(line for line in events if line.startswith(b"data:"))[5:])
        assert [member["http"] for member in hello["members"]] == [node.url]
        node.process.terminate()
        assert b"event: bye" in events.read()
    assert node.process.wait(30) == 0


def test_a_renewal_under_load_loses_no_request(start_https_node, authority, tmp_path):
    node = start_https_node(authority.pair())
    is_done, accepted = threading.Event(), []

    def submit(keeps_alive):
        with contextlib.closing(node.connect()) as kept:
            while not is_done.is_set():
                status, response = node.request("/api/tasks", {"task_type": "noop"}, kept if keeps_alive else None)
                assert status == 202, response
                accepted.append(keeps_alive)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(submit, keeps_alive) for keeps_alive in (True, True, False, False)]
        try:
            for _ in range(3):
                pair = authority.pair()
                mount(tmp_path, pair)
                node.process.send_signal(signal.SIGHUP)
                until(lambda pair=pair: node.served_certificate == pair.der, "the new certificate is shown")
                accepted.clear()
                until(lambda: min(accepted.count(True), accepted.count(False)) >= 10, "all clients keep submitting")
        finally:
            is_done.set()
        for client in clients:
            client.result()
    assert node.metric("apus_certificate_end_timestamp_seconds") == pair.not_after.timestamp()


def test_invalid_certificate_files_are_reported_and_the_old_certificate_stays(start_https_node, authority, tmp_path):
    old, new = authority.pair(), authority.pair()
    node = start_https_node(old)
    chain, key = new.certificate.read_text(), new.key.read_text()
    expired, not_yet_valid = authority.pair(valid_from_days=-2, valid_until_days=-1), authority.pair(valid_from_days=1)
    for certificate_text, key_text, warning in [
        (chain[:300], key, "is truncated or damaged"),
        ("", key, "contains no PEM certificate"),
        (chain[:-300], key, "is truncated or damaged"),
        (chain, key[:100], "must contain a complete PEM private key"),
        (chain[: chain.rindex("BEGIN")], key, "is truncated or damaged"),
        (chain, old.key.read_text(), "the private key does not match"),
        (expired.certificate.read_text(), expired.key.read_text(), "the new certificate expired at"),
        (not_yet_valid.certificate.read_text(), not_yet_valid.key.read_text(), "the new certificate is not valid until"),
        (chain + "#" * (65_537 - len(chain)), key, "the size limit is 65536 bytes"),
        (chain, None, "does not exist"),
    ]:
        (tmp_path / "live/certificate").write_text(certificate_text)
        if key_text is None:
            (tmp_path / "live/key").unlink()
        else:
            (tmp_path / "live/key").write_text(key_text)
        node.process.send_signal(signal.SIGHUP)
        node.wait_for_warning(warning)
        assert node.served_certificate == old.der
    assert node.metric('apus_concerns{kind="certificate"}') == 1
    # The node also reloads the files without SIGHUP.
    (tmp_path / "live/key").write_text(key)
    until(lambda: "certificate" not in node.warnings, "the warning ends")
    assert node.served_certificate == new.der


def test_a_node_warns_before_its_certificate_expires(start_https_node, authority, tmp_path):
    unchecked = ssl.create_default_context()
    unchecked.check_hostname, unchecked.verify_mode = False, ssl.CERT_NONE
    node = start_https_node(authority.pair(valid_from_days=-2, valid_until_days=-1), context=unchecked)
    node.wait_for_warning("expired at")
    for valid_from, valid_until, expects_warning in [(-300, 21.1, False), (-300, 20.9, True), (-0.7, 0.3, False), (-0.8, 0.2, True)]:
        pair = authority.pair(valid_from_days=valid_from, valid_until_days=valid_until)
        mount(tmp_path, pair)
        node.process.send_signal(signal.SIGHUP)
        until(lambda pair=pair: node.served_certificate == pair.der, "the new certificate is shown")
        assert node.metric('apus_concerns{kind="certificate"}') == expects_warning


def test_the_expiry_of_intermediate_certificates_is_checked(start_https_node, authority, tmp_path):
    pair = authority.pair()
    node = start_https_node(pair)
    leaf, expired = ssl.DER_cert_to_PEM_cert(pair.der), authority.intermediate(-2, -1)

    def renew(*chain):
        (tmp_path / "live/certificate").write_text("".join(chain))
        node.process.send_signal(signal.SIGHUP)

    renew(leaf, expired)
    node.wait_for_warning("the intermediate certificate /CN=signer expired at")
    renew(leaf, authority.intermediate(-1, 2))
    node.wait_for_warning("the intermediate certificate /CN=signer of node-0 expires at")
    assert node.metric("apus_certificate_end_timestamp_seconds") < time.time() + 3 * 86_400
    # Clients pick the valid one of two, and ignore the root, which expires in two days.
    renew(leaf, expired, authority.intermediate(-1, 365), authority.root.read_text())
    until(lambda: "certificate" not in node.warnings, "the warning ends")


def test_a_node_starts_only_with_a_valid_key_pair(start, authority, tmp_path):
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
    assert start("--http-certificate", tmp_path / "both", context=authority.context()).served_certificate == pair.der


def test_handshakes_are_rate_limited_and_stalled_ones_are_closed(start_https_node, authority):
    node = start_https_node(authority.pair())
    started_at = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(30) as pool:
        assert len(set(pool.map(lambda _: node.served_certificate, range(110)))) == 1
    # This is a lower bound, so a busy machine cannot fail it.
    assert time.monotonic() - started_at >= 1
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as stalled:
        stalled.sendall(b"\x16\x03\x01")
        assert stalled.recv(1) == b""


@pytest.fixture
def redis(tmp_path, processes, authority):
    """Returns a function that starts a TLS-only Redis, and returns its port and a function that runs redis-cli against it."""

    def redis(pair, *arguments):
        port, local = free_port(), tmp_path / f"redis-{len(processes)}"
        local.mkdir()
        processes.append(
            subprocess.Popen(
                [
                    "redis-server",
                    "--port",
                    "0",
                    "--bind",
                    "127.0.0.1",
                    "--tls-port",
                    str(port),
                    "--tls-cert-file",
                    pair.certificate,
                    "--tls-key-file",
                    pair.key,
                    "--tls-ca-cert-file",
                    authority.root,
                    "--unixsocket",
                    "socket",
                    "--save",
                    "",
                    *arguments,
                ],
                cwd=local,
                stdout=subprocess.DEVNULL,
            )
        )

        def redis_cli(*arguments):
            return subprocess.run(["redis-cli", "-s", "socket", *arguments], cwd=local, check=False, capture_output=True, text=True).stdout.strip()

        until(lambda: redis_cli("ping") == "PONG", "Redis responds")
        return port, redis_cli

    return redis


def test_the_documented_redis_acl_allows_discovery_and_result_storage(start, redis, authority, tmp_path):
    port, redis_cli = redis(authority.pair(names="DNS:localhost"))
    assert redis_cli("acl", "setuser", *re.search(r"(?m)^user (apus .*)", manual.page("SecurityReference"))[1].split()) == "OK"
    own = authority.pair()
    (tmp_path / "registry").write_text(f"rediss://apus:PASSWORD@localhost:{port}/2?ca={authority.root}&cert={own.certificate}&key={own.key}\n")
    first, second = (start("--registry", tmp_path / "registry") for _ in range(2))
    until(lambda: len(first.request("/api/cluster")[1]["members"]) == 2, "the nodes discover each other")
    for _ in range(2):
        task = second.run_task("x" * 100_000)
        until(lambda task=task: int(redis_cli("-n", "2", "strlen", f"apus:default:result:{task['id']}")) > 100_000, "the result is in Redis")
        redis_cli("client", "kill", "user", "apus")
    second.process.terminate()
    assert second.process.wait(30) == 0
    assert redis_cli("acl", "log") == ""
    assert "PASSWORD" not in first.log.read_text() and "a password on the command line" not in first.log.read_text()


def test_a_node_follows_redis_cluster_redirects_over_tls(start, redis, authority):
    pair, bus = authority.pair(names="DNS:localhost"), free_port()
    common = ["--tls-auth-clients", "no", "--cluster-enabled", "yes", "--tls-cluster", "yes", "--cluster-port"]
    (port, redis_cli), (other, other_redis_cli) = redis(pair, *common, str(free_port())), redis(pair, *common, str(bus))
    other_redis_cli("cluster", "addslotsrange", "0", "16383")
    redis_cli("cluster", "meet", "127.0.0.1", str(other), str(bus))
    start("--registry", f"rediss://localhost:{port}?ca={authority.root}")
    assert other_redis_cli("exists", "apus:{default}:sentinel") == "1"


@pytest.mark.parametrize(
    "pair, address, warning",
    [
        ({}, "rediss://127.0.0.1:{port}", "unable to get local issuer certificate"),
        ({"names": "DNS:other.example"}, "rediss://localhost:{port}?ca={ca}", "hostname mismatch"),
        ({"names": None, "common_name": "localhost"}, "rediss://localhost:{port}?ca={ca}", "hostname mismatch"),
        ({"names": "DNS:localhost"}, "rediss://127.0.0.1:{port}?ca={ca}", "IP address mismatch"),
        ({"valid_from_days": -2, "valid_until_days": -1}, "rediss://127.0.0.1:{port}?ca={ca}", "certificate has expired"),
    ],
)
def test_no_password_is_sent_to_a_redis_with_an_invalid_certificate(start, redis, authority, pair, address, warning):
    port, redis_cli = redis(authority.pair(**pair), "--tls-auth-clients", "no")
    node = start("--registry", address.format(port=port, ca=authority.root).replace("//", "//:secret@"), ready=False)
    node.wait_for_warning(warning)
    assert "cmdstat_auth" not in redis_cli("info", "commandstats")
    assert "--registry: a password on the command line" in node.log.read_text() and "secret" not in node.log.read_text()


def test_the_redis_ca_file_is_reread_on_each_connection_attempt(start, redis, authority, tmp_path):
    port, _ = redis(authority.pair(), "--tls-auth-clients", "no")
    (tmp_path / "ca").write_text(authority.root.read_text()[:200])
    node = start("--registry", f"rediss://127.0.0.1:{port}?ca={tmp_path}/ca", ready=False)
    node.wait_for_warning("the CA file is truncated or damaged")
    shutil.copy(authority.root, tmp_path / "ca")
    until(node.responds, "the node is ready")
