"""Clients that disappear without closing their connections."""

import pytest
from machines import run, wait_until


@pytest.mark.thorough
def test_unreachable_event_subscribers_release_their_slots(network):
    node, client_machine = network.machine().node(), network.machine()
    wait_until(lambda: node.request("GET", "/readyz")[0] == 200, "the node is ready")
    [id] = node.submit({"task_type": "sleep", "payload": {"seconds": 600}})
    stream = f"/api/events?task={id}"

    def is_full():
        """Probes the subscriber limit. A probe that is admitted times out after a second and disconnects."""
        return node.request("GET", stream, seconds=1)[0] == 503

    outputs = [network.directory / f"events-{number}" for number in range(100)]
    for file in outputs:
        network.start(["curl", "-sN", "--max-time", "300", "-o", file, f"http://{node.machine.address}:8000{stream}"], client_machine.namespace)
    # Do not poll with `is_full`, whose probe could take the last subscriber's slot.
    wait_until(lambda: all(file.exists() for file in outputs), "all clients are subscribed")
    assert is_full()
    run("ip", "-n", client_machine.namespace, "link", "set", "eth0", "down")
    # The node sends a keepalive after 15 s, and waits 30 s for its acknowledgment.
    wait_until(lambda: not is_full(), "a subscriber slot is free", seconds=75)
