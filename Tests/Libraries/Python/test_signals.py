"""External completion, signals, files and suspended attempts, over HTTP on three nodes."""

import random

import pytest
from harness import until

pytestmark = pytest.mark.second_tier

FILE_BYTES = 12_000_000


def step_ids(workflow):
    return {task["ref"]: task["id"] for task in workflow["tasks"]}


def test_an_approval_step_can_be_completed_only_after_its_dependencies(nodes):
    workflow = nodes.call(
        "POST",
        "/api/workflows",
        {
            "tasks": [
                {"ref": "draft", "task_type": "apus.wait"},
                {"ref": "boss", "task_type": "apus.wait", "depends_on": ["draft"], "expires_in": 600},
                {"ref": "buy", "task_type": "gather", "depends_on": ["boss"]},
            ]
        },
    )
    draft, boss, buy = (step_ids(workflow)[ref] for ref in ("draft", "boss", "buy"))
    assert nodes.expect_rejection("POST", f"/api/tasks/{boss}/complete", {})[0] == 409 and nodes.task(boss)["expires_at"] is None
    assert "run by a handler" in nodes.expect_rejection("POST", f"/api/tasks/{buy}/complete", {})[1]
    assert "Waiting for approval" in nodes.call("GET", f"/api/tasks/{draft}/why")["detail"]
    nodes.call("POST", f"/api/tasks/{draft}/complete", at="b")
    # The next step can be completed as soon as the previous completion returns.
    assert nodes.call("POST", f"/api/tasks/{boss}/complete", {"result": {"yes": True}}, at="c") == {
        "id": boss,
        "status": "completed",
        "recorded": True,
    }
    assert nodes.call("POST", f"/api/tasks/{boss}/fail", {"message": "no"}) == {"id": boss, "status": "completed", "recorded": False}
    assert nodes.wait_for_task(buy)["result"]["parents"][0]["result"] == {"yes": True}
    assert nodes.wait_for_workflow(workflow["id"])["status"] == "completed"


def test_a_rejected_or_expired_approval_fails_its_dependents(nodes):
    rejected, expiring = (nodes.submit("apus.wait", **fields)["id"] for fields in ({}, {"expires_in": 0.1}))
    children = [nodes.submit("noop", depends_on=[parent])["id"] for parent in (rejected, expiring)]
    assert nodes.call("POST", f"/api/tasks/{rejected}/fail", {"message": "too dear"})["status"] == "failed"
    assert nodes.task(rejected)["error"]["type"] == "rejected" and nodes.wait_for_task(expiring)["status"] == "expired"
    assert [nodes.wait_for_task(child)["error"]["type"] for child in children] == ["dependency_failed"] * 2


def test_signals_sent_before_or_after_the_wait_survive_a_failover(nodes):
    large = "x" * 200_000
    early = nodes.call("POST", "/api/signals/early", {"amount": 12})
    assert early["recorded"] and not nodes.call("POST", "/api/signals/early", 13, at="b")["recorded"]
    owner = nodes.task(early["id"])["node"]
    # A signal's home depends on its name, so search for a name whose home is the same node.
    for n in range(100):
        waiter = nodes.task(nodes.submit("gather", at=owner, depends_on=[{"signal": f"late {n}"}])["id"])
        if nodes.task(waiter["depends_on"][0])["node"] == owner:
            break
    assert waiter["status"] == "blocked"
    nodes.kill(owner)
    assert nodes.wait_for_task(nodes.submit("gather", depends_on=[{"signal": "early"}])["id"])["result"]["parents"][0]["result"] == {"amount": 12}
    assert nodes.call("POST", f"/api/signals/late%20{n}", large) == {"id": waiter["depends_on"][0], "status": "completed", "recorded": True}
    assert nodes.wait_for_task(waiter["id"])["status"] == "completed" and nodes.task(waiter["depends_on"][0])["result"] == large


def test_a_signal_name_has_a_length_limit(nodes):
    assert nodes.call("POST", f"/api/signals/{'s' * 200}")["recorded"]
    assert nodes.expect_rejection("POST", f"/api/signals/{'s' * 201}")[0] == 422
    assert "/depends_on/0/signal" in nodes.expect_rejection("POST", "/api/tasks", {"task_type": "noop", "depends_on": [{"signal": "s" * 201}]})[1]


def test_a_file_stays_readable_after_its_node_is_killed(nodes):
    contents = [b"", b"\0\xff", random.Random(1).randbytes(FILE_BYTES)]
    stored = [
        nodes.send("POST", "/api/files?name=%C3%A4.png&ttl=600", content, at="a", headers={"Content-Type": "image/png"}) for content in contents
    ]
    assert [(status, file["bytes"]) for status, file, _ in stored] == [(201, len(content)) for content in contents]
    assert nodes.expect_rejection("POST", "/api/files", bytes(FILE_BYTES + 1))[0] == 413
    assert nodes.expect_rejection("GET", f"/api/files/{nodes.wait_for_task(nodes.submit('echo', 1)['id'])['id']}")[0] == 404
    nodes.kill("a")
    for at, content, (_, _, upload_headers) in zip("bcb", contents, stored):
        status, read, headers = nodes.send("GET", upload_headers["Location"], at=at)
        assert (status, headers["Content-Type"]) == (200, "image/png") and "%C3%A4.png" in headers["Content-Disposition"]
        assert len(read) == len(content) and read == content


