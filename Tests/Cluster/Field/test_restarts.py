"""Restarts of a local cluster: behind the manual's proxy configurations, during a shutdown, and with repeated options."""

import collections
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import re
import signal
import threading
from collections.abc import Iterator
from typing import Any

import proxies
import pytest
from machines import wait_until


@pytest.fixture
def cluster(tmp_path: pathlib.Path) -> Iterator[proxies.Cluster]:
    started = proxies.Cluster(tmp_path / "home", [f"http://{proxies.HOST}"])
    yield started
    started.run("down", "--wipe")


def request(port: int, path: str, body: object = None) -> tuple[int, bytes]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, response.read()


def fetch(port: int, path: str, body: object = None) -> Any:
    return json.loads(request(port, path, body)[1])


@pytest.mark.skipif(bool(proxies.missing_programs()), reason=f"scripts/setup --all-tests installs {', '.join(proxies.missing_programs())}")
@pytest.mark.parametrize(
    ("language", "has_default_checks"),
    [("haproxy", True), ("nginx", False), *(pytest.param(language, False, marks=pytest.mark.thorough) for language in ("haproxy", "vcl"))],
)
def test_a_rolling_restart_fails_no_submission(cluster: proxies.Cluster, tmp_path: pathlib.Path, language: str, has_default_checks: bool) -> None:
    config = proxies.documented_configs(language)[0]
    if has_default_checks:
        # HAProxy then retries nothing, so the stopping node must wait until it has been removed.
        config = re.sub(r".*(redispatch|default-server).*\n", "", config) + "    retries 0\n"
    start = {"haproxy": proxies.start_haproxy, "nginx": proxies.start_nginx, "vcl": proxies.start_varnish}[language]
    proxy = proxies.Proxy(language, tmp_path, proxies.free_port())
    responses: list[tuple[int, bytes]] = []
    finished = threading.Event()

    def submit_until_finished() -> None:
        # At this rate, each node sees pauses in its traffic.
        while not finished.wait(0.15):
            responses.append(request(proxy.port, "/api/tasks", {"task_type": "noop"}))

    def wait_for_responses(count: int) -> None:
        total = len(responses) + count
        wait_until(lambda: len(responses) >= total or client.done(), f"{count} more responses")

    with contextlib.ExitStack() as stack:
        stack.callback(start(proxy, proxies.adapt_config(config, cluster.ports, proxy.port)).stop)
        wait_until(lambda: request(proxy.port, "/readyz")[0] == 200, "the proxy has a backend")
        client = stack.enter_context(concurrent.futures.ThreadPoolExecutor()).submit(submit_until_finished)
        stack.callback(finished.set)
        wait_for_responses(20)
        for node in "123":
            wait_for_responses(10)
            cluster.run("restart", node)
        wait_for_responses(10)
    client.result()
    assert [response for response in responses if response[0] != 202] == []


@pytest.mark.parametrize("command", ["restart 1", "down"])
def test_a_command_lets_a_stopping_node_finish_its_task(cluster: proxies.Cluster, command: str) -> None:
    port, pid = cluster.ports[0], json.loads(cluster.run("up", "--json"))["nodes"][0]["pid"]
    path = "/api/tasks/" + fetch(port, "/api/tasks", {"task_type": "sleep", "payload": {"seconds": 3}})["id"]
    wait_until(lambda: fetch(port, path)["status"] == "processing", "the task is running")
    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: "received SIGTERM" in cluster.run("logs", "1"), "the node is stopping")
    cluster.run(*command.split())
    assert "left the cluster" in cluster.run("logs", "1", "-n", "500")


def test_up_can_be_repeated_and_keeps_zones_and_settings(cluster: proxies.Cluster) -> None:
    cluster.run("down", "--wipe")
    options = ["--ports", "auto", "--zones", "3", "--replicas", "3", "--max-memory", "256M", "--slots", "3", "--cluster", "again", "--sqs"]
    cluster.run("up", "3", *options)
    assert "do not apply" not in cluster.run("up", "3", *options)
    assert "do not apply to node-1, node-2, node-3" in cluster.run("up", "--slots", "5")
    for option, value, error in [("--replicas", "2", "from 3 to 2"), ("--zones", "2", "down` first"), ("--zones", "0", "expected 1 to 64")]:
        with pytest.raises(AssertionError, match=error):
            cluster.run("up", option, value)
    cluster.run("down")
    cluster.run("up", "3", *options)
    cluster.run("up", "4", "--ports", "auto")
    port = int(json.loads(cluster.run("restart", "2", "--json"))["url"].rpartition(":")[2])
    expected = {("local-1", 3): 2, ("local-2", 3): 1, ("local-3", 3): 1}
    wait_until(
        lambda: collections.Counter((member["zone"], member["slots"]) for member in fetch(port, "/api/cluster")["members"]) == expected,
        "all nodes have their zones and slots",
    )
