"""Runs the applications in `sqs_frameworks` against a cluster, with HAProxy configured as on the manual's SQS page."""

import contextlib
import csv
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys

import manual
from harness import free_port, start_session, until

APPLICATIONS = pathlib.Path(__file__).resolve().with_name("sqs_frameworks")
VICTIM, *SURVIVORS = "node-1", "node-2", "node-3"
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
        [site] = manual.blocks("SQS", "haproxy")
        site = re.sub(r"bind \S+", f"bind {self.address}", site)
        site = re.sub(r"(?<= )server (\S+) \S+", lambda match: f"server {match[1]} {sqs_addresses[match[1]]}", site)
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
