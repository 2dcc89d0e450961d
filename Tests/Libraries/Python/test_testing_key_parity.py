"""Keys on steps, schedules and subscriptions follow the same rules in the in-memory cluster and on a real node."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import uuid

import apus
import pytest
from apus.scheduling import named_schedules
from backends import cluster, module_node, wait_for_task  # noqa: F401
from harness import until

pytestmark = pytest.mark.second_tier

ECHO = {"task_type": "echo"}


@apus.task(ordering_key=lambda account: account, fairness_key=lambda account: account)
def book(account: str) -> str:
    return account


@pytest.fixture
def key():
    return uuid.uuid4().hex


def submit_steps(cluster, *steps):
    """Returns the ids of the steps, whose refs are their positions."""
    body = {"tasks": [ECHO | {"ref": f"{ref}"} | step for ref, step in enumerate(steps)], "on_task_failure": "continue"}
    return [task["id"] for task in cluster.client.call("POST", "/api/workflows", body)["tasks"]]


def start_now(cluster, id):
    cluster.client.call("PATCH", f"/api/tasks/{id}", {"run_at": None})


def why(cluster, id):
    return cluster.client.call("GET", f"/api/tasks/{id}/why")


def test_steps_compensations_and_callbacks_have_the_keys_of_their_calls(cluster):
    flow = apus.Workflow(always=book.call("callback"))
    flow.add("fail", max_retries=0, after=flow.add(book.call("step"), undo=book.call("compensation")))
    handle = flow.submit()
    wait_for_task(cluster, handle.id)
    tasks = {task["role"]: cluster.client.task(task["id"]) for task in handle.state()["tasks"] if task["task_type"] == "book"}
    assert {role: (task["ordering_key"], task["fairness_key"], task["result"]) for role, task in tasks.items()} == {
        role: (role, role, role) for role in ("step", "compensation", "callback")
    }


def test_a_step_takes_its_place_when_its_dependencies_have_finished(cluster, key):
    late, first, second = submit_steps(cluster, *({"ordering_key": key} | more for more in ({"depends_on": ["1"]}, {"delay": 600}, {})))
    plain = cluster.client.submit("echo", ordering_key=key, delay=600)
    assert [why(cluster, id)["ahead"] for id in (late, second, plain)] == [None, 1, 2]
    start_now(cluster, first)
    wait_for_task(cluster, second)
    until(lambda: [blocker["id"] for blocker in why(cluster, late)["blockers"]] == [plain], "the step waits behind the plain task")
    start_now(cluster, plain)
    assert wait_for_task(cluster, late)["status"] == "completed"


def test_a_step_passes_a_task_of_its_key_that_depends_on_it(cluster, key):
    first, second = submit_steps(cluster, {"delay": 600}, {"depends_on": ["0"], "ordering_key": key})
    plain = cluster.client.submit("echo", ordering_key=key, depends_on=[second])
    start_now(cluster, first)
    assert wait_for_task(cluster, plain)["status"] == "completed"


@pytest.mark.parametrize(
    ("mode", "end", "expected"),
    [
        ("keep", "completed", ("completed", {"message": "first"}, 0)),
        ("keep", "failed", ("failed", None, 0)),
        ("keep", "cancelled", ("completed", {"message": "second"}, 1)),
        ("replace", "completed", ("completed", {"message": "second"}, 0)),
        ("replace", "failed", ("cancelled", None, 0)),
        ("append", "completed", ("completed", [{"message": "first"}, {"message": "second"}], 0)),
        ("append", "cancelled", ("cancelled", None, 0)),
    ],
)
def test_the_outcome_of_a_duplicate_step(cluster, key, mode, end, expected):
    task = {"task_type": "fail" if end == "failed" else "echo", "queue": key, "max_retries": 0, "unique": {"key": key, "on_repeat": mode}}
    cluster.client.call("PATCH", f"/api/queues/{key}", {"paused": True})
    first = cluster.client.call("POST", "/api/tasks", task | {"payload": {"message": "first"}})["id"]
    [second] = submit_steps(cluster, task | {"payload": {"message": "second"}})
    assert cluster.client.task(second)["unique"]["merged_into"] == first
    if end == "cancelled":
        cluster.client.cancel(first)
    cluster.client.call("PATCH", f"/api/queues/{key}", {"paused": False})
    duplicate = wait_for_task(cluster, second)
    assert (duplicate["status"], duplicate["result"], duplicate["attempt"]) == expected


def test_a_plain_task_is_merged_into_a_step(cluster, key):
    [step] = submit_steps(cluster, {"unique": key, "delay": 600})
    assert cluster.client.submit("echo", unique=key) == step


def test_a_task_with_dependencies_is_merged_after_them_but_not_when_it_is_retried(cluster, key):
    options = {"unique": {"key": key, "until": 600}, "max_retries": 0}
    parent = cluster.client.submit("echo", delay=600)
    late = cluster.client.submit("fail", {"message": "late"}, depends_on=[parent], **options)
    wait_for_task(cluster, cluster.client.submit("fail", {"message": "early"}, **options))
    start_now(cluster, parent)
    assert wait_for_task(cluster, late)["error"]["message"] == "early"
    cluster.client.retry(late)
    assert wait_for_task(cluster, late)["error"]["message"] == "late"


def test_the_keys_of_a_subscription_refer_to_the_message(cluster, key):
    unique = {"key": "{{topic}}/{{payload.tenant}}", "on_repeat": "append", "size": 2}
    task = ECHO | {"payload": "{{payload.n}}", "delay": 600, "unique": unique, "fairness_key": "{{payload.tenant}}"}
    cluster.client.call("PUT", f"/api/subscriptions/{key}", {"topic": key, "task": task})
    # A value of the message is not expanded again.
    tenants = ["ann", "{{payload}}"] * 2
    messages = [cluster.client.call("POST", f"/api/topics/{key}", {"payload": {"tenant": tenant, "n": n}}) for n, tenant in enumerate(tenants)]
    tasks = [wait_for_task(cluster, message["tasks"][0]["id"]) for message in messages]
    assert [task["result"] for task in tasks] == [[0, 2], [1, 3]] * 2
    assert [(task["fairness_key"], task["unique"]["key"]) for task in tasks] == [(tenant, f"{key}/{tenant}") for tenant in tenants]


@pytest.mark.parametrize(("field", "result"), [("ordering_key", "run"), ("unique", "plain")])
def test_a_schedule_shares_its_key_with_plain_tasks(cluster, key, field, result):
    def recent_runs():
        cluster.advance_clock()
        return cluster.client.call("GET", f"/api/schedules/{key}")["recent"]

    plain = cluster.client.submit("echo", "plain", delay=600, **{field: key})
    cluster.client.call("PUT", f"/api/schedules/{key}", {"interval": 1, "task": ECHO | {"payload": "run", field: key}})
    run = until(recent_runs, "the schedule fires")[-1]["task_id"]
    cluster.client.call("DELETE", f"/api/schedules/{key}")
    until(lambda: [blocker["id"] for blocker in why(cluster, run)["blockers"]] == [plain], "the run waits for the plain task")
    start_now(cluster, plain)
    assert wait_for_task(cluster, run)["result"] == result


def test_a_declared_schedule_has_its_own_keys_and_the_constant_keys_of_its_function():
    def scheduled_task(**options):
        def report() -> None: ...

        [(_, body)] = named_schedules(apus.Registry().task(**options)(report).definition)
        assert body.keys() == {"interval", "task"}
        return body["task"]

    task = scheduled_task(schedule=apus.every(60, fairness_key="ann"), fairness_key="all", ordering_key="reports", unique=lambda: "k")
    assert task == {"task_type": "report", "payload": {}, "fairness_key": "ann", "ordering_key": "reports"}
    with pytest.raises(TypeError, match="a schedule cannot compute the key"):
        scheduled_task(schedule=apus.every(60), unique={"key": lambda: "k"})


def test_limits_per_key_narrow_an_idempotency_key_to_its_fairness_key(cluster, key):
    def submit(tenant):
        return cluster.client.submit("echo", queue=key, idempotency_key=key, fairness_key=tenant)

    first = submit("ann")
    with pytest.raises(apus.Refused, match="different request"):
        submit("bob")
    cluster.client.call("PATCH", f"/api/queues/{key}", {"per_key": {"concurrency": 1}})
    second = submit("bob")
    assert (submit("ann"), submit("bob")) == (first, second) and len({first, second, submit("cy")}) == 3


@pytest.mark.parametrize("field", ["unique", "ordering_key", "fairness_key"])
def test_a_key_template_needs_a_value(cluster, key, field):
    def step(user):
        return submit_steps(cluster, {"payload": {"user": user}, field: template})[0]

    def plain(user):
        return cluster.client.submit("echo", {"user": user}, **{field: template})

    def message(user):
        return cluster.client.call("POST", f"/api/topics/{key}", {"payload": {"user": user}})["tasks"][0]["id"]

    template = key + "-{{payload.user}}"
    cluster.client.call("PUT", f"/api/subscriptions/{key}", {"topic": key, "task": ECHO | {field: template}})
    for submit in (plain, step, message):
        value = cluster.client.task(submit(7))[field]
        assert (value["key"] if field == "unique" else value) == f"{key}-7"
        with pytest.raises(apus.Refused, match="payload.user"):
            submit(None)
