"""Nested workflows, groups, submission in parts, and workflow retries, over HTTP on three nodes."""

import pytest
from harness import until

pytestmark = pytest.mark.second_tier


def step(ref, task_type="echo", payload=None, **fields):
    return {"ref": ref, "task_type": task_type, "payload": payload} | fields


def failing_step(ref, **fields):
    """Returns a step that fails until it is retried with `FIXED_PAYLOAD`."""
    return step(ref, "fail", max_retries=0, **fields)


FIXED_PAYLOAD = {"payload": {"times": 0}}


def tasks_by_ref(workflow, role="step"):
    return {task["ref"]: task for task in workflow["tasks"] if task.get("role", "step") == role}


def run_counts(nodes, workflow):
    return {ref: nodes.task(task["id"])["run"] for ref, task in tasks_by_ref(workflow).items()}


def test_a_workflow_can_be_a_step_of_another_workflow(nodes):
    inner = {"tasks": [step("a", payload=1), step("b", payload=2, depends_on=["a"]), step("c", payload=3)]}
    outer = nodes.call("POST", "/api/workflows", {"tasks": [step("inner", "apus.workflow", inner), step("after", "gather", depends_on=["inner"])]})
    outer = nodes.wait_for_workflow(outer["id"])
    inner_result = nodes.task(tasks_by_ref(outer)["after"]["id"])["result"]["parents"][0]["result"]
    assert inner_result["results"] == {"b": 2, "c": 3} and nodes.wait_for_workflow(inner_result["workflow"])["status"] == "completed"
    assert nodes.wait_for_task(nodes.submit("apus.workflow", {"tasks": [failing_step("a")]})["id"])["error"]["type"] == "workflow_failed"
    assert (
        "/payload/tasks/0/depends_on/0"
        in nodes.expect_rejection("POST", "/api/tasks", {"task_type": "apus.workflow", "payload": {"tasks": [step("a", depends_on=["b"])]}})[1]
    )


def test_the_combined_results_of_an_inner_workflow_have_a_size_limit(nodes):
    def outcome(copies):
        steps = [step("a", payload="x" * 1_000_000), *(step(f"g{n}", "gather", depends_on=["a"]) for n in range(copies))]
        return nodes.wait_for_task(nodes.submit("apus.workflow", {"tasks": steps})["id"])

    assert len(outcome(16)["result"]["results"]) == 16
    error = outcome(17)["error"]
    assert error["type"] == "result_too_large" and "the final steps of workflow" in error["message"]


def test_an_inner_workflow_is_cancelled_with_its_task(nodes):
    id = nodes.submit("apus.workflow", {"tasks": [step("a", delay=600)]})["id"]
    inner = until(lambda: nodes.task(id).get("awaited"), "the task waits for its workflow")[0]["id"]
    nodes.call("DELETE", f"/api/tasks/{id}")
    assert nodes.wait_for_workflow(inner)["status"] == "cancelled"


def test_a_schedule_starts_a_workflow_each_time(nodes):
    nodes.call("PUT", "/api/schedules/flow", {"interval": 1, "task": {"task_type": "apus.workflow", "payload": {"tasks": [step("a", payload=7)]}}})
    fired = until(lambda: len(found := nodes.call("GET", "/api/tasks?schedule=flow&status=completed")["tasks"]) >= 2 and found, "two firings")
    nodes.call("DELETE", "/api/schedules/flow")
    results = [nodes.task(task["id"])["result"] for task in fired[:2]]
    assert [result["results"] for result in results] == [{"a": 7}] * 2 and results[0]["workflow"] != results[1]["workflow"]


def test_3000_steps_are_added_in_parts_and_read_in_pages_across_a_failover(nodes):
    nodes.lease("total", wait=0)
    parts = [[step(f"n{n}", payload=n, group="numbers") for n in range(first, first + 1000)] for first in (0, 1000, 2000)]
    workflow = nodes.call("POST", "/api/workflows", {"tasks": [step("sum", "total", after_group="numbers")], "more": True}, at="c")
    path = f"/api/workflows/{workflow['id']}/tasks"
    assert "at most 1000" in nodes.expect_rejection("POST", path, {"tasks": [*parts[0], parts[1][0]]})[1]
    for part in (parts[0], parts[1]):
        nodes.call("POST", path, {"tasks": part})
    nodes.kill(workflow["node"])
    nodes.call("POST", path, {"tasks": parts[1]})
    assert nodes.task(tasks_by_ref(workflow)["sum"]["id"])["status"] == "blocked"
    nodes.call("POST", path, {"tasks": parts[2], "last": True})
    lease, task = nodes.lease("total")
    nodes.call("POST", path, {"tasks": parts[2], "last": True})
    assert task["paged_parents"]
    parents, cursor = [], ""
    while cursor is not None:
        page = nodes.call("GET", f"/api/tasks/{task['id']}/parents" + (cursor and f"?cursor={cursor}"))
        parents, cursor = parents + page["parents"], page["next_cursor"]
    assert [(parent["ref"], parent["result"]) for parent in parents] == [(f"n{n}", n) for n in range(3000)]
    nodes.call("POST", f"/api/leases/{lease}/complete", {})
    workflow = nodes.wait_for_workflow(workflow["id"])
    assert workflow["status"] == "completed" and workflow["groups"][0]["steps"]["completed"] == 3000 and len(workflow["tasks"]) < 30


