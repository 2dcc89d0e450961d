"""Intervals and exit codes that both workers share."""

from __future__ import annotations

#: How often a worker looks at its handlers. What is to take long is counted in these: a process that stood still is no reason to complain.
TICK_SECONDS = 0.25
#: How long a handler may hold up the loop that all `async` ones share.
BLOCKED_LOOP_SECONDS = 1
#: How long a handler may go on after its attempt is over.
STUCK_HANDLER_SECONDS = 10
#: From the end of `stop_seconds` to the end of the process: for what is still to be told, and for what is to be done at exit.
EXIT_SECONDS = 2
DRAINING_MESSAGE = "the worker takes no more tasks, and ends within %g s; again to end at once"
#: For how long a program that is to end at once tells a node of it.
FINAL_REQUEST_SECONDS = 0.5
#: The exit code of a worker whose slots all hang: start it again (EX_TEMPFAIL).
EXIT_ALL_STUCK = 75
