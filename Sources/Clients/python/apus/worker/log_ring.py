"""A copy of a child's captured log lines in shared memory, which the supervisor reads if the child hangs or dies."""

from __future__ import annotations

import hashlib
import itertools
import mmap
import os
import struct
import zlib

from apus.encoding import to_json
from apus.worker.log_capture import MAX_LOG_LINE_BYTES, last_log_lines


class LogRing:
    """The last `LINES` lines of all jobs of one process. A job is identified by its first lease.

    Each line has a slot of a fixed size, so threads need no lock. A checksum detects a slot that is only partly written.
    """

    LINES = 1000
    #: The digest of the lease, the line's sequence number, its length, and the checksum of the digest and the line.
    _HEADER = struct.Struct("<16sQHI")
    _SLOT_BYTES = _HEADER.size + MAX_LOG_LINE_BYTES
    SIZE = LINES * _SLOT_BYTES

    def __init__(self, memory: mmap.mmap, offset: int) -> None:
        self._memory = memory
        self._slots = range(offset, offset + self.SIZE, self._SLOT_BYTES)
        self._numbers = itertools.count()
        self._pid = os.getpid()

    def append(self, lease: str, line: str) -> None:
        # A process that a task has forked would reuse the sequence numbers.
        if os.getpid() == self._pid:
            key, number, data = _digest(lease), next(self._numbers), line.encode()
            slot = self._HEADER.pack(key, number, len(data), zlib.crc32(key + data)) + data
            start = self._slots[number % self.LINES]
            self._memory[start : start + len(slot)] = slot

    def serialize(self, lease: str) -> bytes:
        """Like `AttemptLog.serialize`."""
        wanted, lines = _digest(lease), {}
        for start in self._slots:
            key, number, length, checksum = self._HEADER.unpack_from(self._memory, start)
            if key == wanted:
                data = self._memory[start + self._HEADER.size : start + self._SLOT_BYTES][:length]
                if zlib.crc32(key + data) == checksum:
                    lines[number] = data.decode(errors="replace")
        return to_json(last_log_lines([lines[number] for number in sorted(lines)])) if lines else b""


def _digest(lease: str) -> bytes:
    return hashlib.sha256(lease.encode()).digest()[:16]
