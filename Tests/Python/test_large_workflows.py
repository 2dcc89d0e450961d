"""Workflows as tasks, groups, parts and mending: over HTTP at three nodes."""

from conftest import until


def step(ref, task_type="echo", payload=None, **fields):
    return {"ref": ref, "task_type": task_type, "payload": payload} | fields


def broken(ref, **fields):
    """It completes with the payload `MENDED`."""
    return step(ref, "fail", max_retries=0, **fields)


MENDED = {"payload": {"times": 0}}


def tasks(workflow, role="step"):
    return {task["ref"]: task for task in workflow["tasks"] if task.get("role", "step") == role}


def runs(trio, workflow):
    return {ref: trio.task(task["id"])["run"] for ref, task in tasks(workflow).items()}


def test_a_workflow_is_a_step_of_another(trio):
    inner = {"tasks": [step("a", payload=1), step("b", payload=2, depends_on=["a"]), step("c", payload=3)]}
    outer = trio.call("POST", "/api/workflows", {"tasks": [
        step("inner", "apus.workflow", inner), step("after", "gather", depends_on=["inner"])]})
    outer = trio.workflow(outer["id"])
    told = trio.task(tasks(outer)["after"]["id"])["result"]["parents"][0]["result"]
    assert told["results"] == {"b": 2, "c": 3} and trio.workflow(told["workflow"])["status"] == "completed"
    assert trio.end(trio.submit("apus.workflow", {"tasks": [broken("a")]})["id"])["error"]["type"] == "workflow_failed"
    assert "/payload/tasks/0/depends_on/0" in trio.refusal(
        "POST", "/api/tasks", {"task_type": "apus.workflow", "payload": {"tasks": [step("a", depends_on=["b"])]}})[1]


def test_the_results_of_an_inner_workflow_are_gathered_up_to_the_size_of_one(trio):
    def outcome(copies):
        steps = [step("a", payload="x" * 1_000_000), *(step(f"g{n}", "gather", depends_on=["a"]) for n in range(copies))]
        return trio.end(trio.submit("apus.workflow", {"tasks": steps})["id"])

    assert len(outcome(16)["result"]["results"]) == 16
    error = outcome(17)["error"]
    assert error["type"] == "result_too_large" and "the final steps of workflow" in error["message"]


def test_an_inner_workflow_is_cancelled_with_its_task(trio):
    id = trio.submit("apus.workflow", {"tasks": [step("a", delay=600)]})["id"]
    inner = until(lambda: trio.task(id).get("awaited"), "it waits for its workflow")[0]["id"]
    trio.call("DELETE", f"/api/tasks/{id}")
    assert trio.workflow(inner)["status"] == "cancelled"


def test_a_schedule_starts_a_workflow_each_time(trio):
    trio.call("PUT", "/api/schedules/flow", {"interval": 1, "task": {"task_type": "apus.workflow", "payload": {"tasks": [step("a", payload=7)]}}})
    fired = until(lambda: len(found := trio.call("GET", "/api/tasks?schedule=flow&status=completed")["tasks"]) >= 2 and found, "two firings")
    trio.call("DELETE", "/api/schedules/flow")
    results = [trio.task(task["id"])["result"] for task in fired[:2]]
    assert [result["results"] for result in results] == [{"a": 7}] * 2 and results[0]["workflow"] != results[1]["workflow"]


def test_3000_steps_come_in_parts_and_are_read_in_pages_though_their_owner_is_killed(trio):
    trio.lease("total", wait=0)
    parts = [[step(f"n{n}", payload=n, group="numbers") for n in range(first, first + 1000)] for first in (0, 1000, 2000)]
    workflow = trio.call("POST", "/api/workflows", {"tasks": [step("sum", "total", after_group="numbers")], "more": True}, at="c")
    path = f"/api/workflows/{workflow['id']}/tasks"
    assert "at most 1000" in trio.refusal("POST", path, {"tasks": [*parts[0], parts[1][0]]})[1]
    for part in (parts[0], parts[1]):
        trio.call("POST", path, {"tasks": part})
    trio.kill(workflow["node"])
    trio.call("POST", path, {"tasks": parts[1]})
    assert trio.task(tasks(workflow)["sum"]["id"])["status"] == "blocked"
    trio.call("POST", path, {"tasks": parts[2], "last": True})
    lease, task = trio.lease("total")
    trio.call("POST", path, {"tasks": parts[2], "last": True})
    assert task["paged_parents"]
    parents, cursor = [], ""
    while cursor is not None:
        page = trio.call("GET", f"/api/tasks/{task['id']}/parents" + (cursor and f"?cursor={cursor}"))
        parents, cursor = parents + page["parents"], page["next_cursor"]
    assert [(parent["ref"], parent["result"]) for parent in parents] == [(f"n{n}", n) for n in range(3000)]
    trio.call("POST", f"/api/leases/{lease}/complete", {})
    workflow = trio.workflow(workflow["id"])
    assert workflow["status"] == "completed" and workflow["groups"][0]["steps"]["completed"] == 3000 and len(workflow["tasks"]) < 30


