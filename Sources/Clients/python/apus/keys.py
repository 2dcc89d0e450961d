"""Generates idempotency keys, preferably ones that the current node is responsible for."""

from __future__ import annotations

import collections.abc
import os
import re
import typing

from apus.limits import GENERATED_KEY_SECONDS, MAX_KEY_SECONDS

_FNV_PRIME, _FNV_MASK = 0x100000001B3, (1 << 64) - 1
#: The state of FNV-1a after the byte 1, which marks an idempotency key.
_FNV_START = (0xCBF29CE484222325 ^ 1) * _FNV_PRIME & _FNV_MASK
_MAX_KINDS = 1000
_SHARD_SET = re.compile("[0-9a-f]{64}")

#: A task type and its `queue` option. A node's advice depends on the limits of both.
TaskKind = tuple[str, str]


def task_kind(body: dict[str, typing.Any]) -> TaskKind:
    return f"{body.get('task_type')}", f"{body.get('queue')}"


def generated_key_window(timeout: float) -> float:
    """The `idempotency_window` of a generated key. Nodes must remember the key for as long as a request with this timeout may be retried."""
    return min(max(GENERATED_KEY_SECONDS, 2 * timeout), MAX_KEY_SECONDS)


def random_keys(shards: int = 0) -> collections.abc.Iterator[str]:
    """Yields random UUIDs. If `shards` is not 0, each key hashes to a shard whose bit is set, as nodes compute it in `KeyShard`.

    Consecutive keys may differ only in their last digit, which saves most of the hashing. The iterator must therefore not outlive one
    submission: after a fork, both processes would get the same keys.
    """
    while True:
        digits = os.urandom(16).hex()
        stem = f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-a{digits[17:20]}-{digits[20:31]}"
        if not shards:
            yield stem + digits[31]
            continue
        state = _FNV_START
        for byte in stem.encode():
            state = (state ^ byte) * _FNV_PRIME & _FNV_MASK
        for byte in b"0123456789abcdef":
            folded = (state ^ byte) * _FNV_PRIME & _FNV_MASK
            folded ^= folded >> 32
            folded ^= folded >> 16
            if shards >> ((folded ^ folded >> 8) & 0xFF) & 1:
                yield stem + chr(byte)


class KeyGenerator:
    """Follows the `Apus-Key-Shards` header, so that a node need not forward a submission to the home of its key.

    Outdated advice costs only that hop. Every change is a single dictionary operation, so no lock is needed.
    """

    def __init__(self) -> None:
        self._shards: dict[TaskKind, int] = {}

    def keys_for(self, kind: TaskKind) -> collections.abc.Iterator[str]:
        """See `random_keys`."""
        return random_keys(self._shards.get(kind, 0))

    def follow(self, header: str, kinds: typing.Iterable[TaskKind]) -> None:
        """Any value but a set of shards means random keys."""
        shards = int(header, 16) if _SHARD_SET.fullmatch(header) else 0
        if len(self._shards) >= _MAX_KINDS:
            self.reset()
        self._shards.update(dict.fromkeys(kinds, shards))

    def reset(self) -> None:
        self._shards = {}
