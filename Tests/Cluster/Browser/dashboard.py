"""Drives a cluster of real processes, and its dashboard in a browser."""

import contextlib
import datetime
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import time
import urllib.request

from deadlines import until
from selenium import webdriver
from selenium.webdriver.support.select import Select

BINARY = os.path.abspath(os.environ.get("APUS_TEST_BINARY", ".build/release-build/release/apus"))
HERE = pathlib.Path(__file__).parent


# Lists elements that overflow the window or are too small to tap. Links in rows and sentences are exempt, since the row is the target.
LAYOUT_PROBLEMS = """const seen = e => e.checkVisibility() && !e.closest(".hidden, .skip"), excerpt = e => e.outerHTML.slice(0, 120);
    const {clientWidth, scrollWidth} = document.documentElement;
    const all = selector => [...document.querySelectorAll(selector)].filter(seen), box = e => e.getBoundingClientRect();
    return [
        ...scrollWidth > clientWidth ? [`the page is ${scrollWidth} px wide`] : [],
        ...all("table, .chips, .picture, .panel").filter(e => e.scrollWidth > e.parentNode.clientWidth + 1).map(excerpt),
        ...clientWidth > 400 ? [] : all("button, .button, select, summary, input:not([type=checkbox]), nav a, .box, .grid tbody tr, td.pick")
            .filter(e => Math.min(box(e).width, box(e).height) < 43.9).map(excerpt)]"""


def wait_until(condition, description, seconds=30):
    """Polls `condition` until it returns a truthy value. Returns that value and the elapsed seconds."""
    started = time.monotonic()
    return until(condition, description, seconds), time.monotonic() - started


def parse_timestamp(text):
    return datetime.datetime.fromisoformat(text).timestamp()


