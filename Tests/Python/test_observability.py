"""What people look at each day, at three real nodes: why tasks wait, sums, search, errors by their cause, troubles."""

import json
import os
import re
import subprocess
import urllib.error
import urllib.request

import pytest
from conftest import BINARY, Program, until

WORKER = """
import os, sys, apus

@apus.task("charge")
def charge(order):
    if os.path.exists("mended") and order != 0:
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

    def run(self, *verb, codes=(0,)):
        done = subprocess.run([BINARY, *verb], env=self.environment, capture_output=True, text=True, timeout=180, check=False)
        assert done.returncode in codes, f"{verb}: {done.stdout}{done.stderr}"
        return done.stdout

    def ask(self, path, body=None, method=None, node=0):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.urls[node] + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=90) as answer:
            return json.load(answer)

    def submit(self, task_type, payload=None, node=0, **options):
        return self.ask("/api/tasks", {"task_type": task_type, "payload": payload, **options}, node=node)["id"]

    def ids(self, query):
        return {task["id"] for task in self.ask(f"/api/tasks?{query}", node=1)["tasks"]}

    def troubles(self, name):
        return [trouble for trouble in self.ask("/api/troubles")["troubles"] if trouble["name"] == name]

    def worker(self, folder):
        program = Program(folder, WORKER, self.urls[0])
        until(lambda: any("charge" in worker["task_types"] for worker in self.ask("/api/workers")["workers"]), "the worker is there")
        return program


@pytest.fixture
def cluster(tmp_path_factory):
    made = Cluster(tmp_path_factory.mktemp("cluster"))
    yield made
    made.run("down", "--wipe")


def test_each_reason_has_one_word_everywhere_and_the_sums_outlive_a_node(cluster, tmp_path):
    assert cluster.ask("/api/troubles")["troubles"] == []
    cluster.worker(tmp_path).kill()
    cluster.ask("/api/queues/paused", {"paused": True}, "PATCH")
    cluster.ask("/api/queues/limit", {"concurrency": 1}, "PATCH")
    cluster.ask("/api/task-types/fail", {"breaker": {"failures": 2, "rest": 3600}}, "PATCH")
    done = [cluster.submit("noop", node=2) for _ in range(20)]
    for id in done:
        assert cluster.ask(f"/api/tasks/{id}?wait=60")["status"] == "completed"
    rest = {"retry": {"backoff": "fixed", "base": 3600, "max": 3600}, "max_retries": 1}
    tasks = {"retrying": cluster.submit("fail", queue="retrying", **rest)}
    cluster.submit("fail", max_retries=0)
    until(lambda: cluster.troubles("breaker_open"), "the breaker is open")
    for queue in ("limit", "default", "default"):
        cluster.submit("sleep", {"seconds": 250}, queue=queue)
    until(lambda: cluster.ask("/api/cluster")["tasks"]["running"] == 3, "all slots are busy")
    tasks |= {reason: cluster.submit("noop", queue=reason) for reason in ("free", "paused", "limit")}
    tasks["delayed"] = cluster.submit("noop", queue="delayed", delay=3600, node=2)
    tasks["others"] = cluster.submit("noop", queue="others", depends_on=[tasks["delayed"]], node=2)
    tasks["breaker"] = cluster.submit("fail", queue="breaker")
    tasks["unserved"] = cluster.submit("charge", 1, queue="unserved")

    def reasons():
        queues = cluster.ask("/api/queues")["queues"]
        return {(queue["name"], reason): count for queue in queues for reason, count in queue["waiting"].items() if count}

    until(lambda: reasons() == {(reason, reason): 1 for reason in tasks}, "each queue has its reason", 60)
    listed = cluster.ask("/api/tasks?ids=" + ",".join(tasks.values()))["tasks"]
    assert {task["waiting"]: task["id"] for task in listed} == tasks
    for reason, id in tasks.items():
        assert cluster.ids(f"waiting={reason}") == {id}
        assert cluster.ask(f"/api/tasks/{id}/why")["waiting"] == reason
    with urllib.request.urlopen(cluster.urls[0] + "/metrics", timeout=30) as metrics:
        assert 'apus_tasks_waiting{queue="unserved",reason="unserved"} 1' in metrics.read().decode()
    assert "paused: 1 paused" in cluster.run("queues")
    assert re.search(rf"{tasks['free']} .*\bready\b", cluster.run("list", "--waiting", "free"))
    assert until(lambda: cluster.troubles("unserved"), "somebody is needed")[0]["task_type"] == "charge"
    # Alerts about the application do not make the cluster degraded, so the exit code is 0.
    told = cluster.run("status")
    assert "8 waiting, 3 running, 20 completed, 1 failed (32 total)" in told
    assert "1 paused (paused)" in told and "no worker for type charge" in told

    def sums():
        counts = cluster.ask("/api/cluster")["tasks"]
        return counts["is_whole"] and (counts["accepted"], counts["completed"], counts["failed"])

    cluster.run("kill", "3")
    until(lambda: all(ledger["primary"] != "node-3" for ledger in cluster.ask("/api/cluster")["ledgers"]), "it is replaced")
    assert until(sums, "all owners answer") == (32, 20, 1)
    cluster.run("restart", "3")
    assert until(sums, "all owners answer") == (32, 20, 1)

    # Any worker may ask at a node that does not answer.
    cluster.run("pause", "2")
    answer = cluster.ask("/api/tasks?waiting=unserved&dry_run=true", method="DELETE")
    cluster.run("resume", "2")
    assert answer["cancelled"] == 0 or not answer["missing"]


def test_a_part_of_anything_finds_a_task(cluster):
    wanted = cluster.submit("noop", {"note": "fragile"}, delay=3600, metadata={"order": "A-4711"}, node=2)
    cluster.ask("/api/tasks/batch", [{"task_type": "noop", "delay": 3600, "metadata": {"order": str(n)}} for n in range(600)])
    steps = [{"ref": "only", "task_type": "noop", "delay": 3600}]
    workflow = cluster.ask("/api/workflows", {"name": "Nightly-Sync", "tasks": steps})["id"]
    assert cluster.ids("text=a-47") == cluster.ids(f"text={wanted[:30]}") == cluster.ids("text=fragile&in=payload") == {wanted}
    assert cluster.ids("text=fragile") == set()
    assert len(cluster.ids("text=sync")) == 1 and cluster.ids("text=sync") == cluster.ids(f"workflow={workflow}")
    assert cluster.ask("/api/tasks?text=4711", method="DELETE")["cancelled"] == 1
    assert cluster.ids("ids=" + ",".join([wanted] * 100)) == {wanted} and cluster.ids("text=" + "x" * 256) == set()
    for query in ("ids=" + ",".join([wanted] * 101), "text=" + "x" * 257, "waiting=ready", "group=7", "in=result", "workflow=1"):
        with pytest.raises(urllib.error.HTTPError) as refusal:
            cluster.ids(query)
        assert json.load(refusal.value)["errors"][0]["pointer"] == "?" + query.partition("=")[0]


def test_three_mistakes_are_three_groups_and_a_retry_tells_its_outcome(cluster, tmp_path):
    worker = cluster.worker(tmp_path)
    try:
        for node in range(3):
            orders = range(30 * node, 30 * node + 30)
            cluster.submit("charge", orders[0], max_retries=0, node=node)
            cluster.ask("/api/tasks/batch", [{"task_type": "charge", "payload": n, "max_retries": 0} for n in orders[1:]], node=node)
        cluster.submit("charge", 99, retry={"backoff": "fixed", "base": 3600, "max": 3600})

        def groups():
            return {group["type"]: group for group in cluster.ask("/api/errors")["errors"]}

        until(lambda: sum(group["failed"] + group["retrying"] for group in groups().values()) == 91, "all have failed", 90)
        assert {name: (group["pattern"], group["failed"], group["retrying"], sum(group["minutes"])) for name, group in groups().items()} == {
            "ValueError": ("card * expired", 30, 1, 31), "KeyError": ("'*'", 30, 0, 30), "NotImplementedError": ("", 30, 0, 30)}
        cards = groups()["ValueError"]
        assert re.fullmatch(r".*program\.py:\d+ in charge", cards["place"])
        assert len(cluster.ids(f"group={cards['id']}")) == 31
        assert len(cluster.ask("/api/dead-letters/groups")["groups"]) == 3
        assert cluster.troubles("type_fails")[0]["whose"] == "code"
        assert re.search(rf"{cards['id']} +30 +1 .*ValueError: card \d+ expired", cluster.run("dlq"))
        (tmp_path / "mended").touch()
        assert "Of 30 retried tasks: 29 completed, 1 failed again" in cluster.run("dlq", "retry", cards["id"], "--wait", codes=(1,))
        with pytest.raises(urllib.error.HTTPError, match="422"):
            cluster.ask("/api/dead-letters/purge", {"group": None})
        assert cluster.ask("/api/dead-letters/purge", {"group": groups()["KeyError"]["id"]})["count"] == 30
        assert cluster.ask("/api/dead-letters/retries/a-5")["unknown"] == 5
    finally:
        worker.kill()
