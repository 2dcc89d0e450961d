"""Client-side encoding of payloads, results and checkpoints, such as encryption or compression.

An encoded value is sent as `{"apus:encoded": BASE64}`, so any process can recognize it, and plain and encoded tasks can share a queue.
"""

from __future__ import annotations

import base64
import collections
import collections.abc
import fnmatch
import json
import typing

from apus.aliases import A
from apus.encoding import to_json
from apus.errors import Undecodable
from apus.key_templates import find_key_template
from apus.limits import BUILTIN_TASK_TYPES, ENCODED_MEMBER, WORKFLOW_TASK_TYPES
from apus.logs import log
from apus.process_state import process_state


def is_encoded(value: typing.Any) -> bool:
    return isinstance(value, dict) and len(value) == 1 and ENCODED_MEMBER in value


class PlainCodec:
    """The default codec, which leaves values unchanged. `use_codec` replaces it."""

    def covers(self, task_type: typing.Any) -> bool:
        """Whether the data of this task type is encoded."""
        return False

    def write(self, task_type: str, value: typing.Any, label: str) -> typing.Any:
        """Encodes a payload, result or checkpoint. `label` names it in error messages."""
        return value

    def write_tasks(self, body: A, path: str = "/api/tasks") -> A:
        """Encodes all payloads in a request body."""
        return body

    def read(self, value: typing.Any) -> typing.Any:
        """Decodes encoded values at any depth. A value that cannot be decoded is left encoded."""
        return value

    def require_decoded(self, value: typing.Any, label: str) -> typing.Any:
        """Raises `Undecodable` if `read` has left a value encoded."""
        # Merged payloads are encoded individually.
        if is_encoded(value) or isinstance(value, list) and any(map(is_encoded, value)):
            raise Undecodable(f"the {label} is encoded, and this process has no codec: call apus.use_codec")
        return value

    def decoded(self, value: typing.Any, label: str) -> typing.Any:
        """`read` and `require_decoded`."""
        return value if type(value) is dict and ENCODED_MEMBER not in value else self.require_decoded(value, label)

    def redact(self, reason: object) -> str:
        """The text to report to nodes for an error message that may quote a value."""
        return f"{reason}"


_PLAIN_CODEC = PlainCodec()


def current_codec() -> PlainCodec:
    return process_state.codec or _PLAIN_CODEC


_Transform = collections.abc.Callable[[bytes], bytes]
#: Routes whose bodies contain tasks. Subscriptions are not listed, because nodes fill in their payloads.
_ROUTES_WITH_TASKS = ("/api/tasks", "/api/workflows", "/api/schedules")
#: Members of schedules, workflows and steps that contain tasks.
_MEMBERS_WITH_TASKS = ("task", "tasks", "chain", "gather", "compensate", "on_success", "on_failure", "always")
#: The type of signals and of tasks that clients complete. Nodes do not read their values.
_WAIT_TYPE = "apus.wait"


def use_codec(encode: _Transform, decode: _Transform, *, types: collections.abc.Iterable[str] = ("*",)) -> None:
    """Makes all clients and workers in this process encode task data: `apus.use_codec(zlib.compress, zlib.decompress)`.

    - `encode`: takes JSON as bytes, and returns any bytes. `decode` reverses it.
    - `types`: the task types whose payloads, results, checkpoints and log lines are encoded, as names or patterns such as "pay.*". A pattern
      matches a built-in type only if this program defines a function for it. "apus.wait" stands for the values of `complete` and `signal`.
      Decoding applies to all types.
    """
    if not callable(encode) or not callable(decode):
        raise TypeError("use_codec takes two functions from bytes to bytes, such as zlib.compress and zlib.decompress")
    codec = Codec(encode, decode, (types,) if isinstance(types, str) else tuple(types))
    # A mismatched pair would create tasks that no worker can run.
    sample = b'{"apus":"sample"}'
    if (decoded := decode(codec.encoded(sample))) != sample:
        raise ValueError(f"decode must undo encode: {sample!r} came back as {decoded!r:.80}")
    process_state.codec = codec


