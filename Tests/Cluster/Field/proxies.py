"""Runs nginx, HAProxy and Varnish in front of a cluster, each as a separate process on a free port.

The configurations come from the manual, with only addresses, ports and the certificate directory changed. The `plain` variants use the defaults
of Debian's packages, and forward to a single node.
"""

import contextlib
import json
import os
import pathlib
import random
import re
import shutil
import socket
import subprocess

import manual
from machines import BINARY, wait_until

HOST = "queue.example.com"
LOGIN = "apus:secret"


def free_port():
    """Returns a free port below the ephemeral range, so that no outgoing connection takes it before the proxy binds it."""
    while True:
        port = random.randrange(12000, 32000)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Cluster:
    """Three nodes that are configured with their public URLs."""

    def __init__(self, home, public_urls):
        self.environment = {**os.environ, "APUS_HOME": str(home), "APUS_PUBLIC_URL": ",".join(public_urls)}
        output = self.run("up", "3", "--ports", "auto", "--slots", "32")
        self.ports = [int(port) for port in re.findall(r"node-\d+ http://127\.0\.0\.1:(\d+)", output)]
        assert len(self.ports) == 3, output

    def run(self, *arguments):
        result = subprocess.run([BINARY, *arguments], env=self.environment, capture_output=True, text=True, timeout=60, check=False)
        assert result.returncode == 0, f"{arguments}: {result.stdout}{result.stderr}"
        return result.stdout


class Proxy:
    """A running proxy. Requests go through curl, a client that is independent of Apus."""

    def __init__(self, name, directory, port, *, host="127.0.0.1", scheme="http", path=""):
        self.name, self.directory, self.port = name, directory, port
        self.url = f"{scheme}://{host}:{port}{path}"
        self.options = ["--resolve", f"{host}:{port}:127.0.0.1"]
        if scheme == "https":
            self.options += ["--cacert", str(directory / "certificate.pem"), "--user", LOGIN]
        self.process = None

    def start(self, *command):
        with open(self.directory / "output", "wb") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output, cwd=self.directory)
        wait_until(lambda: is_listening(self.port) or self.process.poll() is not None, f"{self.name} listens")
        assert self.process.poll() is None, (self.directory / "output").read_text()
        return self

    def stop(self):
        self.process.terminate()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def curl(self, path, *options, body=None):
        """Returns the status code, the lowercased headers and the body of the response."""
        body_options = [] if body is None else ["--json", "@-"]
        result = subprocess.run(
            ["curl", "-sS", "--max-time", "100", "--dump-header", "-", *self.options, *body_options, *options, self.url + path],
            input=body,
            capture_output=True,
            check=False,
        )
        assert result.returncode == 0, f"{self.name}: {result.stderr.decode()}{result.stdout[:500]!r}"
        head, response = b"", result.stdout
        # Skip interim responses such as "100 Continue".
        while response.startswith(b"HTTP/"):
            head, response = response.split(b"\r\n\r\n", 1)
        return int(head.split()[1]), head.decode().lower(), response

    def request(self, path, *options, body=None):
        status, _, response = self.curl(path, *options, body=None if body is None else json.dumps(body).encode())
        return status, json.loads(response)


def documented_configs(language):
    """Returns the manual's code blocks in this language."""
    return manual.blocks("Proxies", language)


def adapt_config(text, nodes, port, tls_port=None, directory=None):
    """Rewrites a configuration to use the test's ports and directory, and to listen only on loopback."""
    ports = {"80": port, "443": tls_port}
    text = re.sub(r"\b(listen |bind :)(80|443)\b", lambda match: f"{match[1].rstrip(':')}127.0.0.1:{ports[match[2]]}", text)
    for number, node in zip((8000, 8001, 8002), nodes, strict=True):
        text = re.sub(rf"\b{number}\b", str(node), text)
    return text.replace("/etc/ssl/apus", str(directory))


def create_credentials(directory):
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-days",
            "2",
            "-subj",
            f"/CN={HOST}",
            "-addext",
            f"subjectAltName=DNS:{HOST},IP:127.0.0.1",
            "-keyout",
            directory / "key.pem",
            "-out",
            directory / "certificate.pem",
        ],
        check=True,
        capture_output=True,
    )
    name, password = LOGIN.split(":")
    digest = subprocess.run(["openssl", "passwd", "-apr1", password], check=True, capture_output=True, text=True).stdout
    (directory / "users").write_text(f"{name}:{digest}")


