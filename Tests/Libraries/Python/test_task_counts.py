"""Every report agrees with a worker's own counts and clock, whatever the source of its tasks."""

import collections
import datetime
import http.server
import json
import re
import subprocess
import threading

import pytest
from clusters import Nodes
from harness import BINARY, Program, until

pytestmark = pytest.mark.second_tier

# The function runs for longer than the 2 seconds after which a worker first renews its leases.
WORKER = """
import asyncio, json, sys, time, apus

@apus.task("job")
async def job(payload):
    started = time.time()
    try:
        await asyncio.sleep(600 if payload == "hang" else 2.3)
    finally:
        print(json.dumps({"id": apus.current.id, "seconds": time.time() - started}))

apus.work(*sys.argv[1:], slots=32)
"""


@pytest.fixture
def spans(monkeypatch):
    """The spans that nodes export from now on."""
    received = []

    class Collector(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            for resource in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["resourceSpans"]:
                received.extend(span for scope in resource["scopeSpans"] for span in scope["spans"])
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Collector) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        yield received
        server.shutdown()


@pytest.fixture
def cluster(tmp_path, spans):
    started = Nodes(tmp_path, ["a", "b", "c"])
    try:
        started.start(*started.names)
        started.wait_until_healthy()
        yield started
    finally:
        started.kill(*started.processes)


def job(queue, **fields):
    return {"task_type": "job", "queue": queue, "payload": "run", **fields}


def submit_from_every_source(cluster):
    """Gives each source a queue of its name, and returns the number of tasks in each."""
    cluster.call("POST", "/api/tasks", job("plain"), at="a")
    cluster.call("POST", "/api/tasks/batch", [job("batch")] * 2, at="b")
    cluster.call("POST", "/api/tasks", job("keyed", ordering_key="k"), at="c")
    cluster.call("POST", "/api/tasks", job("dependent", depends_on=[cluster.submit("noop")["id"]]))
    cluster.call("POST", "/api/tasks", job("timeout", payload="hang", timeout=3, max_retries=0), at="b")
    steps = [job("step", ref="a"), job("step", ref="b", unique="u")]
    cluster.call("POST", "/api/workflows", {"tasks": steps, "on_success": job("callback")}, at="c")
    cluster.submit("apus.workflow", {"tasks": [job("nested", ref="a")]})
    cluster.call("PUT", "/api/subscriptions/s", {"topic": "t", "task": {"task_type": "job", "queue": "message"}})
    cluster.call("POST", "/api/topics/t", {"payload": "run"})
    cluster.call("PUT", "/api/schedules/s", {"interval": 1, "task": job("schedule")})
    until(lambda: cluster.call("GET", "/api/tasks?queue=schedule")["tasks"], "the schedule has fired")
    cluster.call("DELETE", "/api/schedules/s")
    counts = dict.fromkeys(["plain", "keyed", "dependent", "timeout", "callback", "nested", "message"], 1)
    return counts | {"batch": 2, "step": 2, "schedule": len(cluster.call("GET", "/api/tasks?queue=schedule")["tasks"])}


def metric(cluster, name, queue):
    pattern = re.compile(rf'^{name}{{queue="{queue}"[^}}]*}} (\S+)$', re.MULTILINE)
    return sum(float(value) for node in cluster.names for value in pattern.findall(cluster.request(node, "/metrics")))


def test_reports_agree_with_the_worker(cluster, spans, tmp_path):
    def command(*arguments):
        return subprocess.run([BINARY, *arguments, "--node", cluster.urls[0]], capture_output=True, text=True, timeout=60, check=True).stdout

    def runs():
        return [json.loads(line) for line in worker.output.splitlines() if line.startswith('{"id"')]

    def process_spans():
        return [span for span in spans if span["name"] == "process job"]

    worker = Program(tmp_path, WORKER, *cluster.urls)
    try:
        until(lambda: cluster.call("GET", "/api/workers")["workers"], "the worker has connected")
        expected = submit_from_every_source(cluster)
        until(lambda: len(process_spans()) == sum(expected.values()), lambda: f"all tasks have finished:\n{worker.output}", 60)
    finally:
        worker.kill()

    # A node's measurement encloses the worker's. It rounds to milliseconds, and its histograms to 6 %.
    seconds = collections.defaultdict(list)
    for run in runs():
        task = json.loads(command("get", run["id"], "--json"))
        started, finished = (datetime.datetime.fromisoformat(task[field].replace("Z", "+00:00")) for field in ("started_at", "finished_at"))
        measured = (finished - started).total_seconds()
        assert measured >= run["seconds"] - 0.002, task
        (span,) = [span for span in process_spans() if {"key": "messaging.message.id", "value": {"stringValue": run["id"]}} in span["attributes"]]
        assert (int(span["endTimeUnixNano"]) - int(span["startTimeUnixNano"])) / 1e9 == pytest.approx(measured, abs=0.002)
        seconds[task["queue"]].append(measured)
    assert {queue: len(times) for queue, times in seconds.items()} == expected

    queues = {queue["name"]: queue for queue in json.loads(command("queues", "--json"))["queues"]}
    scaling = {queue["name"]: queue for queue in cluster.call("GET", "/api/scaling")["queues"]}
    for queue, times in seconds.items():
        for name in ("apus_tasks_accepted_total", "apus_tasks_ended_total", "apus_task_run_seconds_count"):
            assert metric(cluster, name, queue) == len(times), (name, queue)
        assert metric(cluster, "apus_task_run_seconds_sum", queue) == pytest.approx(sum(times), abs=0.01), queue
        recent, mean = queues[queue]["recent"], pytest.approx(sum(times) / len(times), rel=0.07)
        assert sum(queues[queue]["depth"].values()) == len(times), queue
        assert round(recent["arrival_rate"] * recent["seconds"]) == round(recent["completion_rate"] * recent["seconds"]) == len(times), queue
        assert recent["run"]["mean"] == mean and scaling[queue]["run_seconds"] == mean and scaling[queue]["arrival_rate"] > 0, queue

    # The `noop` and the `apus.workflow` task have completed too.
    completed = len(runs()) - expected["timeout"] + 2
    until(lambda: sum(cluster.request(node, "/health")["completed_tasks"] for node in cluster.names) == completed, "/health counts each task")
    assert f"0 waiting, 0 running, {completed} completed, 1 failed ({completed + 1} total)" in command("status")
