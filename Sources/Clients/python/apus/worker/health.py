"""Tells whoever starts workers again how this one is: at a port of its own, or by a file that is touched."""

from __future__ import annotations

import asyncio
import collections.abc
import contextlib
import pathlib
import re

from apus.worker.state import State

#: A question of a probe is small, and comes at once.
_PATIENCE = 5
_LINES = 100


class Probes:
    """`/livez`, `/readyz` and `/metrics`, or a file."""

    def __init__(self, state: State, place: str) -> None:
        self.state = state
        self.server: asyncio.Server | None = None
        found = re.fullmatch(r"(?:(.+):)?(\d{1,5})", place)
        self.address = (found[1], int(found[2])) if found else None
        self.file = None if found else pathlib.Path(place)

    async def begin(self) -> None:
        """Raises an `OSError` if the port is taken, or the file cannot be written."""
        if self.address:
            self.server = await asyncio.start_server(self.serve, *self.address)
        self.touch()

    def touch(self) -> None:
        """To be called each second."""
        if self.file:
            self.file.touch()

    def end(self) -> None:
        if self.server:
            self.server.close()
        if self.file:
            self.file.unlink(missing_ok=True)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, ValueError, asyncio.TimeoutError, asyncio.IncompleteReadError):
            line = await asyncio.wait_for(reader.readline(), _PATIENCE)
            for _ in range(_LINES):
                if not (await asyncio.wait_for(reader.readline(), _PATIENCE)).strip():
                    break
            method, path, *_ = line.decode("latin-1").split(" ")
            status, text = self.answer(path.partition("?")[0]) if method in ("GET", "HEAD") else ("405 Method Not Allowed", "GET only\n")
            body = text.encode()
            head = [f"HTTP/1.1 {status}", "Content-Type: text/plain; version=0.0.4", f"Content-Length: {len(body)}", "Connection: close", "", ""]
            writer.write("\r\n".join(head).encode() + (b"" if method == "HEAD" else body))
            await asyncio.wait_for(writer.drain(), _PATIENCE)
        writer.close()

    def answer(self, path: str) -> tuple[str, str]:
        if path == "/metrics":
            return "200 OK", "".join(self.lines())
        if path not in ("/livez", "/readyz"):
            return "404 Not Found", "/livez, /readyz and /metrics are here\n"
        # A cluster that is away is no reason to start a worker again.
        reason = self.state.unreadiness() if path == "/readyz" else ""
        return ("503 Service Unavailable", f"{reason}\n") if reason else ("200 OK", "ok\n")

    def lines(self) -> collections.abc.Iterator[str]:
        last = ""
        for name, kind, meaning, labels, value in self.state.figures():
            if name != last:
                yield f"# HELP {name} {meaning}\n# TYPE {name} {kind}\n"
                last = name
            shown = ",".join(f'{label}="{_escaped(text)}"' for label, text in labels.items())
            yield f"{name}{{{shown}}} {value:g}\n" if shown else f"{name} {value:g}\n"


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
