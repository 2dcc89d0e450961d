"""Everyday diagnostics on three real nodes: wait reasons, task counts, search, error groups and alerts."""

import json
import os
import re
import subprocess
import urllib.error
import urllib.request

import pytest
from harness import BINARY, Program, until

pytestmark = pytest.mark.second_tier

WORKER = """
import os, sys, apus

@apus.task("charge")
def charge(order):
    if os.path.exists("fixed") and order != 0:
        return "paid"
    if order % 3 == 0:
        raise ValueError(f"card {order} expired")
    if order % 3 == 1:
        return {}[f"price-{order}"]
    raise NotImplementedError

apus.work(sys.argv[1])
"""


class Cluster:
    def __init__(self, home):
        self.environment = {**os.environ, "APUS_HOME": str(home)}
        self.urls = re.findall(r"node-\d+ (http://[\d.:]+)", self.run("up", "3", "--ports", "auto", "--slots", "1"))

    def run(self, *arguments, codes=(0,)):
        completed = subprocess.run([BINARY, *arguments], env=self.environment, capture_output=True, text=True, timeout=180, check=False)
        assert completed.returncode in codes, f"{arguments}: {completed.stdout}{completed.stderr}"
        return completed.stdout

    def request(self, path, body=None, method=None, node=0):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.urls[node] + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=90) as response:
            return json.load(response)

    def submit(self, task_type, payload=None, node=0, **options):
        return self.request("/api/tasks", {"task_type": task_type, "payload": payload, **options}, node=node)["id"]

    def find_task_ids(self, query):
        return {task["id"] for task in self.request(f"/api/tasks?{query}", node=1)["tasks"]}

    def alerts(self, name):
        return [alert for alert in self.request("/api/troubles")["troubles"] if alert["name"] == name]

    def start_worker(self, directory):
        program = Program(directory, WORKER, self.urls[0])
        until(lambda: any("charge" in worker["task_types"] for worker in self.request("/api/workers")["workers"]), "the worker has registered")
        return program


@pytest.fixture
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    yield cluster
    cluster.run("down", "--wipe")


def test_wait_reasons_match_across_interfaces_and_counts_survive_a_node_failure(cluster, tmp_path):
    assert cluster.request("/api/troubles")["troubles"] == []
    cluster.start_worker(tmp_path).kill()
    cluster.request("/api/queues/paused", {"paused": True}, "PATCH")
    cluster.request("/api/queues/limit", {"concurrency": 1}, "PATCH")
    cluster.request("/api/task-types/fail", {"breaker": {"failures": 2, "rest": 3600}}, "PATCH")
    done = [cluster.submit("noop", node=2) for _ in range(20)]
    for id in done:
        assert cluster.request(f"/api/tasks/{id}?wait=60")["status"] == "completed"
    slow_retry = {"retry": {"backoff": "fixed", "base": 3600, "max": 3600}, "max_retries": 1}
    tasks = {"retrying": cluster.submit("fail", queue="retrying", **slow_retry)}
    cluster.submit("fail", max_retries=0)
    until(lambda: cluster.alerts("breaker_open"), "the breaker is open")
    sleeping = [cluster.submit("sleep", {"seconds": 250}, queue=queue) for queue in ("limit", "default", "default")]
    # A stolen task already counts as running while it waits for a slot.
    until(lambda: all(cluster.request(f"/api/tasks/{id}")["started_at"] for id in sleeping), "all slots are busy")
    tasks |= {reason: cluster.submit("noop", queue=reason) for reason in ("free", "paused", "limit")}
    tasks["delayed"] = cluster.submit("noop", queue="delayed", delay=3600, node=2)
    tasks["others"] = cluster.submit("noop", queue="others", depends_on=[tasks["delayed"]], node=2)
    tasks["breaker"] = cluster.submit("fail", queue="breaker")
    tasks["unserved"] = cluster.submit("charge", 1, queue="unserved")

    def reasons():
        queues = cluster.request("/api/queues")["queues"]
        return {(queue["name"], reason): count for queue in queues for reason, count in queue["waiting"].items() if count}

    until(lambda: reasons() == {(reason, reason): 1 for reason in tasks}, "each queue has its reason", 60)
    listed = cluster.request("/api/tasks?ids=" + ",".join(tasks.values()))["tasks"]
    assert {task["waiting"]: task["id"] for task in listed} == tasks
    for reason, id in tasks.items():
        assert cluster.find_task_ids(f"waiting={reason}") == {id}
        assert cluster.request(f"/api/tasks/{id}/why")["waiting"] == reason
    with urllib.request.urlopen(cluster.urls[0] + "/metrics", timeout=30) as metrics:
        assert 'apus_tasks_waiting{queue="unserved",reason="unserved"} 1' in metrics.read().decode()
    assert "paused: 1 paused" in cluster.run("queues")
    assert re.search(rf"{tasks['free']} .*\bready\b", cluster.run("list", "--waiting", "free"))
    assert until(lambda: cluster.alerts("unserved"), "the unserved alert is raised")[0]["task_type"] == "charge"
    # Alerts about the application do not make the cluster degraded, so the exit code is 0.
    status_output = cluster.run("status")
    assert "8 waiting, 3 running, 20 completed, 1 failed (32 total)" in status_output
    assert "1 paused (paused)" in status_output and "no worker for type charge" in status_output

    def totals():
        counts = cluster.request("/api/cluster")["tasks"]
        return counts["is_whole"] and (counts["accepted"], counts["completed"], counts["failed"])

    # The restarted node has a free slot, in which these queues' waiting tasks could complete.
    for queue in ("free", "limit"):
        cluster.request(f"/api/queues/{queue}", {"paused": True}, "PATCH")
    cluster.run("kill", "3")
    until(lambda: all(ledger["primary"] != "node-3" for ledger in cluster.request("/api/cluster")["ledgers"]), "node-3 has failed over")
    assert until(totals, "all owners respond") == (32, 20, 1)
    cluster.run("restart", "3")
    assert until(totals, "all owners respond") == (32, 20, 1)

    # The unresponsive node might have a worker for the type, so no task may count as unserved while that node is missing.
    cluster.run("pause", "2")
    response = cluster.request("/api/tasks?waiting=unserved&dry_run=true", method="DELETE")
    cluster.run("resume", "2")
    assert response["cancelled"] == 0 or not response["missing"]


