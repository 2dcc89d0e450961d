"""The list of workflows and their graphs, of real nodes: how far each is, and what holds it up."""

import re

import pytest
from conftest import Node, until


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """One of its own: what these tests leave would be in the lists of others."""
    made = Node(tmp_path_factory.mktemp("node"))
    yield made
    made.end()


def step(ref, task_type="noop", **fields):
    return {"ref": ref, "task_type": task_type, **fields}


def submit(node, name, *steps, **fields):
    return node.ask("POST", "/api/workflows", {"name": name, "tasks": steps, **fields})["id"]


def listed(node, query=""):
    return {workflow["id"]: workflow for workflow in node.ask("GET", f"/api/workflows?limit=1000&{query}")["workflows"]}


def held(node, id, reason, name, text=".+"):
    """The workflow as it is listed, once that is what holds it up."""

    def told():
        workflow = listed(node)[id]
        hold = workflow["held_by"]
        return hold and (hold["reason"], hold["name"]) == (reason, name) and re.fullmatch(text, hold["text"]) and workflow

    return until(told, f"it is held up by {name}, {reason}: {text}")


def test_the_worst_of_several_reasons_is_told(node):
    """Each step that is added is worse than those before it."""
    node.ask("PATCH", "/api/queues/still", {"paused": True})
    node.ask("POST", "/api/leases", {"worker": "picky", "task_types": ["export"], "queues": ["elsewhere"]})
    id = submit(node, "report", step("later", delay=3600), step("last", depends_on=["later"]), on_task_failure="continue")
    held(node, id, "delayed", "later", r"starts in \d\dm")
    failing = {"task_type": "fail", "payload": {"message": "card expired"}}
    for added, reason, text in [
        (step("long", "sleep", payload={"seconds": 200}), "running", r"running for \d+s"),
        (step("mail", queue="still"), "paused", "queue still is paused"),
        (step("export", "export"), "unserved", "no worker for type export in queue default"),
        (step("again", max_retries=4, retry={"backoff": "fixed", "base": 600}) | failing,
         "retrying", r"attempt 2 of 5 starts in \d+m, \w+: card expired"),
        (step("broken", max_retries=0) | failing, "failed", r"failed, \w+: card expired"),
    ]:
        ids = {task["ref"]: task["id"] for task in node.ask("POST", f"/api/workflows/{id}/tasks", {"tasks": [added]})["tasks"]}
        assert held(node, id, reason, added["ref"], text)["held_by"]["task"] == ids[added["ref"]]
    workflow, graph = listed(node)[id], node.ask("GET", f"/api/workflows/{id}/graph")
    assert workflow["steps"] == graph["steps"] == {"total": 7, "completed": 0, "running": 1, "waiting": 5, "failed": 1, "cancelled": 0}
    assert workflow["held_by"] == graph["held_by"]
    node.ask("DELETE", f"/api/tasks/{ids['long']}")


def test_a_compensation_holds_up_what_has_failed(node):
    node.ask("PATCH", "/api/queues/refunds", {"paused": True})
    pay = step("pay", compensate={"task_type": "noop", "queue": "refunds"})
    id = submit(node, "order", pay, step("ship", "fail", max_retries=0, depends_on=["pay"]))
    held(node, id, "paused", "pay (compensation)")
    node.ask("PATCH", "/api/queues/refunds", {"paused": False})
    until(lambda: id in listed(node, "status=failed"), "it has failed")
    assert listed(node)[id]["held_by"]["name"] == "ship" and listed(node)[id]["steps"]["total"] == 2
    boxes = node.ask("GET", f"/api/workflows/{id}/graph")["boxes"]
    assert [(box["name"], box["role"], box["after"]) for box in boxes] == [("pay", "step", []), ("ship", "step", [0]), ("pay", "compensation", [0])]


def test_the_largest_workflow_is_three_boxes_and_shows_its_failed_step(node):
    pages = [step(f"pages-{number}", "fail", depends_on=["fetch"], delay=600) for number in range(998)]
    pages[517] = step("pages-517", "fail", depends_on=["fetch"], max_retries=0)
    id = submit(node, "catalogue", step("fetch"), *pages, step("sum", depends_on=["pages-1"]), on_task_failure="continue")
    assert held(node, id, "failed", "pages-517")["steps"]["total"] == 1000
    boxes = node.ask("GET", f"/api/workflows/{id}/graph")["boxes"]
    assert [(box["name"], box["steps"]["total"], box["after"]) for box in boxes] == [("fetch", 1, []), ("pages", 998, [0]), ("sum", 1, [1])]
    assert (boxes[1]["tasks"][0]["name"], boxes[1]["tasks"][0]["status"]) == ("pages-517", "failed")


def test_statuses_and_pages(node):
    """More than an owner is asked about at a time."""
    waits = submit(node, "waits", step("a", delay=600))
    done = [submit(node, "done", step("a")) for _ in range(101)]
    until(lambda: set(done) <= set(listed(node, "status=completed")), "all have completed")
    assert waits in listed(node, "status=running") and not set(done) & set(listed(node, "status=running,cancelled"))
    everything = listed(node)
    assert all(everything[id]["steps"]["completed"] == 1 and everything[id]["held_by"] is None for id in done)
    first = node.ask("GET", "/api/workflows?status=completed&limit=60")
    second = node.ask("GET", f"/api/workflows?status=completed&limit=41&cursor={first['next_cursor']}")
    assert [workflow["id"] for workflow in first["workflows"] + second["workflows"]] == done[::-1]


def test_messages_of_topics_hide_no_workflow_and_a_part_of_its_name_finds_it(node):
    id = submit(node, "Yearly-Balance", step("a", delay=600), on_task_failure="continue")
    node.ask("PUT", "/api/subscriptions/audit", {"topic": "orders.#", "task": {"task_type": "noop", "delay": 600}})
    messages = {node.ask("POST", "/api/topics/orders.paid", {"payload": number})["id"] for number in range(60)}
    assert set(listed(node, "messages=true")) == messages
    assert node.ask("GET", "/api/workflows?messages=false")["workflows"][0]["id"] == id
    assert messages | {id} <= set(listed(node))
    assert list(listed(node, "text=ly-bal")) == list(listed(node, f"text={id}")) == [id]
    assert list(listed(node, "text=orders.p&messages=false")) == []
