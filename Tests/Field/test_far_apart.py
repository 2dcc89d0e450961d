"""Nodes in several data centres: whatever waits for an answer waits as long as the way takes."""

import time

import pytest
from machines import healthy, until


def far_nodes(network, milliseconds, loss=0, environment=()):
    machines = [network.machine() for _ in range(3)]
    far = network.far(milliseconds, loss)
    seeds = ",".join(f"{machine.far}:9000" for machine in machines)
    return [machine.node("--peer", f"{machine.far}:9000", "--seeds", seeds, environment=environment) for machine in machines], far


@pytest.mark.parametrize("round_trip", [pytest.param(0.1, marks=pytest.mark.long), pytest.param(100, marks=pytest.mark.long), 600])
def test_views_change_and_kills_are_seen(network, round_trip):
    nodes, _ = far_nodes(network, round_trip / 2)
    formed = healthy(nodes)
    view = nodes[0].cluster["view"]["number"]
    nodes[1].completed(nodes[0].submit({"task_type": "sleep", "payload": {"milliseconds": 20}}, 100))
    assert nodes[0].cluster["view"]["number"] == view, "under load the cluster is at rest"

    late = nodes[2].submit({"task_type": "noop", "delay": 3}, 20)
    begin = time.monotonic()
    nodes[2].kill()
    gone = until(lambda: all(len(node.cluster["view"]["voters"]) == 2 for node in nodes[:2]) and time.monotonic() - begin, "a view without node-3")
    nodes[0].completed(late)
    nodes[2].start()
    back = healthy(nodes)
    metrics = "".join(node.ask("GET", "/metrics")[1] for node in nodes[:2]).splitlines()
    suspicions = [line.split()[-1] for line in metrics if line.startswith("apus_gossip_suspicions")]
    assert all("declared this node dead" not in node.log.read_text() for node in nodes), "no living node is called dead"
    print(f"measured: round trips of {round_trip} ms: healthy {formed:.1f} s after the start, a killed node replaced after {gone:.1f} s, healthy "
          f"{back:.1f} s after its return, suspicions {suspicions}")


def test_links_with_a_key_are_made_though_they_take_one_more_round_trip(network):
    keyed = {
        "APUS_CLUSTER_KEY": "apuskey_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8NFEv3",
        "APUS_TOKEN": "apus_root_9BG4r_eED3Z-8_6X5ExBmwN19PgRJxTFqlQzBZZIalhRltao"}
    nodes, _ = far_nodes(network, 300, environment=keyed)
    healthy(nodes)
    nodes[1].completed(nodes[0].submit({"task_type": "noop"}, 20))
    assert nodes[2].ask("GET", "/api/cluster/key")[1]["required"]
    nodes[2].environment = {}
    assert nodes[2].ask("GET", "/api/cluster")[0] == 401, "a cluster that is founded with a key wants tokens"


def test_a_network_that_becomes_slow_stops_nothing(network):
    """A busy tunnel: from 2 ms to 300 ms, and then a node is lost."""
    nodes, far = far_nodes(network, 1)
    healthy(nodes)
    late = nodes[0].submit({"task_type": "noop", "delay": 3}, 20)
    far.stdin.write(b"150\n")
    far.stdin.flush()
    until(lambda: all(node.is_healthy(3) for node in nodes), "healthy again")
    nodes[0].kill()
    nodes[1].completed(late)


def test_a_network_that_loses_packets_loses_no_task(network):
    nodes, _ = far_nodes(network, 5, loss=0.03)
    healthy(nodes)
    nodes[1].completed(nodes[0].submit({"task_type": "sleep", "payload": {"milliseconds": 20}}, 100))
    healthy(nodes)
    late = nodes[0].submit({"task_type": "noop", "delay": 3}, 20)
    nodes[0].kill()
    nodes[1].completed(late)
    assert all("declared this node dead" not in node.log.read_text() for node in nodes), "no living node is called dead"
