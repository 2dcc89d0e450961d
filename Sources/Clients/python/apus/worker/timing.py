"""Intervals and exit codes that both workers share."""

from __future__ import annotations

#: How often a worker checks its attempts. Long intervals are counted in ticks, so that a paused process raises no false alert.
TICK_SECONDS = 0.25
#: From the end of `stop_seconds` to the exit of the process: for the last requests, and for `atexit` functions.
EXIT_SECONDS = 2
#: How long a worker that is exiting tries to return its leases.
FINAL_REQUEST_SECONDS = 0.5
DRAINING_MESSAGE = "shutting down: running tasks have %g s to finish; send the signal again to stop immediately"
#: EX_TEMPFAIL: every slot is stuck, so the worker must be restarted.
EXIT_ALL_STUCK = 75