def test_a_join_begins_after_its_time_with_what_is_there(trio):
    workflow = trio.call("POST", "/api/workflows", {"tasks": [
        step("slow", "apus.wait", group="offers"), step("fast", "apus.wait", group="offers"),
        step("pick", "apus.wait"), step("best", "gather", after_group="offers", wait_at_most=0.1, depends_on=["pick"])]})
    ids = {ref: task["id"] for ref, task in tasks(workflow).items()}
    for ref in ("fast", "pick"):
        trio.call("POST", f"/api/tasks/{ids[ref]}/complete", {"result": ref})
    assert trio.end(ids["best"])["status"] == "completed"
    parents = trio.call("GET", f"/api/tasks/{ids['best']}/parents")["parents"]
    assert {parent["ref"]: parent["status"] for parent in parents} == {"slow": None, "fast": "completed"}
    trio.call("DELETE", f"/api/workflows/{workflow['id']}")


def test_a_workflow_has_32_groups(trio):
    def body(count):
        return {"tasks": [step(f"{n}", "noop", group=f"g{n}") for n in range(count)]}

    assert trio.workflow(trio.call("POST", "/api/workflows", body(32))["id"])["status"] == "completed"
    assert trio.refusal("POST", "/api/workflows", body(33))[0] == 422


def test_a_mended_step_lets_the_rest_go_on(trio):
    id = trio.call("POST", "/api/workflows", {"tasks": [step("a"), broken("b", depends_on=["a"]), step("c", depends_on=["b"])]})["id"]
    assert trio.workflow(id)["status"] == "failed"
    assert "/tasks" in trio.refusal("POST", f"/api/workflows/{id}/retry", {"tasks": {"a": MENDED}})[1]
    trio.call("POST", f"/api/workflows/{id}/retry", at="b")
    assert trio.workflow(id)["status"] == "failed"
    trio.call("POST", f"/api/workflows/{id}/retry", {"tasks": {"b": MENDED}}, at="c")
    workflow = trio.workflow(id)
    assert workflow["status"] == "completed" and runs(trio, workflow) == {"a": 1, "b": 3, "c": 3}
    assert trio.refusal("POST", f"/api/workflows/{id}/retry")[0] == 409


def test_what_was_undone_runs_again_after_its_owner_is_killed(trio):
    workflow = trio.call("POST", "/api/workflows", {"on_failure": {"task_type": "noop"}, "on_success": {"task_type": "noop"}, "tasks": [
        step("look"), step("pay", depends_on=["look"], compensate={"task_type": "gather"}), step("pack", depends_on=["pay"]),
        broken("send", depends_on=["pack"])]})
    failed = trio.workflow(workflow["id"])
    assert failed["status"] == "failed" and tasks(failed, "compensation")["pay"]["status"] == "completed"
    trio.kill(workflow["node"])
    trio.call("POST", f"/api/tasks/{tasks(failed)['send']['id']}/retry", MENDED)
    mended = trio.workflow(workflow["id"])
    assert mended["status"] == "completed" and runs(trio, mended) == {"look": 1, "pay": 2, "pack": 2, "send": 2}
    assert tasks(mended, "callback")["on_success"]["status"] == "completed"


def test_a_workflow_that_pauses_undoes_nothing_until_it_is_cancelled(trio):
    body = {"on_task_failure": "pause", "tasks": [
        step("pay", compensate={"task_type": "noop"}), *(step(f"{n}", group="parcels", depends_on=["pay"]) for n in range(30)),
        broken("odd", group="parcels", depends_on=["pay"]), step("thank", "noop", after_group="parcels")]}
    mended, cancelled = (trio.call("POST", "/api/workflows", body)["id"] for _ in range(2))
    for id in (mended, cancelled):
        workflow = trio.workflow(id, "paused")
        assert workflow["status"] == "paused" and not tasks(workflow, "compensation")
    trio.call("POST", f"/api/workflows/{mended}/retry", {"tasks": {"odd": MENDED}})
    workflow = trio.workflow(mended)
    assert workflow["status"] == "completed" and workflow["progress"]["completed"] == 33 and runs(trio, workflow)["pay"] == 1
    trio.call("DELETE", f"/api/workflows/{cancelled}")
    workflow = trio.workflow(cancelled)
    assert workflow["status"] == "cancelled" and tasks(workflow, "compensation")["pay"]["status"] == "completed"


def test_a_dead_letter_runs_again_with_another_payload(trio):
    id = trio.end(trio.submit("fail", max_retries=0)["id"])["id"]
    trio.call("POST", f"/api/tasks/{id}/retry", MENDED)
    task = trio.end(id)
    assert (task["status"], task["payload"], task["run"]) == ("completed", MENDED["payload"], 2)
