"""Nodes expand `{{payload.NAME}}` in the keys of a task. A key that a program computes from data must not be expanded."""

from __future__ import annotations

import re
import typing

#: The options in which nodes expand templates.
TEMPLATE_OPTIONS = ("unique", "ordering_key", "fairness_key")
_PAYLOAD_REFERENCE = re.compile(r"\{\{ *payload\b.*?\}\}")


class _EscapedKey(str):
    original: str


def literal_key(key: typing.Any) -> typing.Any:
    """Escapes the braces in a key that would otherwise be a template. Different keys remain different."""
    if not isinstance(key, str) or "{{" not in key:
        return key
    escaped = _EscapedKey(key.replace("%", "%25").replace("{", "%7B"))
    escaped.original = key
    return escaped


def with_unescaped_keys(body: typing.Any) -> typing.Any:
    """For a subscription. The arguments of its calls are templates for values of the message, and so are the keys computed from them."""
    if isinstance(body, dict):
        return {name: with_unescaped_keys(member) for name, member in body.items()}
    if isinstance(body, list):
        return [with_unescaped_keys(element) for element in body]
    return body.original if isinstance(body, _EscapedKey) else body


def find_payload_template(task: dict[str, typing.Any]) -> tuple[str, str] | None:
    """The name and the key of the first option of a submission that refers to its payload."""
    for option in TEMPLATE_OPTIONS:
        value = task.get(option)
        key = value.get("key") if isinstance(value, dict) else value
        if isinstance(key, str) and _PAYLOAD_REFERENCE.search(key):
            return option, key
    return None
