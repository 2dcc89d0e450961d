"""Formats the exception of a task function for the cluster and the log."""

from __future__ import annotations

import contextlib
import os
import pathlib
import sys
import traceback
import types

from apus.attempts import await_result, run_async_attempt, run_attempt
from apus.encoding import one_line, safe_text, truncate_middle
from apus.errors import group_members
from apus.limits import MAX_ERROR_BYTES

_CALLERS = [caller.__code__ for caller in (run_attempt, run_async_attempt, await_result)]


def user_traceback(trace: types.TracebackType | None) -> types.TracebackType | None:
    """The part of a traceback from the task function on."""
    found, step = trace, trace
    while step:
        if step.tb_frame.f_code in _CALLERS:
            found = step.tb_next
        step = step.tb_next
    return found or trace


def format_error(error: BaseException, app: str) -> str:
    """The format that nodes parse: the message, the location, an empty line, and the traceback.

        card expired [KeyError: 'valid_until']
          at shop/pay.py:88 in charge, shop 42

    The first two lines stay below the 1024 bytes that a task's events keep.
    """
    head, cause = one_line(error, 300), _root_cause(error)
    if cause is not error:
        head = f"{head} [{one_line(f'{type(cause).__name__}: {safe_text(cause)}', 200).removesuffix(':')}]".lstrip()
    # A group is raised where its members are awaited, which rarely explains the failure.
    if location := (group_members(error) and _error_location(cause)) or _error_location(error):
        head += f"\n  at {location}" + (f", {one_line(app, 128)}" if app.strip() else "")
    return f"{head}\n\n{truncate_middle(_format_traceback(error), MAX_ERROR_BYTES - len(head.encode()) - 2)}"


def _root_cause(error: BaseException) -> BaseException:
    """The first exception of a chain. In a group, the chain continues with the first member."""
    seen = {id(error)}
    while True:
        context = None if error.__suppress_context__ else error.__context__
        earlier = next((one for one in (*group_members(error)[:1], error.__cause__, context) if one is not None), None)
        if earlier is None or id(earlier) in seen:
            return error
        error = earlier
        seen.add(id(error))


def _is_library(file: str) -> bool:
    """Whether the file is in this package, or is the single file `apus.py`."""
    own = user_traceback.__code__.co_filename
    return file == own or file.startswith(own.removesuffix(f"{os.sep}worker{os.sep}tracebacks.py") + os.sep)


def _error_location(error: BaseException) -> str:
    """The last frame in the application's code. If that code is installed as a package, it is the package of the first frame."""
    frames = [(frame, line) for frame, line in traceback.walk_tb(user_traceback(error.__traceback__)) if not _is_library(frame.f_code.co_filename)]
    if not frames:
        return ""

    def package(frame: types.FrameType) -> str:
        return str(frame.f_globals.get("__package__") or "").partition(".")[0]

    def is_installed(file: str) -> bool:
        return file.startswith(("<", os.path.dirname(contextlib.__file__) + os.sep)) or f"-packages{os.sep}" in file

    own = [one for one in frames if not is_installed(one[0].f_code.co_filename)]
    frame, line = (own or [one for one in frames if package(one[0]) == package(frames[0][0])])[-1]
    # Directories above a package differ between machines and deploys.
    file = "/".join(pathlib.PurePath(frame.f_code.co_filename).parts[-2 if package(frame) else -1 :])
    return f"{one_line(file, 128)}:{line or 0} in {one_line(frame.f_code.co_name, 128)}"


def _format_traceback(error: BaseException) -> str:
    """As Python prints it, but without the frames of this library."""
    summary = traceback.TracebackException(type(error), error, user_traceback(error.__traceback__), compact=True)
    remaining = [summary]
    while remaining:
        one = remaining.pop()
        one.stack[:] = [frame for frame in one.stack if not _is_library(frame.filename)]
        remaining += [other for other in (one.__cause__, one.__context__, *(getattr(one, "exceptions", None) or ())) if other is not None]
    # A long exception message would displace the frames before it.
    return "".join(truncate_middle(safe_text(part), MAX_ERROR_BYTES // 3) for part in summary.format())


def format_thread_stack(thread: int | None) -> str:
    frame = sys._current_frames().get(thread or 0)
    if not frame:
        return "(the thread has ended)"
    return "".join(traceback.format_list([entry for entry in traceback.extract_stack(frame) if not _is_library(entry.filename)])).rstrip()
