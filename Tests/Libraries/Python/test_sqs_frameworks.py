"""Unmodified Celery, Dramatiq and Symfony Messenger on three nodes behind HAProxy, while a node is killed."""

import signal

import pytest
from clusters import Nodes
from harness import free_port
from sqs_applications import CELERY, DRAMATIQ, SURVIVORS, SYMFONY, VICTIM, Application, LoadBalancer, Processes

#: More than any of the workers prefetches, so that the victim has both messages in flight and waiting messages.
BACKLOG_SIZE = 20


@pytest.fixture
def sqs_addresses():
    return {node: f"127.0.0.1:{free_port()}" for node in (VICTIM, *SURVIVORS)}


@pytest.fixture
def cluster(tmp_path, sqs_addresses):
    nodes = Nodes(tmp_path, list(sqs_addresses))
    try:
        for node, address in sqs_addresses.items():
            nodes.start(node, options=["--sqs", address])
        nodes.wait_until_healthy()
        yield nodes
    finally:
        nodes.kill(*nodes.processes)


@pytest.fixture
def processes(tmp_path):
    started = Processes(tmp_path)
    yield started
    started.stop()


def unfinished_statuses(cluster):
    """Returns the status of each message that has not been deleted."""
    return [task["status"] for task in cluster.call("GET", "/api/tasks?limit=200")["tasks"] if task["status"] != "completed"]


@pytest.mark.parametrize(
    "commands",
    [
        pytest.param(CELERY, id="celery", marks=pytest.mark.second_tier),
        pytest.param(DRAMATIQ, id="dramatiq", marks=pytest.mark.thorough),
        pytest.param(SYMFONY, id="symfony", marks=pytest.mark.thorough),
    ],
)
def test_every_task_runs_although_a_node_is_killed(commands, cluster, sqs_addresses, processes):
    """At the kill, the node owns the backlog of one queue, and is serving a send and the long poll of another queue's worker."""
    balancer = LoadBalancer(processes, sqs_addresses)
    # Until the kill, all requests go to the victim.
    balancer.set_state(SURVIVORS, "drain")
    application = Application(processes, commands, balancer.address)
    application.start_worker("busy")
    application.start_worker("idle")
    application.wait_for("completed", application.submit("idle", "before"))
    backlog = application.submit("busy", "backlog", BACKLOG_SIZE)
    application.wait_for("acknowledged", backlog)
    processes.wait_until(lambda: backlog & application.recorded("started"), "the busy worker is blocked")
    processes.wait_until(lambda: {"pending", "processing"} <= set(unfinished_statuses(cluster)), "messages are waiting and in flight")
    processes.wait_until(lambda: balancer.pending_requests(VICTIM) >= 1, "the idle worker polls")

    # A stopped node cannot respond, so the requests that HAProxy counts are still pending at the kill.
    cluster.processes[VICTIM].send_signal(signal.SIGSTOP)
    application.submit("idle", "interrupted")
    processes.wait_until(lambda: balancer.pending_requests(VICTIM) >= 2, "a send and a receive are pending")
    balancer.set_state(SURVIVORS, "ready")
    cluster.kill(VICTIM)

    application.release_backlog()
    for queue in ("busy", "idle"):
        application.submit(queue, "after", 5)
    application.wait_for("acknowledged", application.submitted)
    application.wait_for("completed", application.submitted)
    processes.wait_until(lambda: not unfinished_statuses(cluster), "all messages are deleted")

    def recovered_messages():
        return sum(failover["recovered"] for failover in cluster.call("GET", "/api/cluster")["takeovers"] if failover["from"] == VICTIM)

    # Celery deletes a message when its task starts, so the task that blocked the worker may not count.
    processes.wait_until(lambda: recovered_messages() >= BACKLOG_SIZE - 1, "the failover reports the backlog as recovered from the victim")
