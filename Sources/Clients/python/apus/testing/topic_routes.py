"""Topics of the in-memory cluster: a message creates a task for each matching subscription."""

from __future__ import annotations

import re
import typing

from apus.key_templates import is_key_template

from .fields import NAME, NAME_RULE, Reader, kind
from .graphs import Graph, read_submission
from .key_context import KeyContext
from .problems import JSON, Problem, hint, pointer, quoted, written
from .records import Spec
from .route_base import Query, Response, RouteBase
from .uniqueness import rendered_key

_TOPIC = re.compile(r"[\w-]+(\.[\w-]+)*", re.ASCII)
_PATTERN = re.compile(r"([\w-]+|\*|#)(\.([\w-]+|\*|#))*", re.ASCII)
_TOPIC_RULE = "must be at most 255 bytes of dot-separated words made of letters, digits, _ and -"
_PLACE = re.compile(r"\{\{(.*?)\}\}")
_KEY_FIELDS = ("fairness_key", "ordering_key", "unique")
#: Fields that a subscription's task cannot have, with the reason.
_LATER = {
    "run_at": "is not allowed in a subscription; use delay, which counts from when the message is published",
    "expires_at": ("is not allowed in a subscription; use expires_in, which counts from when the message is published"),
    "idempotency_key": ("is not allowed in a subscription; set it on the published message"),
    "idempotency_window": "is not allowed in a subscription; set it on the published message",
    "depends_on": "is not allowed in a subscription",
    "on_dependency_failure": "is not allowed in a subscription",
}
_IN_SUBSCRIPTION = KeyContext(is_in_subscription=True)


def _fits(pattern: list[str], topic: list[str]) -> bool:
    if not pattern:
        return not topic
    if pattern[0] == "#":
        return any(_fits(pattern[1:], topic[count:]) for count in range(len(topic) + 1))
    return bool(topic) and pattern[0] in ("*", topic[0]) and _fits(pattern[1:], topic[1:])


def _filled(template: typing.Any, values: JSON) -> typing.Any:
    """Replaces the template's placeholders with values from the message."""
    if isinstance(template, dict):
        return {name: _filled(member, values) for name, member in template.items()}
    if isinstance(template, list):
        return [_filled(element, values) for element in template]
    if not isinstance(template, str):
        return template

    def value(path: str) -> typing.Any:
        found: typing.Any = values
        for step in path.replace(" ", "").split("."):
            if isinstance(found, list) and step.isdecimal() and int(step) < len(found):
                found = found[int(step)]
            else:
                found = found.get(step) if isinstance(found, dict) else None
        return found

    if whole := _PLACE.fullmatch(template):
        return value(whole[1])

    def text(place: re.Match[str]) -> str:
        found = value(place[1])
        return "" if found is None else found if isinstance(found, str) else written(found)

    return _PLACE.sub(text, template)


def _refers_to_message(path: str) -> bool:
    return path.strip() == "topic" or path.strip().split(".")[0] == "payload"


def _unknown_placeholders(spec: Spec) -> list[tuple[str, str]]:
    """The field and path of each one. A fairness key that never refers to the message is literal text."""
    keys = {"unique": spec.unique.key} if spec.unique else {"ordering_key": spec.ordering_key or ""}
    if spec.fairness_key and is_key_template("fairness_key", spec.fairness_key):
        keys["fairness_key"] = spec.fairness_key
    unknown = [("payload", path) for path in _PLACE.findall(spec.payload) if path.replace(" ", "").split(".")[0] not in ("payload", "topic")]
    return unknown + [(field, path) for field, key in keys.items() for path in _PLACE.findall(key) if not _refers_to_message(path)]


def _message_key(value: str | JSON, field: str, subscription: str, message: JSON) -> str | JSON:
    """Replaces the placeholders in one of the `_KEY_FIELDS` of a subscription's task."""
    if isinstance(value, dict):
        return value | {"key": _message_key(value["key"], field, subscription, message)}
    try:
        key = rendered_key(value, message, field) if is_key_template(field, value) else value
    except ValueError as error:
        detail = f'does not fit subscription {quoted(subscription)}, whose "{field}" {error}'
        raise Problem.of([{"pointer": "/payload", "detail": detail}], "message", "nothing was published") from None
    return key


