"""Follows the README as a Python user would, in a root that has only Python. `scripts/packaging/try` runs it there.

The current directory contains the README and both wheels.
"""

import http.server
import json
import os
import pathlib
import re
import shutil
import ssl
import subprocess
import sys
import threading
import time
import typing
import urllib.request

PIXEL = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg=="
DEBIAN_BUNDLE = pathlib.Path("/etc/ssl/certs/ca-certificates.crt")
FEDORA_BUNDLE = pathlib.Path("/etc/pki/tls/certs/ca-bundle.crt")


def run(*command: str, expect: str = "", code: int = 0) -> None:
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120, check=False)
    print("$", *command, f"\n{result.stdout}", flush=True)
    if result.returncode != code or expect not in result.stdout:
        sys.exit(f"try: expected exit code {code} and {expect!r}, got exit code {result.returncode}")


def request(method: str, path: str, body: object = None) -> typing.Any:
    data = None if body is None else json.dumps(body).encode()
    http_request = urllib.request.Request(f"http://127.0.0.1:8000{path}", data, {"Content-Type": "application/json"}, method=method)
    with urllib.request.urlopen(http_request, timeout=30) as response:
        return json.load(response)


def run_first_job() -> None:
    """Installs the wheels and runs the README's job, before and after a node is killed."""
    source = re.search(r"```python\n(# hello\.py\n.*?)```", pathlib.Path("README.md").read_text(), re.DOTALL)
    assert source, "the README has no hello.py"
    pathlib.Path("hello.py").write_text(source[1])

    started = time.monotonic()
    run("python3", "-m", "venv", "venv")
    os.environ["PATH"] = f"{os.getcwd()}/venv/bin:{os.environ['PATH']}"
    install = re.search(r"\$ (pip install .*)", pathlib.Path("Installation.md").read_text())
    assert install, "the installation guide has no pip command"
    run("sh", "-c", f"{install[1]} --no-index")
    run("apus", "up", "3", expect="running without Redis")
    with subprocess.Popen(["python3", "-m", "apus", "worker", "hello", "--node", "http://127.0.0.1:8000", "http://127.0.0.1:8001"]) as worker:
        try:
            while not request("GET", "/api/workers")["workers"]:
                assert worker.poll() is None and time.monotonic() - started < 300, "the worker did not connect"
                time.sleep(0.05)
            run("apus", "submit", "hello", '{"name": "world"}', "--wait", expect="Hello, world!")
            first_result_seconds = time.monotonic() - started
            run("apus", "kill", "2")
            run("apus", "submit", "hello", '{"name": "again"}', "--wait", expect="Hello, again!")
        finally:
            worker.terminate()
    print(
        f"measured: from `python3 -m venv` to the first result {first_result_seconds:.1f} s, "
        f"to the result after a kill {time.monotonic() - started:.1f} s"
    )
    run("apus", "restart", "2", expect="ready after")


def check_time_zones() -> None:
    schedule = request("PUT", "/api/schedules/morning", {"cron": "0 9 * * *", "time_zone": "Asia/Kolkata", "task": {"task_type": "noop"}})
    assert "T03:30:00" in json.dumps(schedule), schedule


def check_images_name_the_missing_library() -> None:
    payload = {"operation": "resize", "width": 8, "height": 8, "format": "png", "output": "base64", "input": {"base64": PIXEL}}
    run(
        "apus",
        "submit",
        "image",
        json.dumps(payload),
        "--retries",
        "0",
        "--wait",
        expect="install libvips 8.13 or later (on Debian, the package libvips42)",
        code=1,
    )


def check_https() -> None:
    """A server's certificate is rejected until the system trusts it, wherever the distribution keeps its CA bundle."""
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
        "/CN=test",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
        "-keyout",
        "key.pem",
        "-out",
        "certificate.pem",
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("certificate.pem", "key.pem")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    fetch = "apus", "submit", "http", json.dumps({"url": f"https://127.0.0.1:{server.server_port}/hello.py"}), "--retries", "0", "--wait"

    run(*fetch, expect="certificate", code=1)
    run("apus", "down")
    DEBIAN_BUNDLE.write_text(DEBIAN_BUNDLE.read_text() + pathlib.Path("certificate.pem").read_text())
    run("apus", "up")
    run(*fetch, expect="import apus")

    run("apus", "down")
    FEDORA_BUNDLE.parent.mkdir(parents=True)
    DEBIAN_BUNDLE.rename(FEDORA_BUNDLE)
    run("apus", "up")
    run(*fetch, expect="import apus")
    FEDORA_BUNDLE.rename(DEBIAN_BUNDLE)


def check_test_fixture() -> None:
    """`apus.testing` starts the wheel's executable even if the environment is not activated."""
    program = "import pathlib, apus.testing.node as n\nwith n.Node(pathlib.Path.cwd()): print(n.program())"
    run("env", "PATH=/usr/bin", "venv/bin/python", "-c", program, expect="apus_server/bin/apus")


def main() -> None:
    assert not any(map(shutil.which, ["cc", "swift", "redis-server", "curl"])), "the root has more than Python"
    run_first_job()
    check_time_zones()
    check_images_name_the_missing_library()
    check_https()
    run("apus", "down", "--wipe")
    check_test_fixture()


if __name__ == "__main__":
    main()
