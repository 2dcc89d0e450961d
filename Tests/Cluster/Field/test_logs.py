"""Logging to a pipe that is not being read."""

import os
import subprocess

from machines import wait_until


def test_blocked_log_pipe_drops_lines_without_stalling_the_node(network):
    """The pipe is full after 64 KiB."""
    reader, writer = os.pipe()
    try:
        node = network.machine().node("--log-level", "trace", stdout=subprocess.DEVNULL, stderr=writer)
    finally:
        os.close(writer)
    wait_until(lambda: node.request("GET", "/readyz")[0] == 200, "node-1 is ready")

    def dropped_lines():
        metrics = node.request("GET", "/metrics")[1]
        return next(float(line.split()[1]) for line in metrics.splitlines() if line.startswith("apus_log_lines_dropped_total "))

    def is_full():
        node.await_completed(node.submit({"task_type": "noop"}, 100))
        return dropped_lines() > 0

    wait_until(is_full, "lines are dropped", 200)
    assert "standard error is not being read" in node.await_warning("node-1 has dropped")
    # When reading resumes, the log reports how many lines were dropped, and then continues.
    with os.fdopen(reader, "rb") as log:
        # The pipe has space for the next line only after it has been drained.
        assert any(b"because the log was not read fast enough" in line for line in log)
        node.process.terminate()
        assert b"SIGTERM" in log.read()
    assert node.process.wait(60) == 0
