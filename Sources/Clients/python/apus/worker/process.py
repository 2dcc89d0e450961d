"""A process in which code of users runs: it imports the modules, and then does what the keeper has it for."""

from __future__ import annotations

import contextlib
import ctypes
import gc
import json
import os
import signal
import socket
import sys
import traceback
import typing
import zlib

import apus
from apus import modules
from apus.logs import log_to_stderr
from apus.registry import default_registry
from apus.worker import frames
from apus.worker.outcomes import Outcome
from apus.worker.page import Page

#: What a process is for. The keeper names it with one byte.
TEMPLATE, CHILD, LOOP = b"T", b"C", b"L"
#: Of `prctl`: a signal tells that the parent has ended.
_PR_SET_PDEATHSIG = 1


class Settings(typing.TypedDict):
    modules: list[str]
    nodes: list[str]
    #: Of `sys.path`, as the keeper has it.
    path: list[str]
    log_level: str
    #: The version of the code, which its errors name.
    app: str
    max_tasks: int
    #: In bytes; 0: any number.
    max_memory: int
    async_slots: int
    #: The number of its process.
    keeper: int


class Serving(typing.TypedDict):
    """Functions that share places: to the cluster they are a worker."""

    #: Follows the name of the program.
    suffix: str
    is_async: bool
    types: list[str]
    #: How many tasks the function gets at once; 0: each runs alone.
    chunk: int
    #: For how many seconds it waits for more.
    within: float


class Imported(typing.TypedDict):
    """What the modules have."""

    desks: list[Serving]
    #: Types of tasks that have one.
    schedules: list[str]
    #: What makes copies of the process unsafe.
    left: list[str]
    files: list[str]


def begin(role: str, channel: int, page: int, claims: int, settings: Settings) -> None:
    """The whole life of a process that the keeper has started."""
    line = frames.Channel(socket.socket(fileno=channel))
    _listen_to_nobody()
    log_to_stderr(settings["log_level"])
    try:
        left = modules.load(settings["modules"])
        if not default_registry.definitions:
            raise modules.NotFound(f"{', '.join(settings['modules'])}: no function has the decorator @apus.task")
    except modules.NotFound as error:
        return line.send(frames.BROKEN, str(error).encode())
    except BaseException:  # noqa: BLE001  Whatever an import does, the keeper says it and ends.
        return line.send(frames.BROKEN, traceback.format_exc().encode(errors="backslashreplace"))
    if role.encode() == TEMPLATE:
        left += _strange_threads()
    line.send(frames.IMPORTED, json.dumps(Imported(desks=_desks(), schedules=_schedules(), left=left, files=_files())).encode())
    work = role.encode()
    if work == TEMPLATE:
        found = _copy(line)
        if not found:
            return
        work, line, page, claims = found
    if work == CHILD:
        from apus.worker.child import Child

        Child(line, Page(page), frames.Claims(claims), settings).run()
    else:
        from apus.worker.async_child import AsyncChild

        AsyncChild(line, Page(page), settings).run()


def _files() -> list[str]:
    """Those that the code of the user is in: what is installed does not change."""
    found = {getattr(module, "__file__", None) or "" for module in list(sys.modules.values())}
    return sorted(name for name in found if name.endswith(".py") and "site-packages" not in name and not name.startswith(sys.base_prefix))


def _desks() -> list[Serving]:
    """One for functions in processes, one for those on the loop, and one for each function that gets many tasks at once."""
    desks: dict[str, Serving] = {}
    for name, definition in sorted(default_registry.definitions.items()):
        is_async = definition.is_async or definition.runs == "thread"
        suffix = f".{zlib.crc32(definition.name.encode()):08x}" if definition.chunk else ".async" if is_async else ""
        empty = Serving(suffix=suffix, is_async=is_async, types=[], chunk=definition.chunk or 0, within=definition.within)
        desks.setdefault(suffix, empty)["types"].append(name)
    return list(desks.values())


def _schedules() -> list[str]:
    return sorted({definition.name for definition in default_registry.definitions.values() if definition.schedule})


def _listen_to_nobody() -> None:
    """Signals that come to all processes at once, as those of systemd do, are for the keeper."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        # No `SIG_IGN`, which programs that handlers start would inherit.
        signal.signal(number, lambda *_: None)


def die_with_keeper() -> None:
    """Has SIGTERM come when the keeper is gone."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError, AttributeError):
            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGTERM), 0, 0, 0)


def together(leased: list[dict[str, typing.Any]]) -> dict[str, typing.Any]:
    """Tasks as one, for a function that gets many at once."""
    tasks = [each["task"] for each in leased]
    own: dict[str, typing.Any] = {"id": "", "token": "", "metadata": {}, "parents": [], "checkpoint": None}
    return {**tasks[0], **own, "payload": [task["payload"] for task in tasks]}


def returned(leases: list[str], definition: apus.Definition, result: typing.Any, app: str) -> list[Outcome]:
    """What is told of tasks whose function has returned."""
    if not definition.chunk:
        return [Outcome.returned(leases[0], result)]
    return [Outcome.raised(lease, one, definition.final, app) if isinstance(one, BaseException) else Outcome.returned(lease, one)
            for lease, one in zip(leases, result)]


def _strange_threads() -> list[str]:
    """Threads of C libraries, but for those that end before a fork by themselves, as OpenBLAS has them."""
    try:
        before = len(os.listdir("/proc/self/task"))
        if before == 1:
            return []
        child = os.fork()
        if not child:
            os._exit(0)
        os.waitpid(child, 0)
        count = len(os.listdir("/proc/self/task")) - 1
    except OSError:
        return []
    return [f"a library in C has left {count} threads"] if count else []


def _copy(line: frames.Channel) -> tuple[bytes, frames.Channel, int, int] | None:
    """Makes copies of this process. Returns in each of them, and here when the keeper has ended."""
    gc.collect()
    # So that copies share its memory for longer.
    gc.freeze()
    while True:
        work, descriptors, _, _ = socket.recv_fds(line.socket, 1, 3)
        if not work:
            return None
        # The first copy ends at once, so that the keeper is the parent of the second one: it hears how that ends.
        between = os.fork()
        if not between and not os.fork():
            line.socket.close()
            os.setpgid(0, 0)
            return work, frames.Channel(socket.socket(fileno=descriptors[0])), descriptors[1], descriptors[2]
        if not between:
            os._exit(0)
        for descriptor in descriptors:
            os.close(descriptor)
        os.waitpid(between, 0)
