"""What people do with a cluster works behind nginx, HAProxy and Varnish: with the configurations of the manual, and with the packages' own."""

import concurrent.futures
import json
import os
import shutil
import subprocess
import sys

import proxies
import pytest
from machines import PROJECT, until
from selenium import webdriver
from selenium.webdriver.chrome.service import Service

NAMES = ("nginx", "haproxy", "varnish", "tls", "plain-nginx", "plain-haproxy", "plain-varnish")
pytestmark = pytest.mark.skipif(bool(proxies.missing()), reason=f"scripts/setup --all-tests installs {', '.join(proxies.missing())}")


@pytest.fixture(scope="module")
def surroundings(tmp_path_factory):
    made = proxies.Surroundings(tmp_path_factory.mktemp("proxies"))
    yield made
    made.end()


@pytest.fixture(scope="module")
def browser():
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for argument in ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1440,1000",
                     f"--host-resolver-rules=MAP {proxies.HOST} 127.0.0.1"):
        options.add_argument(argument)
    options.accept_insecure_certs = True
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    made = webdriver.Chrome(options=options, service=Service(shutil.which("chromedriver")))
    yield made
    made.quit()


@pytest.mark.parametrize("name", NAMES)
def test_the_dashboard_shows_and_changes_the_cluster(surroundings, browser, name):
    proxy = surroundings.proxies[name]
    login = f"{proxies.LOGIN}@" if name == "tls" else ""
    browser.get(f"{proxy.url}/".replace("://", f"://{login}"))
    said = "return document.querySelector(arguments[0])?.innerText ?? ''"
    until(lambda: "Connected to" in browser.execute_script(said, ".source"), f"the page hears of the cluster by {name}")
    until(lambda: "3 of 3 nodes" in browser.execute_script(said, ".sentence"), "it shows all nodes")
    browser.find_element("css selector", "#submit").click()
    browser.find_element("css selector", "dialog[open] button.primary").click()
    until(lambda: "Submitted task" in browser.execute_script(said, "#toasts"), f"it may submit by {name}")
    severe = [e["message"] for e in browser.get_log("browser") if e["level"] == "SEVERE" and e.get("source") != "network"]
    assert [message for message in severe if "WebSocket connection to" not in message] == []


def follow(proxy, id):
    """Listens until the task has completed."""
    url = f"{proxy.url}/api/events?task={id}"
    with subprocess.Popen(["curl", "-sSN", "--max-time", "120", *proxy.options, url], stdout=subprocess.PIPE, text=True) as curl:
        for line in curl.stdout:
            if line.startswith("data: ") and (json.loads(line[6:]).get("task") or {}).get("status") == "completed":
                curl.terminate()
                return True
    return False


@pytest.mark.long
def test_waits_and_quiet_streams_outlast_a_minute(surroundings):
    """Each proxy gives up a server that is silent for 50 or 60 seconds."""

    def submit(proxy, seconds, wait=0):
        return proxy.ask(f"/api/tasks?wait={wait}", body={"task_type": "sleep", "payload": {"seconds": seconds}})

    with concurrent.futures.ThreadPoolExecutor(3 * len(NAMES)) as pool:
        asked = {}
        for name, proxy in surroundings.proxies.items():
            status, task = submit(proxy, 70)
            assert status == 202, task
            asked[name] = (
                pool.submit(follow, proxy, task["id"]), pool.submit(proxy.ask, f"/api/tasks/{task['id']}?wait=60"),
                pool.submit(submit, proxy, 54, 60))
        for name, (stream, wait, submission) in asked.items():
            status, task = wait.result()
            assert (status, task["status"]) == (200, "processing"), name
            status, task = submission.result()
            assert (status, task["status"]) == (202, "completed"), name
            assert stream.result(), name


@pytest.mark.parametrize("name", NAMES)
def test_an_upload_of_16_megabytes_arrives(surroundings, name):
    proxy = surroundings.proxies[name]
    tasks = [{"task_type": "noop", "payload": "x" * 999_900} for _ in range(16)]
    if name == "plain-nginx":
        status, _, _ = proxy.curl("/api/tasks/batch", body=json.dumps(tasks).encode())
        assert status == 413, "nginx takes 1 MB unless it is told otherwise"
        tasks = tasks[:1]
    status, answer = proxy.ask("/api/tasks/batch", body=tasks)
    assert (status, answer["accepted"]) == (202, len(tasks)), answer


@pytest.mark.parametrize("name", NAMES)
def test_nobody_gets_an_old_answer(surroundings, name):
    proxy = surroundings.proxies[name]
    _, task = proxy.ask("/api/tasks", body={"task_type": "sleep", "payload": {"seconds": 1}})
    path = f"/api/tasks/{task['id']}"
    assert proxy.ask(path)[1]["status"] != "completed"
    until(lambda: proxy.ask(path)[1]["status"] == "completed", f"the end is seen by {name}")


@pytest.mark.parametrize("name", NAMES)
def test_a_file_comes_back_as_it_went(surroundings, name):
    proxy, content = surroundings.proxies[name], bytes(range(256)) * 2000
    status, _, answer = proxy.curl("/api/files?name=a%20b.bin", "--header", "Content-Type: application/x-tar", body=content)
    assert status < 300, answer
    status, head, answer = proxy.curl(f"/api/files/{json.loads(answer)['id']}")
    assert (status, answer) == (200, content)
    assert "content-type: application/x-tar" in head and "a%20b.bin" in head and "content-security-policy: sandbox" in head


def test_a_location_leads_below_the_path(surroundings):
    _, head, _ = surroundings.proxies["tls"].curl("/api/tasks", body=b'{"task_type": "noop"}')
    assert "\r\nlocation: /apus/api/tasks/" in head.replace(f"https://{proxies.HOST}:{surroundings.proxies['tls'].port}", "")


def test_workers_and_clients_in_python_pass_tls_a_login_and_a_path(surroundings):
    tls = surroundings.proxies["tls"]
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
    done = subprocess.run(
        [sys.executable, "-B", "-c", program, f"https://{proxies.LOGIN}@127.0.0.1:{tls.port}/apus/"], capture_output=True, text=True,
        timeout=60, check=False,
        env={**os.environ, "SSL_CERT_FILE": str(tls.folder / "certificate.pem"), "PYTHONPATH": str(PROJECT / "Sources/Clients/python")})
    assert done.stdout == "42\n", done.stderr
