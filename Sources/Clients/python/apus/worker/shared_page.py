"""Memory that the supervisor shares with one child process."""

from __future__ import annotations

import collections.abc
import mmap
import os
import struct
import tempfile
import zlib

from apus.worker.frames import TimedOutcome, decode_outcomes
from apus.worker.log_ring import LogRing

_STOP_REASONS = ("", "cancelled", "timeout", "lost", "shutdown")


class SharedPage:
    """For data that needs no notification: a write costs no system call, and it survives the child's death.

    The supervisor writes which job must stop. The child writes its progress, and the outcomes of a batch that it has not sent yet.
    Checksums detect a read during a write. With log capture, a `LogRing` follows the page.
    """

    SIZE = 65536
    _STOP = struct.Struct("<Q")
    _IS_STOPPING_AT, _IS_BLOCKED_AT, _IS_SHUTDOWN_HALF_OVER_AT = 8, 9, 10
    _PROGRESS = struct.Struct("<II")
    _PROGRESS_AT = 64
    _OUTCOME = struct.Struct("<III")
    _OUTCOMES_AT = 16384

    def __init__(self, descriptor: int) -> None:
        self.memory = mmap.mmap(descriptor, 0)
        self.logs = LogRing(self.memory, self.SIZE) if len(self.memory) > self.SIZE else None

    @staticmethod
    def create_descriptor(*, has_logs: bool = False) -> int:
        if hasattr(os, "memfd_create"):
            descriptor = os.memfd_create("apus")
        else:
            with tempfile.TemporaryFile() as file:
                descriptor = os.dup(file.fileno())
        os.ftruncate(descriptor, SharedPage.SIZE + (LogRing.SIZE if has_logs else 0))
        return descriptor

    def request_stop(self, job_number: int, reason: str) -> None:
        self._STOP.pack_into(self.memory, 0, job_number << 8 | _STOP_REASONS.index(reason))

    def stop_reason(self, job_number: int) -> str:
        """Empty unless that job must stop."""
        request: int = self._STOP.unpack_from(self.memory, 0)[0]
        return _STOP_REASONS[request & 255] if request >> 8 == job_number else ""

    @property
    def is_stopping(self) -> bool:
        """Whether the worker is shutting down."""
        return self.memory[self._IS_STOPPING_AT] == 1

    @is_stopping.setter
    def is_stopping(self, is_stopping: bool) -> None:
        self.memory[self._IS_STOPPING_AT] = is_stopping

    @property
    def is_shutdown_half_over(self) -> bool:
        """See `Context._is_shutdown_half_over`."""
        return self.memory[self._IS_SHUTDOWN_HALF_OVER_AT] == 1

    @is_shutdown_half_over.setter
    def is_shutdown_half_over(self, is_half_over: bool) -> None:
        self.memory[self._IS_SHUTDOWN_HALF_OVER_AT] = is_half_over

    @property
    def is_blocked(self) -> bool:
        """Whether a function blocks the child's event loop."""
        return self.memory[self._IS_BLOCKED_AT] == 1

    @is_blocked.setter
    def is_blocked(self, is_blocked: bool) -> None:
        self.memory[self._IS_BLOCKED_AT] = is_blocked

    def write_progress(self, data: bytes) -> None:
        """Replaces the previous progress. Data that does not fit is dropped."""
        start = self._PROGRESS_AT + self._PROGRESS.size
        if start + len(data) <= self._OUTCOMES_AT:
            self.memory[start : start + len(data)] = data
            self._PROGRESS.pack_into(self.memory, self._PROGRESS_AT, len(data), zlib.crc32(data))

    def read_progress(self) -> bytes:
        length, checksum = self._PROGRESS.unpack_from(self.memory, self._PROGRESS_AT)
        start = self._PROGRESS_AT + self._PROGRESS.size
        data = self.memory[start : min(start + length, self._OUTCOMES_AT)]
        return data if zlib.crc32(data) == checksum else b""

    def append_outcome(self, position: int, job_number: int, data: bytes) -> int:
        """Position 0 starts a new list. Returns the next position, or 0 if the outcome does not fit."""
        start = (position or self._OUTCOMES_AT) + self._OUTCOME.size
        end = start + len(data)
        if end + self._OUTCOME.size > self.SIZE:
            return 0
        self.memory[start:end] = data
        self._OUTCOME.pack_into(self.memory, start - self._OUTCOME.size, job_number, len(data), zlib.crc32(data))
        return end

    def read_outcomes(self, job_number: int) -> collections.abc.Iterator[TimedOutcome]:
        """The outcomes of consecutive jobs from this one on."""
        position = self._OUTCOMES_AT
        while position + self._OUTCOME.size <= self.SIZE:
            number, length, checksum = self._OUTCOME.unpack_from(self.memory, position)
            start = position + self._OUTCOME.size
            data = self.memory[start : min(start + length, self.SIZE)]
            if number != job_number or zlib.crc32(data) != checksum:
                return
            yield from decode_outcomes(data)
            position, job_number = start + length, job_number + 1