def test_a_suspended_attempt_uses_no_retry_and_receives_the_awaited_results(nodes):
    nodes.lease("pausing", wait=0)
    id = nodes.submit("pausing", max_retries=0)["id"]
    other = nodes.submit("apus.wait")["id"]

    def wait(lease, **wait):
        assert nodes.call("POST", "/api/leases/outcomes", [{"lease": lease, "wait": wait}])["outcomes"][0]["recorded"]

    wait(nodes.lease("pausing")[0], seconds=0.05, checkpoint={"page": 3})
    lease, task = nodes.lease("pausing")
    assert (task["attempt"], task["checkpoint"]) == (2, {"page": 3})
    wait(lease, seconds=0.05, signals=["never"])
    lease, task = nodes.lease("pausing")
    assert [(each["signal"], each["status"]) for each in task["awaited"]] == [("never", None)]
    wait(lease, signals=["both"], tasks=[other])
    nodes.call("POST", "/api/signals/both", 1)
    until(lambda: sum(each["status"] is not None for each in nodes.task(id)["awaited"]) == 1, "the task has received the signal")
    assert nodes.task(id)["status"] == "blocked" and other in nodes.call("GET", f"/api/tasks/{id}/why")["detail"]
    nodes.call("POST", f"/api/tasks/{other}/complete", {"result": 2})
    lease, task = nodes.lease("pausing")
    assert {each.get("signal"): each.get("result") for each in task["awaited"]} == {"never": None, "both": 1, None: 2}
    wait(lease, signals=["this", "that"], any=True)
    nodes.call("POST", "/api/signals/that")
    nodes.call("POST", f"/api/leases/{nodes.lease('pausing')[0]}/complete", {})
    assert nodes.wait_for_task(id)["status"] == "completed"


def test_an_at_most_once_task_or_too_many_signals_fail_with_cannot_wait(nodes):
    nodes.lease("hasty", wait=0)
    once = nodes.submit("hasty", delivery="at_most_once")["id"]
    nodes.call("POST", f"/api/leases/{nodes.lease('hasty')[0]}/wait", {"seconds": 1})
    assert nodes.wait_for_task(once)["error"]["type"] == "cannot_wait"

    greedy = nodes.submit("hasty")["id"]
    lease, _ = nodes.lease("hasty")
    names = [f"many-{n}" for n in range(101)]
    assert [nodes.expect_rejection("POST", f"/api/leases/{lease}/wait", wait)[0] for wait in ({}, {"signals": names})] == [422, 422]
    nodes.call("POST", f"/api/leases/{lease}/wait", {"signals": names[:100], "seconds": 0})
    nodes.call("POST", f"/api/leases/{nodes.lease('hasty')[0]}/wait", {"signals": names[100:]})
    assert nodes.wait_for_task(greedy)["error"]["type"] == "cannot_wait"


def test_suspended_tasks_resume_after_a_failover(nodes):
    nodes.lease("resuming", wait=0)
    parent = nodes.submit("apus.wait", at="b")["id"]
    waits = [{"signals": ["failover"]}, {"tasks": [parent]}, {"seconds": 600}, {"seconds": 2}, {"seconds": 2, "signals": ["nobody"]}]
    ids = []
    for n, wait in enumerate(waits):
        ids.append(nodes.submit("resuming", at="c", max_retries=0)["id"])
        # On a slow machine an earlier task's wait may have expired, so this request can lease that task instead.
        while (leased := nodes.lease("resuming"))[1]["id"] != ids[-1]:
            nodes.call("POST", f"/api/leases/{leased[0]}/wait", {"seconds": 2})
        nodes.call("POST", f"/api/leases/{leased[0]}/wait", wait | {"checkpoint": n})
    nodes.kill("c")
    nodes.call("POST", "/api/signals/failover", "signal")
    nodes.call("POST", f"/api/tasks/{parent}/complete", {"result": "task"})
    received = {}
    for _ in range(4):
        lease, task = nodes.lease("resuming")
        received[task["checkpoint"]] = [each.get("result") for each in task.get("awaited", [])]
        nodes.call("POST", f"/api/leases/{lease}/complete", {})
    assert received == {0: ["signal"], 1: ["task"], 3: [], 4: [None]} and nodes.task(ids[2])["status"] == "scheduled"
    assert nodes.call("DELETE", f"/api/tasks/{ids[2]}")["status"] == "cancelled"
