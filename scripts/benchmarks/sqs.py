"""Compares the nodes' CPU time for a message's three requests through boto3 and through the HTTP API.

Each client authenticates, and has its own cluster. A request costs a node more at a lower request rate, because caches go cold and idle
work is spread over fewer requests. boto3 is slower than a plain HTTP client, so the clients take turns to send requests at the same rate.
"""

import collections.abc
import http.client
import importlib
import json
import os
import pathlib
import statistics
import time
import typing

from benchmarks.support.cluster import Cluster
from benchmarks.support.resource_usage import Nodes

BODY = "x" * 100
MESSAGES = 1000


class APIClient:
    def __init__(self, port: int) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        self.headers = {"content-type": "application/json"}

    def post(self, path: str, body: object) -> typing.Any:
        self.connection.request("POST", path, json.dumps(body), self.headers)
        response = self.connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise SystemExit(f"bench: POST {path}: {response.status} {content[:300]!r}")
        return json.loads(content)

    def lease(self, wait: int) -> typing.Any:
        return self.post("/api/leases", {"worker": "bench", "task_types": ["bench"], "max": 1, "wait": wait})["leases"]

    def requests(self) -> collections.abc.Iterator[object]:
        for _ in range(MESSAGES):
            yield self.post("/api/tasks", {"task_type": "bench", "payload": BODY})
            [task] = self.lease(wait=5)
            yield task
            yield self.post(f"/api/leases/{task['lease']}/complete", {"result": None})


class SQSClient:
    def __init__(self, port: int, key: dict[str, str]) -> None:
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        try:
            boto3 = importlib.import_module("boto3")
        except ImportError:
            raise SystemExit("bench: the sqs benchmark needs boto3; run `scripts/packaging/pip test-all`, and use .build/venv/bin/python") from None
        self.sqs = boto3.client(
            "sqs",
            endpoint_url=f"http://127.0.0.1:{port}",
            region_name="us-east-1",
            aws_access_key_id=key["access_key_id"],
            aws_secret_access_key=key["token"],
        )
        self.url = self.sqs.create_queue(QueueName="messages")["QueueUrl"]

    def requests(self) -> collections.abc.Iterator[object]:
        for _ in range(MESSAGES):
            yield self.sqs.send_message(QueueUrl=self.url, MessageBody=BODY)
            [message] = self.sqs.receive_message(QueueUrl=self.url, WaitTimeSeconds=5)["Messages"]
            yield message
            yield self.sqs.delete_message(QueueUrl=self.url, ReceiptHandle=message["ReceiptHandle"])


def microseconds_per_message(loads: list[tuple[Nodes, APIClient | SQSClient]]) -> list[float]:
    before = [nodes.counters()["us"] for nodes, _ in loads]
    for _responses in zip(*(client.requests() for _, client in loads), strict=True):
        pass
    # Include the eviction of deleted messages, which happens a second later.
    time.sleep(1.5)
    return [(nodes.counters()["us"] - start) / MESSAGES for (nodes, _), start in zip(loads, before, strict=True)]


def report(sqs_nodes: Nodes, sqs_port: int, api_nodes: Nodes) -> None:
    sqs = SQSClient(sqs_port, APIClient(sqs_nodes.ports[0]).post("/api/tokens/bench", {"scopes": ["admin"], "aws": True}))
    api = APIClient(api_nodes.ports[0])
    api.headers["authorization"] = "Bearer " + api.post("/api/tokens/bench", {"scopes": ["admin"]})["token"]
    api.lease(wait=0)
    rounds = [microseconds_per_message([(sqs_nodes, sqs), (api_nodes, api)]) for _ in range(5)]
    through_sqs, through_api = (statistics.median(costs) for costs in zip(*rounds, strict=True))
    ratios = sorted(first / second for first, second in rounds)
    print(
        f"node CPU time to send, receive and delete a message: {through_sqs:,.0f} us through boto3, {through_api:,.0f} us through the HTTP API; "
        f"ratio {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
    )


def run() -> None:
    with Cluster("--sqs") as cluster, Cluster() as other:
        state = json.loads(pathlib.Path(cluster.home, "cluster.json").read_text())
        report(Nodes(cluster.ports, cluster.pids), state["nodes"][0]["sqsPort"], Nodes(other.ports, other.pids))
