"""Tasks that wait for people and signals, files, and attempts that wait: over HTTP at three nodes."""

import random

from conftest import until

FILE_BYTES = 12_000_000


def steps(workflow):
    return {task["ref"]: task["id"] for task in workflow["tasks"]}


def test_a_person_completes_a_step_at_its_turn(trio):
    workflow = trio.call("POST", "/api/workflows", {"tasks": [
        {"ref": "draft", "task_type": "apus.wait"}, {"ref": "boss", "task_type": "apus.wait", "depends_on": ["draft"], "expires_in": 600},
        {"ref": "buy", "task_type": "gather", "depends_on": ["boss"]}]})
    draft, boss, buy = (steps(workflow)[ref] for ref in ("draft", "boss", "buy"))
    assert trio.refusal("POST", f"/api/tasks/{boss}/complete", {})[0] == 409 and trio.task(boss)["expires_at"] is None
    assert "run by a handler" in trio.refusal("POST", f"/api/tasks/{buy}/complete", {})[1]
    assert "Waiting for approval" in trio.call("GET", f"/api/tasks/{draft}/why")["detail"]
    trio.call("POST", f"/api/tasks/{draft}/complete", at="b")
    # Whoever has completed one step may answer the next one at once.
    assert trio.call("POST", f"/api/tasks/{boss}/complete", {"result": {"yes": True}}, at="c") == {
        "id": boss, "status": "completed", "recorded": True}
    assert trio.call("POST", f"/api/tasks/{boss}/fail", {"message": "no"}) == {"id": boss, "status": "completed", "recorded": False}
    assert trio.end(buy)["result"]["parents"][0]["result"] == {"yes": True} and trio.workflow(workflow["id"])["status"] == "completed"


def test_a_refusal_and_silence_end_those_that_wait(trio):
    refused, silent = (trio.submit("apus.wait", **fields)["id"] for fields in ({}, {"expires_in": 0.1}))
    children = [trio.submit("noop", depends_on=[parent])["id"] for parent in (refused, silent)]
    assert trio.call("POST", f"/api/tasks/{refused}/fail", {"message": "too dear"})["status"] == "failed"
    assert trio.task(refused)["error"]["type"] == "rejected" and trio.end(silent)["status"] == "expired"
    assert [trio.end(child)["error"]["type"] for child in children] == ["dependency_failed"] * 2


def test_a_signal_before_and_after_its_waiter_outlasts_its_owner(trio):
    large = "x" * 200_000
    early = trio.call("POST", "/api/signals/early", {"amount": 12})
    assert early["recorded"] and not trio.call("POST", "/api/signals/early", 13, at="b")["recorded"]
    owner = trio.task(early["id"])["node"]
    # Names have different homes: one of these is at the same node.
    for n in range(100):
        waiter = trio.task(trio.submit("gather", at=owner, depends_on=[{"signal": f"late {n}"}])["id"])
        if trio.task(waiter["depends_on"][0])["node"] == owner:
            break
    assert waiter["status"] == "blocked"
    trio.kill(owner)
    assert trio.end(trio.submit("gather", depends_on=[{"signal": "early"}])["id"])["result"]["parents"][0]["result"] == {"amount": 12}
    assert trio.call("POST", f"/api/signals/late%20{n}", large) == {"id": waiter["depends_on"][0], "status": "completed", "recorded": True}
    assert trio.end(waiter["id"])["status"] == "completed" and trio.task(waiter["depends_on"][0])["result"] == large


def test_the_name_of_a_signal_has_a_limit(trio):
    assert trio.call("POST", f"/api/signals/{'s' * 200}")["recorded"]
    assert trio.refusal("POST", f"/api/signals/{'s' * 201}")[0] == 422
    assert "/depends_on/0/signal" in trio.refusal("POST", "/api/tasks", {"task_type": "noop", "depends_on": [{"signal": "s" * 201}]})[1]


def test_a_file_of_one_node_is_read_at_the_others_when_that_is_dead(trio):
    contents = [b"", b"\0\xff", random.Random(1).randbytes(FILE_BYTES)]
    stored = [trio.send("POST", "/api/files?name=%C3%A4.png&ttl=600", content, at="a", headers={"Content-Type": "image/png"}) for content in contents]
    assert [(status, file["bytes"]) for status, file, _ in stored] == [(201, len(content)) for content in contents]
    assert trio.refusal("POST", "/api/files", bytes(FILE_BYTES + 1))[0] == 413
    assert trio.refusal("GET", f"/api/files/{trio.end(trio.submit('echo', 1)['id'])['id']}")[0] == 404
    trio.kill("a")
    for at, content, (_, _, told) in zip("bcb", contents, stored):
        status, read, headers = trio.send("GET", told["Location"], at=at)
        assert (status, headers["Content-Type"]) == (200, "image/png") and "%C3%A4.png" in headers["Content-Disposition"]
        assert len(read) == len(content) and read == content


