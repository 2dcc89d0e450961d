"""One task per key, over HTTP at three nodes."""

import concurrent.futures
import datetime
import itertools

from conftest import until


def start(trio, id):
    trio.call("PATCH", f"/api/tasks/{id}", {"run_at": None})
    return trio.end(id)


def moment(text):
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def test_the_first_request_stays_until_its_task_starts(trio):
    answers = [trio.submit("echo", {"n": n, "of": 7}, at=at, delay=600, unique="keep-{{payload.of}}") for n, at in enumerate("abc")]
    assert [(answer["id"], answer["taken_in"]) for answer in answers] == [(answers[0]["id"], taken) for taken in (False, True, True)]
    others = [trio.submit(kind, {"of": of}, delay=600, unique="keep-{{payload.of}}", queue=queue)
              for kind, of, queue in (("echo", 8, "default"), ("noop", 7, "default"), ("echo", 7, "other"))]
    assert not any(other["taken_in"] for other in others)
    task = start(trio, answers[0]["id"])
    assert task["result"] == {"n": 0, "of": 7} and task["unique"] == {"key": "keep-7", "on_repeat": "keep", "requests": 1}
    assert not trio.submit("echo", unique="keep-7")["taken_in"]


def test_a_request_waits_behind_a_task_that_runs_or_is_taken_in_until_its_end(trio):
    trio.lease("held", wait=0)
    first = trio.submit("held", 1, unique="start")["id"]
    lease, _ = trio.lease("held")
    second = trio.submit("held", 2, unique="start")["id"]
    assert second != first and trio.submit("held", 3, unique="start")["id"] == second and trio.task(second)["status"] == "blocked"
    trio.call("POST", f"/api/leases/{lease}/complete", {})
    lease, task = trio.lease("held")
    assert (task["id"], task["payload"]) == (second, 2)
    trio.call("POST", f"/api/leases/{lease}/complete", {})

    unique = {"key": "end", "until": "end"}
    first = trio.submit("held", unique=unique)["id"]
    lease, _ = trio.lease("held")
    assert trio.submit("held", unique=unique)["id"] == first
    trio.call("POST", f"/api/leases/{lease}/complete", {})
    assert trio.submit("held", unique=unique, delay=600)["id"] != first


def test_a_key_counts_for_its_period_though_its_task_has_ended(trio):
    unique = {"key": "hour", "until": 3600}
    first = trio.end(trio.submit("echo", 1, unique=unique)["id"])
    assert trio.submit("echo", 2, unique=unique, at="b")["id"] == first["id"]
    unique = {"key": "moment", "until": 0.2}
    first = trio.submit("echo", unique=unique)["id"]
    until(lambda: trio.submit("echo", unique=unique)["id"] != first, "the period is over")


def test_the_latest_payload_and_delay_count_within_a_bound(trio):
    unique = {"key": "latest", "on_repeat": "replace"}
    (id,) = {trio.submit("echo", n, at=at, delay=600 + 100 * n, unique=unique)["id"] for n, at in enumerate("abc")}
    task = trio.task(id)
    assert task["payload"] == 2 and task["unique"]["requests"] == 3 and moment(task["run_at"]) - moment(task["created_at"]) > 799
    assert trio.submit("echo", "now", unique=unique)["id"] == id and trio.end(id)["result"] == "now"

    (id,) = {trio.submit("echo", n, delay=delay, unique=unique | {"at_most": 700})["id"] for n, delay in enumerate((600, 5000))}
    task = trio.task(id)
    assert 699 < moment(task["run_at"]) - moment(task["created_at"]) < 701


def test_payloads_gather_until_there_are_enough(trio):
    unique = {"key": "three", "on_repeat": "append", "size": 3}
    ids = [trio.submit("echo", {"n": n}, at=at, delay=600, unique=unique, idempotency_key=f"three-{n}")["id"] for n, at in enumerate("abcab")]
    assert trio.end(ids[0])["result"] == [{"n": 0}, {"n": 1}, {"n": 2}] and ids == [ids[0]] * 3 + [ids[3]] * 2
    # A request that is sent again adds nothing, wherever its payload went.
    assert [trio.submit("echo", {"n": n}, delay=600, unique=unique, idempotency_key=f"three-{n}")["id"] for n in range(5)] == ids
    assert start(trio, ids[3])["result"] == [{"n": 3}, {"n": 4}]


def test_a_batch_that_is_full_starts_and_a_window_ends_on_the_clock(trio):
    unique = {"key": "full", "on_repeat": "append"}
    limit = 1 << 20
    first, fitting, other = (trio.submit("noop", text, delay=600, unique=unique)["id"] for text in ("x" * (limit - 8), "y", "z"))
    assert first == fitting != other and trio.end(first)["status"] == "completed" and trio.task(other)["payload"] == ["z"]
    assert trio.submit("noop", "x" * (limit - 4), unique=unique | {"key": "largest"})["id"]
    assert "/payload" in trio.refusal("POST", "/api/tasks", {"task_type": "noop", "payload": "x" * (limit - 3), "unique": unique})[1]
    task = trio.task(trio.submit("noop", unique={"key": "hourly", "on_repeat": "append", "align": 3600})["id"])
    assert not task["run_at"] or abs((moment(task["run_at"]) + 1800) % 3600 - 1800) < 5


def test_what_cannot_be_unique_is_refused_with_its_place(trio):
    for fields, said in (
        ({"unique": "{{payload.nobody}}"}, "/unique/key: refers to"), ({"unique": "k" * 256}, "/unique: must be 1 to 255 bytes"),
        ({"unique": {"on_repeat": "keep"}}, "/unique/key: is required"), ({"unique": {"key": "k", "size": 5}}, "/unique/size: requires"),
        ({"unique": "k", "ordering_key": "k"}, 'cannot be combined with "ordering_key"'),
        ({"unique": {"key": "k", "on_repeat": "append", "align": 60}, "delay": 1}, "/unique/align"),
    ):
        status, text = trio.refusal("POST", "/api/tasks", {"task_type": "echo"} | fields)
        assert status == 422 and said in text
    assert "unique" in trio.refusal("POST", "/api/workflows", {"chain": [{"task_type": "echo", "unique": "k"}]})[1]


def test_each_payload_is_in_one_batch_and_in_order_though_a_node_is_killed(trio):
    sent = itertools.count()

    def send(key):
        ids = []
        for n in range(40):
            if next(sent) == 100:
                trio.kill("c")
            unique = {"key": f"killed-{key}", "on_repeat": "append", "size": 8}
            ids.append(trio.submit("echo", n, at="ab"[n % 2], delay=600, unique=unique, idempotency_key=f"{key}-{n}")["id"])
        return [trio.end(id)["result"] for id in dict.fromkeys(ids)]

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert list(pool.map(send, range(8))) == [[list(range(n, n + 8)) for n in range(0, 40, 8)]] * 8
