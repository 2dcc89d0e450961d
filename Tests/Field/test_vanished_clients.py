"""Clients whose machine vanishes give their places back."""

import pytest
from machines import run, until


@pytest.mark.long
def test_who_vanishes_is_no_listener_any_more(network):
    node, guest = network.machine().node(), network.machine()
    until(lambda: node.ask("GET", "/readyz")[0] == 200, "the node is ready")
    [id] = node.submit({"task_type": "sleep", "payload": {"seconds": 600}})
    stream = f"/api/events?task={id}"

    def is_full():
        """Who gets a place hears nothing after the beginning, and leaves again."""
        return node.ask("GET", stream, seconds=1)[0] == 503

    heard = [network.folder / f"events-{number}" for number in range(100)]
    for file in heard:
        network.start(["curl", "-sN", "--max-time", "300", "-o", file, f"http://{node.machine.address}:8000{stream}"], guest.space)
    # Not by `is_full`, which would take the place of the last one.
    until(lambda: all(file.exists() for file in heard), "all listen")
    assert is_full()
    run("ip", "-n", guest.space, "link", "set", "eth0", "down")
    # The node hears nothing of them, says something after 15 s, and waits for 30.
    until(lambda: not is_full(), "there is room again", seconds=75)
