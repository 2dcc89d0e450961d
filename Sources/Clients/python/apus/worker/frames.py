"""The messages between the supervisor and its child processes, and the sockets that carry them."""

from __future__ import annotations

import asyncio
import collections.abc
import socket
import struct
import threading

from apus.transport.http import SOCKET_BYTES
from apus.worker.outcomes import Outcome

_HEADER = struct.Struct("!Ic")
_RESULT_HEADER = struct.Struct("!H?fI")

# From the supervisor:

#: Tasks by lease, each a job of its own. The format is `marshal`, which is several times faster to write and read than JSON.
TASKS = b"t"
#: The same, as one job for a chunk function.
CHUNK = b"c"
#: JSON: a lease and the reason to stop its job. Only for the async process.
STOP = b"s"
#: JSON: a `FailedAttempt` of another process, to be logged with the application's configuration.
FAILURE = b"f"

# From a child:

#: JSON: the `Application` that the process has imported.
IMPORTED = b"i"
#: Text: why the import failed.
IMPORT_FAILED = b"x"
#: Text: the process id. The process now takes tasks.
READY = b"r"
#: JSON: a `Replacement`. It precedes `LAST_OUTCOMES`.
REPLACEMENT = b"m"
#: JSON: the leases of a job that was told to stop, and its captured log lines. It precedes the job's outcomes.
LOGS = b"g"
#: JSON: a lease, and False before the process logs its timeout or True afterwards.
TIMEOUT_LOG = b"w"
#: `TimedOutcome`s. The process can take more tasks.
OUTCOMES = b"o"
#: The same, while the process is still working through its batch.
PARTIAL_OUTCOMES = b"p"
#: The same, and the process must be replaced.
LAST_OUTCOMES = b"l"


def _frame(kind: bytes, body: bytes) -> bytes:
    return _HEADER.pack(len(body), kind) + body


#: An outcome, and how many seconds its function ran.
TimedOutcome = tuple[Outcome, float]


def encode_outcomes(outcomes: list[Outcome], seconds: float) -> bytes:
    parts: list[bytes] = []
    for outcome in outcomes:
        lease = outcome.lease.encode()
        parts += _RESULT_HEADER.pack(len(lease), outcome.is_retryable, seconds, len(outcome.member)), lease, outcome.member
    return b"".join(parts)


def decode_outcomes(data: bytes) -> collections.abc.Iterator[TimedOutcome]:
    position = 0
    while position < len(data):
        lease_size, is_retryable, seconds, size = _RESULT_HEADER.unpack_from(data, position)
        start = position + _RESULT_HEADER.size + lease_size
        position = start + size
        yield Outcome(data[start - lease_size : start].decode(), data[start:position], is_retryable), seconds


class ChildChannel:
    """The child's end, which blocks. The supervisor closes its end to make the child exit."""

    def __init__(self, opened: socket.socket) -> None:
        self.socket = opened
        self.buffer = bytearray()
        self.lock = threading.Lock()

    def receive(self) -> tuple[bytes, bytes] | None:
        """Returns None once the supervisor has closed its end."""
        while not (frame := _take_frame(self.buffer)):
            try:
                data = self.socket.recv(SOCKET_BYTES)
            except ConnectionError:
                return None
            if not data:
                return None
            self.buffer += data
        return frame

    def send(self, kind: bytes, body: bytes = b"") -> None:
        # A closed channel is an orderly stop, which the next `receive` reports.
        try:
            with self.lock:
                self.socket.sendall(_frame(kind, body))
        except ConnectionError:
            pass


def _take_frame(buffer: bytearray) -> tuple[bytes, bytes] | None:
    """Removes the first frame from the buffer, if it is complete."""
    if len(buffer) < _HEADER.size:
        return None
    length, kind = _HEADER.unpack_from(buffer)
    end = _HEADER.size + length
    if len(buffer) < end:
        return None
    body = bytes(buffer[_HEADER.size : end])
    del buffer[:end]
    return kind, body


class SupervisorChannel:
    """The supervisor's end, which never blocks."""

    def __init__(
        self,
        opened: socket.socket,
        on_frame: collections.abc.Callable[[bytes, bytes], None],
        on_close: collections.abc.Callable[[], None],
    ) -> None:
        self.socket = opened
        self.on_frame = on_frame
        self.on_close = on_close
        self.loop = asyncio.get_running_loop()
        self.received = bytearray()
        self.unsent = bytearray()
        self.is_open = True
        self._is_awaiting_writability = False
        opened.setblocking(False)
        self.loop.add_reader(opened, self.read)

    def read(self) -> bool:
        """Returns False if there was nothing to read."""
        if not self.is_open:
            return False
        try:
            data = self.socket.recv(SOCKET_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        if not data:
            self.close()
            self.on_close()
            return False
        self.received += data
        while frame := _take_frame(self.received):
            self.on_frame(*frame)
        return True

    def send(self, kind: bytes, body: bytes = b"") -> None:
        was_idle = not self.unsent
        self.unsent += _frame(kind, body)
        if was_idle:
            self._write()

    def _write(self) -> None:
        if not self.is_open:
            return
        try:
            del self.unsent[: self.socket.send(self.unsent)]
        except BlockingIOError:
            pass
        except OSError:
            # The child has exited, and SIGCHLD reports that.
            self.unsent.clear()
        if self.unsent:
            self.loop.add_writer(self.socket, self._write)
        elif self._is_awaiting_writability:
            self.loop.remove_writer(self.socket)
        self._is_awaiting_writability = bool(self.unsent)

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self.loop.remove_reader(self.socket)
            self.loop.remove_writer(self.socket)
            self.socket.close()
