"""A cluster behind nginx, HAProxy and Varnish, with the manual's configurations and with the packages' defaults."""

import concurrent.futures
import json
import os
import shutil
import subprocess
import sys

import proxies
import pytest
from machines import BINARY, PROJECT, wait_until
from selenium import webdriver
from selenium.webdriver.chrome.service import Service

NAMES = ("nginx", "haproxy", "varnish", "tls", "plain-nginx", "plain-haproxy", "plain-varnish")
pytestmark = pytest.mark.skipif(
    bool(proxies.missing_programs()), reason=f"scripts/setup --all-tests installs {', '.join(proxies.missing_programs())}"
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    started = proxies.ProxiedCluster(tmp_path_factory.mktemp("proxies"))
    yield started
    started.stop()


@pytest.fixture(scope="module")
def browser():
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for argument in (
        "--headless=new",
        "--no-sandbox",
        "--disable-gpu",
        "--disable-dev-shm-usage",
        "--window-size=1440,1000",
        f"--host-resolver-rules=MAP {proxies.HOST} 127.0.0.1",
    ):
        options.add_argument(argument)
    options.accept_insecure_certs = True
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    driver = webdriver.Chrome(options=options, service=Service(shutil.which("chromedriver")))
    yield driver
    driver.quit()


@pytest.mark.parametrize("name", NAMES)
def test_the_dashboard_shows_and_changes_the_cluster(cluster, browser, name):
    proxy = cluster.proxies[name]
    login = f"{proxies.LOGIN}@" if name == "tls" else ""
    browser.get(f"{proxy.url}/".replace("://", f"://{login}"))
    read_text = "return document.querySelector(arguments[0])?.innerText ?? ''"
    wait_until(lambda: "Connected to" in browser.execute_script(read_text, ".source"), f"the dashboard connects through {name}")
    wait_until(lambda: "3 of 3 nodes" in browser.execute_script(read_text, ".health-summary"), "the dashboard shows all nodes")
    browser.find_element("css selector", "#submit").click()
    browser.find_element("css selector", "dialog[open] button.primary").click()
    wait_until(lambda: "Submitted task" in browser.execute_script(read_text, "#toasts"), f"a task is submitted through {name}")
    severe = [e["message"] for e in browser.get_log("browser") if e["level"] == "SEVERE" and e.get("source") != "network"]
    assert [message for message in severe if "WebSocket connection to" not in message] == []


def stream_until_completed(proxy, id):
    """Reads the task's event stream, and returns whether it reported completion."""
    url = f"{proxy.url}/api/events?task={id}"
    with subprocess.Popen(["curl", "-sSN", "--max-time", "120", *proxy.options, url], stdout=subprocess.PIPE, text=True) as curl:
        for line in curl.stdout:
            if line.startswith("data: ") and (json.loads(line[6:]).get("task") or {}).get("status") == "completed":
                curl.terminate()
                return True
    return False


@pytest.mark.thorough
def test_long_polls_and_idle_streams_outlast_proxy_timeouts(cluster):
    """By default, the proxies time out after 50 or 60 seconds without data from the server."""

    def submit(proxy, seconds, wait=0):
        return proxy.request(f"/api/tasks?wait={wait}", body={"task_type": "sleep", "payload": {"seconds": seconds}})

    with concurrent.futures.ThreadPoolExecutor(3 * len(NAMES)) as pool:
        pending = {}
        for name, proxy in cluster.proxies.items():
            status, task = submit(proxy, 70)
            assert status == 202, task
            pending[name] = (
                pool.submit(stream_until_completed, proxy, task["id"]),
                pool.submit(proxy.request, f"/api/tasks/{task['id']}?wait=60"),
                pool.submit(submit, proxy, 54, 60),
            )
        for name, (stream, wait, submission) in pending.items():
            status, task = wait.result()
            assert (status, task["status"]) == (200, "processing"), name
            status, task = submission.result()
            assert (status, task["status"]) == (202, "completed"), name
            assert stream.result(), name


@pytest.mark.parametrize("name", NAMES)
def test_16_megabyte_batch_is_accepted(cluster, name):
    proxy = cluster.proxies[name]
    tasks = [{"task_type": "noop", "payload": "x" * 999_900} for _ in range(16)]
    if name == "plain-nginx":
        status, _, _ = proxy.curl("/api/tasks/batch", body=json.dumps(tasks).encode())
        assert status == 413, "nginx limits request bodies to 1 MB by default"
        tasks = tasks[:1]
    status, response = proxy.request("/api/tasks/batch", body=tasks)
    assert (status, response["accepted"]) == (202, len(tasks)), response


@pytest.mark.parametrize("name", NAMES)
def test_task_responses_are_not_cached(cluster, name):
    proxy = cluster.proxies[name]
    _, task = proxy.request("/api/tasks", body={"task_type": "sleep", "payload": {"seconds": 1}})
    path = f"/api/tasks/{task['id']}"
    assert proxy.request(path)[1]["status"] != "completed"
    wait_until(lambda: proxy.request(path)[1]["status"] == "completed", f"the completion is visible through {name}")


@pytest.mark.parametrize("name", NAMES)
def test_uploaded_file_is_downloaded_unchanged(cluster, name):
    proxy, content = cluster.proxies[name], bytes(range(256)) * 2000
    status, _, response = proxy.curl("/api/files?name=a%20b.bin", "--header", "Content-Type: application/x-tar", body=content)
    assert status < 300, response
    status, head, response = proxy.curl(f"/api/files/{json.loads(response)['id']}")
    assert (status, response) == (200, content)
    assert "content-type: application/x-tar" in head and "a%20b.bin" in head and "content-security-policy: sandbox" in head


def test_location_header_includes_the_path_prefix(cluster):
    _, head, _ = cluster.proxies["tls"].curl("/api/tasks", body=b'{"task_type": "noop"}')
    assert "\r\nlocation: /apus/api/tasks/" in head.replace(f"https://{proxies.HOST}:{cluster.proxies['tls'].port}", "")


def test_python_library_works_with_tls_basic_auth_and_a_path_prefix(cluster):
    tls = cluster.proxies["tls"]
    program = """
import sys, apus
worker = apus.Worker(sys.argv[1])

@worker.task("double")
def double(number):
    return 2 * number

with worker.running():
    client = apus.Client(sys.argv[1])
    print(client.result(client.submit("double", 21)))

assert client.download(client.upload(b"a file")) == b"a file"
for id in ("../export", "x/../../cluster"):
    try:
        print(client.download(id))
    except apus.Refused as error:
        assert error.status == 404
"""
    result = subprocess.run(
        [sys.executable, "-B", "-c", program, f"https://{proxies.LOGIN}@127.0.0.1:{tls.port}/apus/"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        env={**os.environ, "SSL_CERT_FILE": str(tls.directory / "certificate.pem"), "PYTHONPATH": str(PROJECT / "Sources/Clients/python")},
    )
    assert result.stdout == "42\n", result.stderr


def test_command_line_works_behind_login_and_path_prefix(cluster):
    tls = cluster.proxies["tls"]
    command = [BINARY, "submit", "echo", "42", "--result", "--node", f"https://{proxies.LOGIN}@127.0.0.1:{tls.port}/apus/"]
    # The proxy would reject a request that has the token in place of the login.
    environment = {**os.environ, "SSL_CERT_FILE": str(tls.directory / "certificate.pem"), "APUS_TOKEN": "apus_unused"}
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=environment)
    assert result.stdout == "42\n", result.stderr
