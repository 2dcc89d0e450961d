"""Graceful restarts of all nodes and workers, under load, cause no wrong work."""

import collections
import concurrent.futures
import contextlib
import itertools
import sys
import threading

import apus
import pytest
from clusters import FINAL_STATUSES, Nodes
from harness import free_port, program_environment, until
from sqs_applications import CELERY, SURVIVORS, VICTIM, Application, LoadBalancer, Processes

with contextlib.suppress(ModuleNotFoundError):
    import boto3
    import botocore.config
    import botocore.exceptions

NAMES = [VICTIM, *SURVIVORS]
TASKS = """
import time

import apus


def record(line):
    with open("effects", "a") as file:
        file.write(line + "\\n")
    time.sleep(0.05)


@apus.task
def once(name):
    record(f"{name} started")
    apus.step("pay", record, f"{name} paid")


@apus.task
def steps(name):
    for number in range(4):
        apus.step(f"step {number}", record, f"{name} step {number}")
"""


class Load:
    """Clients that run until `stop`. Each records what the cluster has acknowledged."""

    def __init__(self, cluster, sqs_addresses):
        self.client = apus.Client(*cluster.urls)
        config = botocore.config.Config(retries={"max_attempts": 0}, proxies={})
        self.sqs = [
            boto3.client("sqs", "us-east-1", endpoint_url=f"http://{address}", aws_access_key_id="any", aws_secret_access_key="any", config=config)
            for address in sqs_addresses.values()
        ]
        self.sqs[0].create_queue(QueueName="held", Attributes={"VisibilityTimeout": "8"})
        self.is_stopped = threading.Event()
        self.tasks, self.hidden, self.early = {}, set(), []

    def submit_tasks(self):
        for number in itertools.takewhile(lambda _: not self.is_stopped.wait(0.1), itertools.count()):
            for task_type, delivery in (("once", "at_most_once"), ("steps", "at_least_once")):
                name = f"{task_type}-{number}"
                self.tasks[name] = self.client.submit(task_type, {"name": name}, delivery=delivery)

    def hide_messages(self):
        """Extends each message's visibility timeout to 12 hours, so it must never be received again."""
        for sqs in itertools.takewhile(lambda _: not self.is_stopped.wait(0.05), itertools.cycle(self.sqs)):
            try:
                sqs.send_message(QueueUrl="held", MessageBody="m")
                for message in sqs.receive_message(QueueUrl="held", MaxNumberOfMessages=10).get("Messages", []):
                    if message["MessageId"] in self.hidden:
                        self.early.append(message["MessageId"])
                    sqs.change_message_visibility(QueueUrl="held", ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=43_200)
                    self.hidden.add(message["MessageId"])
            except (botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
                continue


class Deployment:
    """Three nodes, two Python workers, and two Celery workers: one behind HAProxy, and one connected to a node."""

    def __init__(self, directory, cluster, processes):
        self.directory, self.cluster, self.processes = directory, cluster, processes
        self.sqs_addresses = {name: f"127.0.0.1:{free_port()}" for name in NAMES}
        for name in NAMES:
            cluster.start(name, options=["--sqs", self.sqs_addresses[name]])
        cluster.wait_until_healthy()
        (directory / "tasks.py").write_text(TASKS)
        for name in ("python-1", "python-2"):
            self.start_worker(name)
        self.balancer = LoadBalancer(processes, self.sqs_addresses)
        self.celery = Application(processes, CELERY, self.balancer.address)
        self.celery.start_worker("proxied")
        direct = {"SQS_ADDRESS": self.sqs_addresses[VICTIM], "RESTARTS_CLOSE_THE_PORT": "1"}
        processes.start("direct-worker", [*CELERY[1], "direct"], **self.celery.environment | direct)
        self.run_celery_tasks("first")
        processes.wait_until(lambda: {"once", "steps"} <= {each["name"] for each in cluster.call("GET", "/api/task-types")["task_types"]}, "a poll")

    def start_worker(self, name):
        environment = {"APUS_URL": ",".join(self.cluster.urls), "PYTHONPATH": program_environment()["PYTHONPATH"]}
        self.processes.start(name, [sys.executable, "-m", "apus", "worker", "tasks", "--slots", "3"], **environment)

    def run_celery_tasks(self, prefix):
        self.celery.wait_for("completed", self.celery.submit("proxied", prefix) | self.celery.submit("direct", prefix))

    def restart_everything(self):
        for name, worker in zip(NAMES, ("python-1", "python-2", None)):
            self.cluster.processes[name].terminate()
            if worker:
                process = self.processes.running.pop(worker)
                process.terminate()
                process.communicate(timeout=60)
                assert process.returncode == 0
                self.start_worker(worker)
            assert self.cluster.processes.pop(name).wait(60) == 0
            self.cluster.start(name, options=["--sqs", self.sqs_addresses[name]])
            self.cluster.wait_until_healthy()
            self.processes.wait_until(self.balancer.are_all_nodes_up, "HAProxy uses all nodes")


@pytest.fixture
def deployment(tmp_path):
    cluster, processes = Nodes(tmp_path, NAMES), Processes(tmp_path)
    try:
        yield Deployment(tmp_path, cluster, processes)
    finally:
        processes.stop()
        cluster.kill(*cluster.processes)


@pytest.mark.parametrize("rounds", [pytest.param(1, marks=pytest.mark.second_tier), pytest.param(20, marks=pytest.mark.thorough)])
def test_rolling_restarts_cause_no_wrong_work(deployment, rounds):
    load = Load(deployment.cluster, deployment.sqs_addresses)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(load.submit_tasks), pool.submit(load.hide_messages)]
        try:
            until(lambda: load.tasks and load.hidden, "the load has started")
            for number in range(rounds):
                deployment.restart_everything()
                deployment.run_celery_tasks(f"round-{number}")
        finally:
            load.is_stopped.set()
        for client in clients:
            client.result()

    def unfinished():
        tasks = deployment.cluster.call("GET", "/api/tasks?queue=default&status=pending,processing,scheduled")["tasks"]
        return [task for task in tasks if task["status"] not in FINAL_STATUSES]

    deployment.processes.wait_until(lambda: not unfinished(), "all tasks have finished")
    expected = [f"{name} {effect}" for name in load.tasks for effect in (("started", "paid") if "once" in name else [f"step {n}" for n in range(4)])]
    effects = collections.Counter((deployment.directory / "effects").read_text().splitlines())
    assert {effect: effects[effect] for effect in expected if effects[effect] != 1} == {}
    assert deployment.cluster.call("GET", "/api/tasks?status=failed")["tasks"] == []
    assert load.early == []
    print(f"{len(load.tasks)} tasks, {len(load.hidden)} hidden messages")
