"""Defaults, fan-out, nested workflows, repeats and retention follow the same rules in the in-memory cluster and on a real node."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import uuid

import apus
import pytest
from backends import cluster, module_node, wait_for_task  # noqa: F401
from harness import until

pytestmark = pytest.mark.second_tier

ECHO = {"task_type": "echo"}
AFTER_A = {"depends_on": ["a"]}
CYCLE_ERROR = {
    "pointer": "/tasks",
    "detail": "would create a dependency cycle: a step must not depend, even indirectly, on its workflow or on a step that waits for its group; "
    "nothing was added",
}


@apus.task(delivery="at_most_once", result_ttl=600, priority=8, queue="refunds")
def refund(amount: int) -> int:
    return amount


def step(ref, **fields):
    return {"ref": ref} | ECHO | fields


def nested(*steps, **fields):
    return {"task_type": "apus.workflow", "payload": {"tasks": list(steps)} | fields}


def submit(cluster, body):
    return cluster.client.call("POST", "/api/tasks" if "task_type" in body else "/api/workflows", body)["id"]


def workflow(cluster, id):
    return cluster.client.call("GET", f"/api/workflows/{id}")


def add_last_part(cluster, id, *steps):
    return cluster.client.call("POST", f"/api/workflows/{id}/tasks", {"tasks": list(steps), "last": True})


def tasks_by_role(cluster, id):
    """Waits for the workflow to finish, and returns its listed tasks by role and ref."""
    wait_for_task(cluster, id)
    return {(task["role"], task["ref"]): cluster.client.task(task["id"]) for task in workflow(cluster, id)["tasks"]}


def wait_until(cluster, condition, description):
    def poll():
        cluster.advance_clock()
        return condition()

    return until(poll, description)


def wait_until_deleted(cluster, id):
    def is_deleted():
        try:
            cluster.client.task(id)
        except apus.Refused:
            return True

    wait_until(cluster, is_deleted, f"task {id} is deleted")


def test_null_means_omitted(cluster):
    fields = ("queue", "priority", "delivery", "result_ttl", "retry", "max_retries", "timeout", "delay", "expires_in", "on_dependency_failure")
    cluster.client.call("PATCH", "/api/queues/refunds", {"max_retries": 9, "timeout": 7})
    body = {"task_type": refund.definition.name, "payload": {"amount": 1}, "run_at": "2020-01-01T00:00:00Z"} | dict.fromkeys(fields)
    task = wait_for_task(cluster, submit(cluster, body))
    assert [task[name] for name in fields[:4]] == ["refunds", 8, "at_most_once", 600]
    assert (task["max_retries"], task["timeout"]) == (9, 7)


def test_a_null_alias_is_omitted(cluster):
    for body in (ECHO | {"name": None, "payload": 1, "data": None}, {"task_type": None, "type": "echo", "payload": None, "data": 1}):
        assert wait_for_task(cluster, submit(cluster, body))["result"] == 1


@pytest.mark.parametrize("payload", [{"payload": 1}, {"payload": None, "data": 1}])
def test_null_means_omitted_in_a_subscription(cluster, payload):
    name = uuid.uuid4().hex
    task = ECHO | payload | dict.fromkeys(["run_at", "unique", "depends_on", "idempotency_key"])
    cluster.client.call("PUT", f"/api/subscriptions/{name}", {"topic": name, "task": task})
    [delivery] = cluster.client.call("POST", f"/api/topics/{name}", {"payload": 2})["tasks"]
    assert wait_for_task(cluster, delivery["id"])["result"] == 1
    with pytest.raises(apus.Refused) as refused:
        cluster.client.call("PUT", f"/api/subscriptions/{name}", {"topic": name, "task": task | {"depends_on": [delivery["id"]]}})
    assert refused.value.problem["errors"] == [{"pointer": "/task/depends_on", "detail": "is not allowed in a subscription"}]


def test_compensations_and_callbacks_have_a_delivery_and_a_result_ttl(cluster):
    steps = [
        step("pay", result_ttl=900, compensate={"task_type": refund.definition.name, "payload": {"amount": 1}}),
        step("ship", task_type="fail", max_retries=0, depends_on=["pay"], result_ttl=900),
    ]
    callbacks = {"always": ECHO | {"delivery": "at_most_once", "result_ttl": 300}, "on_failure": nested(step("log"))}
    tasks = tasks_by_role(cluster, submit(cluster, {"tasks": steps} | callbacks))
    assert {ref: (task["status"], task["delivery"], task["result_ttl"]) for (role, ref), task in tasks.items() if role != "step"} == {
        "pay": ("completed", "at_most_once", 600),
        "always": ("completed", "at_most_once", 300),
        "on_failure": ("completed", "at_least_once", 900),
    }


def test_an_undo_function_keeps_its_options(cluster):
    order = apus.Workflow()
    order.add("fail", max_retries=0, after=order.add("echo", 12, ref="pay", undo=refund))
    undo = tasks_by_role(cluster, submit(cluster, order.body))["compensation", "pay"]
    assert (undo["result"], undo["delivery"], undo["result_ttl"]) == (12, "at_most_once", 600)


def for_each(ref, count, **payload):
    return {"ref": ref, "task_type": "for_each", "payload": {"task_type": "noop", "items": [0] * count} | payload}


def test_added_steps_have_the_options_of_for_each_and_their_declared_delivery(cluster):
    each = for_each("each", 0, task_type=refund.definition.name, items=[{"amount": 1}], then="gather") | {"priority": 3, "max_retries": 1}
    tasks = tasks_by_role(cluster, submit(cluster, {"tasks": [each]}))
    fields = ("status", "delivery", "priority", "queue", "max_retries", "on_dependency_failure")
    assert [tasks["step", "each-0"][name] for name in fields] == ["completed", "at_most_once", 3, "default", 1, None]
    assert [tasks["step", "each-then"][name] for name in fields] == ["completed", "at_least_once", 3, "default", 1, "fail"]


@pytest.mark.parametrize("field", ["task_type", "then"])
@pytest.mark.parametrize("task_type", ["apus.move_messages", "apus.backup", "apus.callback"])
def test_for_each_cannot_add_a_step_of_a_reserved_type(cluster, field, task_type):
    [each] = tasks_by_role(cluster, submit(cluster, {"tasks": [for_each("each", 1, **{field: task_type})]})).values()
    assert (each["status"], each["attempt"], each["error"]["type"]) == ("failed", 1, "unknown_task_type")
    assert each["error"]["message"].startswith(f"no node has a handler for {task_type}")


def test_an_at_most_once_for_each_adds_nested_workflows(cluster):
    each = for_each("each", 0, task_type="apus.workflow", items=[{"tasks": [step("a", payload=7)]}]) | {"delivery": "at_most_once"}
    task = tasks_by_role(cluster, submit(cluster, {"tasks": [each]}))["step", "each-0"]
    assert (task["status"], task["delivery"]) == ("completed", "at_least_once")
    assert task["result"]["results"] == {"a": 7}


def test_a_nested_workflow_returns_the_result_of_then_when_its_items_share_a_group(cluster):
    id = submit(cluster, nested(for_each("a", 950), for_each("b", 100, then="gather") | AFTER_A))
    assert len(wait_for_task(cluster, id)["result"]["results"]["b-then"]["parents"]) == 100


@pytest.mark.parametrize(
    ("steps", "total", "groups"),
    [
        pytest.param([step("other"), for_each("each", 998)], 1000, {}, id="998"),
        pytest.param([step("other"), for_each("each", 999)], 1001, {"(for_each)": 999}, id="999"),
        pytest.param([step("other"), for_each("each", 1000)], 1002, {"each": 1000}, id="1000", marks=pytest.mark.thorough),
        pytest.param([for_each("a", 500), for_each("b", 500)], 1002, {"(for_each)": 500}, id="two of 500"),
        pytest.param([step("other"), for_each("each", 999, then="gather")], 1002, {"each": 999}, id="999 and then"),
        pytest.param(
            [for_each("a", 950), for_each("b", 100, then="gather") | AFTER_A], 1053, {"(for_each)": 100}, id="shared then", marks=pytest.mark.thorough
        ),
        pytest.param([for_each("a", 998), for_each("b", 101, then="gather") | AFTER_A], 1102, {"b": 101}, id="room for then"),
        pytest.param(
            [for_each("a", 999), for_each("b", 101, then="gather") | AFTER_A | {"group": "h"}],
            1103,
            {"b": 101, "h": 1},
            id="grouped",
            marks=pytest.mark.thorough,
        ),
        pytest.param(
            [for_each("a", 998), for_each("b", 2, then="gather", group="g") | AFTER_A],
            1003,
            {"g": 2},
            id="room for then of a group",
            marks=pytest.mark.thorough,
        ),
    ],
)
def test_for_each_groups_the_steps_that_do_not_fit(cluster, steps, total, groups):
    id = submit(cluster, {"tasks": steps})
    assert wait_for_task(cluster, id)["status"] == "completed"
    found = workflow(cluster, id)
    assert found["progress"]["completed"] == total
    assert {group["name"]: group["steps"]["total"] for group in found.get("groups", [])} == groups
    if "then" in steps[-1]["payload"]:
        [then] = cluster.client.call("GET", f"/api/tasks?workflow={id}&task_type=gather")["tasks"]
        assert len(cluster.client.task(then["id"])["result"]["parents"]) == len(steps[-1]["payload"]["items"])


class HeldWorkflow:
    """An `apus.workflow` task whose workflow, once cancelled, cannot finish before the test resumes the queue of its compensation."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.queue = f"held-{uuid.uuid4().hex}"
        cluster.client.call("PATCH", f"/api/queues/{self.queue}", {"paused": True})
        self.task = nested(
            step("reserve", compensate=ECHO | {"queue": self.queue}),
            step("approve", task_type="apus.wait", depends_on=["reserve"], metadata={"of": self.queue}),
        )

    def _wait_for(self, query):
        wait_until(self.cluster, lambda: self.cluster.client.call("GET", f"/api/tasks?{query}")["tasks"], f"a task matches {query}")

    def wait_until_started(self):
        self._wait_for(f"metadata.of={self.queue}&awaiting_approval=true")

    def wait_until_held(self):
        self._wait_for(f"queue={self.queue}")

    def resume(self):
        self.cluster.client.call("PATCH", f"/api/queues/{self.queue}", {"paused": False})


