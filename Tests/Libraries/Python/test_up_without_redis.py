"""`apus up` on a machine without redis-server, as after `pip install` of the apus-server wheel."""

import json
import os
import re
import signal
import subprocess

import pytest
from harness import BINARY, until

pytestmark = pytest.mark.second_tier


@pytest.fixture
def apus(tmp_path):
    """Returns a function that runs a CLI command. redis-server is on its PATH only with `redis=True`."""

    def run(*arguments, redis=False, code=0, **variables):
        environment = {"APUS_HOME": str(tmp_path / "cluster"), "PATH": os.environ["PATH"] if redis else str(tmp_path)} | variables
        completed = subprocess.run([BINARY, *arguments], env=environment, capture_output=True, text=True, timeout=120, check=False)
        assert code in (None, completed.returncode), f"{arguments}: {completed.stdout}{completed.stderr}"
        return completed.stdout + completed.stderr

    yield run
    run("down", "--wipe")


def wait_until_healthy(apus, nodes):
    return until(lambda: f"healthy, {nodes} of {nodes} nodes alive" in (status := apus("status", code=None)) and status, "healthy", 60)


def result_of(apus, id):
    return json.loads(apus("get", id, "--wait", "--json"))["result"]


def test_tasks_survive_a_kill_and_a_restart(apus):
    assert "running without Redis, because redis-server is not installed" in apus("up", "3", "--ports", "auto")
    assert "results stored on the nodes (no Redis)" in wait_until_healthy(apus, 3)
    ids = [apus("submit", "echo", str(number))[:36] for number in range(6)]

    # node-1 is the seed that bootstrapped the cluster. It must rejoin, and not bootstrap a second one.
    apus("kill", "1")
    assert "result    7" in apus("submit", "echo", "7", "--wait")
    # A Redis that is installed later must not serve only the node that restarts.
    assert "running without Redis. To add it, run `apus down` and `apus up`." in apus("restart", "1", redis=True)
    assert "results stored on the nodes (no Redis)" in wait_until_healthy(apus, 3)
    assert [result_of(apus, id) for id in ids] == list(range(6))


def test_a_private_cluster_grows_and_gets_redis_later(apus):
    apus("up", "1", "--private", "--ports", "auto")
    id = apus("submit", "echo", "1", "--wait")[:36]
    apus("up", "2", "--ports", "auto")
    wait_until_healthy(apus, 2)
    apus("down")

    assert "Started Redis" in apus("up", redis=True)
    until(lambda: "results in Redis" in wait_until_healthy(apus, 2), "the nodes use Redis")
    assert result_of(apus, id) == 1
    apus("down")

    # Without its Redis the cluster would silently lack the results that are stored there.
    assert "stores its results in Redis, but redis-server is not in PATH" in apus("up", code=1)


def test_up_restarts_a_node_that_is_shutting_down_but_not_a_drained_one(apus, tmp_path):
    apus("up", "1", "--ports", "auto")
    id = apus("submit", "sleep", '{"seconds": 4}')[:36]
    until(lambda: json.loads(apus("get", id, "--json", code=None))["status"] != "pending", "the task starts")
    os.kill(json.loads((tmp_path / "cluster/cluster.json").read_text())["nodes"][0]["process"]["pid"], signal.SIGTERM)
    until(lambda: re.search("draining|unreachable", apus("status", code=None)), "the shutdown begins")
    assert "Restarting node-1" in apus("up")
    assert json.loads(apus("get", id, "--wait", "--json"))["status"] == "completed"
    apus("drain", "node-1")
    assert "Already running: node-1" in apus("up", code=None)


def test_drain_prefers_a_local_node_to_the_cluster_in_apus_url(apus):
    apus("up", "1", "--ports", "auto")
    assert "Node node-1 is draining" in apus("drain", "node-1", APUS_URL="http://127.0.0.1:1")
    assert "127.0.0.1:1" in apus("drain", "node-2", APUS_URL="http://127.0.0.1:1", code=2)
