"""Nodes that fail permanently."""

from machines import await_healthy, wait_until


def test_new_node_replaces_a_dead_one(network):
    """An autoscaling group replaces a machine without a graceful shutdown."""
    machines = [network.machine() for _ in range(4)]
    seeds = f"{machines[0].address}:9000,{machines[1].address}:9000"
    nodes = [machine.node("--seeds", seeds) for machine in machines[:3]]
    await_healthy(nodes)
    nodes[2].kill()
    fourth = machines[3].node("--seeds", seeds)
    wait_until(lambda: any(member["name"] == "node-3" and member["state"] == "dead" for member in nodes[0].cluster["members"]), "node-3 is dead")
    wait_until(lambda: nodes[0].request("POST", "/api/nodes/node-3/leave")[0] == 202, "node-3 is removed")
    await_healthy([nodes[0], nodes[1], fourth], seconds=30)
