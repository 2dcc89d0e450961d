"""Unique keys, which merge submissions into one task, over HTTP on three nodes."""

import concurrent.futures
import datetime
import itertools

import pytest
from harness import until

pytestmark = pytest.mark.second_tier


def run_now(nodes, id):
    nodes.call("PATCH", f"/api/tasks/{id}", {"run_at": None})
    return nodes.wait_for_task(id)


def parse_timestamp(text):
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def test_keep_retains_the_first_payload_until_the_task_starts(nodes):
    responses = [nodes.submit("echo", {"n": n, "of": 7}, at=at, delay=600, unique="keep-{{payload.of}}") for n, at in enumerate("abc")]
    assert [(response["id"], response["taken_in"]) for response in responses] == [(responses[0]["id"], taken) for taken in (False, True, True)]
    others = [
        nodes.submit(kind, {"of": of}, delay=600, unique="keep-{{payload.of}}", queue=queue)
        for kind, of, queue in (("echo", 8, "default"), ("noop", 7, "default"), ("echo", 7, "other"))
    ]
    assert not any(other["taken_in"] for other in others)
    task = run_now(nodes, responses[0]["id"])
    assert task["result"] == {"n": 0, "of": 7} and task["unique"] == {"key": "keep-7", "on_repeat": "keep", "requests": 1}
    assert not nodes.submit("echo", unique="keep-7")["taken_in"]


def test_a_submission_waits_behind_a_running_task_or_merges_into_it_with_until_end(nodes):
    nodes.lease("held", wait=0)
    first = nodes.submit("held", 1, unique="start")["id"]
    lease, _ = nodes.lease("held")
    second = nodes.submit("held", 2, unique="start")["id"]
    assert second != first and nodes.submit("held", 3, unique="start")["id"] == second and nodes.task(second)["status"] == "blocked"
    nodes.call("POST", f"/api/leases/{lease}/complete", {})
    lease, task = nodes.lease("held")
    assert (task["id"], task["payload"]) == (second, 2)
    nodes.call("POST", f"/api/leases/{lease}/complete", {})

    unique = {"key": "end", "until": "end"}
    first = nodes.submit("held", unique=unique)["id"]
    lease, _ = nodes.lease("held")
    assert nodes.submit("held", unique=unique)["id"] == first
    nodes.call("POST", f"/api/leases/{lease}/complete", {})
    assert nodes.submit("held", unique=unique, delay=600)["id"] != first


def test_a_key_stays_reserved_for_its_period_after_the_task_finishes(nodes):
    unique = {"key": "hour", "until": 3600}
    first = nodes.wait_for_task(nodes.submit("echo", 1, unique=unique)["id"])
    assert nodes.submit("echo", 2, unique=unique, at="b")["id"] == first["id"]
    unique = {"key": "moment", "until": 0.2}
    first = nodes.submit("echo", unique=unique)["id"]
    until(lambda: nodes.submit("echo", unique=unique)["id"] != first, "the period is over")


def test_replace_uses_the_latest_payload_and_delay_up_to_at_most(nodes):
    unique = {"key": "latest", "on_repeat": "replace"}
    (id,) = {nodes.submit("echo", n, at=at, delay=600 + 100 * n, unique=unique)["id"] for n, at in enumerate("abc")}
    task = nodes.task(id)
    assert task["payload"] == 2 and task["unique"]["requests"] == 3 and parse_timestamp(task["run_at"]) - parse_timestamp(task["created_at"]) > 799
    assert nodes.submit("echo", "now", unique=unique)["id"] == id and nodes.wait_for_task(id)["result"] == "now"

    (id,) = {nodes.submit("echo", n, delay=delay, unique=unique | {"at_most": 700})["id"] for n, delay in enumerate((600, 5000))}
    task = nodes.task(id)
    assert 699 < parse_timestamp(task["run_at"]) - parse_timestamp(task["created_at"]) < 701


def test_append_collects_payloads_until_the_batch_size_is_reached(nodes):
    unique = {"key": "three", "on_repeat": "append", "size": 3}
    ids = [nodes.submit("echo", {"n": n}, at=at, delay=600, unique=unique, idempotency_key=f"three-{n}")["id"] for n, at in enumerate("abcab")]
    assert nodes.wait_for_task(ids[0])["result"] == [{"n": 0}, {"n": 1}, {"n": 2}] and ids == [ids[0]] * 3 + [ids[3]] * 2
    # A resent request appends nothing, whichever batch received its payload.
    assert [nodes.submit("echo", {"n": n}, delay=600, unique=unique, idempotency_key=f"three-{n}")["id"] for n in range(5)] == ids
    assert run_now(nodes, ids[3])["result"] == [{"n": 3}, {"n": 4}]


def test_a_batch_starts_at_the_payload_limit_and_align_follows_the_clock(nodes):
    unique = {"key": "full", "on_repeat": "append"}
    limit = 1 << 20
    first, fitting, other = (nodes.submit("noop", text, delay=600, unique=unique)["id"] for text in ("x" * (limit - 8), "y", "z"))
    assert first == fitting != other and nodes.wait_for_task(first)["status"] == "completed" and nodes.task(other)["payload"] == ["z"]
    assert nodes.submit("noop", "x" * (limit - 4), unique=unique | {"key": "largest"})["id"]
    assert "/payload" in nodes.expect_rejection("POST", "/api/tasks", {"task_type": "noop", "payload": "x" * (limit - 3), "unique": unique})[1]
    task = nodes.task(nodes.submit("noop", unique={"key": "hourly", "on_repeat": "append", "align": 3600})["id"])
    assert not task["run_at"] or abs((parse_timestamp(task["run_at"]) + 1800) % 3600 - 1800) < 5


def test_invalid_unique_options_are_rejected_with_their_path(nodes):
    for fields, message in (
        ({"unique": "{{payload.nobody}}"}, "/unique/key: refers to"),
        ({"unique": "k" * 256}, "/unique: must be 1 to 255 bytes"),
        ({"unique": {"on_repeat": "keep"}}, "/unique/key: is required"),
        ({"unique": {"key": "k", "size": 5}}, "/unique/size: requires"),
        ({"unique": "k", "ordering_key": "k"}, 'cannot be combined with "ordering_key"'),
        ({"unique": {"key": "k", "on_repeat": "append", "align": 60}, "delay": 1}, "/unique/align"),
    ):
        status, text = nodes.expect_rejection("POST", "/api/tasks", {"task_type": "echo"} | fields)
        assert status == 422 and message in text
    step = {"task_type": "echo", "unique": "k", "compensate": {"task_type": "echo"}}
    assert "/chain/0/unique" in nodes.expect_rejection("POST", "/api/workflows", {"chain": [step]})[1]


def test_each_payload_is_batched_once_and_in_order_across_a_node_failure(nodes):
    sent = itertools.count()

    def send(key):
        ids = []
        for n in range(40):
            if next(sent) == 100:
                nodes.kill("c")
            unique = {"key": f"killed-{key}", "on_repeat": "append", "size": 8}
            ids.append(nodes.submit("echo", n, at="ab"[n % 2], delay=600, unique=unique, idempotency_key=f"{key}-{n}")["id"])
        return [nodes.wait_for_task(id)["result"] for id in dict.fromkeys(ids)]

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert list(pool.map(send, range(8))) == [[list(range(n, n + 8)) for n in range(0, 40, 8)]] * 8
