"""Exits the process even if handler threads hang."""

from __future__ import annotations

import atexit
import contextlib
import os
import sys
import threading
import time


def exit_now(code: int, *, atexit_deadline: float | None = None) -> None:
    """Flushes the output, unless that blocks, and exits. `atexit` functions run only if they are given a deadline."""

    def clean_up() -> None:
        if atexit_deadline:
            getattr(atexit, "_run_exitfuncs")()  # noqa: B009
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()

    with contextlib.suppress(RuntimeError):
        thread = threading.Thread(target=clean_up, daemon=True)
        thread.start()
        thread.join(max(0.5, (atexit_deadline or 0) - time.monotonic()))
    os._exit(code)


def exit_by(deadline: float, code: int, *, has_stuck_threads: bool) -> None:
    """Limits how long Python waits for threads and pools after the main program ends: until `deadline`, or not at all for stuck ones."""
    main_has_ended = threading.Event()

    def wait() -> None:
        main_has_ended.wait()
        if not has_stuck_threads:
            time.sleep(max(0.5, deadline - time.monotonic()))
        exit_now(code or int(hasattr(sys, "last_type")), atexit_deadline=deadline)

    threading.Thread(target=wait, name="apus-exit", daemon=True).start()
    # `atexit` would be too late: it runs after `concurrent.futures` has joined its threads.
    getattr(threading, "_register_atexit")(main_has_ended.set)  # noqa: B009
