"""The in-memory cluster and a real node must return identical responses to the same requests, including error messages."""

import json
import re

import apus
import pytest
from apus.testing import Cluster, NotInMemory

pytestmark = pytest.mark.second_tier

UNKNOWN_ID = "01a29967-ed9a-755c-8000-0cc7218ee5ae"
LONG = "x" * 300
#: Stands for the status of a request that raised `NotInMemory`.
UNSUPPORTED = 0
PAST, FUTURE = "2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"


def task(**fields):
    """Returns a request that submits a task delayed beyond the end of the test."""
    return "POST", "/api/tasks", {"task_type": "echo", "delay": 600} | fields


def step(ref, **fields):
    return {"ref": ref, "task_type": "echo"} | fields


def get(path):
    return "GET", path, None


def steps(*tasks, **fields):
    return "POST", "/api/workflows", {"tasks": list(tasks)} | fields


def nested(*tasks):
    return {"task_type": "apus.workflow", "payload": {"tasks": list(tasks)}}


def subscribe(**fields):
    return "PUT", "/api/subscriptions/keys", {"topic": "keys", "task": {"task_type": "echo"} | fields}


APPEND = {"key": "k", "on_repeat": "append"}
MISSPELT = {"task_type": "apus.workflow", "payload": {"tasks": [step("a", task_type="eccho")]}}
REPLACING = {"task_type": "fail", "max_retries": 0, "unique": {"key": "replaced", "on_repeat": "replace"}}


