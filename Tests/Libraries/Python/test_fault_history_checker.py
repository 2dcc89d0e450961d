"""The checker of `fault_history` rejects histories that break a rule, and accepts races that only look like that."""

import pytest
from fault_history.checker import check
from fault_history.history import Operation, Outcome

ORDINARY = {"key": None, "delivery": "at_least_once"}
AT_MOST_ONCE = {"key": None, "delivery": "at_most_once"}


def at(start, kind, value=None, code=200, subject="a", seconds=0.1, payload=None):
    outcome = Outcome.UNKNOWN if code is None or code >= 500 else Outcome.REFUSED if code >= 400 else Outcome.ACKNOWLEDGED
    return Operation(kind, subject, value, "n1", start, start + seconds, outcome, code, payload=payload)


def unavailable_task(statuses):
    """Alternates between reading the status and getting 503 for a task, twice a second."""
    pairs = [(at(index / 2, "status", status, subject=None), at(index / 2 + 0.2, "read task", code=503)) for index, status in enumerate(statuses)]
    return [operation for pair in pairs for operation in pair]


@pytest.mark.parametrize(
    ("rule", "history"),
    [
        ("an acknowledged task got 404", [at(0, "submit"), at(1, "read task", code=404), at(2, "read task", ("pending", None))]),
        ("an acknowledged task got 404", [at(0, "submit"), at(1, "cancel", code=404)]),
        ("a cancelled task was leased", [at(0, "cancel", "cancelled"), at(1, "lease", ORDINARY)]),
        ("a completed task was leased", [at(0, "complete", "x"), at(1, "lease", ORDINARY)]),
        ("a cancelled task changed its status or result", [at(0, "cancel", "cancelled"), at(1, "read task", ("scheduled", None))]),
        ("a cancelled task changed its status or result", [at(0, "cancel", "cancelled"), at(0, "complete", "x", seconds=1)]),
        ("a completed task changed its status or result", [at(0, "complete", "x"), at(1, "read task", ("completed", "y"))]),
        ("an at_most_once task was leased twice", [at(0, "lease", AT_MOST_ONCE), at(0, "lease", AT_MOST_ONCE)]),
        ("an idempotency key created two tasks", [at(0, "submit", "k"), at(1, "submit", "k", subject="b")]),
        ("an idempotency key created two tasks", [at(0, "lease", ORDINARY | {"key": "k"}), at(1, "submit", "k", subject="b")]),
        ("a setting does not have its acknowledged value", [at(0, "write setting", 1), at(1, "read setting", None)]),
        ("a setting does not have its acknowledged value", [at(0, "write setting", 1), at(1, "write setting", None), at(2, "read setting", 1)]),
        ("a setting does not have its acknowledged value", [at(0, "write setting", 1, code=409), at(1, "read setting", 1)]),
        (
            "a task's payload changed",
            [at(0, "submit", payload="x"), at(0, "submit", subject="b", payload="y"), at(1, "lease", ORDINARY, payload="y")],
        ),
        (
            "a task has a payload that no client submitted",
            [at(0, "submit", code=504, subject=None, payload="x"), at(1, "lease", ORDINARY, payload="y")],
        ),
        ("a node reported healthy while a task was unavailable", unavailable_task([("healthy", 7)] * 10)),
        ("a valid request got an unexpected error", [at(0, "submit", code=500, subject=None)]),
    ],
)
def test_a_violation_is_found(rule, history):
    assert [violation.rule for violation in check(history)] == [rule]


@pytest.mark.parametrize(
    "history",
    [
        pytest.param([at(0, "submit"), at(1, "read task", code=503), at(2, "read task", code=None)], id="an unavailable task"),
        pytest.param([at(0, "lease", ORDINARY, seconds=3), at(1, "cancel", "cancelled")], id="a lease that overlaps the cancellation"),
        pytest.param([at(0, "submit", code=504, subject=None, payload="x"), at(1, "lease", ORDINARY, payload="x")], id="an unconfirmed submission"),
        pytest.param([at(0, "cancel", code=202), at(1, "complete", "x")], id="a running task that ignores its cancellation"),
        pytest.param([at(0, "cancel", code=504), at(1, "lease", ORDINARY), at(2, "lease", ORDINARY)], id="an unconfirmed cancellation"),
        pytest.param([at(0, "write setting", 1, code=None), at(1, "write setting", 2), at(2, "read setting", 1)], id="a delayed write"),
        pytest.param([at(0, "write setting", 1, seconds=2), at(1, "write setting", 2), at(3, "read setting", 1)], id="overlapping writes"),
        pytest.param(unavailable_task([("healthy", 7)] * 4 + [("degraded", 7)] * 10), id="a fault that takes time to detect"),
        pytest.param(unavailable_task([("healthy", 7)] * 5 + [("healthy", 9)] * 5), id="two faults in different views"),
    ],
)
def test_a_correct_history_is_accepted(history):
    assert check(history) == []


def test_only_a_finished_task_may_be_evicted_and_only_under_a_memory_limit():
    submission, completion, read = at(0, "submit"), at(1, "complete", "x"), at(2, "read task", code=410)
    assert not check([submission, completion, read], may_evict=True)
    assert check([submission, completion, read]) and check([submission, read], may_evict=True)
