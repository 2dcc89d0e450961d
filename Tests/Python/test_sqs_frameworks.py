"""Unmodified Celery, Dramatiq and Symfony Messenger on three nodes behind HAProxy, while a node is killed.

The applications are in `sqs_frameworks`, and the HAProxy configuration comes from the manual's SQS page.
"""

import contextlib
import csv
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys

import pytest
from clusters import Nodes
from harness import free_port, start_session, until

APPLICATIONS = pathlib.Path(__file__).resolve().with_name("sqs_frameworks")
MANUAL = APPLICATIONS.parents[2] / "Sources/Apus/Documentation.docc/SQS.md"
VICTIM, *SURVIVORS = "node-1", "node-2", "node-3"
#: More than any of the workers prefetches, so that the victim has both messages in flight and waiting messages.
BACKLOG_SIZE = 20
#: If the kill interrupts the response to a receive, its messages return only after this timeout, as on AWS.
VISIBILITY_TIMEOUT_SECONDS = 30
DEADLINE_SECONDS = 120

# The producer's command, and the worker's command without its last argument, which is the queue. A worker runs one task at a time.
CELERY = (
    [sys.executable, "-m", "celery_app"],
    [sys.executable, "-m", "celery", "--app", "celery_app", "worker", "--concurrency", "1", "--queues"],
)
DRAMATIQ = (
    [sys.executable, "-m", "dramatiq_app"],
    [sys.executable, "-m", "dramatiq", "dramatiq_app", "--processes", "1", "--threads", "1", "--queues"],
)
SYMFONY = (["php", APPLICATIONS / "symfony_app.php"],) * 2


class Processes:
    """HAProxy and the application's processes. They share a working directory, and none may exit during the test."""

    def __init__(self, directory):
        self.directory = directory
        self.running = {}

    def start(self, name, command, **environment):
        # Nothing else is inherited, so that the clients find no proxy, AWS profile or real key.
        environment |= {"PATH": os.environ["PATH"], "HOME": str(self.directory)}
        with open(self.directory / f"{name}.log", "wb") as log:
            self.running[name] = start_session(command, cwd=self.directory, env=environment, stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0)

    def wait_until(self, condition, description):
        def check():
            for name, process in self.running.items():
                assert process.poll() is None, f"{name} exited with status {process.returncode} during the wait until {description}"
            return condition()

        return until(check, description, DEADLINE_SECONDS)

    def stop(self):
        """Kills the processes with their children, and prints their logs, which pytest shows if the test failed."""
        # HAProxy is last, so that the clients do not log its exit as an error.
        for name, process in reversed(self.running.items()):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.communicate()
            print(f"--- {name}\n{(self.directory / f'{name}.log').read_text()[-4000:]}")


class LoadBalancer:
    """HAProxy with Debian's defaults, the manual's configuration, and an administration socket for the test."""

    def __init__(self, processes, sqs_addresses):
        self.address = f"127.0.0.1:{free_port()}"
        self.admin_port = free_port()
        packaged = pathlib.Path("/etc/haproxy/haproxy.cfg").read_text()
        [site] = re.findall(r"```haproxy\n(.*?)```", MANUAL.read_text(), re.DOTALL)
        site = re.sub(r"bind \S+", f"bind {self.address}", site)
        site = re.sub(r"server (\S+) \S+", lambda match: f"server {match[1]} {sqs_addresses[match[1]]}", site)
        settings = f"global\n    maxconn 100\n    log stdout format raw daemon\n    stats socket 127.0.0.1:{self.admin_port} level admin\n"
        (processes.directory / "haproxy.cfg").write_text(settings + packaged[packaged.index("\ndefaults") :] + "\n" + site)
        processes.start("haproxy", ["haproxy", "-db", "-f", "haproxy.cfg"])
        processes.wait_until(self.are_all_nodes_up, "HAProxy has checked all nodes")

    def run_command(self, command):
        with socket.create_connection(("127.0.0.1", self.admin_port), DEADLINE_SECONDS) as connection, connection.makefile() as response:
            connection.sendall(f"{command}\n".encode())
            return response.read().strip()

    def statistics(self):
        return {row["svname"]: row for row in csv.DictReader(self.run_command("show stat").splitlines())}

    def are_all_nodes_up(self):
        try:
            statistics = self.statistics()
        except ConnectionRefusedError:
            return False
        return all(statistics[node]["check_status"] == "L7OK" for node in (VICTIM, *SURVIVORS))

    def pending_requests(self, node):
        return int(self.statistics()[node]["scur"])

    def set_state(self, nodes, state):
        for node in nodes:
            assert self.run_command(f"set server apus-sqs/{node} state {state}") == ""


class Application:
    """A producer and its workers. They record the names of tasks in the files `acknowledged`, `started` and `completed`."""

    def __init__(self, processes, commands, address):
        self.processes = processes
        producer_command, self.worker_command = commands
        self.environment = {
            "SQS_ADDRESS": address,
            "VISIBILITY_TIMEOUT_SECONDS": str(VISIBILITY_TIMEOUT_SECONDS),
            "AWS_ACCESS_KEY_ID": "any",
            "AWS_SECRET_ACCESS_KEY": "any",
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
            "PYTHONPATH": str(APPLICATIONS),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        self.submitted = set()
        processes.start("producer", producer_command, **self.environment)

    def start_worker(self, queue):
        self.processes.start(f"{queue}-worker", [*self.worker_command, queue], **self.environment)

    def submit(self, queue, prefix, count=1):
        """Tells the producer to submit tasks, and returns their names without waiting for it."""
        names = {f"{prefix}-{queue}-{number}" for number in range(count)}
        self.processes.running["producer"].stdin.write("".join(f"{queue} {name}\n" for name in names).encode())
        self.submitted |= names
        return names

    def recorded(self, event):
        path = self.processes.directory / event
        return set(path.read_text().split()) if path.exists() else set()

    def wait_for(self, event, names):
        try:
            self.processes.wait_until(lambda: names <= self.recorded(event), f"the tasks are {event}")
        except AssertionError as error:
            raise AssertionError(f"{error}; missing: {sorted(names - self.recorded(event))}") from None

    def release_backlog(self):
        (self.processes.directory / "released").touch()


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