def test_a_join_starts_with_partial_results_after_wait_at_most(nodes):
    workflow = nodes.call(
        "POST",
        "/api/workflows",
        {
            "tasks": [
                step("slow", "apus.wait", group="offers"),
                step("fast", "apus.wait", group="offers"),
                step("pick", "apus.wait"),
                step("best", "gather", after_group="offers", wait_at_most=0.1, depends_on=["pick"]),
            ]
        },
    )
    ids = {ref: task["id"] for ref, task in tasks_by_ref(workflow).items()}
    for ref in ("fast", "pick"):
        nodes.call("POST", f"/api/tasks/{ids[ref]}/complete", {"result": ref})
    assert nodes.wait_for_task(ids["best"])["status"] == "completed"
    parents = nodes.call("GET", f"/api/tasks/{ids['best']}/parents")["parents"]
    assert {parent["ref"]: parent["status"] for parent in parents} == {"slow": None, "fast": "completed"}
    nodes.call("DELETE", f"/api/workflows/{workflow['id']}")


def test_a_workflow_has_at_most_32_groups(nodes):
    def body(count):
        return {"tasks": [step(f"{n}", "noop", group=f"g{n}") for n in range(count)]}

    assert nodes.wait_for_workflow(nodes.call("POST", "/api/workflows", body(32))["id"])["status"] == "completed"
    assert nodes.expect_rejection("POST", "/api/workflows", body(33))[0] == 422


def test_retrying_a_failed_step_resumes_the_workflow(nodes):
    id = nodes.call("POST", "/api/workflows", {"tasks": [step("a"), failing_step("b", depends_on=["a"]), step("c", depends_on=["b"])]})["id"]
    assert nodes.wait_for_workflow(id)["status"] == "failed"
    assert "/tasks" in nodes.expect_rejection("POST", f"/api/workflows/{id}/retry", {"tasks": {"a": FIXED_PAYLOAD}})[1]
    nodes.call("POST", f"/api/workflows/{id}/retry", at="b")
    assert nodes.wait_for_workflow(id)["status"] == "failed"
    nodes.call("POST", f"/api/workflows/{id}/retry", {"tasks": {"b": FIXED_PAYLOAD}}, at="c")
    workflow = nodes.wait_for_workflow(id)
    assert workflow["status"] == "completed" and run_counts(nodes, workflow) == {"a": 1, "b": 3, "c": 3}
    assert nodes.expect_rejection("POST", f"/api/workflows/{id}/retry")[0] == 409


def test_compensated_steps_run_again_on_a_retry_after_a_failover(nodes):
    workflow = nodes.call(
        "POST",
        "/api/workflows",
        {
            "on_failure": {"task_type": "noop"},
            "on_success": {"task_type": "noop"},
            "tasks": [
                step("look"),
                step("pay", depends_on=["look"], compensate={"task_type": "gather"}),
                step("pack", depends_on=["pay"]),
                failing_step("send", depends_on=["pack"]),
            ],
        },
    )
    failed = nodes.wait_for_workflow(workflow["id"])
    assert failed["status"] == "failed" and tasks_by_ref(failed, "compensation")["pay"]["status"] == "completed"
    nodes.kill(workflow["node"])
    nodes.call("POST", f"/api/tasks/{tasks_by_ref(failed)['send']['id']}/retry", FIXED_PAYLOAD)
    retried = nodes.wait_for_workflow(workflow["id"])
    assert retried["status"] == "completed" and run_counts(nodes, retried) == {"look": 1, "pay": 2, "pack": 2, "send": 2}
    assert tasks_by_ref(retried, "callback")["on_success"]["status"] == "completed"


def test_a_paused_workflow_runs_no_compensation_until_it_is_cancelled(nodes):
    body = {
        "on_task_failure": "pause",
        "tasks": [
            step("pay", compensate={"task_type": "noop"}),
            *(step(f"{n}", group="parcels", depends_on=["pay"]) for n in range(30)),
            failing_step("odd", group="parcels", depends_on=["pay"]),
            step("thank", "noop", after_group="parcels"),
        ],
    }
    retried, cancelled = (nodes.call("POST", "/api/workflows", body)["id"] for _ in range(2))
    for id in (retried, cancelled):
        workflow = nodes.wait_for_workflow(id, "paused")
        assert workflow["status"] == "paused" and not tasks_by_ref(workflow, "compensation")
    nodes.call("POST", f"/api/workflows/{retried}/retry", {"tasks": {"odd": FIXED_PAYLOAD}})
    workflow = nodes.wait_for_workflow(retried)
    assert workflow["status"] == "completed" and workflow["progress"]["completed"] == 33 and run_counts(nodes, workflow)["pay"] == 1
    nodes.call("DELETE", f"/api/workflows/{cancelled}")
    workflow = nodes.wait_for_workflow(cancelled)
    assert workflow["status"] == "cancelled" and tasks_by_ref(workflow, "compensation")["pay"]["status"] == "completed"


def test_a_dead_letter_can_be_retried_with_a_new_payload(nodes):
    id = nodes.wait_for_task(nodes.submit("fail", max_retries=0)["id"])["id"]
    nodes.call("POST", f"/api/tasks/{id}/retry", FIXED_PAYLOAD)
    task = nodes.wait_for_task(id)
    assert (task["status"], task["payload"], task["run"]) == ("completed", FIXED_PAYLOAD["payload"], 2)
