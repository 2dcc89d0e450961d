"""The built-in task types that need no external service. A test provides replacements for the others."""

from __future__ import annotations

import collections.abc
import json
import typing

import apus

from .problems import JSON, Problem
from .records import NESTED
from .routes import Routes
from .workflow_retries import retry_workflow

_LONGEST_SLEEP = 86_400
_STEPS, _PARENTS = 1000, 100
#: Adds tasks to a workflow, and returns the ids of all its steps by ref.
Add = collections.abc.Callable[[list[JSON]], JSON]


def _wrong(message: str, type: str = "invalid_payload") -> apus.Failure:
    return apus.Failure(message, type=type, retryable=False)


def _members(payload: typing.Any, *known: str) -> JSON:
    if not isinstance(payload, dict):
        raise _wrong("payload must be an object")
    for name in payload:
        if name not in known:
            raise _wrong(f"payload has an unknown field {name!r}")
    return payload


def registry(workflow_of: collections.abc.Callable[[str], tuple[str, Add] | None], routes: Routes) -> apus.Registry:
    """`workflow_of` returns a task's ref and a function that extends its workflow, or None if it is in no workflow."""
    made = apus.Registry()

    @made.task("echo")
    def echo(payload: typing.Any) -> typing.Any:
        return payload

    @made.task("noop")
    def noop(_: typing.Any) -> None:
        return None

    @made.task("sleep")
    def sleep(payload: typing.Any, context: apus.Context) -> JSON:
        members = _members(payload, "seconds", "milliseconds")
        if len(members) != 1:
            raise _wrong('payload must have either "seconds" or "milliseconds"')
        seconds = members["seconds"] if "seconds" in members else members["milliseconds"] / 1000
        if not isinstance(seconds, (int, float)) or not 0 <= seconds <= _LONGEST_SLEEP:
            raise _wrong(f"payload must specify a duration from 0 to {_LONGEST_SLEEP} seconds")
        context.sleep(seconds)
        return {"slept": seconds}

    @made.task("fail")
    def fail(payload: typing.Any, context: apus.Context) -> JSON:
        members = _members(payload or {}, "message", "retryable", "times", "retry_after")
        if members.get("times") is not None and context.attempt > members["times"]:
            return {"attempt": context.attempt}
        raise apus.Failure(
            members.get("message") or "failed on purpose",
            type="asked_to_fail",
            retryable=members.get("retryable") is not False,
            retry_after=members.get("retry_after"),
        )

    @made.task("gather")
    def gather(_: typing.Any, context: apus.Context) -> JSON:
        return {
            "parents": [
                {name: parent[name] for name in ("id", "ref") if name in parent}
                | {"status": parent["status"] or "open", "result": context._result(parent)}
                for parent in (context._paged() if context._has_pages else context.parents)
            ]
        }

    @made.task(NESTED)
    def nested(_: typing.Any, context: apus.Context) -> JSON:
        with routes.ledger.lock:
            return _run_workflow(context, routes)

    @made.task("for_each")
    def for_each(payload: typing.Any, context: apus.Context) -> JSON:
        workflow = workflow_of(context.id)
        if not workflow:
            raise _wrong('a "for_each" task must be submitted as a step of a workflow', "not_in_workflow")
        return _add_each(payload, context, *workflow)

    return made


def _run_workflow(context: apus.Context, routes: Routes) -> JSON:
    # The raw payload, which no codec has decoded.
    payload = routes.ledger.tasks[context.id].spec.payload
    if not context.awaited:
        earlier = routes.workflows.nested.get((context.id, payload))
        try:
            if not earlier:
                earlier = routes.workflows.nested[context.id, payload] = routes.workflows.all[routes.POST_workflows({}, json.loads(payload))[1]["id"]]
            elif earlier.status in ("failed", "cancelled"):
                retry_workflow(routes.ledger, earlier, {}, is_nested=True)
                routes.workflows.advance(earlier)
        except Problem as problem:
            raise apus.Failure(f"{problem}", type="workflow_refused", retryable=problem.status != 422) from None
        raise apus.Later(task=earlier.root.id)
    inner = context.awaited[-1]
    if inner["status"] != "completed":
        cause = f": {inner['error']['message']}" if inner["error"] else ""
        raise _wrong(f"workflow {inner['id']} finished with status {inner['status']}{cause}", "workflow_failed")
    routes.workflows.nested.pop((context.id, payload), None)
    steps = routes.workflows.all[inner["id"]].steps
    needed = {id for step in steps for id in step.spec.depends_on}
    return {
        "workflow": inner["id"],
        "results": {step.ref: json.loads(step.result) for step in steps if step.result and not step.spec.group and step.id not in needed},
    }


def _add_each(payload: typing.Any, context: apus.Context, ref: str, add: Add) -> JSON:
    members = _members(payload, "task_type", "items", "from", "then", "group")
    if not isinstance(members.get("task_type"), str):
        raise _wrong("payload.task_type is required; set it to the type of the tasks to create")
    items = members.get("items")
    if items is None:
        if len(context.parents) != 1:
            raise _wrong(f"payload.items is required unless the task has exactly one dependency; this task has {len(context.parents)}")
        items = context.results()[0]
        if members.get("from") is not None:
            items = items.get(members["from"]) if isinstance(items, dict) else None
    if not isinstance(items, list):
        raise _wrong("the items to iterate over must be an array")
    tasks: list[JSON] = [{"ref": f"{ref}-{index}", "task_type": members["task_type"], "payload": item} for index, item in enumerate(items)]
    group = members.get("group") or (ref if len(tasks) >= _STEPS or members.get("then") and len(tasks) > _PARENTS else None)
    before = {"after_group": group} if group else {"depends_on": [task["ref"] for task in tasks]}
    tasks = [task | {"group": group} for task in tasks]
    if members.get("then"):
        tasks.append({"ref": f"{ref}-then", "task_type": members["then"]} | before)
    ids: JSON = {}
    for first in range(0, len(tasks), _STEPS):
        ids |= add(tasks[first : first + _STEPS])
    return {"added": [ids[task["ref"]] for task in tasks]}
