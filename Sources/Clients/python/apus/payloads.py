"""Extracts the arguments of a task function from its payload."""

from __future__ import annotations

import typing

from apus.codec import current_codec
from apus.context import Context
from apus.errors import Failure
from apus.limits import DEFAULTS_MEMBER, RESULTS_MEMBER

#: In `apus:results`, marks the parameter that receives the results of the group that the step waits for.
GROUP_SOURCE = "group"


def payload_arguments(task_type: str, payload: dict[str, typing.Any], names: list[str], required: list[str]) -> dict[str, typing.Any]:
    """The JSON of each argument, including the defaults that the submitter has recorded."""
    if list(payload) == names:
        return payload
    defaults = payload.get(DEFAULTS_MEMBER)
    if isinstance(defaults, dict):
        payload = {name: value for name, value in (defaults | payload).items() if name in names or name in payload and name != DEFAULTS_MEMBER}
    if unknown := sorted(set(payload) - set(names)):
        raise incompatible_payload(f"{task_type}() has no parameter {unknown[0]!r}")
    if missing := [name for name in required if name not in payload]:
        raise incompatible_payload(f"{task_type}({missing[0]}) is missing")
    return payload


def permanent_failure(reason: object, type: str = "invalid_payload") -> Failure:
    return Failure(current_codec().redact(reason), type=type, retryable=False)


def incompatible_payload(reason: object) -> Failure:
    """A payload that this version of the function cannot read. It is retried: during a deploy or a rollback, another worker can."""
    return Failure(current_codec().redact(reason), type="invalid_payload")


def join_payloads(task_type: str, parameter: str, payloads: list[typing.Any]) -> dict[str, typing.Any]:
    """Returns the payload of one call, with the lists of all submissions concatenated."""
    items: list[typing.Any] = []
    for payload in payloads:
        if not isinstance(payload, dict):
            raise permanent_failure(f"each merged payload must be an object with the list {parameter!r}, got {payload!a:.80}")
        submitted = payload_arguments(task_type, payload, [parameter], [parameter])[parameter]
        if not isinstance(submitted, list):
            raise incompatible_payload(f"{task_type}({parameter}): must be list, got {submitted!a:.80}")
        items += submitted
    return {parameter: items}


def fill_in_results(payload: dict[str, typing.Any], context: Context) -> dict[str, typing.Any]:
    """Adds the results of other steps to a step's arguments. A list contains only the results of completed steps."""

    def value(source: typing.Any) -> typing.Any:
        if isinstance(source, int):
            return context._result(context.parents[source])
        parents = list(context._paged()) if source == GROUP_SOURCE else [context.parents[each] for each in source]
        numbers = [parent.get("ref", "").rpartition("#")[2] for parent in parents]
        if all(number.isdecimal() for number in numbers):
            # Nodes sort by id, which is not the order of the steps if the parts reached nodes whose clocks differ.
            parents = [parents[index] for index in sorted(range(len(parents)), key=lambda index: int(numbers[index]))]
        return [context._result(parent) for parent in parents if parent["status"] == "completed"]

    arguments = dict(payload)
    sources = arguments.pop(RESULTS_MEMBER)
    try:
        return arguments | {name: value(source) for name, source in sources.items()}
    except (AttributeError, IndexError, TypeError):
        raise permanent_failure(f"{RESULTS_MEMBER} does not match the task's {len(context.parents)} dependencies: {sources!a:.80}") from None