@pytest.mark.parametrize("status", ["cancelled", "expired"])
@pytest.mark.parametrize("depth", [1, 2])
def test_a_stopped_workflow_task_finishes_after_its_workflow(cluster, status, depth):
    held = HeldWorkflow(cluster)
    task = held.task if depth == 1 else nested({"ref": "inner"} | held.task)
    first = submit(cluster, task | {"ordering_key": held.queue, "expires_in": 4 if status == "expired" else None})
    second = submit(cluster, ECHO | {"ordering_key": held.queue})
    if status == "cancelled":
        held.wait_until_started()
        assert cluster.client.call("DELETE", f"/api/tasks/{first}")["cancel_requested"]
    held.wait_until_held()
    assert [cluster.client.task(id)["status"] for id in (first, second)] == ["blocked", "blocked"]
    held.resume()
    assert [wait_for_task(cluster, id)["status"] for id in (first, second)] == [status, "completed"]


@pytest.mark.parametrize("group", [None, "g"])
def test_an_outer_compensation_waits_for_the_nested_workflow(cluster, group):
    held = HeldWorkflow(cluster)
    id = submit(cluster, {"tasks": [step("lock", compensate=ECHO), {"ref": "inner", "depends_on": ["lock"], "group": group} | held.task]})
    held.wait_until_started()
    cluster.client.call("DELETE", f"/api/workflows/{id}")
    held.wait_until_held()
    assert workflow(cluster, id)["status"] == "failing"
    held.resume()
    statuses = {name: task["status"] for name, task in tasks_by_role(cluster, id).items()}
    assert statuses == {("step", "lock"): "completed", ("step", "inner"): "cancelled", ("compensation", "lock"): "completed"}