def start_nginx(proxy, site):
    """Starts nginx with Debian's main configuration, changing only the user and the paths that belong to the system service."""
    directory = proxy.directory
    main = pathlib.Path("/etc/nginx/nginx.conf").read_text()
    for old, new in (
        (r"^user .*;", "user root;" if os.geteuid() == 0 else ""),
        (r"^pid .*;", f"pid {directory}/pid;"),
        (r"(error|access)_log \S+;", rf"\1_log {directory}/\1.log;"),
        (r"include /etc/nginx/conf\.d/.*;", f"include {directory}/site.conf;"),
        (r"include /etc/nginx/sites-enabled/.*;", "".join(f"{kind}_temp_path {directory}/{kind};" for kind in ("client_body", "proxy"))),
    ):
        main, count = re.subn(old, new, main, flags=re.MULTILINE)
        assert count, old
    (directory / "nginx.conf").write_text(main)
    (directory / "site.conf").write_text(site)
    return proxy.start("nginx", "-e", f"{directory}/error.log", "-c", f"{directory}/nginx.conf", "-g", "daemon off;")


def start_haproxy(proxy, site):
    packaged = pathlib.Path("/etc/haproxy/haproxy.cfg").read_text()
    (proxy.directory / "haproxy.cfg").write_text(packaged[packaged.index("\ndefaults") :] + "\n" + site)
    return proxy.start("haproxy", "-db", "-f", proxy.directory / "haproxy.cfg")


def start_varnish(proxy, site):
    (proxy.directory / "site.vcl").write_text(site)
    return proxy.start(
        "varnishd",
        "-F",
        "-j",
        "none",
        "-n",
        proxy.directory / "work",
        "-T",
        "none",
        "-a",
        f"127.0.0.1:{proxy.port}",
        "-s",
        "malloc,64m",
        "-f",
        proxy.directory / "site.vcl",
    )


def missing_programs():
    return [name for name in ("nginx", "haproxy", "varnishd", "chromedriver") if not shutil.which(name)]


class ProxiedCluster:
    """A cluster behind every proxy, in both the manual's and the `plain` configuration. The `nginx` process also serves `tls`."""

    def __init__(self, directory):
        self.proxies = {}
        self.cluster = None
        for name in ("nginx", "haproxy", "varnish", "tls", "plain-nginx", "plain-haproxy", "plain-varnish"):
            proxy_directory = directory / name
            proxy_directory.mkdir()
            options = {} if name.startswith("plain") else {"host": HOST}
            if name == "tls":
                options |= {"scheme": "https", "path": "/apus"}
                create_credentials(proxy_directory)
            self.proxies[name] = Proxy(name, proxy_directory, free_port(), **options)
        try:
            self.start(directory)
        except BaseException:
            self.stop()
            raise

    def start(self, directory):
        (directory / "home").mkdir()
        self.cluster = Cluster(directory / "home", [proxy.url for proxy in self.proxies.values() if HOST in proxy.url])
        nodes, proxies = self.cluster.ports, self.proxies
        start_nginx(
            proxies["nginx"],
            adapt_config("\n".join(documented_configs("nginx")), nodes, proxies["nginx"].port, proxies["tls"].port, proxies["tls"].directory),
        )
        start_haproxy(proxies["haproxy"], adapt_config(documented_configs("haproxy")[0], nodes, proxies["haproxy"].port))
        start_varnish(proxies["varnish"], adapt_config(documented_configs("vcl")[0], nodes, proxies["varnish"].port))
        node = f"127.0.0.1:{nodes[0]}"
        start_nginx(
            proxies["plain-nginx"], f"server {{ listen 127.0.0.1:{proxies['plain-nginx'].port}; location / {{ proxy_pass http://{node}; }} }}"
        )
        start_haproxy(proxies["plain-haproxy"], f"listen apus\n    bind 127.0.0.1:{proxies['plain-haproxy'].port}\n    server node {node}\n")
        start_varnish(proxies["plain-varnish"], pathlib.Path("/etc/varnish/default.vcl").read_text().replace('"8080"', f'"{nodes[0]}"'))

    def stop(self):
        for proxy in self.proxies.values():
            if proxy.process:
                proxy.stop()
        if self.cluster:
            self.cluster.run("down", "--wipe")
