"""Machines that find each other by names, as people's /etc/hosts give them."""

import pytest
from machines import healthy

SEEDS = "node-1:9000,node-2:9000,node-3:9000"


def debian(number):
    """The own name leads to an address that no other machine has."""
    others = "".join(f"10.77.0.{other} node-{other}\n" for other in (1, 2, 3) if other != number)
    return f"127.0.0.1 localhost\n127.0.1.1 node-{number}\n{others}"


def both(number):
    return "127.0.0.1 localhost\n::1 localhost\n" + "".join(f"fd77::{other} node-{other}\n10.77.0.{other} node-{other}\n" for other in (1, 2, 3))


@pytest.mark.parametrize("hosts", [debian, both])
def test_a_cluster_begins(network, hosts):
    healthy([network.machine(hosts(number)).node("--seeds", SEEDS) for number in (1, 2, 3)])


def test_who_is_missing_is_said(network):
    nodes = [network.machine("10.77.0.1 node-1\n10.77.0.2 node-2\n10.77.0.9 node-3\n").node("--seeds", SEEDS.replace("node-2", "nodo-2"))]
    said = nodes[0].warns("has not heard from")
    assert "nodo-2:9000 (DNS lookup failed)" in said and "node-3:9000 (at 10.77.0.9:9000)" in said, said
