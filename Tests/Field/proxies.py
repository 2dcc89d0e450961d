"""nginx, HAProxy and Varnish before a cluster, as Debian's packages configure them; each a process of its own on free ports.

The configurations come out of the manual, where only addresses, ports and the folder of the certificate are changed. `plain` ones are
those of the packages, and name a node.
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

from machines import BINARY, PROJECT, until

MANUAL = PROJECT / "Sources/Apus/Documentation.docc/Production.md"
HOST = "queue.example.com"
LOGIN = "apus:secret"


def free_port():
    """Below those that the system gives to connections, so that it stays free until its proxy has it."""
    while True:
        port = random.randrange(12000, 32000)
        with socket.socket() as trial, contextlib.suppress(OSError):
            trial.bind(("127.0.0.1", port))
            return port


def listens(port):
    with socket.socket() as trial:
        return trial.connect_ex(("127.0.0.1", port)) == 0


class Cluster:
    """Three nodes that are told what browsers call them."""

    def __init__(self, home, public_urls):
        self.environment = {**os.environ, "APUS_HOME": str(home), "APUS_PUBLIC_URL": ",".join(public_urls)}
        told = self.run("up", "3", "--ports", "auto", "--slots", "32")
        self.ports = [int(port) for port in re.findall(r"node-\d+ http://127\.0\.0\.1:(\d+)", told)]
        assert len(self.ports) == 3, told

    def run(self, *verb):
        done = subprocess.run([BINARY, *verb], env=self.environment, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, f"{verb}: {done.stdout}{done.stderr}"
        return done.stdout


class Proxy:
    """One that runs, and a client of it that is none of ours: curl."""

    def __init__(self, name, folder, port, *, host="127.0.0.1", scheme="http", path=""):
        self.name, self.folder, self.port = name, folder, port
        self.url = f"{scheme}://{host}:{port}{path}"
        self.options = ["--resolve", f"{host}:{port}:127.0.0.1"]
        if scheme == "https":
            self.options += ["--cacert", str(folder / "certificate.pem"), "--user", LOGIN]
        self.process = None

    def start(self, *command):
        with open(self.folder / "output", "wb") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output, cwd=self.folder)
        until(lambda: listens(self.port) or self.process.poll() is not None, f"{self.name} listens")
        assert self.process.poll() is None, (self.folder / "output").read_text()
        return self

    def end(self):
        self.process.terminate()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def curl(self, path, *options, body=None):
        """Status, header and body of the answer."""
        sent = [] if body is None else ["--json", "@-"]
        done = subprocess.run(
            ["curl", "-sS", "--max-time", "100", "--dump-header", "-", *self.options, *sent, *options, self.url + path], input=body,
            capture_output=True, check=False)
        assert done.returncode == 0, f"{self.name}: {done.stderr.decode()}{done.stdout[:500]!r}"
        head, answer = b"", done.stdout
        # One before the last is "100 Continue".
        while answer.startswith(b"HTTP/"):
            head, answer = answer.split(b"\r\n\r\n", 1)
        return int(head.split()[1]), head.decode().lower(), answer

    def ask(self, path, *options, body=None):
        status, _, answer = self.curl(path, *options, body=None if body is None else json.dumps(body).encode())
        return status, json.loads(answer)


def documented(language):
    """The configurations of the manual in that language."""
    found = re.findall(rf"^```{language}\n(.*?)^```$", MANUAL.read_text(), re.MULTILINE | re.DOTALL)
    assert found, f"the manual has no {language}"
    return found


def placed(text, nodes, port, tls_port=None, folder=None):
    """With other ports, and on loopback only."""
    ports = {"80": port, "443": tls_port}
    text = re.sub(r"\b(listen |bind :)(80|443)\b", lambda match: f"{match[1].rstrip(':')}127.0.0.1:{ports[match[2]]}", text)
    for number, node in zip((8000, 8001, 8002), nodes, strict=True):
        text = re.sub(rf"\b{number}\b", str(node), text)
    return text.replace("/etc/ssl/apus", str(folder))


def certify(folder):
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", f"/CN={HOST}", "-addext",
         f"subjectAltName=DNS:{HOST},IP:127.0.0.1", "-keyout", folder / "key.pem", "-out", folder / "certificate.pem"],
        check=True, capture_output=True)
    name, password = LOGIN.split(":")
    digest = subprocess.run(["openssl", "passwd", "-apr1", password], check=True, capture_output=True, text=True).stdout
    (folder / "users").write_text(f"{name}:{digest}")


def nginx(proxy, site):
    """Debian's own file, but for what belongs to a service."""
    folder = proxy.folder
    main = pathlib.Path("/etc/nginx/nginx.conf").read_text()
    for old, new in (
        (r"^user .*;", "user root;" if os.geteuid() == 0 else ""), (r"^pid .*;", f"pid {folder}/pid;"),
        (r"(error|access)_log \S+;", rf"\1_log {folder}/\1.log;"), (r"include /etc/nginx/conf\.d/.*;", f"include {folder}/site.conf;"),
        (r"include /etc/nginx/sites-enabled/.*;", "".join(f"{kind}_temp_path {folder}/{kind};" for kind in ("client_body", "proxy"))),
    ):
        main, count = re.subn(old, new, main, flags=re.MULTILINE)
        assert count, old
    (folder / "nginx.conf").write_text(main)
    (folder / "site.conf").write_text(site)
    return proxy.start("nginx", "-e", f"{folder}/error.log", "-c", f"{folder}/nginx.conf", "-g", "daemon off;")


