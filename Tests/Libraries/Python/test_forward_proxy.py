"""Clients and workers behind a forward proxy, with real nodes over HTTP and HTTPS."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import asyncio
import json
import select
import socket
import urllib.parse

import pytest
from faulty_servers import CLIENTS, Server, apus, silent
from harness import free_port
from test_tls import authority, processes, start, start_https_node  # noqa: F401

pytestmark = pytest.mark.second_tier

both_clients = pytest.mark.parametrize("new_client", CLIENTS.values(), ids=CLIENTS)
LOGIN = "Proxy-Authorization: Basic bWU6cEBzcw==\r\n"


def forwarding(server, connection):
    """Handles a proxy connection: tunnels CONNECT or forwards one plain request. Requires the credentials `me:p@ss`."""
    head, body = server.read_request(connection)
    if LOGIN not in head:
        return connection.sendall(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
    method, target, _ = head.split(" ", 2)
    url = urllib.parse.urlsplit(f"//{target}" if method == "CONNECT" else target)
    with socket.create_connection(("127.0.0.1", url.port)) as upstream:
        if method == "CONNECT":
            connection.sendall(b"HTTP/1.1 200 Connection established\r\n\r\n")
        else:
            upstream.sendall(head.replace(f"http://{url.netloc}", "", 1).replace(LOGIN, "Connection: close\r\n").encode() + body)
        while data := (source := select.select([connection, upstream], [], [])[0][0]).recv(65536):
            (upstream if source is connection else connection).sendall(data)


@pytest.fixture(autouse=True)
def no_inherited_proxy(monkeypatch):
    for name in ("apus_proxy", "http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.fixture
def proxy():
    with Server(forwarding) as server:
        server.login_url = server.url.replace("//", "//me:p%40ss@")
        yield server


@pytest.fixture(params=["http", "https"])
def url(request, monkeypatch):
    if request.param == "http":
        yield request.getfixturevalue("node").url
        return
    authority = request.getfixturevalue("authority")
    monkeypatch.setenv("SSL_CERT_FILE", f"{authority.root}")
    apus.transport.http.tls_context.cache_clear()
    yield request.getfixturevalue("start_https_node")(authority.pair("IP:127.0.0.1")).url
    apus.transport.http.tls_context.cache_clear()


@both_clients
def test_a_client_goes_through_the_proxy(new_client, url, proxy, monkeypatch):
    monkeypatch.setenv("APUS_PROXY", proxy.login_url)
    with new_client(url) as client:
        assert client.result(client.submit("echo", "x" * 200_000)) == "x" * 200_000
    is_secure = url.startswith("https")
    assert proxy.requests[0][0].startswith(f"CONNECT {url[8:]} " if is_secure else f"POST {url}/api/tasks ")
    assert len(proxy.connections) == 1 or not is_secure


def test_a_worker_link_goes_through_the_proxy(url, proxy, monkeypatch):
    from apus.transport.link import Link

    async def poll():
        link = Link(apus.transport.nodes.NodeList([url]))
        request = json.dumps({"worker": "proxied", "task_types": ["proxied"], "max": 1, "wait": 0}).encode()
        try:
            return [(await link.post("/api/leases", request, 30, json.loads))["leases"] for _ in range(2)]
        finally:
            link.close()

    monkeypatch.setenv("APUS_PROXY", proxy.login_url)
    assert asyncio.run(poll()) == [[], []] and proxy.requests


@both_clients
@pytest.mark.parametrize("url", ["https"], indirect=True)
@pytest.mark.usefixtures("long_attempts")
def test_a_tunnel_checks_the_certificate_and_hides_the_token(new_client, url, proxy, monkeypatch):
    monkeypatch.setenv("APUS_PROXY", proxy.login_url)
    with new_client(url.replace("127.0.0.1", "localhost"), timeout=0, token="apus_a.b") as client:
        with pytest.raises(apus.Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            client.submit("echo")
        assert "apus_a.b" not in proxy.requests[0][0]


@both_clients
@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.usefixtures("long_attempts")
def test_a_failure_of_the_proxy_is_reported(new_client, scheme, proxy, monkeypatch):
    # Loading the certificate authorities takes CPU time, which must not use up the short timeout.
    apus.transport.http.tls_context()
    with Server(silent) as quiet:
        for proxy_url, timeout, reason in ((proxy.url, 0, "status 407"), (quiet.url, 0.2, rf"timed out \(through the proxy {quiet.url[7:]}")):
            monkeypatch.setenv("APUS_PROXY", proxy_url)
            with new_client(f"{scheme}://127.0.0.1:{free_port()}", timeout=timeout) as client, pytest.raises(apus.Unavailable, match=reason):
                client.submit("echo")


@both_clients
def test_the_standard_variables_are_opt_in(new_client, node, proxy, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", proxy.login_url)
    with new_client(node.url) as client:
        assert client.submit("echo") and not proxy.requests
    with new_client(f"127.0.0.1:{free_port()}", timeout=0) as client, pytest.raises(apus.Unavailable, match="HTTP_PROXY .* APUS_PROXY"):
        client.submit("echo")
    monkeypatch.setenv("APUS_PROXY", "environment")
    with new_client(node.url) as client:
        assert client.submit("echo") and proxy.requests


@pytest.mark.parametrize(
    "node_url, no_proxy, proxy_port",
    [
        ("http://a.test", "", 1),
        ("https://a.test", "", 2),
        ("http://a.test", "*", None),
        ("http://a.b.test", "x, .B.test", None),
        ("http://ab.test", "b.test", 1),
        ("http://a.test:81", "a.test:81", None),
        ("http://a.test:82", "a.test:81", 1),
        ("http://127.0.0.5", "127.0.0.0/8", None),
        ("http://127.0.0.5", "127.0.0.1", 1),
        ("http://[::1]", "::1", None),
    ],
)
def test_no_proxy_selects_nodes(node_url, no_proxy, proxy_port, monkeypatch):
    """Only checks the proxy selection. No request is sent."""
    for name, value in {"APUS_PROXY": "environment", "http_proxy": "127.0.0.1:1", "HTTPS_PROXY": "http://127.0.0.1:2/", "NO_PROXY": no_proxy}.items():
        monkeypatch.setenv(name, value)
    (address,) = apus.transport.nodes.NodeList([node_url]).addresses
    assert (address.proxy and address.proxy.port) == proxy_port


@pytest.mark.parametrize("value", ["true", "socks5://me:secret@127.0.0.1:1", "https://127.0.0.1:1", "http://127.0.0.1:port"])
def test_a_bad_proxy_is_rejected_by_name(value, monkeypatch):
    monkeypatch.setenv("APUS_PROXY", value)
    with pytest.raises(ValueError, match="APUS_PROXY must be") as raised:
        apus.Client("127.0.0.1:1")
    assert "secret" not in f"{raised.value} {raised.value.__context__}"
