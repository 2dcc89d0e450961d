"""A pytest plugin for the steps of `scripts/test`: it gives each pytest-xdist worker a port range, and cleans up when the step is stopped."""

import os
import signal

#: Called on SIGTERM, before the fixtures end.
INTERRUPT_CALLBACKS = []


def interrupt_once(*_):
    """Ends the run as Ctrl-C does, so that fixtures clean up. Those that need a node fail, because the signal has stopped it too."""
    signal.signal(signal.SIGTERM, lambda *_: None)
    for callback in INTERRUPT_CALLBACKS:
        callback()
    raise KeyboardInterrupt


def pytest_configure(config):
    signal.signal(signal.SIGTERM, interrupt_once)
    offsets = os.environ.get("TEST_APUS_PORT_OFFSETS", "").split()
    if offsets and hasattr(config, "workerinput"):
        # A worker that replaces a crashed one gets a higher number.
        os.environ["TEST_APUS_PORT_OFFSET"] = offsets[int(config.workerinput["workerid"].removeprefix("gw")) % len(offsets)]