def test_a_dry_run_counts_a_waiting_workflow_task_as_stopping(cluster):
    held = HeldWorkflow(cluster)
    queue = uuid.uuid4().hex
    id = submit(cluster, held.task | {"queue": queue})
    held.wait_until_started()
    wait_until(cluster, lambda: cluster.client.task(id)["status"] == "blocked", "the task waits for its workflow")
    for dry_run in ("&dry_run=true", ""):
        counts = cluster.client.call("DELETE", f"/api/tasks?queue={queue}{dry_run}")
        assert (counts["cancelled"], counts["stopping"]) == (0, 1)


def test_a_cancelled_workflow_task_completes_if_its_workflow_does(cluster):
    held = HeldWorkflow(cluster)
    id = submit(cluster, nested(step("only"), on_success=ECHO | {"queue": held.queue}))
    held.wait_until_held()
    assert cluster.client.call("DELETE", f"/api/tasks/{id}")["cancel_requested"]
    held.resume()
    assert wait_for_task(cluster, id)["status"] == "completed"


@pytest.mark.parametrize(
    "steps",
    [
        [step("x", group="g", depends_on=["all"])],
        [step("x", group="g", depends_on=["after"])],
        [step("x", group="g", depends_on=["member"])],
        [step("y", after_group="h"), step("x", group="g", depends_on=["y"])],
        None,
    ],
)
def test_a_cycle_in_a_later_part_is_refused(cluster, steps):
    first = [step("first", group="g"), step("all", after_group="g"), step("after", depends_on=["all"]), step("member", group="h", depends_on=["all"])]
    id = submit(cluster, {"tasks": first, "more": True})
    with pytest.raises(apus.Refused) as refused:
        cluster.client.call("POST", f"/api/workflows/{id}/tasks", {"tasks": steps or [step("x", depends_on=[id])], "last": True})
    assert refused.value.problem["errors"] == [CYCLE_ERROR]
    cluster.client.call("POST", f"/api/workflows/{id}/tasks", {"tasks": [step("x", group="h", depends_on=["after"])], "last": True})
    assert wait_for_task(cluster, id)["status"] == "completed"


