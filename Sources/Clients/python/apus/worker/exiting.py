"""Ends the process even if handler threads hang."""

from __future__ import annotations

import atexit
import contextlib
import os
import sys
import threading
import time


def exit_now(code: int, *, at_exit_until: float | None = None) -> None:
    """Ends the process, whatever its threads do. What was printed comes out, unless nobody reads it.

    `at_exit_until`: how long functions of `atexit` may take; None: they are left out.
    """

    def tidy() -> None:
        if at_exit_until:
            getattr(atexit, "_run_exitfuncs")()  # noqa: B009
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()

    with contextlib.suppress(RuntimeError):
        tidying = threading.Thread(target=tidy, daemon=True)
        tidying.start()
        tidying.join(max(0.5, (at_exit_until or 0) - time.monotonic()))
    os._exit(code)


def exit_by(moment: float, code: int, *, is_hanging: bool) -> None:
    """Once the program has ended, Python waits for all threads and pools: only until `moment`, and not at all if some are known to hang."""
    has_ended = threading.Event()

    def wait() -> None:
        has_ended.wait()
        if not is_hanging:
            time.sleep(max(0.5, moment - time.monotonic()))
        exit_now(code or int(hasattr(sys, "last_type")), at_exit_until=moment)

    threading.Thread(target=wait, name="apus-end", daemon=True).start()
    # Where `concurrent.futures` waits for its threads, too. What is in `atexit` comes later.
    getattr(threading, "_register_atexit")(has_ended.set)  # noqa: B009