class TopicRoutes(RouteBase):
    def _subscription(self, name: str) -> JSON:
        if name in self.subscriptions:
            return self.subscriptions[name]
        raise Problem("not-found", f"subscription {quoted(name)} not found{hint(name, self.subscriptions)}")

    def GET_subscriptions(self, query: Query, _: typing.Any) -> Response:
        self.check(query)
        return 200, {"subscriptions": [subscription for _, subscription in sorted(self.subscriptions.items())]}

    def GET_subscriptions_x(self, name: str, query: Query, _: typing.Any) -> Response:
        self.check(query)
        return 200, self._subscription(name)

    def DELETE_subscriptions_x(self, name: str, query: Query, _: typing.Any) -> Response:
        self.check(query)
        self._subscription(name)
        del self.subscriptions[name]
        return 204, None

    def PUT_subscriptions_x(self, name: str, query: Query, body: typing.Any) -> Response:
        self.check(query)
        if not NAME.fullmatch(name):
            raise Problem.at("subscription", f"{NAME_RULE}, got {quoted(name)}")
        reader = Reader()
        given: JSON = {}
        if not isinstance(body, dict):
            reader.report("", f"must be an object with any of topic, task, got {kind(body)}")
        for member, value, place in reader.members(body if isinstance(body, dict) else {}, ("topic", "task")):
            if member == "task":
                given[member] = value if reader.a(dict, value, place, 'an object with "task_type"') else None
                continue
            given[member] = reader.string(value, place)
            if given[member] is not None and not (_PATTERN.fullmatch(given[member]) and len(given[member]) <= 255):
                reader.report(place, f"{_TOPIC_RULE} (* matches one word, # matches any number of words), got {quoted(given[member])}")
        if given.get("task") is not None:
            self._check_task(given["task"], reader)
        if not reader.errors:
            for member in ("topic", "task"):
                if given.get(member) is None:
                    reader.report(f"/{member}", "is required")
        if reader.errors:
            raise Problem.of(reader.errors, "subscription")
        is_new = name not in self.subscriptions
        self.subscriptions[name] = {"name": name, **given}
        return 201 if is_new else 200, self.subscriptions[name]

    def _check_task(self, task: JSON, reader: Reader) -> None:
        for name, value in task.items():
            if name in _LATER and value is not None:
                reader.report(f"/task{pointer(name)}", _LATER[name])
        submission = read_submission(task, self.ledger.now, lambda _, __: {}, _IN_SUBSCRIPTION)
        for error in submission.reader.errors:
            reader.report(f"/task{error['pointer']}", error["detail"])
        for field, path in [] if submission.reader.errors else _unknown_placeholders(submission.spec)[:1]:
            places = "{{topic}}, {{payload}}, or a field such as {{payload.order.id}}"
            reader.report(f"/task/{field}", f"has the unknown placeholder {{{{{path}}}}}; use {places}")
        if not reader.errors:
            self.ledger.check_types(submission.spec, "/task")

    def POST_topics_x(self, topic: str, query: Query, body: typing.Any) -> Response:
        self.check(query)
        if not _TOPIC.fullmatch(topic) or len(topic) > 255:
            raise Problem.at("topic", f"{_TOPIC_RULE}, got {quoted(topic)}")
        reader, names = Reader(), ("payload", "data", "priority", "idempotency_key", "idempotency_window")
        given: JSON = dict.fromkeys(names)
        if not isinstance(body, dict):
            reader.report("", f"must be an object with any of {', '.join(names)}, got {kind(body)}")
        else:
            if body.get("payload") is not None and body.get("data") is not None:
                reader.report("/data", 'must not be set twice; "data" is an alias of "payload"')
            for name, value, place in reader.members(body, names):
                given[name] = reader.priority(value, place) if name == "priority" else value
        if reader.errors:
            raise Problem.of(reader.errors, "message", "nothing was published")
        message = {"payload": body.get("data") if body.get("payload") is None else body["payload"], "topic": topic}
        tasks = [
            self._task_of(subscription, message, given["priority"])
            for _, subscription in sorted(self.subscriptions.items())
            if _fits(subscription["topic"].split("."), topic.split("."))
        ]
        if not tasks and given["idempotency_key"] is None:
            return 200, {"id": None, "topic": topic, "tasks": []}
        keys = {name: given[name] for name in ("idempotency_key", "idempotency_window")}
        request = {"name": topic, "on_task_failure": "continue", "tasks": tasks} | keys
        graph = Graph(request, self.ledger.now, self.defaults, is_message=True, context=_IN_SUBSCRIPTION)
        graph.fingerprint = written([topic, body])
        workflow, is_repeated = self.workflows.submit(graph)
        deliveries = [{"subscription": ref, "id": id} for ref, id in workflow.refs.items()]
        return 200 if is_repeated else 202, {"id": workflow.root.id, "topic": topic, "tasks": deliveries}

    @staticmethod
    def _task_of(subscription: JSON, message: JSON, priority: int | None) -> JSON:
        task = {name: value for name, value in subscription["task"].items() if value is not None}
        template = task.get("payload", task.get("data"))
        own = {name: value for name, value in task.items() if name not in ("payload", "data")}
        return (
            own
            | {field: _message_key(own[field], field, subscription["name"], message) for field in _KEY_FIELDS if field in own}
            | {
                "ref": subscription["name"],
                "payload": message["payload"] if template is None else _filled(template, message),
                "metadata": {**(task.get("metadata") or {}), "topic": message["topic"], "subscription": subscription["name"]},
            }
            | ({} if priority is None else {"priority": priority})
        )