#: Request sequences by scenario. In a path or body, `#0` stands for the first id returned, `#1` for the second, and so on.
REQUESTS = {
    "invalid fields": [
        ("POST", "/api/tasks", body)
        for body in (
            {},
            [],
            "echo",
            7,
            {"task_type": None},
            {"task_type": ""},
            {"task_type": LONG},
            {"task_type": "a\nb"},
            {"task_type": "apus.x"},
            {"task_type": 7},
            {"name": "echo", "type": "echo"},
            {"type": ""},
            {"task_type": "eccho"},
            {"task_type": "nothing at all"},
            {"task_type": "echo", "prioritty": 3},
            {"task_type": "echo", "zzzzzzzzzzzz": 3},
            {"task_type": "echo", "a/b~c": 3},
            {"task_type": "echo", LONG: 3},
        )
    ]
    + [
        ("POST", "/api/tasks", {"task_type": "echo", field: value})
        for field, values in {
            "priority": (0, 11, 2.5, "urgent", True, [], 1e300),
            "queue": ("", "Mail", "a b", 7, LONG),
            "max_retries": (-1, 101, "3", 1.5),
            "retry": (3, {"backoff": "never"}, {"base": -1}, {"max": 1e9}, {"jitter": 2}, {"basis": 1}, {"base": "1"}),
            "timeout": (0, 90000, "1"),
            "delay": (-1, 1e9, "1", True),
            "run_at": ("soon", 7, "2999-01-01T00:00:00Z", "2030-02-31T00:00:00Z"),
            "expires_in": (0, -1, 1e9),
            "expires_at": ("2020-01-01", "2999-01-01T00:00:00Z"),
            "delivery": ("once", 1),
            "result_ttl": (0, 1e9),
            "metadata": (7, {"a": 1}, {"a": None}, {"": "b"}, {LONG: "b"}, {"a": LONG + LONG}, {f"{n}": "" for n in range(17)}),
            "idempotency_key": ("", LONG, "\0x", 7),
            "idempotency_window": (0, 10),
            "ordering_key": ("", LONG, 7),
            "fairness_key": ("", LONG),
            "submitted_by": ("", LONG),
            "depends_on": (7, ["x"], [None], [7], [UNKNOWN_ID], [UNKNOWN_ID, UNKNOWN_ID.upper()], [UNKNOWN_ID] * 101),
            "on_dependency_failure": ("run", "stop"),
        }.items()
        for value in values
    ]
    + [
        ("POST", "/api/tasks", {"task_type": "echo"} | more)
        for more in (
            {"delay": 1, "run_at": "2030-01-31T23:59:59Z"},
            {"expires_in": 1, "expires_at": "2999-01-01T00:00:00Z"},
            {"delay": 10, "expires_in": 5},
            {"priority": 0, "queue": "X", "timeout": 0},
        )
    ],
    "a task that waits": [
        ("PATCH", "/api/queues/mail", {"paused": True}),
        task(
            payload={"a": [1, 2.5, None, "ü"]},
            priority="high",
            queue="mail",
            max_retries=7,
            retry={"backoff": "linear", "base": 2},
            timeout=12.5,
            expires_in=900,
            delivery="at_most_once",
            result_ttl=1000,
            metadata={"b": "2", "a": "1"},
            fairness_key="ann",
            submitted_by="bob",
        ),
        get("/api/tasks/#0"),
        get("/api/tasks/#0/why"),
        get("/api/tasks/#0/events"),
        ("PATCH", "/api/tasks/#0", {"priority": 1}),
        ("PATCH", "/api/tasks/#0", {}),
        ("PATCH", "/api/tasks/#0", {"priority": 11}),
        ("PATCH", "/api/tasks/#0", {"run_at": "soon"}),
        ("PATCH", "/api/tasks/#0", {"priorty": 1}),
        ("PATCH", "/api/tasks/#0", [7]),
        ("PATCH", "/api/tasks/#0", {"run_at": "2999-01-01T00:00:00Z"}),
        ("POST", "/api/tasks/#0/retry", None),
        ("DELETE", "/api/tasks/#0", None),
        ("DELETE", "/api/tasks/#0", None),
        ("PATCH", "/api/tasks/#0", {"priority": 1}),
        get("/api/tasks/#0"),
        get("/api/tasks/#0/why"),
        get("/api/tasks/#0/events"),
        ("POST", "/api/tasks/#0/retry", None),
        ("PATCH", "/api/queues/mail", {"paused": False}),
        get("/api/tasks/#0?wait=20"),
    ],
    "unknown resources": [
        get(f"/api/tasks/{UNKNOWN_ID}"),
        get("/api/tasks/7"),
        ("DELETE", f"/api/tasks/{UNKNOWN_ID}", None),
        get(f"/api/workflows/{UNKNOWN_ID}"),
        get("/api/schedules/nobody"),
        ("DELETE", "/api/schedules/nobody", None),
        get("/api/queues/nobody"),
        get(f"/api/tasks/{UNKNOWN_ID}/why"),
        ("POST", f"/api/tasks/{UNKNOWN_ID}/retry", None),
    ],
    "tasks that run": [
        ("POST", "/api/tasks?wait=20", {"task_type": "echo", "payload": {"a": 1}}),
        get("/api/tasks/#0"),
        get("/api/tasks/#0/events"),
        ("POST", "/api/tasks?wait=20", {"task_type": "fail", "max_retries": 0, "queue": "failing"}),
        get("/api/tasks/#1"),
        get("/api/tasks/#1/why"),
        get("/api/tasks/#1/events"),
        ("POST", "/api/tasks/#0/retry", None),
        get("/api/dead-letters/#1"),
        get("/api/dead-letters/#0"),
        ("PATCH", "/api/queues/failing", {"paused": True}),
        ("POST", "/api/tasks/#1/retry", None),
        ("PATCH", "/api/queues/failing", {"paused": None}),
        get("/api/tasks/#1?wait=20"),
        ("POST", "/api/dead-letters/#1/purge", None),
        get("/api/tasks/#1"),
        ("POST", "/api/dead-letters/#0/retry", None),
        ("POST", "/api/tasks?wait=61", {"task_type": "echo"}),
        get("/api/tasks/#0?wate=1"),
        ("POST", "/api/tasks?wait=20", {"task_type": "gather", "depends_on": ["#0"]}),
        get("/api/tasks/#2"),
    ],
    "keys": [
        task(idempotency_key="order-7", payload=1),
        task(idempotency_key="order-7", payload=1),
        task(idempotency_key="order-7", payload=2),
        task(ordering_key="ann"),
        task(ordering_key="ann"),
        get("/api/tasks/#2"),
        get("/api/tasks/#2/why"),
        ("DELETE", "/api/tasks/#1", None),
        get("/api/tasks/#2"),
    ],
    "dependencies": [
        task(),
        task(depends_on=["#0"]),
        get("/api/tasks/#1"),
        get("/api/tasks/#1/why"),
        task(depends_on=["#0"], on_dependency_failure="cancel"),
        task(depends_on=["#0"], on_dependency_failure="run"),
        ("DELETE", "/api/tasks/#0", None),
        get("/api/tasks/#1?wait=5"),
        get("/api/tasks/#2?wait=5"),
        get("/api/tasks/#3"),
    ],
    "blockers": [
        *(task(payload=number) for number in range(4)),
        task(depends_on=["#0", "#1", "#2", "#3"]),
        get("/api/tasks/#4/why"),
        *(task(ordering_key="bob") for _ in range(3)),
        get("/api/tasks/#7/why"),
        (
            "POST",
            "/api/workflows",
            {"tasks": [step("boss", task_type="apus.wait"), step("send", depends_on=["boss"]), step("log", depends_on=["send"])]},
        ),
        *(get(f"/api/tasks/#{number}/why") for number in (8, 9, 10, 11)),
        get("/api/tasks?workflow=#8&awaiting_approval=true"),
        get("/api/tasks?awaiting_approval=yes"),
        ("DELETE", "/api/workflows/#8", None),
        task(depends_on=[{"signal": "paid"}], delay=None),
        get("/api/tasks/#12/why"),
    ],
    "time ranges": [
        task(metadata={"of": "ranges"}),
        get("/api/tasks?metadata.of=ranges&status=running"),
        *(
            get(f"/api/tasks?metadata.of=ranges&{bounds}")
            for bounds in (f"since={PAST}", f"until={PAST}", f"since={FUTURE}&until={PAST}", f"since={PAST}&created_after={PAST}")
        ),
        ("POST", "/api/tasks?wait=20", {"task_type": "fail", "max_retries": 0, "queue": "ranges"}),
        *(get(f"/api/dead-letters?queue=ranges&{bounds}") for bounds in (f"since={PAST}", f"until={PAST}", f"since={FUTURE}")),
        *(
            ("POST", "/api/dead-letters/purge", {"queue": "ranges"} | bounds)
            for bounds in ({"since": "soon"}, {"since": FUTURE, "until": PAST}, {"until": PAST}, {"since": PAST, "until": FUTURE})
        ),
    ],
    "a batch": [
        ("POST", "/api/tasks/batch", [{"task_type": "echo", "delay": 600}, {"task_type": "eccho"}, {"task_type": "echo", "priority": 0}, 7]),
        ("POST", "/api/tasks/batch", {}),
        ("POST", "/api/tasks/batch", []),
    ],
    "lists": [
        task(metadata={"of": "lists"}, queue="lists"),
        task(metadata={"of": "lists"}, priority=9),
        get("/api/tasks?metadata.of=lists"),
        get("/api/tasks?metadata.of=lists&limit=1"),
        get("/api/tasks?metadata.of=lists&status=completed"),
        get("/api/tasks?metadata.of=lists&queue=lists&status=scheduled,pending&task_type=echo"),
        get("/api/tasks?metadata.of=lists&cursor=#1"),
        get("/api/tasks?limit=0"),
        get("/api/tasks?statsu=pending"),
        get("/api/tasks?status=open"),
        get("/api/tasks?cursor=7"),
        get("/api/tasks?created_after=now"),
        get("/api/tasks?schedule=A"),
        ("DELETE", "/api/tasks?metadata.of=lists&dry_run=true", None),
        ("DELETE", "/api/tasks?metadata.of=lists", None),
        ("DELETE", "/api/tasks?metadata.of=lists", None),
        ("DELETE", "/api/tasks", None),
        ("DELETE", "/api/tasks?all=yes", None),
        ("DELETE", "/api/tasks?all=true&queue=x", None),
        ("DELETE", "/api/tasks?status=failed", None),
    ],
    "queues": [
        (
            "PATCH",
            "/api/queues/slow",
            {"paused": True, "max_retries": 9, "retry": {"backoff": "fixed"}, "timeout": 5, "weight": 3, "rate_limit": 2.5, "concurrency": 4},
        ),
        ("POST", "/api/tasks", {"task_type": "echo", "queue": "slow"}),
        get("/api/tasks/#0"),
        get("/api/tasks/#0/why"),
        ("PATCH", "/api/queues/slow", {"paused": False, "max_retries": None, "concurrency": None, "rate_limit": None}),
        get("/api/tasks/#0?wait=20"),
        ("PATCH", "/api/queues/slow", {"max_length": 0}),
        ("PATCH", "/api/queues/slow", {}),
        *(
            ("PATCH", "/api/queues/slow", {field: value})
            for field, value in (
                ("paused", 1),
                ("weight", 0),
                ("rate_limit", 0),
                ("concurrency", 0),
                ("max_retries", 101),
                ("retry", 3),
                ("max_length", -1),
                ("timeout", 0),
                ("pause", True),
            )
        ),
        ("PATCH", "/api/queues/Slow", {"paused": True}),
        ("PATCH", "/api/queues/slow", 7),
        ("PATCH", "/api/queues/slow", {"max_length": None, "retry": None, "timeout": None, "weight": None}),
    ],
    "schedules": [
        ("PUT", "/api/schedules/report", {"cron": "0 9 * * 1-5", "time_zone": "Europe/Zurich", "task": {"task_type": "echo", "payload": [1]}}),
        (
            "PUT",
            "/api/schedules/report",
            {
                "interval": 3600,
                "jitter": 2,
                "overlap": "queue",
                "catch_up": "one",
                "paused": True,
                "task": {"task_type": "noop", "max_retries": 2, "queue": "mail", "expires_in": 60, "metadata": {"a": "1"}},
            },
        ),
        get("/api/schedules/report"),
        ("DELETE", "/api/schedules/report", None),
        get("/api/schedules/report"),
        *(
            ("PUT", "/api/schedules/wrong", {"task": {"task_type": "echo"}} | more)
            for more in (
                {},
                {"cron": "* * * *"},
                {"cron": "60 * * * *"},
                {"cron": "* * 30 2 *"},
                {"cron": "@often"},
                {"cron": "5-1 * * * *"},
                {"cron": "*/0 * * * *"},
                {"cron": "* * * * sum"},
                {"cron": "* * * * *", "interval": 5},
                {"interval": 0.5},
                {"interval": 5, "time_zone": "UTC"},
                {"cron": 5},
                {"cron": "* * * * *", "time_zone": "Mars"},
                {"cron": "* * * * *", "time_zone": "!"},
                {"interval": 5, "overlap": "wait"},
                {"interval": 5, "task": {}},
                {"interval": 5, "task": None},
                {"interval": 5, "task": {"task_type": "eccho"}},
                {"every": 5},
                {"interval": 5, "task": {"task_type": "echo", "delay": 5}},
                {"interval": 5, "task": {"task_type": "echo", "priority": 11}},
            )
        ),
        ("PUT", "/api/schedules/Wrong", {"interval": 5, "task": {"task_type": "echo"}}),
        ("PUT", "/api/schedules/wrong", 7),
    ],
    "topics": [
        ("POST", "/api/topics/orders.eu.paid", {"payload": {"order": 7}}),
        ("PUT", "/api/subscriptions/all", {"topic": "orders.#", "task": {"task_type": "echo", "queue": "audit", "metadata": {"a": "1"}}}),
        (
            "PUT",
            "/api/subscriptions/paid",
            {
                "topic": "orders.*.paid",
                "task": {
                    "task_type": "echo",
                    "payload": {
                        "order": "{{payload.order}}",
                        "text": "order {{ payload.order }} of {{payload.nobody}} in {{topic}}",
                        "all": ["{{payload}}"],
                    },
                },
            },
        ),
        (
            "PUT",
            "/api/subscriptions/paid",
            {
                "topic": "orders.*.paid",
                "task": {
                    "task_type": "echo",
                    "payload": {
                        "order": "{{payload.lines.1}}",
                        "text": "order {{ payload.order }} of {{payload.nobody}} in {{topic}}",
                        "all": ["{{payload}}"],
                    },
                },
            },
        ),
        get("/api/subscriptions"),
        get("/api/subscriptions/paid"),
        get("/api/subscriptions/pay"),
        ("POST", "/api/topics/orders.eu.paid", {"payload": {"order": 7, "lines": [1, "two"]}, "priority": 9}),
        get("/api/workflows/#0?until=over"),
        get("/api/tasks/#1"),
        get("/api/tasks/#2"),
        *(("POST", "/api/topics/orders.new", {"data": "x", "idempotency_key": "m"}),) * 2,
        ("POST", "/api/topics/orders.new", {"data": "y", "idempotency_key": "m"}),
        ("POST", "/api/topics/nobody", {"idempotency_key": "n"}),
        ("DELETE", "/api/subscriptions/all", None),
        ("DELETE", "/api/subscriptions/all", None),
        *(
            ("POST", f"/api/topics/{topic}", body)
            for topic, body in (("a.*", {}), ("a..b", {}), ("a", 7), ("a", {"payload": 1, "data": 2}), ("a", {"priority": 11}), ("a", {"pay": 1}))
        ),
        *(
            ("PUT", "/api/subscriptions/wrong", body)
            for body in (
                {},
                7,
                {"topic": "a"},
                {"topic": "a b", "task": {"task_type": "echo"}},
                {"topic": "a", "task": {}},
                {"topic": "a", "task": 7},
                {"topic": "a", "task": {"task_type": "eccho"}},
                {"topic": "a", "task": {"task_type": "echo", "run_at": "2030-01-31T23:59:59Z"}},
                {"topic": "a", "task": {"task_type": "echo", "ordering_key": "{{a}}"}},
                {"topic": "a", "task": {"task_type": "echo", "payload": "{{b}}"}},
            )
        ),
        ("DELETE", "/api/subscriptions/paid", None),
    ],
    "invalid workflows": [
        ("POST", "/api/workflows", body)
        for body in (
            {},
            7,
            {"tasks": []},
            {"tasks": 7},
            {"tasks": [7]},
            {"tasks": [{"task_type": "echo"}]},
            {"tasks": [{"ref": "", "task_type": "echo"}]},
            {"tasks": [{"ref": "a", "task_type": "eccho"}]},
            {"tasks": [step("a")] * 2},
            {"tasks": [step("a", depends_on=["b"])]},
            {"tasks": [step("a", depends_on=["a"])]},
            {"tasks": [step("a", depends_on=["b"]), step("b", depends_on=["a"])]},
            {"tasks": [step("a", gather="any")]},
            {"tasks": [step("a", priority=0)]},
            {"tasks": [step("a", idempotency_key="a")]},
            {"tasks": [step("a", depends_on=[UNKNOWN_ID])]},
            {"chain": [{"task_type": "echo"}], "tasks": [step("a")]},
            {"chain": [{"task_type": "echo", "depends_on": ["1"]}]},
            {"task": []},
            {"chain": [{"task_type": "echo"}], "on_task_failure": "go"},
            {"chain": [{"task_type": "echo"}], "always": {"task_type": "eccho"}},
            {"chain": [{"task_type": "echo"}], "always": {"task_type": "echo", "delay": 5}},
            {"chain": [], "name": ""},
            {"tasks": [step("a"), step("b", depends_on=["a"], gather=2)]},
        )
    ],
    "workflows": [
        (
            "POST",
            "/api/workflows",
            {
                "name": "order",
                "tasks": [
                    {"ref": "pay", "task_type": "echo", "payload": {"paid": 12.5}, "compensate": {"task_type": "gather"}},
                    {"ref": "send", "task_type": "fail", "max_retries": 0, "depends_on": ["pay"]},
                    {"ref": "thank", "task_type": "noop", "depends_on": ["send"]},
                ],
                "on_failure": {"task_type": "gather"},
                "on_success": {"task_type": "noop"},
                "always": {"task_type": "noop"},
            },
        ),
        get("/api/workflows/#0?until=over"),
        get("/api/tasks/#1"),
        get("/api/tasks/#3"),
        ("POST", "/api/workflows/#0/tasks", {"tasks": []}),
        ("DELETE", "/api/workflows/#0", None),
        ("POST", "/api/workflows", {"chain": [{"task_type": "echo", "payload": payload} for payload in (1, 2)], "gather": {"task_type": "gather"}}),
        get("/api/workflows/#4?until=over"),
        get("/api/tasks/#7"),
        ("POST", "/api/workflows", {"tasks": [step("wait", delay=600)], "idempotency_key": "flow"}),
        ("POST", "/api/workflows/#8/tasks", {"tasks": [step("more", depends_on=["wait"])]}),
        ("POST", "/api/workflows/#8/tasks", {"tasks": [step("more", depends_on=["wait"])]}),
        ("POST", "/api/workflows/#8/tasks", {"name": "x"}),
        get("/api/workflows/#8"),
        ("DELETE", "/api/workflows/#8", None),
        get("/api/workflows/#8?until=over"),
    ],
    "rejected keys": [
        steps(step("a", unique="k", ordering_key="k")),
        steps(step("a", idempotency_key="k")),
        steps(step("a", task_type="apus.wait", ordering_key="k")),
        steps(step("a", task_type="for_each", unique="k")),
        steps(step("a", unique="k", compensate={"task_type": "echo"})),
        steps(step("a", compensate={"task_type": "echo", "unique": "k"}), always={"task_type": "echo", "unique": "k"}),
        steps(step("a", group="g"), step("b", unique=APPEND, depends_on=["a"]), step("c", unique=APPEND, after_group="g")),
        steps(step("a"), gather={"task_type": "echo", "unique": APPEND}),
        task(unique=APPEND, depends_on=[UNKNOWN_ID]),
        task(unique=APPEND, **nested(step("a"))),
        task(ordering_key="k", **nested(step("a", **nested(step("b", ordering_key="other"))))),
        task(unique="k", **nested(step("a", unique="other", **nested(step("b"))))),
        ("PUT", "/api/schedules/keys", {"interval": 600, "task": {"task_type": "echo", "unique": APPEND}}),
        subscribe(unique="{{topic.a}}"),
        subscribe(fairness_key="{{topic}}{{a}}"),
        subscribe(fairness_key="{{a}}", ordering_key="{{payload.a}}"),
        *(("POST", "/api/topics/keys", {"payload": payload}) for payload in ({}, {"a": ""}, {"a": LONG}, {"a": "\0"})),
        ("DELETE", "/api/subscriptions/keys", None),
    ],
    "keys of steps and schedules": [
        task(ordering_key="steps"),
        task(unique="steps"),
        steps(step("ordered", ordering_key="steps"), step("duplicate", unique="steps")),
        *(get(f"/api/tasks/#{number}{route}") for number in (3, 4) for route in ("", "/why")),
        ("PATCH", "/api/tasks/#0?until=accepted", {"run_at": None}),
        get("/api/tasks/#3?wait=10"),
        get("/api/tasks/#2/why"),
        ("PATCH", "/api/tasks/#1?until=accepted", {"run_at": None}),
        get("/api/workflows/#2?until=over"),
        get("/api/tasks/#4"),
        *(
            ("PUT", "/api/schedules/keys", {"interval": 600, "task": {"task_type": "echo"} | keys})
            for keys in ({"ordering_key": "k"}, {"unique": "k"}, {"unique": {"key": "k", "until": 90}})
        ),
        ("DELETE", "/api/schedules/keys", None),
    ],
    "unique keys": [
        task(unique="k-{{payload.a.0}}", payload={"a": [7]}),
        task(unique="k-7", payload=2),
        get("/api/tasks/#0"),
        *(task(unique={"key": "r", "on_repeat": "replace", "at_most": 900}, payload=n) for n in (1, 2)),
        get("/api/tasks/#1"),
        *(task(unique={"key": "a", "on_repeat": "append", "size": 3}, payload=n, idempotency_key=f"append-{n}") for n in (1, 2, 2)),
        get("/api/tasks/#2"),
        task(unique={"key": "a", "on_repeat": "replace"}),
        get("/api/tasks/#3/why"),
        ("DELETE", "/api/tasks/#0", None),
        task(unique="k-7"),
        task(unique={"key": "p", "until": 600}),
        ("DELETE", "/api/tasks/#5", None),
        task(unique={"key": "p", "until": 600}),
        *(
            task(unique=value)
            for value in (
                "",
                LONG,
                7,
                {},
                {"key": 7},
                {"ky": "k"},
                "{{payload.b}}",
                "{{topic}}",
                {"key": "k", "on_repeat": "add"},
                {"key": "k", "until": "ever"},
                {"key": "k", "until": 0},
                {"key": "k", "at_most": 1, "size": 2, "align": 1},
                {"key": "k", "on_repeat": "append", "size": 1},
                {"key": "k", "on_repeat": "append", "align": 60},
                {"key": "k", "on_repeat": "replace", "until": "end"},
            )
        ),
        task(unique="k", ordering_key="k"),
        task(unique="k", depends_on=["#0"]),
        task(unique="{{payload}}", payload=LONG),
    ],
    "display names and log lines": [
        ("PATCH", "/api/queues/named", {"paused": True}),
        ("POST", "/api/tasks", {"task_type": "echo", "queue": "named"}),
        get("/api/tasks?status=ready&queue=named"),
        get("/api/dead-letters/#0"),
        ("POST", "/api/tasks/#0/retry", {}),
        ("POST", "/api/tasks", {"task_type": "apus.wait", "queue": "named"}),
        ("POST", "/api/tasks/#1/fail", {"message": "no", "logs": ["one"]}),
        get("/api/tasks/#1"),
        get("/api/dead-letters/#1"),
        ("POST", "/api/dead-letters/#1/purge", {}),
        ("DELETE", "/api/tasks/#0", None),
        ("PATCH", "/api/queues/named", {"paused": None}),
    ],
    "approvals and signals": [
        ("POST", "/api/tasks", {"task_type": "apus.wait", "payload": "may I?"}),
        get("/api/tasks/#0"),
        get("/api/tasks/#0/why"),
        ("POST", "/api/tasks", {"task_type": "apus.wait", "depends_on": ["#0"], "expires_in": 600}),
        get("/api/tasks/#1"),
        ("POST", "/api/tasks/#1/complete", {}),
        ("POST", "/api/tasks/#0/complete", {"reslt": 1}),
        ("POST", "/api/tasks/#0/complete", {"result": 1}),
        ("POST", "/api/tasks/#0/fail", {}),
        ("POST", "/api/tasks/#1/fail", {"message": "no"}),
        ("POST", "/api/tasks", {"task_type": "gather", "depends_on": [{"signal": "reply"}]}),
        get("/api/tasks/#2/why"),
        ("POST", "/api/tasks/#2/complete", {}),
        ("POST", "/api/signals/reply", {"a": 1}),
        ("POST", "/api/signals/reply", 2),
        get("/api/tasks/#2?wait=20"),
        get("/api/tasks/#2/parents"),
        ("POST", f"/api/signals/{LONG}", 1),
        get(f"/api/files/{UNKNOWN_ID}"),
        get("/api/files/#0"),
        ("POST", "/api/files?ttl=0", 1),
        ("POST", "/api/files?name=a", [1]),
        *(task(depends_on=value) for value in ([{}], [{"signal": ""}], [{"signal": 7}], [{"signl": "a"}], [{"signal": "a"}] * 2)),
        task(task_type="apus.wait", unique="k"),
        ("PUT", "/api/schedules/wait", {"interval": 5, "task": {"task_type": "apus.wait"}}),
        ("POST", "/api/workflows", {"tasks": [step("a")], "always": {"task_type": "apus.wait"}}),
    ],
    "groups": [
        ("PATCH", "/api/queues/grouped", {"paused": True}),
        ("POST", "/api/workflows", {"tasks": [step("a", group="g", queue="grouped"), step("sum", task_type="noop", after_group="g")], "more": True}),
        get("/api/tasks/#2/why"),
        get("/api/tasks/#3/why"),
        ("POST", "/api/workflows/#0/tasks", {"tasks": [step("b", group="g")], "last": True}),
        ("PATCH", "/api/queues/grouped", {"paused": False}),
        get("/api/workflows/#0?until=over"),
        *(
            ("POST", "/api/workflows", {"tasks": steps})
            for steps in (
                [step("a", after_group="h"), step("b", group="hh")],
                [step("a", wait_at_most=1)],
                [step("a", group="g", after_group="g")],
                [step("a", group="g", compensate={"task_type": "noop"})],
                [step("a", group="")],
                [step(f"{n}", group=f"{n}") for n in range(33)],
                [step("a", group="g", depends_on=["b"]), step("b", after_group="g")],
                [step("a", task_type="apus.wait", after_group="g")],
            )
        ),
        ("POST", "/api/workflows", {"tasks": [step(f"{n}") for n in range(1000)], "more": True}),
        *(task(task_type="apus.workflow", payload=value) for value in (7, {"tasks": [7]}, {"tasks": [step("a")], "more": True})),
    ],
    "a retry by filter": [
        (
            "POST",
            "/api/workflows",
            {
                "tasks": [
                    step("pay", compensate={"task_type": "echo"}),
                    step("ship", task_type="fail", queue="orders", max_retries=0, depends_on=["pay"]),
                    step("later", delay=600, depends_on=["ship"]),
                ]
            },
        ),
        get("/api/workflows/#0?until=over"),
        ("POST", "/api/dead-letters/retry", {"ids": ["#2"]}),
        get("/api/workflows/#0?until=over"),
        get("/api/tasks/#1"),
        ("POST", "/api/signals/brief?ttl=0", 1),
        ("POST", "/api/signals/brief?ttl=60", 1),
    ],
    "unknown types in a nested workflow": [
        task(**MISSPELT),
        task(task_type="apus.workflow", payload={"chain": [MISSPELT]}),
        ("POST", "/api/workflows", {"chain": [MISSPELT]}),
        task(task_type="apus.workflow", payload={"tasks": [step("a", compensate={"task_type": "eccho"})]}),
        ("PUT", "/api/schedules/nested", {"interval": 600, "task": MISSPELT}),
        ("PUT", "/api/subscriptions/nested", {"topic": "nested", "task": MISSPELT}),
    ],
    "a retry after a signal has failed": [
        ("POST", "/api/tasks", {"task_type": "gather", "depends_on": [{"signal": "late"}]}),
        get("/api/tasks/#0"),
        ("POST", "/api/tasks/#1/fail", {}),
        get("/api/tasks/#0?wait=20"),
        ("POST", "/api/signals/late", 7),
        ("POST", "/api/tasks/#1/retry", None),
        ("POST", "/api/tasks/#0/retry?until=accepted", None),
        get("/api/tasks/#0?wait=20"),
    ],
    "a retry of a replaced payload": [
        task(**REPLACING, delay=0),
        get("/api/tasks/#0?wait=20"),
        task(**REPLACING),
        ("POST", "/api/tasks/#0/retry", None),
        ("DELETE", "/api/tasks/#1", None),
        ("POST", "/api/tasks/#0/retry?until=accepted", None),
        get("/api/tasks/#0?wait=20"),
        task(**REPLACING, delay=0, payload={"times": 0}),
        get("/api/tasks/#2?wait=20"),
        ("POST", "/api/tasks/#0/retry", None),
        ("POST", "/api/tasks/#0/retry?until=accepted", {"payload": {"times": 0}}),
        get("/api/tasks/#0?wait=20"),
    ],
    "workflow retries": [
        (
            "POST",
            "/api/workflows",
            {
                "on_failure": {"task_type": "noop"},
                "tasks": [step("pay", compensate={"task_type": "noop"}), step("send", task_type="fail", max_retries=0, depends_on=["pay"])],
            },
        ),
        get("/api/workflows/#0?until=over"),
        *(("POST", "/api/workflows/#0/retry", body) for body in (7, {"task": {}}, {"tasks": {"pay": {"payload": 1}}}, {"tasks": {"send": 7}})),
        ("POST", "/api/workflows/#0/retry", {"tasks": {"send": {"payload": {"times": 0}}}}),
        get("/api/workflows/#0?until=over"),
        get("/api/tasks/#1"),
        get("/api/tasks/#2"),
        ("POST", "/api/workflows/#0/retry", None),
        ("POST", "/api/workflows/#1/retry", None),
    ],
}


