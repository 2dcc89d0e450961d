"""What the keeper of a worker and its processes say to each other, over sockets."""

from __future__ import annotations

import asyncio
import collections.abc
import os
import socket
import struct
import threading
import typing

_HEADER = struct.Struct("!Ic")
_PIECE = 1 << 18

# Kinds of frames. From the keeper:

#: JSON: a list of leases with their tasks, as the node has written them. `Claims` says how many of them the process may begin.
TASKS = b"t"
#: The same, for a function that gets them all at once.
CHUNK = b"c"
#: JSON: a lease, and why nobody needs the result any more. For the process with the loop.
STOP = b"s"
#: The worker has been asked to end.
NOTICE = b"n"

# And to it:

#: The modules are imported. JSON: what they have.
IMPORTED = b"i"
#: They cannot be. Text: why.
BROKEN = b"x"
#: The process with this number takes tasks now.
READY = b"r"
#: How attempts have ended: `Ending`. A child has nothing more to do.
OUTCOMES = b"o"
#: The same, and it goes on.
SOME = b"s"
#: The same, and the process ends.
LAST = b"l"


def frame(kind: bytes, body: bytes = b"") -> bytes:
    return _HEADER.pack(len(body), kind) + body


class Channel:
    """For a process that waits for its frames."""

    def __init__(self, opened: socket.socket) -> None:
        self.socket = opened
        self.buffer = b""
        self.lock = threading.Lock()

    def receive(self) -> tuple[bytes, bytes] | None:
        """None: the other side has ended."""
        while len(self.buffer) < _HEADER.size:
            if not (piece := self.socket.recv(_PIECE)):
                return None
            self.buffer += piece
        length, kind = _HEADER.unpack_from(self.buffer)
        end = _HEADER.size + length
        if len(self.buffer) < end:
            pieces, missing = [self.buffer], end - len(self.buffer)
            while missing > 0:
                if not (piece := self.socket.recv(_PIECE)):
                    return None
                pieces.append(piece)
                missing -= len(piece)
            self.buffer = b"".join(pieces)
        body, self.buffer = self.buffer[_HEADER.size:end], self.buffer[end:]
        return kind, body

    def send(self, kind: bytes, body: bytes = b"") -> None:
        with self.lock:
            self.socket.sendall(frame(kind, body))


class Line:
    """The keeper's end. It never waits."""

    def __init__(
        self, opened: socket.socket, hear: collections.abc.Callable[[bytes, bytes], None], end: collections.abc.Callable[[], None],
    ) -> None:
        self.socket = opened
        self.hear = hear
        #: Called when the process has closed its end.
        self.end = end
        self.loop = asyncio.get_running_loop()
        self.received = bytearray()
        self.unsent = b""
        self.is_open = True
        opened.setblocking(False)
        self.loop.add_reader(opened, self.read)

    def read(self) -> bool:
        """False: there is nothing more at the moment."""
        if not self.is_open:
            return False
        try:
            piece = self.socket.recv(_PIECE)
        except BlockingIOError:
            return False
        except OSError:
            piece = b""
        if not piece:
            self.close()
            self.end()
            return False
        received = self.received
        received += piece
        while len(received) >= _HEADER.size:
            length, kind = _HEADER.unpack_from(received)
            end = _HEADER.size + length
            if len(received) < end:
                break
            body = bytes(received[_HEADER.size:end])
            del received[:end]
            self.hear(kind, body)
        return True

    def send(self, kind: bytes, body: bytes = b"") -> None:
        is_first = not self.unsent
        self.unsent += frame(kind, body)
        if is_first:
            self.write()

    def write(self) -> None:
        if not self.is_open:
            return
        try:
            sent = self.socket.send(self.unsent)
        except BlockingIOError:
            sent = 0
        except OSError:
            # The process has ended; the keeper will hear of it.
            return
        self.unsent = self.unsent[sent:]
        if self.unsent:
            self.loop.add_writer(self.socket, self.write)
        else:
            self.loop.remove_writer(self.socket)

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self.loop.remove_reader(self.socket)
            self.loop.remove_writer(self.socket)
            self.socket.close()


class Claims:
    """Has several tasks for one process, that begins them one after the other, as long as nobody else does.

    There is a token for each but the first one. Whoever takes it has the task: the process, from the front, or the keeper, from the back.
    """

    def __init__(self, taken: int, given: int | None = None) -> None:
        self.taken = taken
        #: Only the keeper can give some.
        self.given = given
        self.is_open = True

    @staticmethod
    def make() -> Claims:
        claims = Claims(*os.pipe())
        os.set_blocking(claims.taken, False)
        return claims

    def give(self, count: int) -> None:
        if count and self.given is not None:
            os.write(self.given, bytes(count))

    def take(self, most: int = 1) -> int:
        """How many it got."""
        try:
            return len(os.read(self.taken, most))
        except BlockingIOError:
            return 0

    def close(self) -> None:
        self.is_open = False
        os.close(self.taken)
        if self.given is not None:
            os.close(self.given)


class Ending(typing.NamedTuple):
    """How an attempt has ended."""

    lease: str
    is_retryable: bool
    #: For how long its function ran.
    seconds: float
    #: As the cluster is told.
    end: bytes

    def write(self) -> bytes:
        return _ENDING.pack(len(self.lease), self.is_retryable, self.seconds, len(self.end)) + self.lease.encode() + self.end

    @staticmethod
    def read(text: bytes) -> collections.abc.Iterator[Ending]:
        place = 0
        while place < len(text):
            width, is_retryable, seconds, size = _ENDING.unpack_from(text, place)
            begin = place + _ENDING.size + width
            place = begin + size
            yield Ending(text[begin - width:begin].decode(), is_retryable, seconds, text[begin:place])


_ENDING = struct.Struct("!H?fI")