@pytest.mark.parametrize("awaited", ["workflow", "group"])
@pytest.mark.parametrize("through", ["task", "other workflow", "other group", "nested workflow", "own payload"])
def test_a_cycle_through_tasks_outside_the_workflow_is_refused(cluster, awaited, through):
    id = submit(cluster, {"tasks": [step("first", group="g"), step("all", after_group="g")], "more": True})
    parent = id if awaited == "workflow" else next(task["id"] for task in workflow(cluster, id)["tasks"] if task["ref"] == "all")
    child = step("child", depends_on=[parent])
    if through == "own payload":
        added = {"ref": "x"} | nested(child)
    elif through == "other group":
        other = workflow(cluster, submit(cluster, {"tasks": [child | {"group": "h"}, step("join", after_group="h")]}))
        added = step("x", depends_on=[task["id"] for task in other["tasks"] if task["ref"] == "join"])
    else:
        outside = {"task": ECHO | {"depends_on": [parent]}, "other workflow": {"tasks": [child]}, "nested workflow": nested(child)}[through]
        added = step("x", depends_on=[submit(cluster, outside)])
    with pytest.raises(apus.Refused) as refused:
        add_last_part(cluster, id, added | {"group": "g"})
    assert refused.value.problem["errors"] == [CYCLE_ERROR]
    # Outside the group, the same step closes no cycle unless it waits for the whole workflow.
    add_last_part(cluster, id, added if awaited == "group" else step("x"))
    assert wait_for_task(cluster, id)["status"] == "completed"


def test_a_repeated_part_succeeds_after_its_step_has_become_invalid(cluster):
    id = submit(cluster, {"tasks": [step("approve", task_type="apus.wait")], "more": True})
    timer = submit(cluster, ECHO | {"delay": 1})
    soon = cluster.client.task(timer)["run_at"]
    first = add_last_part(cluster, id, step("a", expires_at=soon))
    wait_until(cluster, lambda: cluster.client.task(timer)["status"] == "completed", "expires_at has passed")
    assert add_last_part(cluster, id, step("a", expires_at=soon)) == first
    with pytest.raises(apus.Refused) as refused:
        add_last_part(cluster, id, step("b", expires_at=soon))
    assert [error["pointer"] for error in refused.value.problem["errors"]] == ["/tasks/0/expires_at"]


def test_the_error_names_the_expired_step_of_a_keyed_nested_workflow(cluster):
    with pytest.raises(apus.Refused) as refused:
        submit(cluster, nested(step("a", expires_at="2000-01-01T00:00:00Z")) | {"idempotency_key": uuid.uuid4().hex})
    assert [error["pointer"] for error in refused.value.problem["errors"]] == ["/payload/tasks/0/expires_at"]