def haproxy(proxy, site):
    packaged = pathlib.Path("/etc/haproxy/haproxy.cfg").read_text()
    (proxy.folder / "haproxy.cfg").write_text(packaged[packaged.index("\ndefaults"):] + "\n" + site)
    return proxy.start("haproxy", "-db", "-f", proxy.folder / "haproxy.cfg")


def varnish(proxy, site):
    (proxy.folder / "site.vcl").write_text(site)
    return proxy.start(
        "varnishd", "-F", "-j", "none", "-n", proxy.folder / "work", "-T", "none", "-a", f"127.0.0.1:{proxy.port}", "-s", "malloc,64m",
        "-f", proxy.folder / "site.vcl")


def missing():
    return [name for name in ("nginx", "haproxy", "varnishd", "chromedriver") if not shutil.which(name)]


class Surroundings:
    """A cluster with each of the proxies before it: as the manual says, and `plain`. That with TLS is the same nginx."""

    def __init__(self, folder):
        self.proxies = {}
        self.cluster = None
        for name in ("nginx", "haproxy", "varnish", "tls", "plain-nginx", "plain-haproxy", "plain-varnish"):
            place = folder / name
            place.mkdir()
            told = {} if name.startswith("plain") else {"host": HOST}
            if name == "tls":
                told |= {"scheme": "https", "path": "/apus"}
                certify(place)
            self.proxies[name] = Proxy(name, place, free_port(), **told)
        try:
            self.start(folder)
        except BaseException:
            self.end()
            raise

    def start(self, folder):
        (folder / "home").mkdir()
        self.cluster = Cluster(folder / "home", [proxy.url for proxy in self.proxies.values() if HOST in proxy.url])
        nodes, at = self.cluster.ports, self.proxies
        nginx(at["nginx"], placed("\n".join(documented("nginx")), nodes, at["nginx"].port, at["tls"].port, at["tls"].folder))
        haproxy(at["haproxy"], placed(documented("haproxy")[0], nodes, at["haproxy"].port))
        varnish(at["varnish"], placed(documented("vcl")[0], nodes, at["varnish"].port))
        node = f"127.0.0.1:{nodes[0]}"
        nginx(at["plain-nginx"], f"server {{ listen 127.0.0.1:{at['plain-nginx'].port}; location / {{ proxy_pass http://{node}; }} }}")
        haproxy(at["plain-haproxy"], f"listen apus\n    bind 127.0.0.1:{at['plain-haproxy'].port}\n    server node {node}\n")
        varnish(at["plain-varnish"], pathlib.Path("/etc/varnish/default.vcl").read_text().replace('"8080"', f'"{nodes[0]}"'))

    def end(self):
        for proxy in self.proxies.values():
            if proxy.process:
                proxy.end()
        if self.cluster:
            self.cluster.run("down", "--wipe")