class Cluster:
    def __init__(self, home, *options, binary=BINARY):
        self.home = home
        self.binary = binary
        self.environment = {**os.environ, "APUS_HOME": str(home)}
        output = self.run("up", "3", "--ports", "auto", "--slots", "4", *options)
        self.address = dict(re.findall(r"(node-\d+) (http://[\d.:]+)", output))
        assert len(self.address) == 3, output

    def run(self, *arguments):
        result = subprocess.run([self.binary, *arguments], env=self.environment, capture_output=True, text=True, timeout=60, check=False)
        assert result.returncode == 0, f"{arguments}: {result.stdout}{result.stderr}"
        return result.stdout

    def request(self, node, path, body=None, method=None, headers=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.address[node] + path, data, {"Content-Type": "application/json", **(headers or {})}, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.load(response)

    def request_text(self, path, body=None, method=None):
        """Sends and returns JSON text, for tests that depend on its exact bytes."""
        data = None if body is None else body.encode()
        request = urllib.request.Request(self.address["node-1"] + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return response.read().decode()

    def signal_node(self, node, signal_number=signal.SIGKILL):
        """Signals a node directly, and returns the time of the signal. The CLI commands would add their own startup time."""
        state = json.loads(self.home.joinpath("cluster.json").read_text())
        process = next(n["process"]["pid"] for n in state["nodes"] if f"node-{n['index']}" == node)
        now = time.time()
        os.kill(process, signal_number)
        return now

    def submit_to_every_node(self, rounds=10, seconds=0.5):
        """Submits tasks to every node, so that each owns some. Returns their IDs by node.

        Tasks are submitted in rounds, so that those of a killed node are as old as the others and do not queue behind them.
        """
        ids = {node: [] for node in self.address}
        for node in list(ids) * rounds:
            batch = [{"task_type": "sleep", "payload": {"seconds": seconds}}] * 5
            ids[node] += [result["id"] for result in self.request(node, "/api/tasks/batch", batch)["results"]]
        return ids

    @contextlib.contextmanager
    def worker(self, name, version, *options, **environment):
        """Runs a Python worker that serves the tasks in `shop.py`."""
        environment |= {"PYTHONPATH": str(HERE.parents[2] / "Sources/Clients/python"), "APUS_URL": ",".join(self.address.values())}
        command = [sys.executable, "-m", "apus", "worker", "shop", "--name", name, "--app", version, "--slots", "2", *options]
        with subprocess.Popen(command, cwd=HERE, env=os.environ | environment, stderr=subprocess.DEVNULL, start_new_session=True) as process:
            try:
                wait_until(lambda: any(w["name"].startswith(name) for w in self.request("node-1", "/api/workers")["workers"]), f"{name} connects")
                yield process
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def submit(self, tasks):
        """Submits a batch and returns the task IDs. The task type is declared, so no worker needs to have served it."""
        declared = {"Apus-Declared": tasks[0]["task_type"]}
        return [result["id"] for result in self.request("node-1", "/api/tasks/batch", tasks, headers=declared)["results"]]

    def lease(self, task_type: str) -> str:
        """Leases a task as a worker would, and returns the path to which an outcome's action is appended."""
        (lease,) = self.request("node-1", "/api/leases", {"worker": f"{task_type}-1", "task_types": [task_type], "wait": 20})["leases"]
        return f"/api/leases/{lease['lease']}"

    def sqs_url(self) -> str:
        return f"http://127.0.0.1:{json.loads(self.home.joinpath('cluster.json').read_text())['nodes'][0]['sqsPort']}"

    def create_dead_letter(self, message, **fields):
        task = self.request("node-1", "/api/tasks?wait=20", {"task_type": "fail", "payload": {"message": message}, "max_retries": 0, **fields})
        assert task["status"] == "failed", task
        return task["id"]


class Page:
    """A browser tab that shows the dashboard."""

    def __init__(self, driver):
        self.driver = driver
        self.script = driver.execute_script
        self.find = lambda selector: driver.find_elements("css selector", selector)

    def open(self, address, fragment=""):
        self.driver.get("about:blank")
        self.driver.get(f"{address}/{fragment}")
        wait_until(lambda: "Connected to" in self.text(".source"), "the dashboard connects")

    def navigate(self, fragment):
        """Navigates to another view without reloading the page."""
        self.script("location.hash = arguments[0]", fragment)
        wait_until(lambda: self.script("return document.querySelector('main').innerText.length > 20"), f"{fragment} is rendered")

    def text(self, selector):
        return self.script("return [...document.querySelectorAll(arguments[0])].map(e => e.innerText).join('\\n')", selector)

    def rows(self, selector="table.rows tbody tr"):
        return self.script("return [...document.querySelectorAll(arguments[0])].map(row => row.innerText.replace(/\\s+/g, ' '))", selector)

    def await_row(self, *parts, seconds=30):
        """Waits for a row that has all of these texts."""
        with self.describing_page_on_failure():
            return wait_until(lambda: next((row for row in self.rows() if all(part in row for part in parts)), None), f"a row with {parts}", seconds)[
                0
            ]

    def await_text(self, selector, text):
        with self.describing_page_on_failure():
            wait_until(lambda: text in " ".join(self.text(selector).split()), f"{selector} shows {text}")

    @contextlib.contextmanager
    def describing_page_on_failure(self):
        try:
            yield
        except AssertionError as error:
            raise AssertionError(f"{error}; the page has: {' '.join(self.text('main, dialog, #toasts').split())[:1500]}; {self.errors()}") from None

    def click(self, text, within="main"):
        """Waits for a link or button whose label starts with `text`, and clicks it."""
        script = """const found = [...document.querySelectorAll(`${arguments[1]} :is(a, button)`)]
                .find(e => e.innerText.trim().startsWith(arguments[0]));
            found?.click();
            return Boolean(found)"""
        with self.describing_page_on_failure():
            wait_until(lambda: self.script(script, text, within), f"{within} has {text}")

    def fill(self, label, text, within="dialog"):
        """Replaces the content of the field whose label starts with `label`, or selects the option with this text."""
        script = """return [...document.querySelectorAll(`${arguments[1]} label.field`)]
            .find(field => field.textContent.startsWith(arguments[0]))?.querySelector("input, select, textarea")"""
        with self.describing_page_on_failure():
            control, _ = wait_until(lambda: self.script(script, label, within), f"{within} has a field {label}")
        if control.tag_name == "select":
            Select(control).select_by_visible_text(text)
        else:
            control.clear()
            control.send_keys(text)

    def buttons(self):
        """The labels of the visible buttons in the current view."""
        return set(self.script("return [...document.querySelectorAll('main button')].filter(b => b.checkVisibility()).map(b => b.innerText)"))

    def open_task(self, cluster: Cluster, id: str, text: str) -> None:
        """Opens a task's panel, and waits until it shows `text`."""
        if not self.driver.current_url.startswith(cluster.address["node-1"]):
            self.open(cluster.address["node-1"], f"#tasks/{id}")
        self.navigate(f"#tasks/{id}")
        self.await_text(".panel .id", id)
        self.await_text(".panel", text)

    def assert_fits_phone_and_desktop(self) -> None:
        for width in (390, 1440):
            self.emulate_screen(width, "light")
            assert self.script(LAYOUT_PROBLEMS) == [], width

    def emulate_screen(self, width, theme):
        """Emulates a viewport width and a color scheme until the test ends."""
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": False})
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": theme}]})

    def watch(self, selector, pattern):
        """Records in the browser when the element's text first matches, which is more precise than polling through WebDriver.

        Returns a function that waits for the match and returns its time.
        """
        self.script(
            """const [selector, pattern] = arguments;
            window.seen = null;
            const check = () => new RegExp(pattern).test(document.querySelector(selector)?.innerText)
                ? window.seen = Date.now() / 1000 : setTimeout(check, 5);
            check();""",
            selector,
            pattern,
        )
        return lambda: wait_until(lambda: self.script("return window.seen"), f"{selector} shows {pattern}")[0]

    def press(self, *keys):
        for key in keys:
            webdriver.ActionChains(self.driver).send_keys(key).perform()

    def focused_label(self):
        return self.script("const e = document.activeElement; return e.ariaLabel ?? e.innerText")

    def move_focus(self, key, label):
        """Presses the key until the element with this label has the focus."""
        wait_until(lambda: self.focused_label() == label or self.press(key), f"the focus reaches {label}")

    def errors(self):
        """Returns script errors and content security policy violations. Connection errors are left out, since dead nodes cause them."""
        severe = [e for e in self.driver.get_log("browser") if e["level"] == "SEVERE" and e.get("source") != "network"]
        return [e["message"] for e in severe if "WebSocket connection to" not in e["message"]]