def test_text_search_finds_tasks_by_substring(cluster):
    wanted = cluster.submit("noop", {"note": "fragile"}, delay=3600, metadata={"order": "A-4711"}, node=2)
    cluster.request("/api/tasks/batch", [{"task_type": "noop", "delay": 3600, "metadata": {"order": str(n)}} for n in range(600)])
    steps = [{"ref": "only", "task_type": "noop", "delay": 3600}]
    workflow = cluster.request("/api/workflows", {"name": "Nightly-Sync", "tasks": steps})["id"]
    assert cluster.find_task_ids("text=a-47") == cluster.find_task_ids(f"text={wanted[:30]}") == {wanted}
    assert cluster.find_task_ids("text=fragile&in=payload") == {wanted}
    assert cluster.find_task_ids("text=fragile") == set()
    assert len(cluster.find_task_ids("text=sync")) == 1 and cluster.find_task_ids("text=sync") == cluster.find_task_ids(f"workflow={workflow}")
    assert cluster.request("/api/tasks?text=4711", method="DELETE")["cancelled"] == 1
    assert cluster.find_task_ids("ids=" + ",".join([wanted] * 100)) == {wanted} and cluster.find_task_ids("text=" + "x" * 256) == set()
    for query in ("ids=" + ",".join([wanted] * 101), "text=" + "x" * 257, "waiting=ready", "group=7", "in=result", "workflow=1"):
        with pytest.raises(urllib.error.HTTPError) as rejection:
            cluster.find_task_ids(query)
        assert json.load(rejection.value)["errors"][0]["pointer"] == "?" + query.partition("=")[0]


def test_errors_are_grouped_by_cause_and_a_bulk_retry_reports_its_outcome(cluster, tmp_path):
    worker = cluster.start_worker(tmp_path)
    try:
        for node in range(3):
            orders = range(30 * node, 30 * node + 30)
            cluster.submit("charge", orders[0], max_retries=0, node=node)
            cluster.request("/api/tasks/batch", [{"task_type": "charge", "payload": n, "max_retries": 0} for n in orders[1:]], node=node)
        cluster.submit("charge", 99, retry={"backoff": "fixed", "base": 3600, "max": 3600})

        def groups():
            return {group["type"]: group for group in cluster.request("/api/errors")["errors"]}

        until(lambda: sum(group["failed"] + group["retrying"] for group in groups().values()) == 91, "all have failed", 90)
        assert {name: (group["pattern"], group["failed"], group["retrying"], sum(group["minutes"])) for name, group in groups().items()} == {
            "ValueError": ("card * expired", 30, 1, 31),
            "KeyError": ("'*'", 30, 0, 30),
            "NotImplementedError": ("", 30, 0, 30),
        }
        cards = groups()["ValueError"]
        assert re.fullmatch(r".*program\.py:\d+ in charge", cards["place"])
        assert len(cluster.find_task_ids(f"group={cards['id']}")) == 31
        assert len(cluster.request("/api/dead-letters/groups")["groups"]) == 3
        assert cluster.alerts("type_fails")[0]["whose"] == "code"
        assert re.search(rf"{cards['id']} +30 +1 .*ValueError: card \d+ expired", cluster.run("dlq"))
        (tmp_path / "fixed").touch()
        assert "Of 30 retried tasks: 29 completed, 1 failed again" in cluster.run("dlq", "retry", cards["id"], "--wait", codes=(1,))
        with pytest.raises(urllib.error.HTTPError, match="422"):
            cluster.request("/api/dead-letters/purge", {"group": None})
        assert cluster.request("/api/dead-letters/purge", {"group": groups()["KeyError"]["id"]})["count"] == 30
        assert cluster.request("/api/dead-letters/retries/a-5")["unknown"] == 5
    finally:
        worker.kill()
