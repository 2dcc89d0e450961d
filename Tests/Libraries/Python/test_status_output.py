"""What the command line says about where tasks ran, and the names that it gives their states."""

import collections
import os
import re
import subprocess

import pytest
from harness import BINARY, until

pytestmark = pytest.mark.second_tier


def cli(url, *arguments):
    environment = os.environ | {"APUS_URL": url, "NO_COLOR": "1"}
    return subprocess.run([BINARY, *arguments], env=environment, capture_output=True, text=True, timeout=60, check=False).stdout


def column(status, title):
    header, *rows = [re.split(r" {2,}", line) for line in status.splitlines() if re.match(r"(NODE|[abc])  ", line)]
    return {row[0]: row[header.index(title)] for row in rows}


def test_status_accounts_for_every_completed_task(nodes):
    url = f"http://127.0.0.1:{nodes.http['a']}"
    batch = nodes.call("POST", "/api/tasks/batch", [{"task_type": "sleep", "payload": {"milliseconds": 200}}] * 90)
    tasks = [nodes.call("GET", f"/api/tasks/{task['id']}?wait=25") for task in batch["results"]]
    ran = collections.Counter(task["worker"] for task in tasks)
    stolen = collections.Counter(task["worker"] for task in tasks if task["worker"] != task["node"])
    assert len(ran) > 1
    until(lambda: column(cli(url, "status"), "RAN") == {name: str(ran[name]) for name in "abc"}, "RAN counts the tasks of each node")
    until(lambda: column(cli(url, "status"), "STOLEN") == {name: str(stolen[name]) for name in "abc"}, "STOLEN counts the stolen tasks")
    assert "RAN omits" not in cli(url, "status")
    for task in {task["worker"]: task for task in tasks}.values():
        assert ("(stolen)" in cli(url, "get", task["id"])) == (task["worker"] != task["node"])

    victim = max("bc", key=ran.__getitem__)
    nodes.kill(victim)
    note = f"RAN omits {ran[victim]} completed tasks?, such as those that ran on {victim},"
    until(lambda: re.search(note, cli(url, "status")), "status mentions the tasks that the dead node ran")


def test_states_have_their_display_names_and_a_worker_does_not_steal(node):
    request = {"worker": "shell", "task_types": ["crop"]}
    node.request("POST", "/api/leases", request)
    ready, scheduled = node.submit("crop"), node.submit("crop", delay=600)
    assert re.search(r"^status +ready$", cli(node.url, "get", ready), re.MULTILINE)
    for name in ("ready", "pending"):
        assert f"{ready}  ready" in cli(node.url, "list", "--status", name)
    for name in ("scheduled", "delayed"):
        assert f"{scheduled}  scheduled" in cli(node.url, "list", "--waiting", name)
    node.request("POST", "/api/leases", request | {"wait": 20})
    assert re.search(r"^worker +shell$", cli(node.url, "get", ready), re.MULTILINE)
    for command in (["status"], ["queues"], ["queues", "get", "default"], ["list"], ["why", scheduled]):
        output = cli(node.url, *command).lower()
        assert "scheduled" in output
        assert not re.search("pending|processing|delayed", output)
