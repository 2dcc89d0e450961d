"""The work that the library does for one attempt and for one step, counted in calls so that the machine's speed does not matter."""

import dataclasses
import json
import sys
import unittest.mock

import apus
import pytest
from apus.attempts import run_attempt
from apus.context import Context
from apus.testing import Cluster

pytestmark = pytest.mark.python_versions

LEASED = {"id": "1", "task_type": "scalars", "queue": "q", "attempt": 1, "token": "t", "timeout": 9, "metadata": {}, "parents": []}


@apus.task
def scalars(number: int, ratio: float, text: str) -> str:
    return repr((number, ratio, text))


def attempt(payload):
    task = LEASED | {"payload": payload}
    return run_attempt(scalars.definition, task, Context._from_lease(task, _client=None))


def test_a_context_from_a_lease_has_every_field():
    assert list(vars(Context._from_lease(LEASED, _client=None))) == [field.name for field in dataclasses.fields(Context)]


def test_an_attempt_with_scalar_arguments_makes_few_calls(monkeypatch):
    monkeypatch.delitem(sys.modules, "opentelemetry", raising=False)
    payload, calls = {"number": 1, "ratio": 0.5, "text": "a"}, []
    attempt(payload)
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_name))
    try:
        attempt(payload)
    finally:
        sys.setprofile(None)
    assert len(calls) <= 35, calls


def test_scalar_arguments_are_still_checked_converted_and_matched_by_name():
    assert attempt({"number": 1, "ratio": 2, "text": "a"}) == attempt({"text": "a", "ratio": 2.0, "number": 1}) == "(1, 2.0, 'a')"
    assert repr(scalars.call(1, 2, "a").payload["ratio"]) == "2.0"
    with pytest.raises(apus.Failure, match="must be int"):
        attempt({"number": True, "ratio": 0.5, "text": "a"})
    with pytest.raises(apus.Failure, match="no parameter 'other'"):
        attempt({"number": 1, "ratio": 0.5, "other": "a"})
    with pytest.raises(TypeError, match="must be int"):
        scalars.call(True, 0.5, "a")


@apus.task
def many_steps(count: int) -> int:
    return sum(apus.step(f"step {index}", int, index) for index in range(count))


def test_a_step_does_not_parse_the_entries_of_earlier_steps_again():
    """200 steps fill the checkpoint several times. Each has two entries: its result and its times."""
    with Cluster(), unittest.mock.patch("apus.step_store.json", wraps=json) as counted:
        assert many_steps.submit(200).result() == sum(range(200))
    assert counted.loads.call_count <= 4 * 200
