"""A link that drops large packets, as one with a wrong MTU does. Gossip and other small messages still pass."""

import typing

from machines import Network, Node, await_healthy, run, wait_until

MAX_PACKET_BYTES = 1300
LARGE_TASK = {"task_type": "echo", "payload": "x" * 3000}


def run_nft(node: Node, command: str) -> None:
    run("ip", "netns", "exec", node.machine.namespace, "nft", command)


def drop_large_packets(receiver: Node, senders: list[Node]) -> None:
    """The receiver drops them, because a sender's kernel would report the drop to the socket."""
    rule = f"ip saddr {{ {', '.join(node.machine.address for node in senders)} }} meta length > {MAX_PACKET_BYTES} drop"
    run_nft(receiver, f"table ip link {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")


def test_replication_avoids_a_node_whose_links_drop_large_packets(network: Network) -> None:
    machines = [network.machine() for _ in range(3)]
    nodes = [machine.node("--seeds", f"{machines[0].address}:9000") for machine in machines]
    await_healthy(nodes)
    *healthy, faulty = nodes
    accepted = []

    def submit(node: Node) -> tuple[int, typing.Any]:
        status, body = node.request("POST", "/api/tasks", LARGE_TASK, seconds=3)
        if status == 202:
            accepted.append(body["id"])
        return status, body

    def holders(node: Node) -> set[str]:
        status, body = submit(node)
        return set(body["durability"]["holders"]) if status == 202 else set()

    drop_large_packets(faulty, healthy)
    for node in healthy:
        drop_large_packets(node, [faulty])
    names = {node.name for node in healthy}
    wait_until(lambda: [holders(node) for node in healthy] == [names, names], lambda: f"the others replicate to each other: {healthy[0].cluster}")
    wait_until(lambda: submit(faulty)[0] == 503 and faulty.request("GET", "/readyz")[0] == 503, lambda: f"it rejects tasks: {faulty.cluster}")
    print(healthy[0].await_warning(faulty.name))
    for node in healthy:
        assert node.request("GET", "/readyz")[0] == 200
        node.await_completed(node.submit(LARGE_TASK, 20))

    for node in nodes:
        run_nft(node, "delete table ip link")
    print(f"the cluster is healthy {await_healthy(nodes, 120):.1f} s after the repair")
    wait_until(lambda: len(holders(faulty)) == 2 and faulty.request("GET", "/readyz")[0] == 200, "the node accepts tasks again")
    faulty.await_completed(accepted)
