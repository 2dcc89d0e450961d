"""Clusters of real processes, and a headless Chromium that looks at them.

    APUS_TEST_BINARY=.build/release/apus python3 -m pytest Tests/Browser

Needs pytest, selenium, chromium and chromium-driver. Nothing waits for a fixed time: each condition has a deadline, which a
busy machine does not reach.
"""

import contextlib
import datetime
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.request

import pytest
from selenium import webdriver
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.support.select import Select

BINARY = os.path.abspath(os.environ.get("APUS_TEST_BINARY", ".build/release/apus"))
HERE = pathlib.Path(__file__).parent


def until(condition, what, seconds=30):
    """Asks until there is an answer that counts as true. Returns it, and how long that took."""
    begin = time.monotonic()
    while True:
        answer = condition()
        took = time.monotonic() - begin
        if answer:
            return answer, took
        assert took < seconds, f"not within {seconds} s: {what}"
        time.sleep(0.01)


def moment(text):
    return datetime.datetime.fromisoformat(text).timestamp()


class Cluster:
    def __init__(self, home, *options, binary=BINARY):
        self.home = home
        self.binary = binary
        self.environment = {**os.environ, "APUS_HOME": str(home)}
        told = self.run("up", "3", "--ports", "auto", "--slots", "4", *options)
        self.address = dict(re.findall(r"(node-\d+) (http://[\d.:]+)", told))
        assert len(self.address) == 3, told

    def run(self, *verb):
        done = subprocess.run([self.binary, *verb], env=self.environment, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, f"{verb}: {done.stdout}{done.stderr}"
        return done.stdout

    def ask(self, node, path, body=None, method=None, headers=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.address[node] + path, data, {"Content-Type": "application/json", **(headers or {})}, method=method)
        with urllib.request.urlopen(request, timeout=30) as answer:
            return json.load(answer)

    def raw(self, path, body=None, method=None):
        """Sends and returns JSON text, for tests that depend on its exact bytes."""
        data = None if body is None else body.encode()
        request = urllib.request.Request(self.address["node-1"] + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return response.read().decode()

    def end(self, node, sign=signal.SIGKILL):
        """Returns the moment of the signal: the verbs take a while themselves."""
        state = json.loads(self.home.joinpath("cluster.json").read_text())
        process = next(n["process"]["pid"] for n in state["nodes"] if f"node-{n['index']}" == node)
        now = time.time()
        os.kill(process, sign)
        return now

    def busy(self, rounds=10, seconds=0.5):
        """Each node gets tasks of its own, so that every node has something to lose. Returns their ids by node.

        They are equally old everywhere: those of a killed node have not to wait for those of the others.
        """
        ids = {node: [] for node in self.address}
        for node in list(ids) * rounds:
            batch = [{"task_type": "sleep", "payload": {"seconds": seconds}}] * 5
            ids[node] += [result["id"] for result in self.ask(node, "/api/tasks/batch", batch)["results"]]
        return ids

    @contextlib.contextmanager
    def worker(self, name, version, *options, **environment):
        """A real worker in Python, with the code of `shop.py`."""
        environment |= {"PYTHONPATH": str(HERE.parents[1] / "Sources/Clients/python"), "APUS_URL": ",".join(self.address.values())}
        command = [sys.executable, "-m", "apus", "worker", "shop", "--name", name, "--app", version, "--slots", "2", *options]
        with subprocess.Popen(command, cwd=HERE, env=os.environ | environment, stderr=subprocess.DEVNULL, start_new_session=True) as process:
            try:
                until(lambda: any(w["name"].startswith(name) for w in self.ask("node-1", "/api/workers")["workers"]), f"{name} asks for tasks")
                yield process
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def submit(self, tasks):
        """Returns their ids. No worker needs to have served their type."""
        declared = {"Apus-Declared": tasks[0]["task_type"]}
        return [result["id"] for result in self.ask("node-1", "/api/tasks/batch", tasks, headers=declared)["results"]]

    def failed(self, message, **more):
        task = self.ask("node-1", "/api/tasks?wait=20", {"task_type": "fail", "payload": {"message": message}, "max_retries": 0, **more})
        assert task["status"] == "failed", task
        return task["id"]


class Page:
    """A browser at the page of one node."""

    def __init__(self, driver):
        self.driver = driver
        self.script = driver.execute_script
        self.find = lambda selector: driver.find_elements("css selector", selector)

    def open(self, address, place=""):
        self.driver.get("about:blank")
        self.driver.get(f"{address}/{place}")
        until(lambda: "Connected to" in self.text(".source"), "the page gets events")

    def go(self, place):
        """To another place of the same page."""
        self.script("location.hash = arguments[0]", place)
        until(lambda: self.script("return document.querySelector('main').innerText.length > 20"), f"{place} is there")

    def text(self, selector):
        return self.script("return [...document.querySelectorAll(arguments[0])].map(e => e.innerText).join('\\n')", selector)

    def rows(self, selector="table.rows tbody tr"):
        return self.script("return [...document.querySelectorAll(arguments[0])].map(row => row.innerText.replace(/\\s+/g, ' '))", selector)

    def row(self, *parts, seconds=30):
        """Waits for a row that has all of these texts."""
        with self.telling():
            return until(lambda: next((row for row in self.rows() if all(part in row for part in parts)), None), f"a row with {parts}", seconds)[0]

    def says(self, selector, words):
        with self.telling():
            until(lambda: words in " ".join(self.text(selector).split()), f"{selector} says {words}")

    @contextlib.contextmanager
    def telling(self):
        try:
            yield
        except AssertionError as error:
            raise AssertionError(f"{error}; the page has: {' '.join(self.text('main, dialog, #toasts').split())[:1500]}; {self.errors()}") from None

    def click(self, words, within="main"):
        """The first link or button that begins so, once it is there."""
        script = """const found = [...document.querySelectorAll(`${arguments[1]} :is(a, button)`)]
                .find(e => e.innerText.trim().startsWith(arguments[0]));
            found?.click();
            return Boolean(found)"""
        with self.telling():
            until(lambda: self.script(script, words, within), f"{within} has {words}")

    def fill(self, label, text, within="dialog"):
        """Replaces the content of the field whose label starts with `label`, or selects the option with this text."""
        script = """return [...document.querySelectorAll(`${arguments[1]} label.field`)]
            .find(field => field.textContent.startsWith(arguments[0]))?.querySelector("input, select, textarea")"""
        with self.telling():
            control, _ = until(lambda: self.script(script, label, within), f"{within} has a field {label}")
        if control.tag_name == "select":
            Select(control).select_by_visible_text(text)
        else:
            control.clear()
            control.send_keys(text)

    def buttons(self):
        """The labels of the visible buttons in the current view."""
        return set(self.script("return [...document.querySelectorAll('main button')].filter(b => b.checkVisibility()).map(b => b.innerText)"))

    def look(self, width, theme):
        """As on another screen, until the test ends."""
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": False})
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": theme}]})

    def watch(self, selector, pattern):
        """Lets the browser note when a text fits for the first time: asking it from here takes longer. Returns the question."""
        self.script("""const [selector, pattern] = arguments;
            window.seen = null;
            const look = () => new RegExp(pattern).test(document.querySelector(selector)?.innerText)
                ? window.seen = Date.now() / 1000 : setTimeout(look, 5);
            look();""", selector, pattern)
        return lambda: until(lambda: self.script("return window.seen"), f"{selector} says {pattern}")[0]

    def press(self, *keys):
        for key in keys:
            webdriver.ActionChains(self.driver).send_keys(key).perform()

    def focus(self):
        return self.script("const e = document.activeElement; return e.ariaLabel ?? e.innerText")

    def errors(self):
        """What scripts and policies complain of. That a dead node refuses connections is told by the browser itself."""
        told = [e for e in self.driver.get_log("browser") if e["level"] == "SEVERE" and e.get("source") != "network"]
        return [e["message"] for e in told if "WebSocket connection to" not in e["message"]]


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """For tests that end no node. They have queues of their own."""
    made = Cluster(tmp_path_factory.mktemp("cluster"))
    yield made
    made.run("down", "--wipe")


@pytest.fixture
def mortal(tmp_path):
    """For tests that end nodes."""
    made = Cluster(tmp_path)
    yield made
    made.run("down", "--wipe")


@pytest.fixture
def careful(tmp_path):
    """Its nodes stand still without a majority."""
    made = Cluster(tmp_path, "--on-split", "stop")
    yield made
    made.run("down", "--wipe")


@pytest.fixture(scope="session")
def driver():
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for argument in ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1440,1000"):
        options.add_argument(argument)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
    made = webdriver.Chrome(options=options, service=Service(shutil.which("chromedriver")))
    yield made
    made.quit()


@pytest.fixture
def page(driver):
    driver.get("about:blank")
    # Rows stand still under the pointer, wherever an earlier test has left it.
    driver.execute_cdp_cmd("Input.dispatchMouseEvent", {"type": "mouseMoved", "x": 0, "y": 0})
    for kind in ("browser", "performance"):
        driver.get_log(kind)
    yield Page(driver)
    driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
    driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": []})
