"""Seed nodes: given by hostname with typical /etc/hosts files, and the usual mistakes in their configuration."""

import shutil

import pytest
from machines import await_healthy, wait_until

SEEDS = "node-1:9000,node-2:9000,node-3:9000"


def debian_hosts(number):
    """Debian's default: the machine's own name resolves to a loopback address."""
    others = "".join(f"10.77.0.{other} node-{other}\n" for other in (1, 2, 3) if other != number)
    return f"127.0.0.1 localhost\n127.0.1.1 node-{number}\n{others}"


def dual_stack_hosts(number):
    return "127.0.0.1 localhost\n::1 localhost\n" + "".join(f"fd77::{other} node-{other}\n10.77.0.{other} node-{other}\n" for other in (1, 2, 3))


@pytest.mark.parametrize("hosts", [debian_hosts, dual_stack_hosts])
def test_cluster_forms_from_seed_hostnames(network, hosts):
    await_healthy([network.machine(hosts(number)).node("--seeds", SEEDS) for number in (1, 2, 3)])


def test_warning_lists_unresolvable_and_unreachable_seeds(network):
    nodes = [network.machine("10.77.0.1 node-1\n10.77.0.2 node-2\n10.77.0.9 node-3\n").node("--seeds", SEEDS.replace("node-2", "nodo-2"))]
    message = nodes[0].await_warning("has not heard from")
    assert "nodo-2:9000 (DNS lookup failed)" in message and "node-3:9000 (at 10.77.0.9:9000)" in message, message


def test_warning_names_a_loopback_peer_address(network):
    node = network.machine().node("--seeds", "10.77.0.1:9000,10.77.0.2:9000", "--peer", "127.0.0.1:9000")
    assert "set --peer" in node.await_warning("loopback address 127.0.0.1:9000")


def test_nodes_that_first_started_without_seeds_are_told_how_to_join(network):
    nodes = [network.machine().node() for _ in range(2)]
    for node in nodes:
        wait_until(lambda node=node: node.request("GET", "/readyz")[0] == 200, node.log.read_text)
        node.kill()
        node.command += ["--seeds", "10.77.0.1:9000,10.77.0.2:9000"]
    for node in nodes:
        node.start()
    nodes[1].await_warning("restart it with an empty data directory")
    nodes[1].kill()
    shutil.rmtree(network.directory / nodes[1].name)
    nodes[1].start()
    wait_until(lambda: [member["state"] for member in nodes[1].cluster["members"]] == ["alive"] * 2, lambda: nodes[1].cluster)
