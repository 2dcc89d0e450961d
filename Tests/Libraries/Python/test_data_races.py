"""Runs a mixed load on three nodes, through a crash and a graceful stop, and fails on any report of the thread sanitizer.

`scripts/test --sanitize thread` runs it with a sanitized executable, which can be 30 times slower than a release build. Each client
therefore waits for its tasks before it submits more, and a phase lasts until every client has made progress.

The sanitizer does not check the memory accesses of C libraries. It also cannot see reference counts, so it may report a false race when one
thread changes an array in place after another has dropped its copy.
"""

import contextlib
import http.client
import itertools
import os
import subprocess
import threading
import time
import urllib.request

import pytest
from clusters import FINAL_STATUSES, Nodes
from harness import BINARY, Program, until

pytestmark = pytest.mark.thorough

MIN_PHASE_SECONDS = 15
DEADLINE_SECONDS = 240
WORKER = """
    import logging, sys, apus

    @apus.task
    def double(number: int) -> int:
        logging.warning("doubling %d", number)
        return 2 * number

    apus.work(*sys.argv[1:], slots=2)
"""


def wait_for_completion(nodes, name, id):
    while (task := nodes.request(name, f"/api/tasks/{id}", wait=5))["status"] not in FINAL_STATUSES:
        pass
    assert task["status"] == "completed", task


def run_tasks(nodes, name, tasks):
    """Returns the IDs of the tasks once they have completed."""
    response = nodes.request(name, "/api/tasks/batch", tasks)
    assert not response["rejected"], response
    ids = [result["id"] for result in response["results"]]
    for id in ids:
        wait_for_completion(nodes, name, id)
    return ids


def built_in_tasks(nodes, name):
    payloads = {
        "fail": {"times": 1, "retry_after": 0.1},
        "email": {"to": "ann@example.org", "subject": "Hello", "text": "Hello"},
        "data": {"input": {"format": "csv", "text": "n\n1\n2\n"}, "aggregate": [{"op": "sum", "column": "n", "as": "sum"}]},
        "http": {"url": f"http://127.0.0.1:{nodes.http['a']}/health"},
    }
    run_tasks(nodes, name, [{"task_type": task_type, "payload": payload} for task_type, payload in payloads.items()])


def stolen_tasks(nodes, name):
    """Submits more tasks than the node has slots."""
    run_tasks(nodes, name, [{"task_type": "sleep", "payload": {"milliseconds": 100}}] * 12)


def cancellation(nodes, name):
    id = nodes.request(name, "/api/tasks", {"task_type": "sleep", "payload": {"seconds": 20}}, wait=1)["id"]
    nodes.request(name, f"/api/tasks/{id}", method="DELETE")


def worker_tasks(nodes, name):
    run_tasks(nodes, name, [{"task_type": "double", "payload": {"number": n}, "idempotency_key": os.urandom(8).hex()} for n in range(4)])


def workflow(nodes, name):
    steps = [{"ref": ref, "task_type": "echo", "payload": ref} for ref in "ab"] + [{"ref": "c", "task_type": "gather", "depends_on": ["a", "b"]}]
    wait_for_completion(nodes, name, nodes.request(name, "/api/workflows", {"tasks": steps})["id"])


def large_result(nodes, name):
    payload = "x" * 300_000
    [id] = run_tasks(nodes, name, [{"task_type": "echo", "payload": payload}])
    assert nodes.request("a", f"/api/tasks/{id}")["result"] == payload


def schedule(nodes, name):
    def completed_ids():
        return {task["id"] for task in nodes.request(name, "/api/tasks", queue="scheduled", status="completed", limit=3)["tasks"]}

    earlier = completed_ids()
    nodes.request(name, "/api/schedules/tick", {"interval": 2, "task": {"task_type": "noop", "queue": "scheduled"}}, method="PUT")
    time.sleep(3)
    assert completed_ids() - earlier


def monitoring(nodes, name):
    for path in ("/api/cluster", "/api/queues", "/api/workers", "/api/alerts", "/api/history", "/api/tasks?limit=5", "/metrics"):
        nodes.request(name, path)


def event_stream(nodes, name):
    with urllib.request.urlopen(f"http://127.0.0.1:{nodes.http[name]}/api/events", timeout=90) as stream:
        assert any(b'"sample"' in line for line in stream)


CLIENTS = (built_in_tasks, stolen_tasks, cancellation, worker_tasks, workflow, large_result, schedule, monitoring, event_stream)


class Load:
    """Repeats each of `CLIENTS` on its own thread, at each node in turn. A round may fail, because nodes stop."""

    def __init__(self, nodes):
        self._nodes = nodes
        self._completed_rounds = {client.__name__: 0 for client in CLIENTS}
        self._last_errors = {}
        self._is_closed = threading.Event()
        self._threads = [threading.Thread(target=self._repeat, args=[client]) for client in CLIENTS]
        for thread in self._threads:
            thread.start()

    def _repeat(self, client):
        for name in itertools.cycle(self._nodes.names):
            if self._is_closed.wait(0.3):
                return
            if name not in self._nodes.processes:
                continue
            try:
                client(self._nodes, name)
                self._completed_rounds[client.__name__] += 1
            except (OSError, http.client.HTTPException, AssertionError) as error:
                self._last_errors[client.__name__] = str(error)[:1000]

    def run_phase(self):
        """Waits for two rounds of each client, because the first may have started before this phase."""
        earlier = dict(self._completed_rounds)

        def stalled_clients():
            exit_codes = {name: process.poll() for name, process in self._nodes.processes.items()}
            assert set(exit_codes.values()) == {None}, f"a node exited: {exit_codes}"
            return {name: self._last_errors.get(name) for name, count in earlier.items() if self._completed_rounds[name] < count + 2}

        time.sleep(MIN_PHASE_SECONDS)
        until(lambda: not stalled_clients(), lambda: f"these clients make progress: {stalled_clients()}", DEADLINE_SECONDS)
        print(f"completed rounds: {self._completed_rounds}")

    def close(self):
        """Kills the nodes, which ends the requests that are waiting."""
        self._is_closed.set()
        self._nodes.kill(*self._nodes.processes)
        for thread in self._threads:
            thread.join()


def assert_no_reports(directory):
    if reports := [path.read_text() for path in directory.glob("sanitizer.*")]:
        pytest.fail("\n".join(reports), pytrace=False)


def test_a_cluster_under_load_has_no_data_races(tmp_path, monkeypatch):
    # Each process writes its reports to its own file as they occur, so those of a killed node and of subprocesses count too.
    monkeypatch.setenv("TSAN_OPTIONS", f"log_path={tmp_path}/sanitizer")
    monkeypatch.setenv("APUS_CLUSTER_KEY", subprocess.check_output([BINARY, "key", "new"], text=True).strip())
    options = ("--outbound", "private")
    nodes = Nodes(tmp_path, ["a", "b", "c"])
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(assert_no_reports, tmp_path)
        cleanup.callback(lambda: nodes.kill(*nodes.processes))
        nodes.start(*nodes.names, options=options)
        nodes.wait_until_healthy()
        cleanup.callback(Program(tmp_path, WORKER, *nodes.urls).kill)
        load = cleanup.enter_context(contextlib.closing(Load(nodes)))
        load.run_phase()

        nodes.kill("b")
        load.run_phase()

        nodes.start("b", options=options)
        nodes.wait_until_healthy()
        load.run_phase()

        nodes.processes["c"].terminate()
        assert nodes.processes["c"].wait(DEADLINE_SECONDS) == 0
        del nodes.processes["c"]
        load.run_phase()
