"""Payloads that have left memory reach every feature unchanged, however they got onto a node's disk."""

import base64
import collections.abc
import contextlib
import pathlib
import re
import shutil
import subprocess

import pytest
from clusters import Nodes
from harness import BINARY, free_port, until
from payload_features import MAX_PAYLOAD_BYTES, OWNER, SCENARIOS, Features, text

with contextlib.suppress(ModuleNotFoundError):
    import boto3
    import botocore.config

pytestmark = pytest.mark.second_tier

#: Shrinks the cache of recent payloads below `FILLER_MEBIBYTES`.
MEMORY_LIMIT = "384M"
#: What each node accepts to displace earlier payloads. A node also stores the filler of the node whose secondary it is.
FILLER_MEBIBYTES = 13


class PayloadNodes(Nodes):
    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(directory, ["a", "b", "c"])
        self.sqs = {name: f"127.0.0.1:{free_port()}" for name in self.names}
        (directory / "secret").write_bytes(b"whsec_" + base64.b64encode(bytes(range(32))))

    def launch(self, *names: str, binary: str = BINARY, options: tuple[str, ...] = ()) -> None:
        for name in names:
            own = ["--sqs", self.sqs[name], "--webhook-secrets", self.directory / "secret"]
            own += ["--max-memory", MEMORY_LIMIT] if binary == BINARY else []
            own += ["--queues", "default,slots"] if name == OWNER else []
            self.start(name, options=[*own, *options], binary=binary)
        self.wait_until_healthy()

    def metric(self, series: str) -> float:
        """The sum over the running nodes."""
        return sum(float(re.search(rf"^{series} (\S+)$", self.request(name, "/metrics"), re.MULTILINE)[1]) for name in self.processes)

    def disk_reads(self) -> float:
        return self.metric('apus_payload_reads_total{reason="task"}')

    def displace_payloads(self) -> None:
        for name in self.processes:
            for number in range(FILLER_MEBIBYTES):
                self.submit("noop", text((name, number), MAX_PAYLOAD_BYTES), at=name, delay=3600)

    def run(self, *arguments: object) -> None:
        result = subprocess.run([BINARY, *map(str, arguments)], capture_output=True, text=True, timeout=120, check=False)
        assert result.returncode == 0, result.stdout + result.stderr


@pytest.fixture
def cluster(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> collections.abc.Iterator[PayloadNodes]:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    nodes = PayloadNodes(tmp_path)
    yield nodes
    exited = {name: (tmp_path / f"{name}.log").read_text()[-3000:] for name, process in nodes.processes.items() if process.poll() is not None}
    nodes.kill(*nodes.processes)
    assert not exited


@contextlib.contextmanager
def every_feature(cluster: PayloadNodes, has_earlier_release: bool = False) -> collections.abc.Iterator[None]:
    """Submits the tasks of all scenarios and moves their payloads to disk. After the body, finishes the scenarios."""
    sqs = boto3.client(
        "sqs",
        endpoint_url=f"http://{cluster.sqs['b']}",
        region_name="eu-west-1",
        aws_access_key_id="any",
        aws_secret_access_key="any",
        config=botocore.config.Config(proxies={}),
    )
    features = Features(cluster, sqs, None if has_earlier_release else cluster.disk_reads)
    with contextlib.ExitStack() as stack:
        scenarios = [stack.enter_context(contextlib.closing(scenario(features))) for scenario in SCENARIOS]
        for scenario in scenarios:
            next(scenario)
        cluster.displace_payloads()
        yield
        for scenario in scenarios:
            next(scenario, None)


def test_every_feature_reads_payloads_from_disk(cluster: PayloadNodes) -> None:
    cluster.launch(*cluster.names)
    with every_feature(cluster):
        assert cluster.metric("apus_payload_disk_bytes") > 0


@pytest.mark.thorough
def test_payloads_survive_a_restore_a_restart_and_a_failover(cluster: PayloadNodes) -> None:
    cluster.launch(*cluster.names)
    with every_feature(cluster):
        backup = cluster.directory / "backup.ndjson"
        cluster.run("backup", backup, "--node", cluster.urls[1])
        cluster.kill(*cluster.names)
        for name in cluster.names:
            shutil.rmtree(cluster.directory / name)
        cluster.launch(*cluster.names)
        cluster.run("restore", backup, "--node", cluster.urls[0])

        cluster.kill(*cluster.names)
        for name in cluster.names:
            cluster.run("journal", "inspect", cluster.directory / name)
        cluster.launch(*cluster.names)

        cluster.kill(OWNER)
        cluster.wait_until_healthy()
        cluster.displace_payloads()


@pytest.mark.thorough
def test_payloads_survive_the_compaction_of_the_journal(cluster: PayloadNodes) -> None:
    cluster.launch(*cluster.names)
    with every_feature(cluster):
        segments = {name: min((cluster.directory / name).glob("journal-*")) for name in cluster.names}

        def is_compacted() -> bool:
            for name in cluster.names:
                cluster.submit("noop", text(name, MAX_PAYLOAD_BYTES), at=name, result_ttl=1)
            return not any(path.exists() for path in segments.values())

        until(is_compacted, "every node has deleted its first segment", 180)
        cluster.displace_payloads()


@pytest.mark.thorough
def test_payloads_survive_the_replacement_of_every_journal(cluster: PayloadNodes) -> None:
    cluster.launch(*cluster.names)
    with every_feature(cluster):
        for name in cluster.names:
            cluster.kill(name)
            cluster.wait_until_healthy()
            cluster.run("journal", "repair", cluster.directory / name, "--yes")
            cluster.launch(name)
        cluster.displace_payloads()


@pytest.mark.thorough
@pytest.mark.parametrize("is_rolled_back", [False, True])
def test_nodes_of_the_previous_release_receive_whole_payloads(cluster: PayloadNodes, earlier_binary: str, is_rolled_back: bool) -> None:
    cluster.launch(OWNER, "c")
    cluster.launch("b", binary=earlier_binary)
    with every_feature(cluster, has_earlier_release=True):
        for name in (OWNER, "c") if is_rolled_back else ():
            cluster.stop(name)
            cluster.launch(name, binary=earlier_binary)


def test_redis_stores_the_payload_and_a_short_queue_reads_none(cluster: PayloadNodes) -> None:
    port = str(free_port())
    with subprocess.Popen(["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", cluster.directory, "--logfile", "redis.log"]) as redis:
        try:
            cluster.launch(*cluster.names, options=("--redis", f"redis://127.0.0.1:{port}/0"))
            run_large_tasks = lambda: [cluster.wait_for_task(cluster.submit("noop", text(number, MAX_PAYLOAD_BYTES))["id"]) for number in range(20)]
            cluster.call("PATCH", "/api/queues/slots", {"paused": True})
            id = cluster.submit("noop", text("redis"), queue="slots")["id"]
            run_large_tasks()
            assert cluster.disk_reads() == 0

            cluster.displace_payloads()
            cluster.call("PATCH", "/api/queues/slots", {"paused": False})
            cluster.wait_for_task(id)
            assert cluster.disk_reads() > 0
            # The owner keeps 16 MiB of completed tasks with large payloads. Only Redis has the older ones.
            run_large_tasks()
            until(lambda: not cluster.call("GET", "/api/tasks?queue=slots")["tasks"], "the owner evicts the task")
            assert cluster.task(id)["payload"] == text("redis")
        finally:
            redis.kill()