class _Undecoded(dict[str, str]):
    """An encoded value for which `decode` raised. It can appear in a task listing, but is never passed to a task function."""

    reason: str


class Codec(PlainCodec):
    def __init__(self, encode: _Transform, decode: _Transform, types: tuple[str, ...]) -> None:
        self.encode = encode
        self.decode = decode
        self.types = types

    def encoded(self, text: bytes) -> bytes:
        data = self.encode(text)
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise TypeError(f"encode must return bytes, got {type(data).__name__}")
        return bytes(data)

    def covers(self, task_type: typing.Any) -> bool:
        if not isinstance(task_type, str) or task_type in WORKFLOW_TASK_TYPES or task_type.startswith("apus.") and task_type != _WAIT_TYPE:
            return False
        if task_type in BUILTIN_TASK_TYPES and task_type not in process_state.replaced_types:
            # Nodes must read the payload, unless another program handles the type, which a pattern cannot express.
            return task_type in self.types
        return any(task_type == pattern or fnmatch.fnmatchcase(task_type, pattern) for pattern in self.types)

    def write(self, task_type: str, value: typing.Any, label: str) -> typing.Any:
        if task_type == "apus.workflow":
            return self.write_tasks(value)
        if value is None or not self.covers(task_type):
            return value
        return {ENCODED_MEMBER: base64.b64encode(self.encoded(to_json(value, label))).decode()}

    def write_tasks(self, body: typing.Any, path: str = _ROUTES_WITH_TASKS[0]) -> typing.Any:
        path = path.partition("?")[0]
        if path.startswith("/api/signals/"):
            return self.write(_WAIT_TYPE, body, "value")
        if not path.startswith(_ROUTES_WITH_TASKS):
            return body
        if path.endswith("/complete") and isinstance(body, dict) and "result" in body:
            return body | {"result": self.write(_WAIT_TYPE, body["result"], "result")}
        if path.endswith("/retry") and body:
            raise ValueError("the codec needs the task's type to encode a new payload; use client.retry() instead of a raw API request")
        if isinstance(body, (list, tuple)):
            return [self.write_tasks(task) for task in body]
        if not isinstance(body, dict):
            return body
        # Nodes accept several names for these fields.
        task_type = body.get("task_type") or body.get("type") or body.get("name") or ""
        if (template := find_key_template(body)) and self.covers(task_type):
            option, key = template
            raise ValueError(f"{option}: nodes cannot expand the template {key!r}, because the payload is encoded; pass a literal key or a function")
        return {
            name: self.write(task_type, value, "payload")
            if name in ("payload", "data")
            else self.write_tasks(value)
            if name in _MEMBERS_WITH_TASKS
            else value
            for name, value in body.items()
        }

    def read(self, value: typing.Any) -> typing.Any:
        if is_encoded(value):
            try:
                # The decoded value is user data, so it is not searched for further encoded values.
                return json.loads(self.decode(base64.b64decode(value[ENCODED_MEMBER], validate=True)))
            except Exception as error:  # noqa: BLE001  `require_decoded` reports only its type, since the message might quote a secret.
                undecoded = _Undecoded(value)
                undecoded.reason = type(error).__name__
                return undecoded
        if isinstance(value, dict):
            return {name: self.read(inner) for name, inner in value.items()}
        return [self.read(inner) for inner in value] if isinstance(value, list) else value

    def require_decoded(self, value: typing.Any, label: str) -> typing.Any:
        if isinstance(value, _Undecoded):
            raise Undecodable(f"the {label} cannot be decoded ({value.reason}); it was encoded with a different codec or key")
        for inner in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
            self.require_decoded(inner, label)
        return value

    def decoded(self, value: typing.Any, label: str) -> typing.Any:
        return self.require_decoded(self.read(value), label)

    def redact(self, reason: object) -> str:
        log.warning("%s", reason)
        return "a value does not match its annotation; see the worker's log, because a codec hides values from nodes"