def test_a_repeat_succeeds_after_the_request_has_become_invalid(cluster):
    # The parent finishes after the steps' `expires_at`, so both have passed once it is deleted.
    parent = submit(cluster, ECHO | {"delay": 3, "result_ttl": 0.1})
    soon = cluster.client.task(parent)["run_at"]
    bodies = [
        ECHO | {"depends_on": [parent]},
        {"tasks": [step("a", depends_on=[parent])]},
        {"tasks": [step("a", expires_at=soon)]},
        nested(step("a", expires_at=soon)),
    ]
    keyed = [body | {"idempotency_key": uuid.uuid4().hex} for body in bodies]
    ids = [submit(cluster, body) for body in keyed]
    wait_until_deleted(cluster, parent)
    assert [submit(cluster, body) for body in keyed] == ids
    assert cluster.client.call("POST", "/api/tasks/batch", keyed[:1])["results"] == [{"id": ids[0]}]
    for body in bodies:
        with pytest.raises(apus.Refused) as refused:
            submit(cluster, body | {"idempotency_key": uuid.uuid4().hex})
        assert refused.value.status == 422


@pytest.mark.parametrize("sizes", [[100_000], [60_000] * 5])
def test_large_results_are_kept_for_a_dependent_task(cluster, sizes):
    signal = uuid.uuid4().hex
    gate = submit(cluster, {"task_type": "apus.wait"})
    parents = [submit(cluster, ECHO | {"payload": "x" * size, "result_ttl": 2, "depends_on": [gate]}) for size in sizes]
    unneeded = submit(cluster, ECHO | {"result_ttl": 2.5, "depends_on": parents})
    child = submit(cluster, {"task_type": "gather", "depends_on": [*parents, {"signal": signal}]})
    cluster.client.call("POST", f"/api/tasks/{gate}/complete", {})
    wait_until_deleted(cluster, unneeded)
    cluster.client.call("POST", f"/api/signals/{signal}", 1)
    task = wait_for_task(cluster, child)
    assert task["status"] == "completed", task["error"]
    assert [len(parent["result"]) for parent in cluster.client.result(child)["parents"][:-1]] == sizes


def test_the_dependency_of_a_nested_step_is_kept_until_the_workflow_starts(cluster):
    parent, gate = submit(cluster, {"task_type": "apus.wait", "result_ttl": 1}), submit(cluster, {"task_type": "apus.wait"})
    id = submit(cluster, nested(step("a", task_type="gather", depends_on=[parent])) | {"depends_on": [gate]})
    cluster.client.call("POST", f"/api/tasks/{parent}/complete", {"result": 7})
    wait_until_deleted(cluster, submit(cluster, ECHO | {"result_ttl": 1.2}))
    cluster.client.call("POST", f"/api/tasks/{gate}/complete", {})
    task = wait_for_task(cluster, id)
    assert task["status"] == "completed", task["error"]
    assert task["result"]["results"]["a"]["parents"][0]["result"] == 7


def test_a_nested_workflow_is_kept_until_its_results_are_collected(cluster):
    gate, queue = submit(cluster, {"task_type": "apus.wait"}), uuid.uuid4().hex
    id = submit(cluster, nested(step("a", payload=7, result_ttl=1, depends_on=[gate])) | {"queue": queue})
    wait_until(cluster, lambda: cluster.client.task(id)["status"] == "blocked", "the task waits for its workflow")
    cluster.client.call("PATCH", f"/api/queues/{queue}", {"paused": True})
    cluster.client.call("POST", f"/api/tasks/{gate}/complete", {})
    wait_until(cluster, lambda: cluster.client.task(id)["status"] == "pending", "the workflow has completed")
    wait_until_deleted(cluster, submit(cluster, ECHO | {"result_ttl": 1.2}))
    cluster.client.call("PATCH", f"/api/queues/{queue}", {"paused": False})
    task = wait_for_task(cluster, id)
    assert task["status"] == "completed", task["error"]
    assert task["result"]["results"] == {"a": 7}


def test_a_step_is_kept_while_its_workflow_runs(cluster):
    steps = [step("first", payload=7, result_ttl=0.1), step("approve", task_type="apus.wait")]
    first = cluster.client.call("POST", "/api/workflows", {"tasks": steps})["tasks"][0]["id"]
    wait_until_deleted(cluster, submit(cluster, ECHO | {"result_ttl": 0.5, "depends_on": [first]}))
    assert cluster.client.result(first) == 7
