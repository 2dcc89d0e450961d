"""The start of a child process: it imports the application, and then takes its role."""

from __future__ import annotations

import contextlib
import ctypes
import gc
import json
import os
import signal
import socket
import sys
import time
import traceback
import typing
import zlib

from apus import modules
from apus.logs import default_logging, log
from apus.registry import default_registry
from apus.worker import frames
from apus.worker.async_child import AsyncChild
from apus.worker.child import SyncChild
from apus.worker.claims import Claims
from apus.worker.exiting import exit_now
from apus.worker.settings import ASYNC, SYNC, TEMPLATE, Application, Settings, TypeGroup
from apus.worker.shared_page import SharedPage
from apus.worker.startup import describe_skipped_hooks, scheduled_types
from apus.worker.timing import EXIT_SECONDS

#: For `prctl`: a signal reports the death of the parent.
_PR_SET_PDEATHSIG = 1


def main(role: str, channel_descriptor: int, page: int, claims: int, supervisor_pid: int, options: dict[str, typing.Any]) -> None:
    settings = Settings(**options)
    channel = frames.ChildChannel(socket.socket(fileno=channel_descriptor))
    _ignore_group_signals()
    # A cached module is taken for current if its source has the same size and was changed within the same second.
    sys.dont_write_bytecode = sys.dont_write_bytecode or settings.reload
    with contextlib.ExitStack() as stack:
        with default_logging(settings.log_level):
            if not _import_application(channel, settings, is_template=role == TEMPLATE):
                return
            if role == TEMPLATE:
                if not (forked := _fork_on_request(channel)):
                    return
                role, channel, page, claims = forked
            child = (SyncChild if role == SYNC else AsyncChild)(channel, SharedPage(page), Claims(claims), settings, supervisor_pid)
            signal.signal(signal.SIGTERM, child.handle_signal)
            _get_signal_when_parent_dies()
            try:
                stack.enter_context(default_registry._lifespan.enter())
                child.prepare(stack)
            except Exception:  # noqa: BLE001  The supervisor starts another process.
                log.exception("a lifespan hook has failed")
                try:
                    stack.close()
                except Exception:  # noqa: BLE001
                    log.exception("an earlier lifespan hook has failed to clean up")
                # A normal exit would wait for the threads that the hook has started.
                exit_now(1, atexit_deadline=time.monotonic() + EXIT_SECONDS)
        child.report_ready()
        child.serve()


def _import_application(channel: frames.ChildChannel, settings: Settings, *, is_template: bool) -> bool:
    try:
        hazards = modules.load(settings.modules)
        if not default_registry.definitions:
            raise modules.NotFound(f"{', '.join(settings.modules)}: no function has the decorator @apus.task")
    except BaseException as error:  # noqa: BLE001  The supervisor reports it, whatever the import raises.
        reason = str(error) if isinstance(error, modules.NotFound) else traceback.format_exc()
        channel.send(frames.IMPORT_FAILED, reason.encode(errors="backslashreplace"))
        return False
    if is_template:
        application = Application(
            groups=_task_groups(),
            scheduled_types=scheduled_types(default_registry),
            fork_hazards=hazards + _native_threads(),
            skipped_hooks=describe_skipped_hooks(default_registry),
            path=[str(entry) for entry in sys.path],
        )
        channel.send(frames.IMPORTED, json.dumps(application).encode())
    return True


def _task_groups() -> list[TypeGroup]:
    """One group for the functions that get a process each, one for those that share the async process, and one for each chunk function."""
    groups: dict[str, TypeGroup] = {}
    for name, definition in sorted(default_registry.definitions.items()):
        role = ASYNC if definition.is_async or definition.runs == "thread" else SYNC
        # The role is part of a chunk's suffix, because a reload may change it.
        suffix = f".{zlib.crc32(f'{role}{definition.name}'.encode()):08x}" if definition.chunk else ".async" if role == ASYNC else ""
        empty = TypeGroup(suffix=suffix, role=role, task_types=[], chunk=definition.chunk or 0, chunk_seconds=definition.within)
        groups.setdefault(suffix, empty)["task_types"].append(name)
    return list(groups.values())


def _ignore_group_signals() -> None:
    """Signals that are sent to all processes at once, as by systemd, are meant for the supervisor."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        # Not `SIG_IGN`, which the programs that a task starts would inherit.
        signal.signal(number, lambda *_: None)


def _get_signal_when_parent_dies() -> None:
    if sys.platform == "linux":
        with contextlib.suppress(OSError, AttributeError):
            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGTERM), 0, 0, 0)


def _native_threads() -> list[str]:
    """Finds threads of C libraries. A trial fork ends those that stop for a fork by themselves, such as OpenBLAS's."""
    try:
        if len(os.listdir("/proc/self/task")) == 1:
            return []
        child = os.fork()
        if not child:
            os._exit(0)
        os.waitpid(child, 0)
        count = len(os.listdir("/proc/self/task")) - 1
    except OSError:
        return []
    return [f"the import left {count} threads running"] if count else []


def _fork_on_request(channel: frames.ChildChannel) -> tuple[str, frames.ChildChannel, int, int] | None:
    """The template's loop. Returns in each fork, and with None in the template once the supervisor closes the channel."""
    gc.collect()
    # Garbage collection would otherwise write to the shared pages.
    gc.freeze()
    while True:
        try:
            role, descriptors, _, _ = socket.recv_fds(channel.socket, 1, 3)
        except ConnectionError:
            return None
        if not role:
            return None
        # The first fork exits at once, so that the supervisor adopts the second and learns how it ends.
        intermediate = os.fork()
        if not intermediate and _fork_orphan():
            channel.socket.close()
            os.setpgid(0, 0)
            return role.decode(), frames.ChildChannel(socket.socket(fileno=descriptors[0])), descriptors[1], descriptors[2]
        if not intermediate:
            os._exit(0)
        for descriptor in descriptors:
            os.close(descriptor)
        os.waitpid(intermediate, 0)


def _fork_orphan() -> bool:
    """Returns True in the child, once its parent has exited. Before that, `Child.handle_signal` would take the supervisor for dead."""
    parent = os.getpid()
    if os.fork():
        return False
    while os.getppid() == parent:
        time.sleep(0.001)
    return True
