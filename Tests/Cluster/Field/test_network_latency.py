"""Nodes in distant data centers, where timeouts must adapt to the round-trip time."""

import time

import pytest
from machines import await_healthy, wait_until


def start_distant_nodes(network, milliseconds, loss=0, environment=()):
    machines = [network.machine() for _ in range(3)]
    relay = network.add_latency(milliseconds, loss)
    seeds = ",".join(f"{machine.delayed_address}:9000" for machine in machines)
    return [machine.node("--peer", f"{machine.delayed_address}:9000", "--seeds", seeds, environment=environment) for machine in machines], relay


def balanced_view_number(nodes):
    report = nodes[0].cluster
    return sorted(ledger["backups"] for ledger in report["ledgers"]) == [[node.name] for node in nodes] and report["view"]["number"]


@pytest.mark.parametrize("round_trip", [pytest.param(0.1, marks=pytest.mark.thorough), pytest.param(100, marks=pytest.mark.thorough), 600])
def test_cluster_forms_and_fails_over_at_any_round_trip_time(network, round_trip):
    nodes, _ = start_distant_nodes(network, round_trip / 2)
    formed = await_healthy(nodes)
    # The view changes when a new cluster raises its feature level, and when nodes that did not join together are rebalanced.
    wait_until(lambda: any("uses this release's data formats" in node.log.read_text() for node in nodes), "the feature level is raised")
    wait_until(lambda: nodes[0].cluster["view"]["agree"], "all nodes have that view")
    view = wait_until(lambda: balanced_view_number(nodes), "each node is the secondary of one ledger")
    nodes[1].await_completed(nodes[0].submit({"task_type": "sleep", "payload": {"milliseconds": 20}}, 100))
    assert nodes[0].cluster["view"]["number"] == view, "load causes no view change"

    delayed = nodes[2].submit({"task_type": "noop", "delay": 3}, 20)
    begin = time.monotonic()
    nodes[2].kill()
    replaced = wait_until(
        lambda: all(len(node.cluster["view"]["voters"]) == 2 for node in nodes[:2]) and time.monotonic() - begin, "a view without node-3"
    )
    nodes[0].await_completed(delayed)
    nodes[2].start()
    rejoined = await_healthy(nodes)
    metrics = "".join(node.request("GET", "/metrics")[1] for node in nodes[:2]).splitlines()
    suspicions = [line.split()[-1] for line in metrics if line.startswith("apus_gossip_suspicions")]
    assert all("declared this node dead" not in node.log.read_text() for node in nodes), "no live node is declared dead"
    print(
        f"measured: round trips of {round_trip} ms: healthy {formed:.1f} s after the start, a killed node replaced after {replaced:.1f} s, healthy "
        f"{rejoined:.1f} s after its return, suspicions {suspicions}"
    )


def test_encrypted_connections_succeed_despite_the_extra_round_trip(network):
    keyed = {
        "APUS_CLUSTER_KEY": "apuskey_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8NFEv3",
        "APUS_TOKEN": "apus_root_9BG4r_eED3Z-8_6X5ExBmwN19PgRJxTFqlQzBZZIalhRltao",
    }
    nodes, _ = start_distant_nodes(network, 300, environment=keyed)
    await_healthy(nodes)
    nodes[1].await_completed(nodes[0].submit({"task_type": "noop"}, 20))
    assert nodes[2].request("GET", "/api/cluster/key")[1]["required"]
    nodes[2].environment = {}
    assert nodes[2].request("GET", "/api/cluster")[0] == 401, "a cluster created with a key requires API tokens"


def test_failover_works_after_latency_increases(network):
    """The round-trip time rises from 2 ms to 300 ms, as in a congested tunnel, and then a node is killed."""
    nodes, relay = start_distant_nodes(network, 1)
    await_healthy(nodes)
    delayed = nodes[0].submit({"task_type": "noop", "delay": 3}, 20)
    relay.stdin.write(b"150\n")
    relay.stdin.flush()
    wait_until(lambda: all(node.is_healthy(3) for node in nodes), "healthy again")
    nodes[0].kill()
    nodes[1].await_completed(delayed)


def test_packet_loss_does_not_lose_tasks(network):
    nodes, _ = start_distant_nodes(network, 5, loss=0.03)
    await_healthy(nodes)
    nodes[1].await_completed(nodes[0].submit({"task_type": "sleep", "payload": {"milliseconds": 20}}, 100))
    await_healthy(nodes)
    delayed = nodes[0].submit({"task_type": "noop", "delay": 3}, 20)
    nodes[0].kill()
    nodes[1].await_completed(delayed)
    assert all("declared this node dead" not in node.log.read_text() for node in nodes), "no live node is declared dead"
