"""The workflow list and workflow graphs on a real node: each workflow's progress and what blocks it."""

import re

import pytest
from harness import Node, until

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A separate node, because workflows left by these tests would appear in other tests' lists."""
    node = Node(tmp_path_factory.mktemp("node"))
    yield node
    node.stop()


def step(ref, task_type="noop", **fields):
    return {"ref": ref, "task_type": task_type, **fields}


def submit(node, name, *steps, **fields):
    return node.request("POST", "/api/workflows", {"name": name, "tasks": steps, **fields})["id"]


def list_workflows(node, query=""):
    return {workflow["id"]: workflow for workflow in node.request("GET", f"/api/workflows?limit=1000&{query}")["workflows"]}


def wait_for_blocker(node, id, reason, name, text=".+"):
    """Waits until the workflow is listed with the given blocker, and returns its list entry."""

    def find_blocked():
        workflow = list_workflows(node)[id]
        blocker = workflow["held_by"]
        return blocker and (blocker["reason"], blocker["name"]) == (reason, name) and re.fullmatch(text, blocker["text"]) and workflow

    return until(find_blocked, f"the workflow is blocked by {name}, {reason}: {text}")


def test_the_most_severe_blocker_is_reported(node):
    """Each added step is a more severe blocker than the previous ones."""
    node.request("PATCH", "/api/queues/still", {"paused": True})
    node.request("POST", "/api/leases", {"worker": "picky", "task_types": ["export"], "queues": ["elsewhere"]})
    id = submit(node, "report", step("later", delay=3600), step("last", depends_on=["later"]), on_task_failure="continue")
    wait_for_blocker(node, id, "delayed", "later", r"starts in \d\dm")
    failing = {"task_type": "fail", "payload": {"message": "card expired"}}
    for added, reason, text in [
        (step("long", "sleep", payload={"seconds": 200}), "running", r"running for \d+s"),
        (step("mail", queue="still"), "paused", "queue still is paused"),
        (step("export", "export"), "unserved", "no worker for type export in queue default"),
        (
            step("again", max_retries=4, retry={"backoff": "fixed", "base": 600}) | failing,
            "retrying",
            r"attempt 2 of 5 starts in \d+m, \w+: card expired",
        ),
        (step("broken", max_retries=0) | failing, "failed", r"failed, \w+: card expired"),
    ]:
        ids = {task["ref"]: task["id"] for task in node.request("POST", f"/api/workflows/{id}/tasks", {"tasks": [added]})["tasks"]}
        assert wait_for_blocker(node, id, reason, added["ref"], text)["held_by"]["task"] == ids[added["ref"]]
    workflow, graph = list_workflows(node)[id], node.request("GET", f"/api/workflows/{id}/graph")
    assert workflow["steps"] == graph["steps"] == {"total": 7, "completed": 0, "running": 1, "waiting": 5, "failed": 1, "cancelled": 0}
    assert workflow["held_by"] == graph["held_by"]
    node.request("DELETE", f"/api/tasks/{ids['long']}")


def test_a_pending_compensation_is_the_blocker_of_a_failing_workflow(node):
    node.request("PATCH", "/api/queues/refunds", {"paused": True})
    pay = step("pay", compensate={"task_type": "noop", "queue": "refunds"})
    id = submit(node, "order", pay, step("ship", "fail", max_retries=0, depends_on=["pay"]))
    wait_for_blocker(node, id, "paused", "pay (compensation)")
    node.request("PATCH", "/api/queues/refunds", {"paused": False})
    until(lambda: id in list_workflows(node, "status=failed"), "the workflow has failed")
    assert list_workflows(node)[id]["held_by"]["name"] == "ship" and list_workflows(node)[id]["steps"]["total"] == 2
    boxes = node.request("GET", f"/api/workflows/{id}/graph")["boxes"]
    assert [(box["name"], box["role"], box["after"]) for box in boxes] == [("pay", "step", []), ("ship", "step", [0]), ("pay", "compensation", [0])]


def test_the_graph_of_the_largest_workflow_has_three_boxes_and_shows_the_failed_step(node):
    pages = [step(f"pages-{number}", "fail", depends_on=["fetch"], delay=600) for number in range(998)]
    pages[517] = step("pages-517", "fail", depends_on=["fetch"], max_retries=0)
    id = submit(node, "catalogue", step("fetch"), *pages, step("sum", depends_on=["pages-1"]), on_task_failure="continue")
    assert wait_for_blocker(node, id, "failed", "pages-517")["steps"]["total"] == 1000
    boxes = node.request("GET", f"/api/workflows/{id}/graph")["boxes"]
    assert [(box["name"], box["steps"]["total"], box["after"]) for box in boxes] == [("fetch", 1, []), ("pages", 998, [0]), ("sum", 1, [1])]
    assert (boxes[1]["tasks"][0]["name"], boxes[1]["tasks"][0]["status"]) == ("pages-517", "failed")


def test_the_list_filters_by_status_and_paginates(node):
    """Creates more workflows than a node requests from an owner at a time."""
    waits = submit(node, "waits", step("a", delay=600))
    done = [submit(node, "done", step("a")) for _ in range(101)]
    until(lambda: set(done) <= set(list_workflows(node, "status=completed")), "all have completed")
    assert waits in list_workflows(node, "status=running") and not set(done) & set(list_workflows(node, "status=running,cancelled"))
    everything = list_workflows(node)
    assert all(everything[id]["steps"]["completed"] == 1 and everything[id]["held_by"] is None for id in done)
    first = node.request("GET", "/api/workflows?status=completed&limit=60")
    second = node.request("GET", f"/api/workflows?status=completed&limit=41&cursor={first['next_cursor']}")
    assert [workflow["id"] for workflow in first["workflows"] + second["workflows"]] == done[::-1]


def test_the_list_filters_topic_messages_and_searches_by_name(node):
    id = submit(node, "Yearly-Balance", step("a", delay=600), on_task_failure="continue")
    node.request("PUT", "/api/subscriptions/audit", {"topic": "orders.#", "task": {"task_type": "noop", "delay": 600}})
    messages = {node.request("POST", "/api/topics/orders.paid", {"payload": number})["id"] for number in range(60)}
    assert set(list_workflows(node, "messages=true")) == messages
    assert node.request("GET", "/api/workflows?messages=false")["workflows"][0]["id"] == id
    assert messages | {id} <= set(list_workflows(node))
    assert list(list_workflows(node, "text=ly-bal")) == list(list_workflows(node, f"text={id}")) == [id]
    assert list(list_workflows(node, "text=orders.p&messages=false")) == []
