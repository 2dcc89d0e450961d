"""Payloads, results and checkpoints that nodes keep without reading them: encrypted, compressed, or in another format.

An encoded value travels as `{"apus:encoded": BASE64}`. So any process can tell it from a plain one, and both kinds can wait side by side.
"""

from __future__ import annotations

import base64
import collections.abc
import fnmatch
import json
import typing

import apus

_Change = collections.abc.Callable[[bytes], bytes]
#: Routes whose bodies have tasks. Those of subscriptions are left out: a node fills in their payloads.
_ROUTES = ("/api/tasks", "/api/workflows", "/api/schedules")
#: Members of schedules, workflows and steps that have tasks.
_WITH_TASKS = ("task", "tasks", "chain", "gather", "compensate", "on_success", "on_failure", "always")
#: The type of tasks that clients complete, and of signals. No node reads their values.
_WAIT = "apus.wait"


def use_codec(encode: _Change, decode: _Change, *, types: collections.abc.Iterable[str] = ("*",)) -> None:
    """Has all clients and workers of this process encode what tasks carry: `apus.use_codec(zlib.compress, zlib.decompress)`.

    - `encode`: gets JSON as bytes, and returns any bytes. `decode` does the opposite.
    - `types`: whose payloads, results and checkpoints are encoded, as names or patterns such as "pay.*". Types that nodes run never are.
      "apus.wait" stands for the values of `complete` and `signal`. Values of any type are decoded.
    """
    if not callable(encode) or not callable(decode):
        raise TypeError("use_codec takes two functions from bytes to bytes, such as zlib.compress and zlib.decompress")
    codec = Codec(encode, decode, (types,) if isinstance(types, str) else tuple(types))
    # A pair that does not fit would make tasks that nobody can run.
    sample = b'{"apus":"sample"}'
    if (back := decode(codec.encoded(sample))) != sample:
        raise ValueError(f"decode must undo encode: {sample!r} came back as {back!r:.80}")
    apus._codec = codec


class _Unread(dict[str, str]):
    """An encoded value that `decode` has refused. A list of tasks may have it, a handler never gets it."""

    reason: str


class Codec(apus._NoCodec):
    def __init__(self, encode: _Change, decode: _Change, types: tuple[str, ...]) -> None:
        self.encode = encode
        self.decode = decode
        self.types = types

    def encoded(self, text: bytes) -> bytes:
        data = self.encode(text)
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise TypeError(f"encode must return bytes, got {type(data).__name__}")
        return bytes(data)

    def covers(self, task_type: typing.Any) -> bool:
        if not isinstance(task_type, str) or task_type in apus._OF_NODES or task_type.startswith("apus.") and task_type != _WAIT:
            return False
        return any(task_type == pattern or fnmatch.fnmatchcase(task_type, pattern) for pattern in self.types)

    def write(self, task_type: str, value: typing.Any, place: str) -> typing.Any:
        if task_type == "apus.workflow":
            return self.write_tasks(value)
        if value is None or not self.covers(task_type):
            return value
        return {apus._ENCODED: base64.b64encode(self.encoded(apus._json(value, place))).decode()}

    def write_tasks(self, body: typing.Any, path: str = _ROUTES[0]) -> typing.Any:
        path = path.partition("?")[0]
        if path.startswith("/api/signals/"):
            return self.write(_WAIT, body, "value")
        if not path.startswith(_ROUTES):
            return body
        if path.endswith("/complete") and isinstance(body, dict) and "result" in body:
            return body | {"result": self.write(_WAIT, body["result"], "result")}
        if path.endswith("/retry") and body:
            raise ValueError("the codec needs the type of a task to encode its new payload: use client.retry")
        if isinstance(body, (list, tuple)):
            return [self.write_tasks(task) for task in body]
        if not isinstance(body, dict):
            return body
        # Nodes know these fields under several names.
        task_type = body.get("task_type") or body.get("type") or body.get("name") or ""
        unique = body.get("unique")
        key = unique.get("key") if isinstance(unique, dict) else unique
        if isinstance(key, str) and "{{" in key and self.covers(task_type):
            raise ValueError(f"unique: nodes cannot fill in {key!r}, since the payload is encoded: give the key itself, or a function")
        return {
            name: self.write(task_type, value, "payload") if name in ("payload", "data")
            else self.write_tasks(value) if name in _WITH_TASKS else value for name, value in body.items()}

    def read(self, value: typing.Any) -> typing.Any:
        if apus._is_encoded(value):
            try:
                # What comes out is the user's own, and is not searched again.
                return json.loads(self.decode(base64.b64decode(value[apus._ENCODED], validate=True)))
            except Exception as error:  # noqa: BLE001  `whole` raises it. Its text might quote what is secret.
                unread = _Unread(value)
                unread.reason = type(error).__name__
                return unread
        if isinstance(value, dict):
            return {name: self.read(inner) for name, inner in value.items()}
        return [self.read(inner) for inner in value] if isinstance(value, list) else value

    def whole(self, value: typing.Any, place: str) -> typing.Any:
        if isinstance(value, _Unread):
            raise apus.Undecodable(f"the {place} cannot be decoded ({value.reason}): another codec or key has encoded it")
        for inner in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
            self.whole(inner, place)
        return value

    def told(self, reason: object) -> str:
        apus.log.warning("%s", reason)
        return "a value does not fit; the log of the worker says which, since a codec hides values from nodes"
