"""Memory that the keeper of a worker shares with each process, for what nobody waits for."""

from __future__ import annotations

import collections.abc
import mmap
import os
import struct
import tempfile
import zlib

from apus.worker.frames import Ending

#: Why an attempt is over, as numbers for the page.
REASONS = ("", "cancelled", "timeout", "lost", "shutdown")


class Page:
    """Memory that the keeper shares with one process: what is written there costs no system call, and nobody has to read it.

    The keeper writes why an attempt is over; the process, how far it is, and how attempts have ended before it goes on with the next one.
    """

    SIZE = 65536
    _ORDER = struct.Struct("<Q")
    _NEWS = struct.Struct("<II")
    _NEWS_AT = 64
    _ENDS = struct.Struct("<III")
    _ENDS_AT = 16384

    def __init__(self, descriptor: int) -> None:
        self.memory = mmap.mmap(descriptor, self.SIZE)

    @staticmethod
    def make() -> int:
        """The descriptor of a new one."""
        if hasattr(os, "memfd_create"):
            descriptor = os.memfd_create("apus")
        else:
            with tempfile.TemporaryFile() as file:
                descriptor = os.dup(file.fileno())
        os.ftruncate(descriptor, Page.SIZE)
        return descriptor

    def order(self, attempt: int, reason: int) -> None:
        """Of the attempts of the process, this one is over."""
        self._ORDER.pack_into(self.memory, 0, attempt << 8 | reason)

    def ordered(self) -> tuple[int, int]:
        order: int = self._ORDER.unpack_from(self.memory, 0)[0]
        return order >> 8, order & 255

    @property
    def is_stopping(self) -> bool:
        """Whether the worker has been asked to end."""
        return self.memory[self._ORDER.size] == 1

    @is_stopping.setter
    def is_stopping(self, is_stopping: bool) -> None:
        self.memory[self._ORDER.size] = is_stopping

    @property
    def is_blocked(self) -> bool:
        """Whether something holds up the event loop of the process."""
        return self.memory[self._ORDER.size + 1] == 1

    @is_blocked.setter
    def is_blocked(self, is_blocked: bool) -> None:
        self.memory[self._ORDER.size + 1] = is_blocked

    def tell(self, news: bytes) -> None:
        """Only the latest counts. What is too long is left out."""
        if len(news) <= self._ENDS_AT - self._NEWS_AT - self._NEWS.size:
            end = self._NEWS_AT + self._NEWS.size + len(news)
            self.memory[self._NEWS_AT + self._NEWS.size:end] = news
            self._NEWS.pack_into(self.memory, self._NEWS_AT, len(news), zlib.crc32(news))

    def told(self) -> bytes:
        """Nothing while it is being written."""
        length, sum = self._NEWS.unpack_from(self.memory, self._NEWS_AT)
        begin = self._NEWS_AT + self._NEWS.size
        news = self.memory[begin:min(begin + length, self._ENDS_AT)]
        return news if zlib.crc32(news) == sum else b""

    def put(self, place: int, attempt: int, ending: bytes) -> int:
        """Returns the place for the next one; 0: there is no room."""
        begin = (place or self._ENDS_AT) + self._ENDS.size
        end = begin + len(ending)
        if end + self._ENDS.size > self.SIZE:
            return 0
        self.memory[begin:end] = ending
        self._ENDS.pack_into(self.memory, begin - self._ENDS.size, attempt, len(ending), zlib.crc32(ending))
        return end

    def endings(self, attempt: int) -> collections.abc.Iterator[Ending]:
        """Those from this attempt on that are there."""
        place = self._ENDS_AT
        while place + self._ENDS.size <= self.SIZE:
            number, length, sum = self._ENDS.unpack_from(self.memory, place)
            begin = place + self._ENDS.size
            text = self.memory[begin:min(begin + length, self.SIZE)]
            if number != attempt or zlib.crc32(text) != sum:
                return
            yield from Ending.read(text)
            place, attempt = begin + length, attempt + 1
