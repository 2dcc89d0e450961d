"""Where a cluster shows the log lines of failed attempts, who may read them, and how long they last."""

import base64
import collections.abc
import json
import logging
import os
import subprocess
import urllib.request

import apus
import pytest
from apus.testing import Cluster
from clusters import Nodes
from faulty_servers import Server, accepting
from harness import BINARY, until
from test_steps_crashes import single_node

pytestmark = pytest.mark.second_tier

#: Occurs in every captured line, and nowhere else.
MARKER = "confidential"


def make_worker(*urls: str) -> apus.Worker:
    worker = apus.Worker(*urls, capture_logs=True)

    @worker.task("noisy")
    def noisy(payload):
        logging.getLogger("shop").warning("%s %d \x1b]0;title\x07\x1b[2J\x9b\r<b>", MARKER, apus.current.attempt)
        if apus.current.attempt != payload.get("succeeds_at"):
            raise apus.Failure("declined", retry_after=payload.get("retry_after", 0))

    worker.task("dependent")(lambda _: apus.current.parents)
    worker.task("awaiting")(lambda id: apus.current.awaited or apus.current.wait(task=id))
    return worker


@pytest.fixture(scope="module")
def nodes(tmp_path_factory) -> collections.abc.Iterator[Nodes]:
    nodes = Nodes(tmp_path_factory.mktemp("nodes"), ["a", "b", "c"])
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("APUS_WEBHOOK_SECRETS", "whsec_" + base64.b64encode(os.urandom(32)).decode())
        try:
            nodes.start(*nodes.names)
            nodes.wait_until_healthy()
            # Reports pass through another node than the owner of the tasks.
            with make_worker(nodes.urls[2]).running():
                nodes.call("PUT", "/api/apps/shop", {"types": {"noisy": {}, "dependent": {}, "awaiting": {}}}, at="a")
                yield nodes
        finally:
            nodes.kill(*nodes.processes)


def failed_task(nodes: Nodes, **options: object) -> str:
    task = nodes.wait_for_task(nodes.submit("noisy", {}, at="a", **{"max_retries": 1} | options)["id"])
    assert MARKER in task["error"]["logs"][0]
    return task["id"]


def logged_attempts(client: apus.Client | Nodes, id: str) -> tuple[list[int], list[list[int]]]:
    """The attempt numbers in the lines of the task's error, and in those of each event that has an error."""

    def numbers(error: dict | None) -> list[int]:
        return [int(line.split()[4]) for line in (error or {}).get("logs", [])]

    events = client.call("GET", f"/api/tasks/{id}/events")["events"]
    return numbers(client.task(id)["error"]), [numbers(event["error"]) for event in events if event["error"]]


@pytest.fixture(params=["memory", "nodes"])
def client(request) -> collections.abc.Iterator[apus.Client]:
    if request.param == "memory":
        with Cluster(make_worker()) as cluster:
            yield cluster.client
    else:
        yield apus.Client(request.getfixturevalue("nodes").urls[0])


def test_the_last_three_retried_attempts_and_the_final_one_keep_their_lines(client) -> None:
    failed, completed = client.submit("noisy", {}, max_retries=4), client.submit("noisy", {"succeeds_at": 2})
    assert [client.task(id, wait=30)["retries_used"] for id in (failed, completed)] == [4, 1]
    assert logged_attempts(client, failed) == ([5], [[], [2], [3], [4], [5]])
    assert logged_attempts(client, completed) == ([], [[1]])
    listed = f"{client.call('GET', '/api/tasks?status=failed')}"
    assert failed in listed and MARKER not in listed
    client.retry(failed)
    assert client.task(failed, wait=30)["retries_used"] == 4
    assert [numbers for numbers in logged_attempts(client, failed)[1] if numbers] == [[2], [3], [4], [5]]


def test_other_tasks_get_the_error_without_its_lines(client) -> None:
    id = client.submit("noisy", {}, max_retries=0)
    for other in (
        client.submit("dependent", queue="other", depends_on=[id], on_dependency_failure="run"),
        client.submit("awaiting", id, queue="other"),
    ):
        task = client.task(other, wait=30)
        assert task["result"][0]["error"]["message"] == "declined" and MARKER not in f"{task}"


