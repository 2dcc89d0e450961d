"""A log that nobody reads."""

import os
import subprocess

from machines import until


def test_a_log_driver_that_stands_still_stops_nothing(network):
    """The pipe is full after 64 KiB."""
    reader, writer = os.pipe()
    try:
        node = network.machine().node("--log-level", "trace", stdout=subprocess.DEVNULL, stderr=writer)
    finally:
        os.close(writer)
    until(lambda: node.ask("GET", "/readyz")[0] == 200, "node-1 is ready")

    def lines():
        metrics = node.ask("GET", "/metrics")[1]
        return next(float(line.split()[1]) for line in metrics.splitlines() if line.startswith("apus_log_lines_dropped_total "))

    def is_full():
        node.completed(node.submit({"task_type": "noop"}, 100))
        return lines() > 0

    until(is_full, "lines are dropped", 200)
    assert "standard error is not being read" in node.warns("node-1 has dropped")
    # Who reads again is told how much is missing, and then all that comes.
    with os.fdopen(reader, "rb") as log:
        # Only then is there room for the next line.
        assert any(b"because the log was not read fast enough" in line for line in log)
        node.process.terminate()
        assert b"SIGTERM" in log.read()
    assert node.process.wait(60) == 0
