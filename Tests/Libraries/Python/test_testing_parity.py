"""Tests that run against both the in-memory cluster and a real node, because programs must see the same behavior in both."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import asyncio
import dataclasses
import datetime
import decimal
import json
import pathlib

import apus
import pytest
from backends import cluster, module_node, wait_for_task  # noqa: F401
from harness import until

pytestmark = pytest.mark.second_tier

FINAL_STATUSES = ("completed", "failed", "cancelled", "expired")
seen = []


@dataclasses.dataclass
class Size:
    width: int
    height: int


@apus.task(max_retries=1)
def both_resize(photo: pathlib.Path, width: int = 640) -> Size:
    return Size(width, len(photo.name))


@apus.task(retry=apus.exponential(0.01))
def both_charge(order: int, amount: decimal.Decimal, fails: int = 0) -> str:
    if apus.current.attempt <= fails:
        raise OSError("the bank is unavailable")
    return f"{order}: {amount}"


@apus.task(final=LookupError)
def both_find(order: int) -> str:
    raise KeyError(order)


@apus.task
async def both_greet(name: str) -> str:
    await asyncio.sleep(0)
    return f"Hello {name}"


@apus.task("both_note")
def record_payload(payload, context):
    """Records its payload, performs the actions that the payload requests, and returns details of the attempt."""
    seen.append(payload)
    payload = payload if isinstance(payload, dict) else {}
    if "sleep" in payload:
        context.sleep(payload["sleep"])
    if payload.get("cancel"):
        apus.Client().cancel(context.id)
        context.sleep(60)
    if "save" in payload and context.checkpoint is None:
        context.save(payload["save"])
        raise apus.Failure("saved", retry_after=0.01)
    if "nan" in payload:
        return float("nan")
    return {
        "attempt": context.attempt,
        "metadata": context.metadata,
        "results": context.results(),
        "checkpoint": context.checkpoint,
        "queue": context.queue,
        "type": context.task_type,
    }


@apus.task(chunk=10, within=0.01)
def both_sum(rows: list[int]) -> list[int]:
    return [row + 1 for row in rows]


@apus.task(queue="narrow")
def both_branch(depth: int) -> None:
    if depth:
        both_branch.with_options(submit_timeout=1).submit(depth - 1)


@pytest.fixture(autouse=True)
def no_earlier_payloads():
    seen.clear()


def parse_timestamp(text):
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def test_calls_and_results_keep_their_types(cluster):
    assert both_resize.submit(pathlib.Path("a.png"), width=100).result() == Size(100, 5)
    handles = apus.submit_many(both_resize.call(pathlib.Path("a.png"), width) for width in range(20))
    assert [handle.result().width for handle in handles] == list(range(20))


def test_async_functions_and_clients(cluster):
    async def greet_twice():
        handle = await both_greet.asubmit("Ann")
        client = apus.AsyncClient()
        return await handle.aresult(), await client.result(await client.submit("both_greet", {"name": "Bob"}))

    assert asyncio.run(greet_twice()) == ("Hello Ann", "Hello Bob")


def test_a_chunk_is_run_together(cluster):
    handles = apus.submit_many(both_sum.call(row) for row in range(25))
    assert [cluster.client.result(handle.id) for handle in handles] == list(range(1, 26))


def test_a_delayed_task_starts_on_time(cluster):
    soon = cluster.client.submit("both_note", 1, delay=1)
    assert cluster.client.task(soon)["status"] == "scheduled"
    created = parse_timestamp(cluster.client.task(soon)["created_at"])
    at = datetime.datetime.fromtimestamp(created + 1.5, datetime.timezone.utc)
    later = cluster.client.submit("both_note", 2, run_at=at.isoformat())
    assert parse_timestamp(wait_for_task(cluster, later)["started_at"]) >= created + 1.499
    assert parse_timestamp(wait_for_task(cluster, soon)["started_at"]) >= created + 1
    assert seen == [1, 2]


def test_a_failed_attempt_is_retried(cluster):
    task = both_charge.submit(7, decimal.Decimal("12.50"), fails=2)
    finished = wait_for_task(cluster, task.id)
    assert (finished["status"], finished["attempt"], finished["result"]) == ("completed", 3, "7: 12.50")
    events = cluster.client.call("GET", f"/api/tasks/{task.id}/events")["events"]
    failures = [event["error"] for event in events if event["event"] == "attempt_failed"]
    assert [failure["type"] for failure in failures] == ["OSError", "OSError"]
    assert "the bank is unavailable" in failures[0]["message"]


def test_a_task_fails_on_a_permanent_error_or_when_retries_are_exhausted(cluster):
    finished = wait_for_task(cluster, cluster.client.submit("fail", {"message": "no such order", "retryable": False}))
    assert (finished["status"], finished["attempt"], finished["error"]["retryable"]) == ("failed", 1, False)
    with pytest.raises(apus.TaskFailed, match="no such order"):
        cluster.client.result(finished["id"])
    finished = wait_for_task(cluster, both_find.submit(7).id)
    assert (finished["status"], finished["attempt"], finished["error"]["type"], finished["error"]["retryable"]) == ("failed", 1, "KeyError", False)
    finished = wait_for_task(cluster, cluster.client.submit("both_note", {"nan": 1}))
    assert (finished["attempt"], finished["error"]["type"]) == (1, "result_not_json")
    finished = wait_for_task(cluster, cluster.client.submit("both_resize", "wide"))
    assert finished["error"]["type"] == "invalid_payload" and finished["attempt"] == 1
    used_up = wait_for_task(cluster, cluster.client.submit("fail", {"retry_after": 0.01}, max_retries=2))
    assert (used_up["status"], used_up["attempt"]) == ("failed", 3)


def test_an_attempt_times_out(cluster):
    finished = wait_for_task(cluster, cluster.client.submit("both_note", {"sleep": 60}, timeout=0.2, max_retries=0))
    cause = "the attempt timed out after 0.2s"
    assert finished["error"].items() >= {"type": "timeout", "message": cause, "cause": cause, "retryable": True}.items()


def test_an_idempotency_key_identifies_one_task(cluster):
    def submit(payload, window=1000):
        return cluster.client.submit("both_note", payload, idempotency_key="one", idempotency_window=window, queue="default")

    first = submit(1)
    assert submit(1) == first
    with pytest.raises(apus.Refused, match=rf"used for a different request \(task {first}") as refused:
        submit(2)
    assert refused.value.status == 422
    once = cluster.client.submit("noop", idempotency_key="short", idempotency_window=0.5)

    def is_new():
        cluster.advance_clock()
        return cluster.client.submit("noop", idempotency_key="short", idempotency_window=0.5) != once

    until(is_new, "the key is free again")


def test_an_ordering_key_keeps_the_order(cluster):
    ids = [cluster.client.submit("both_note", number, ordering_key="ann", delay=0.2 if number == 0 else 0) for number in range(5)]
    assert cluster.client.task(ids[1])["status"] == "blocked"
    for id in ids:
        wait_for_task(cluster, id)
    assert seen == [0, 1, 2, 3, 4]


def test_a_task_that_does_not_start_in_time_expires(cluster):
    cluster.client.call("PATCH", "/api/queues/closed", {"paused": True})
    id = cluster.client.submit("both_note", 1, queue="closed", expires_in=0.5)
    assert wait_for_task(cluster, id)["status"] == "expired"
    assert not seen


def test_a_paused_queue_holds_tasks_and_then_runs_them_by_priority(cluster):
    cluster.client.call("PATCH", "/api/queues/turns", {"paused": True, "concurrency": 1})
    ids = [cluster.client.submit("both_note", priority, priority=priority, queue="turns") for priority in (1, 9, 5)]
    assert [cluster.client.task(id, wait=0.1)["status"] for id in ids] == ["pending"] * 3
    cluster.client.call("PATCH", "/api/queues/turns", {"paused": False})
    for id in ids:
        wait_for_task(cluster, id)
    assert seen == [9, 5, 1]


def test_a_running_task_submits_to_its_full_queue(cluster):
    cluster.client.call("PATCH", "/api/queues/narrow", {"max_length": 1})
    assert wait_for_task(cluster, both_branch.submit(1).id)["status"] == "completed"


def test_fairness_keys_are_served_round_robin(cluster):
    cluster.client.call("PATCH", "/api/queues/fair", {"paused": True, "concurrency": 1})
    ids = [cluster.client.submit("both_note", key, fairness_key=key[0], queue="fair") for key in ("a1", "a2", "a3", "b1", "b2")]
    cluster.client.call("PATCH", "/api/queues/fair", {"paused": False})
    for id in ids:
        wait_for_task(cluster, id)
    assert seen == ["a1", "b1", "a2", "b2", "a3"]


def test_the_context_describes_the_attempt(cluster):
    parent = cluster.client.submit("echo", {"paid": 12.5})
    failed = cluster.client.submit("fail", max_retries=0)
    id = cluster.client.submit(
        "both_note", {"save": [7]}, metadata={"customer": "7"}, depends_on=[parent, failed], on_dependency_failure="run", queue="mail"
    )
    assert wait_for_task(cluster, id)["result"] == {
        "attempt": 2,
        "metadata": {"customer": "7"},
        "results": [{"paid": 12.5}, None],
        "checkpoint": [7],
        "queue": "mail",
        "type": "both_note",
    }
    never = wait_for_task(cluster, cluster.client.submit("both_note", 1, depends_on=[failed]))
    assert (never["status"], never["error"]["type"]) == ("failed", "dependency_failed")


def test_cancelled_tasks_stop(cluster):
    waits = cluster.client.submit("both_note", 1, delay=600)
    cluster.client.cancel(waits)
    assert wait_for_task(cluster, waits)["status"] == "cancelled"
    with pytest.raises(apus.Refused, match="cannot be cancelled"):
        cluster.client.cancel(waits)
    assert wait_for_task(cluster, cluster.client.submit("both_note", {"cancel": True}))["status"] == "cancelled"


def test_dead_letters_can_be_listed_retried_and_purged(cluster):
    id = cluster.client.submit("fail", {"times": 0}, max_retries=0, queue="letters")
    assert wait_for_task(cluster, id)["status"] == "completed"
    dead = cluster.client.submit("fail", {"message": "no such account"}, max_retries=0, queue="letters")
    wait_for_task(cluster, dead)
    dead_letters = cluster.client.call("GET", "/api/dead-letters?queue=letters&error=such%20account")["tasks"]
    assert [dead_letter["id"] for dead_letter in dead_letters] == [dead]
    assert cluster.client.call("POST", "/api/dead-letters/retry", {"queue": "letters"})["count"] == 1
    assert (wait_for_task(cluster, dead)["run"], wait_for_task(cluster, dead)["status"]) == (2, "failed")
    assert cluster.client.call("POST", "/api/dead-letters/purge", {"ids": [dead, id]})["skipped"] == [id]


def test_tasks_can_be_listed_and_cancelled_by_filter(cluster):
    ids = [cluster.client.submit("both_note", number, metadata={"of": "search"}, delay=600 * (number % 2)) for number in range(4)]
    for id in ids[::2]:
        wait_for_task(cluster, id)

    def found(query):
        return [task["id"] for task in cluster.client.call("GET", f"/api/tasks?task_type=both_note&metadata.of=search{query}")["tasks"]]

    assert found("") == ids[::-1]
    assert found("&status=completed") == [ids[2], ids[0]]
    assert found(f"&cursor={ids[2]}") == [ids[1], ids[0]]
    assert cluster.client.call("DELETE", "/api/tasks?metadata.of=search")["cancelled"] == 2
    assert found("&status=cancelled") == [ids[3], ids[1]]


def run_workflow(cluster, body):
    """Runs a workflow to its end. Returns its status, and the status of each task by (role, ref)."""
    id = cluster.client.call("POST", "/api/workflows", body)["id"]

    def poll():
        cluster.advance_clock()
        workflow = cluster.client.call("GET", f"/api/workflows/{id}")
        return workflow["finished_at"] and workflow

    workflow = until(poll, f"workflow {id} has ended")
    return workflow["status"], {(task["role"], task["ref"]): task["status"] for task in workflow["tasks"]}


def test_workflows_run_chains_compensations_joins_and_for_each(cluster):
    assert run_workflow(
        cluster, {"chain": [{"task_type": "both_note"}] * 3, "gather": {"task_type": "gather"}, "on_success": {"task_type": "noop"}}
    ) == (
        "completed",
        {
            ("step", "1"): "completed",
            ("step", "2"): "completed",
            ("step", "3"): "completed",
            ("step", "gather"): "completed",
            ("callback", "on_success"): "completed",
        },
    )
    undone = {"task_type": "both_note", "payload": "undone"}
    seen.clear()
    assert run_workflow(
        cluster,
        {
            "tasks": [
                {"ref": "pay", "task_type": "echo", "compensate": undone},
                {"ref": "pack", "task_type": "noop", "delay": 600},
                {"ref": "send", "task_type": "fail", "max_retries": 0, "depends_on": ["pay"]},
            ],
            "on_failure": {"task_type": "noop"},
        },
    ) == (
        "failed",
        {
            ("step", "pay"): "completed",
            ("step", "pack"): "cancelled",
            ("step", "send"): "failed",
            ("compensation", "pay"): "completed",
            ("callback", "on_failure"): "completed",
        },
    )
    assert seen == ["undone"]
    assert run_workflow(
        cluster,
        {
            "on_task_failure": "continue",
            "tasks": [
                {"ref": "a", "task_type": "fail", "max_retries": 0},
                {"ref": "b", "task_type": "noop", "delay": 0.2},
                {"ref": "any", "task_type": "noop", "depends_on": ["a", "b"], "gather": "any"},
            ],
        },
    ) == ("completed", {("step", "a"): "failed", ("step", "b"): "completed", ("step", "any"): "completed"})
    status, tasks = run_workflow(
        cluster,
        {
            "tasks": [
                {"ref": "orders", "task_type": "echo", "payload": {"open": [1, 2]}},
                {
                    "ref": "each",
                    "task_type": "for_each",
                    "depends_on": ["orders"],
                    "payload": {"task_type": "both_note", "from": "open", "then": "gather"},
                },
            ]
        },
    )
    assert status == "completed" and set(tasks) == {("step", ref) for ref in ("orders", "each", "each-0", "each-1", "each-then")}


@pytest.mark.parametrize("timing", [{"interval": 1}, {"cron": "* * * * * *"}])
def test_a_schedule_fires(cluster, timing):
    name = next(iter(timing))
    cluster.client.call("PUT", f"/api/schedules/{name}", timing | {"task": {"task_type": "both_note", "payload": name}})

    def tasks():
        cluster.advance_clock()
        found = cluster.client.call("GET", f"/api/tasks?schedule={name}&status=completed")["tasks"]
        return len(found) >= 2 and found

    latest, before = until(tasks, "the schedule has fired twice")[:2]
    assert parse_timestamp(latest["scheduled_for"]) - parse_timestamp(before["scheduled_for"]) == 1
    assert seen[:2] == [name, name]
    cluster.client.call("DELETE", f"/api/schedules/{name}")


def test_an_invalid_request_names_the_field(cluster):
    with pytest.raises(apus.Refused) as refused:
        cluster.client.submit("both_note", prioritty=3, queue="Mail")
    assert refused.value.status == 422
    assert json.dumps(refused.value.problem["errors"]) == json.dumps(
        [
            {"pointer": "/prioritty", "detail": 'is not a known field; did you mean "priority"?'},
            {
                "pointer": "/queue",
                "detail": 'must be 1 to 63 lowercase letters, digits, dots, underscores or hyphens, starting with a letter or digit, got "Mail"',
            },
        ]
    )
    with pytest.raises(apus.Refused, match='unknown task type "both_notes"; did you mean "both_note"?'):
        cluster.client.submit("both_notes")