def test_no_list_stream_or_webhook_has_lines(nodes) -> None:
    with Server(accepting) as receiver:
        id = nodes.submit("noisy", {}, max_retries=1, delay=3600, callback_url=receiver.url)["id"]
        with urllib.request.urlopen(f"{nodes.urls[1]}/api/events?task={id}&topics=cluster", timeout=30) as stream:
            nodes.call("PATCH", f"/api/tasks/{id}", {"run_at": None})

            def reads_the_failure() -> bool:
                line = stream.readline().decode()
                assert MARKER not in line
                return id in line and '"status":"failed"' in line

            until(reads_the_failure, "the event of the failure")
        webhook = until(lambda: receiver.requests, "the webhook")[0][1].decode()
        assert "declined" in webhook and MARKER not in webhook and MARKER in f"{nodes.task(id)}"
    workflow = nodes.call("POST", "/api/workflows", {"tasks": [{"ref": "a", "task_type": "noisy", "payload": {}, "max_retries": 0}]})["id"]
    nodes.wait_for_workflow(workflow)
    purged = failed_task(nodes)
    nodes.call("POST", f"/api/dead-letters/{purged}/purge", {})
    for path in ("tasks", "dead-letters", "errors", "archive", f"workflows/{workflow}"):
        text = until(lambda path=path: "declined" in (text := f"{nodes.call('GET', f'/api/{path}')}") and text, f"the error in {path}")
        assert MARKER not in text, path


def test_a_restricted_token_reads_only_the_lines_of_its_queue(nodes) -> None:
    own, other = failed_task(nodes, queue="shop"), failed_task(nodes, queue="payroll")
    dependent = nodes.wait_for_task(nodes.submit("dependent", queue="shop", depends_on=[other])["id"])["id"]
    token = nodes.call("POST", "/api/tokens/shop", {"scopes": ["read"], "queues": ["shop"]})["token"]
    for suffix in ("", "/events"):
        responses = [nodes.send("GET", f"/api/tasks/{id}{suffix}", headers={"Authorization": f"Bearer {token}"}) for id in (own, other, dependent)]
        assert [(status == 200, MARKER in f"{body}") for status, body, _ in responses] == [(True, True), (False, False), (True, False)]


def test_the_command_line_prints_lines_without_control_characters(nodes) -> None:
    output = subprocess.run(
        [BINARY, "get", failed_task(nodes)], env=os.environ | {"APUS_URL": nodes.urls[1]}, capture_output=True, timeout=60, check=False
    ).stdout.decode()
    assert f"WARNING shop: {MARKER} 2" in output and "<b>" in output and not set(output) & set("\x1b\x07\x9b\r"), output


def test_lines_are_deleted_with_their_task(nodes) -> None:
    purged, expired = failed_task(nodes), nodes.submit("noisy", {"succeeds_at": 2}, result_ttl=1)["id"]
    nodes.call("POST", f"/api/dead-letters/{purged}/purge", {})
    for id in (purged, expired):
        until(lambda id=id: nodes.send("GET", f"/api/tasks/{id}")[0] in (404, 410), "the task is deleted")
        for path in (f"tasks/{id}", f"tasks/{id}/events", f"archive?text={id}"):
            assert MARKER not in json.dumps(nodes.send("GET", f"/api/{path}")[1])


def test_lines_survive_a_restore_a_restart_and_a_failover(nodes, tmp_path) -> None:
    failed, retrying = failed_task(nodes), nodes.submit("noisy", {"retry_after": 3600}, at="a")["id"]
    until(lambda: nodes.task(retrying)["error"], "the first attempt fails")

    def assert_lines(cluster: Nodes) -> None:
        assert [logged_attempts(cluster, id) for id in (failed, retrying)] == [([2], [[1], [2]]), ([1], [[1]])]

    apus.Client(*nodes.urls).backup(tmp_path / "backup")
    with single_node(tmp_path / "restored") as restored:
        apus.Client(*restored.urls).restore(tmp_path / "backup", keep_settings=True)
        assert_lines(restored)
        restored.stop("a")
        restored.restart("a")
        assert_lines(restored)
    for end in (nodes.kill, nodes.stop):
        end(owner := nodes.task(failed)["node"])
        assert_lines(nodes)
        nodes.restart(owner)