class RequestRunner:
    """Sends requests in order, and replaces ids, times and other values that differ between clusters with placeholders."""

    def __init__(self, send):
        self.send = send
        self.ids = []

    def run_all(self, requests):
        return [
            (f"{method} {path} {json.dumps(body)[:100]}", self._normalize(*self._send_scripted(method, path, body), body))
            for method, path, body in requests
        ]

    def _send_scripted(self, method, path, body):
        for number, id in reversed(list(enumerate(self.ids))):
            path = path.replace(f"#{number}", id)
            body = json.loads(json.dumps(body).replace(f"#{number}", id))
        path, _, until = path.partition("?until=")
        while True:
            status, response = self.send(method, path, body)
            if method == "DELETE" and "/workflows/" in path and status == 200:
                # A node responds while the steps are still being cancelled.
                return status, {name: response[name] for name in ("id", "cancel_requested")}
            if path.endswith("/retry") and "/workflows/" in path and status == 200:
                # A node responds while the steps are still being restarted.
                return status, {"id": response["id"]}
            if until == "accepted" and status == 200:
                # The task may already have moved on when a node responds.
                return status, {"id": response["id"]}
            if until != "over" or response["finished_at"]:
                return status, response

    def _normalize(self, status, response, body):
        if status == 200 and response and len(response.get("id") or "") == len(UNKNOWN_ID) and response["id"] not in self.ids:
            self.ids += [response["id"], *(task["id"] for task in response.get("tasks", []))]
        if status == 200 and response:
            # The id of a signal's task appears only among the dependencies of the tasks that wait for it.
            self.ids += [id for id in response.get("depends_on", []) if id not in self.ids]
        if status == 200 and isinstance(body, dict) and body.keys() & {"ordering_key", "unique"}:
            # Only the key's home node knows whether other tasks come first, so the status may differ.
            del response["status"]
        # The single real node reports "degraded", because it is configured for two copies.
        text = json.dumps(response, sort_keys=True, indent=1).replace('"degraded"', '"local"')
        for number, id in enumerate(self.ids):
            text = text.replace(id, f"#{number}")
        text = re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", "TIME", text)
        # The in-memory cluster has no error groups and does not track bulk retries.
        text = re.sub(r'("group": |"id": )"([0-9a-f]{8}|[0-9a-f]+-\d+)"', r"\1null", text)
        # Time passes between two requests to a node.
        text = re.sub(r"\bin \d+[smhd]\b", "in DURATION", text)
        # The version increases with every change to any setting.
        text = re.sub(r'"version": \d+', '"version": 1', text)
        return status, re.sub(r'"(node-[^"]*|memory)"', '"NODE"', re.sub(r"\b[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f-]{21}\b", "ID", text))


def make_runner(client, run=lambda: None):
    """Returns a runner for `client`. `run` is called before each workflow query, to let workflows make progress."""

    def send(method, path, body):
        if method == "GET" and "/workflows/" in path:
            run()
        try:
            return 200, client.call(method, path, body)
        except apus.Refused as error:
            return error.status, error.problem
        except NotInMemory:
            return UNSUPPORTED, None

    return RequestRunner(send)


@pytest.mark.parametrize("name", REQUESTS)
def test_the_in_memory_cluster_responds_like_a_real_node(name, node):
    expected = make_runner(apus.Client(node.url)).run_all(REQUESTS[name])
    with Cluster() as cluster:
        actual = make_runner(cluster.client, cluster.run).run_all(REQUESTS[name])
    for (request, response), (_, of_node) in zip(actual, expected, strict=True):
        # The in-memory cluster cannot tell an unknown name from a newer feature, unless it resembles a known one.
        assert response == of_node or response[0] == UNSUPPORTED and re.search(r'is not a known (field|query parameter)"', of_node[1]), request
