"""Reports a worker's health to its process manager: over HTTP, or by touching a file."""

from __future__ import annotations

import asyncio
import collections.abc
import contextlib
import math
import pathlib
import re
import time
import typing

from apus.worker.process_sessions import ProcessSession
from apus.worker.processes import ProcessTable

_REQUEST_TIMEOUT_SECONDS = 5
_MAX_HEADER_LINES = 100
#: Twice the longest wait of a lease request.
_MAX_SILENCE_SECONDS = 40


class Supervised(typing.Protocol):
    """The state of the `Supervisor` that the probes report."""

    stop_at: float
    sessions: dict[str, ProcessSession]
    table: ProcessTable


class Probes:
    """Serves `/livez`, `/readyz` and `/metrics`, or touches a file."""

    def __init__(self, supervisor: Supervised, target: str) -> None:
        self.supervisor = supervisor
        self.server: asyncio.Server | None = None
        match = re.fullmatch(r"(?:(.+):)?(\d{1,5})", target)
        self.address = (match[1], int(match[2])) if match else None
        self.file = None if match else pathlib.Path(target)

    async def start(self) -> None:
        """Raises `OSError` if the port is taken, or the file cannot be written."""
        if self.address:
            self.server = await asyncio.start_server(self._serve, *self.address)
        self.touch()

    def touch(self) -> None:
        if self.file:
            self.file.touch()

    def close(self) -> None:
        if self.server:
            self.server.close()
        if self.file:
            self.file.unlink(missing_ok=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, ValueError, asyncio.TimeoutError, asyncio.IncompleteReadError):
            line = await asyncio.wait_for(reader.readline(), _REQUEST_TIMEOUT_SECONDS)
            for _ in range(_MAX_HEADER_LINES):
                if not (await asyncio.wait_for(reader.readline(), _REQUEST_TIMEOUT_SECONDS)).strip():
                    break
            method, path, *_ = line.decode("latin-1").split(" ")
            status, text = self._respond(path.partition("?")[0]) if method in ("GET", "HEAD") else ("405 Method Not Allowed", "GET only\n")
            body = text.encode()
            head = [f"HTTP/1.1 {status}", "Content-Type: text/plain; version=0.0.4", f"Content-Length: {len(body)}", "Connection: close", "", ""]
            writer.write("\r\n".join(head).encode() + (b"" if method == "HEAD" else body))
            await asyncio.wait_for(writer.drain(), _REQUEST_TIMEOUT_SECONDS)
        writer.close()

    def _respond(self, path: str) -> tuple[str, str]:
        if path == "/metrics":
            return "200 OK", "".join(self._metrics())
        if path not in ("/livez", "/readyz"):
            return "404 Not Found", "the routes are /livez, /readyz and /metrics\n"
        # An unreachable cluster is no reason to restart the worker.
        reason = self._why_not_ready() if path == "/readyz" else ""
        return ("503 Service Unavailable", f"{reason}\n") if reason else ("200 OK", "ok\n")

    def _why_not_ready(self) -> str:
        supervisor = self.supervisor
        if supervisor.stop_at < math.inf:
            return "the worker is shutting down"
        if not supervisor.sessions:
            return "the worker is importing its modules"
        if not any(process.is_ready for process in supervisor.table.all):
            return "no process is ready"
        for session in supervisor.sessions.values():
            if session.is_active and (session.last_error or time.monotonic() - session.last_response_at > _MAX_SILENCE_SECONDS):
                return f"no node has responded: {session.last_error}".removesuffix(": ")
        return ""

    def _metrics(self) -> collections.abc.Iterator[str]:
        sessions = [(session, {"kind": suffix.lstrip(".") or "process"}) for suffix, session in self.supervisor.sessions.items()]
        yield from _metric("slots", "gauge", "Tasks that can run at once.", [(labels, session.config.slots) for session, labels in sessions])
        yield from _metric("slots_busy", "gauge", "Tasks that are running.", [(labels, len(session.attempts)) for session, labels in sessions])
        yield from _metric(
            "attempts_total",
            "counter",
            "Finished attempts.",
            [
                ({"task_type": task_type, "outcome": kind}, count)
                for session, _ in sessions
                for (task_type, kind), count in sorted(session.outcome_counts.items())
            ],
        )
        yield from _metric("processes_started_total", "counter", "Processes started to run tasks.", [({}, self.supervisor.table.started_count)])


def _metric(name: str, kind: str, description: str, samples: list[tuple[dict[str, str], int]]) -> collections.abc.Iterator[str]:
    name = f"apus_program_{name}"
    yield f"# HELP {name} {description}\n# TYPE {name} {kind}\n"
    for labels, value in samples:
        pairs = ",".join(f'{label}="{_escape(text)}"' for label, text in labels.items())
        yield f"{name}{{{pairs}}} {value}\n" if pairs else f"{name} {value}\n"


def _escape(text: str) -> str:
    return text.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
