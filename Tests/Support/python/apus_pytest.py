"""A pytest plugin for the steps of `scripts/test`: it gives each pytest-xdist worker a port range, and ends a stopped step cleanly."""

import os
import signal

import pytest

#: Called on SIGTERM, before the fixtures end.
INTERRUPT_CALLBACKS = []
#: The tests that have started, and whose fixtures have not ended.
RUNNING_TESTS = set()

# A forked child must not inherit `interrupt_once`: Python can lose a handled signal right after a fork, and `multiprocessing.Pool` would hang.
# This is registered on import, so that it runs before the hook of `apus` unblocks the signal.
os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))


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


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_logstart(nodeid):
    RUNNING_TESTS.add(nodeid)


def pytest_runtest_logfinish(nodeid):
    RUNNING_TESTS.discard(nodeid)


def pytest_terminal_summary(terminalreporter):
    """A step that hangs would otherwise print only dots."""
    for nodeid in sorted(RUNNING_TESTS):
        terminalreporter.write_line(f"interrupted: {nodeid}")