def test_an_attempt_that_waits_uses_no_retry_and_hears_what_came(trio):
    trio.lease("pausing", wait=0)
    id = trio.submit("pausing", max_retries=0)["id"]
    other = trio.submit("apus.wait")["id"]

    def wait(lease, **wait):
        assert trio.call("POST", "/api/leases/outcomes", [{"lease": lease, "wait": wait}])["outcomes"][0]["recorded"]

    wait(trio.lease("pausing")[0], seconds=0.05, checkpoint={"page": 3})
    lease, task = trio.lease("pausing")
    assert (task["attempt"], task["checkpoint"]) == (2, {"page": 3})
    wait(lease, seconds=0.05, signals=["never"])
    lease, task = trio.lease("pausing")
    assert [(each["signal"], each["status"]) for each in task["awaited"]] == [("never", None)]
    wait(lease, signals=["both"], tasks=[other])
    trio.call("POST", "/api/signals/both", 1)
    until(lambda: sum(each["status"] is not None for each in trio.task(id)["awaited"]) == 1, "it has heard the signal")
    assert trio.task(id)["status"] == "blocked" and other in trio.call("GET", f"/api/tasks/{id}/why")["detail"]
    trio.call("POST", f"/api/tasks/{other}/complete", {"result": 2})
    lease, task = trio.lease("pausing")
    assert {each.get("signal"): each.get("result") for each in task["awaited"]} == {"never": None, "both": 1, None: 2}
    wait(lease, signals=["this", "that"], any=True)
    trio.call("POST", "/api/signals/that")
    trio.call("POST", f"/api/leases/{trio.lease('pausing')[0]}/complete", {})
    assert trio.end(id)["status"] == "completed"


def test_what_cannot_wait_fails(trio):
    trio.lease("hasty", wait=0)
    once = trio.submit("hasty", delivery="at_most_once")["id"]
    trio.call("POST", f"/api/leases/{trio.lease('hasty')[0]}/wait", {"seconds": 1})
    assert trio.end(once)["error"]["type"] == "cannot_wait"

    greedy = trio.submit("hasty")["id"]
    lease, _ = trio.lease("hasty")
    names = [f"many-{n}" for n in range(101)]
    assert [trio.refusal("POST", f"/api/leases/{lease}/wait", wait)[0] for wait in ({}, {"signals": names})] == [422, 422]
    trio.call("POST", f"/api/leases/{lease}/wait", {"signals": names[:100], "seconds": 0})
    trio.call("POST", f"/api/leases/{trio.lease('hasty')[0]}/wait", {"signals": names[100:]})
    assert trio.end(greedy)["error"]["type"] == "cannot_wait"


def test_tasks_that_wait_go_on_after_a_takeover(trio):
    trio.lease("patient", wait=0)
    parent = trio.submit("apus.wait", at="b")["id"]
    waits = [{"signals": ["takeover"]}, {"tasks": [parent]}, {"seconds": 600}, {"seconds": 2}, {"seconds": 2, "signals": ["nobody"]}]
    ids = []
    for n, wait in enumerate(waits):
        ids.append(trio.submit("patient", at="c", max_retries=0)["id"])
        # On a slow machine the time of an earlier one may be over, and this request takes that.
        while (leased := trio.lease("patient"))[1]["id"] != ids[-1]:
            trio.call("POST", f"/api/leases/{leased[0]}/wait", {"seconds": 2})
        trio.call("POST", f"/api/leases/{leased[0]}/wait", wait | {"checkpoint": n})
    trio.kill("c")
    trio.call("POST", "/api/signals/takeover", "signal")
    trio.call("POST", f"/api/tasks/{parent}/complete", {"result": "task"})
    heard = {}
    for _ in range(4):
        lease, task = trio.lease("patient")
        heard[task["checkpoint"]] = [each.get("result") for each in task.get("awaited", [])]
        trio.call("POST", f"/api/leases/{lease}/complete", {})
    assert heard == {0: ["signal"], 1: ["task"], 3: [], 4: [None]} and trio.task(ids[2])["status"] == "scheduled"
    assert trio.call("DELETE", f"/api/tasks/{ids[2]}")["status"] == "cancelled"
