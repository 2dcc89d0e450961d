"""Nodes expand `{{payload.NAME}}` in the keys of a task. A key that a program computes from data must not be expanded."""

from __future__ import annotations

import re
import typing

#: The options in which nodes expand templates.
TEMPLATE_OPTIONS = ("unique", "ordering_key", "fairness_key")
_TEMPLATE_PATH = re.compile(r"\{\{(.*?)\}\}", re.DOTALL)


class _EscapedKey(str):
    original: str


def is_key_template(option: str, key: typing.Any) -> bool:
    """An ordering or fairness key that refers to neither the payload nor the topic is literal text, even if it has braces."""
    if not isinstance(key, str) or "{{" not in key:
        return False
    paths = _TEMPLATE_PATH.findall(key.replace(" ", ""))
    return option == "unique" or any(path == "topic" or path.lstrip(".").partition(".")[0] == "payload" for path in paths)


def literal_key(option: str, key: typing.Any) -> typing.Any:
    """Escapes the braces in a key that would otherwise be a template."""
    if not is_key_template(option, key):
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


def find_key_template(task: dict[str, typing.Any]) -> tuple[str, str] | None:
    """The name and the key of the first option of a submission that is a template."""
    for option in TEMPLATE_OPTIONS:
        value = task.get(option)
        key = value.get("key") if isinstance(value, dict) else value
        if is_key_template(option, key):
            return option, f"{key}"
    return None
