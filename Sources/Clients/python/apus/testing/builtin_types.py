"""The built-in task types that need no external service. A test provides replacements for the others."""

from __future__ import annotations

import collections.abc
import json
import typing

import apus

from .graphs import CYCLE_RULE, GROUP_RULE
from .problems import JSON, Problem, nearest
from .records import NESTED, Spec
from .routes import Routes
from .workflow_retries import retry_workflow

_LONGEST_SLEEP = 86_400
_STEPS, _PARENTS = 1000, 100
#: The group of the added steps that do not fit among a workflow's ungrouped steps.
_SHARED_GROUP = "(for_each)"
#: Adds tasks to a workflow, and returns the ids of all its steps by ref.
Add = collections.abc.Callable[[list[JSON]], JSON]


class StubRegistry(apus.Registry):
    """Functions that stand in for those of nodes or other programs. Any name is allowed, and a built-in type remains built-in."""

    def __init__(self) -> None:
        super().__init__()
        self.taken = frozenset()

    def _replace_builtin_types(self, task_types: collections.abc.Iterable[str]) -> None:
        pass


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
    made = StubRegistry()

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
        return _add_each(payload, context, routes, *workflow)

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


def _add_each(payload: typing.Any, context: apus.Context, routes: Routes, ref: str, add: Add) -> JSON:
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
    spec = routes.ledger.tasks[context.id].spec
    options = _inherited_options(spec, members["task_type"], routes)
    tasks: list[JSON] = [{"ref": f"{ref}-{index}", "payload": item} | options for index, item in enumerate(items)]
    then = {"ref": f"{ref}-then"} | _inherited_options(spec, members["then"], routes) if members.get("then") else None
    known = routes.ledger.known()
    if unknown := sorted({task["task_type"] for task in (*tasks, then) if task}.difference(known)):
        advice = f'; did you mean "{name}"?' if (name := nearest(unknown[0], known)) else ""
        raise _wrong(f"no node has a handler for {', '.join(unknown)}{advice}", "unknown_task_type")
    # The groups to try, where None means no group. The next one is tried if the tasks do not fit.
    groups: list[str | None] = [None, _SHARED_GROUP, ref] if len(tasks) < _STEPS else [ref, _SHARED_GROUP]
    if members.get("group") or then and len(tasks) > _PARENTS:
        groups = [members.get("group") or ref]
    for group in groups:
        try:
            return {"added": _add_to_group(tasks, then, group, add)}
        except Problem as problem:
            if CYCLE_RULE in f"{problem}":
                raise _wrong(f"the added tasks {CYCLE_RULE}") from None
            if GROUP_RULE not in f"{problem}":
                raise
    raise _wrong(GROUP_RULE, "added_tasks_refused")


def _inherited_options(spec: Spec, task_type: str, routes: Routes) -> JSON:
    """An added step has the options of the `for_each` step. Of its type's defaults, only `at_most_once` applies."""
    delivery = "at_most_once" if routes.defaults("types", task_type).get("delivery") == "at_most_once" else spec.delivery
    return {
        "task_type": task_type,
        "queue": spec.queue,
        "priority": spec.priority,
        "max_retries": spec.max_retries,
        "retry": spec.retry.document,
        "timeout": spec.timeout / 1000,
        # The task of a nested workflow always needs two attempts.
        "delivery": "at_least_once" if task_type == NESTED else delivery,
        "result_ttl": spec.result_ttl / 1000,
        "fairness_key": spec.fairness_key,
    }


def _add_to_group(items: list[JSON], then: JSON | None, group: str | None, add: Add) -> list[str]:
    tasks: list[JSON] = [task | {"group": group} for task in items]
    if then and group in (None, _SHARED_GROUP):
        # The shared group also has the steps of other `for_each` steps, for which `then` must not wait.
        tasks.append(then | {"depends_on": [task["ref"] for task in items], "on_dependency_failure": "fail" if items else None})
    elif then:
        tasks.append(then | {"after_group": group, "on_dependency_failure": "fail"})
    ids: JSON = {}
    for first in range(0, len(tasks), _STEPS):
        try:
            ids |= add(tasks[first : first + _STEPS])
        except Problem as problem:
            if not then or group != _SHARED_GROUP or GROUP_RULE not in f"{problem}":
                raise
            # `then` joins the group only as a last resort, because a nested workflow's result omits grouped steps.
            ids |= add([task | {"group": group} for task in tasks])
    return [ids[task["ref"]] for task in tasks]
