"""Nodes in containers: orphaned processes, resource limits, and scaling up and down."""

import json
import os
import shutil
import signal
import subprocess
import sys

import pytest
from containers import Container, HostImage, write_script
from image import Image
from machines import PROJECT, run, wait_until

# Leaves two orphans: a long-running child, and a child in another session that exits shortly afterward.
ORPHANING_SCRIPT = 'sleep 600 & setsid sleep 0.2 >/dev/null 2>&1 & echo "$1"\n'


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """The image of the project's Dockerfile, with the package that scripts/package has built."""
    context, directory = PROJECT / ".build/package", tmp_path_factory.mktemp("image")
    assert (context / "base-image").exists(), "there is no Debian package: run scripts/package first"
    yield Image(PROJECT / "scripts/deploy/Dockerfile", context, directory, {"APUS_BASE_IMAGE": (context / "base-image").read_text().strip()})
    shutil.rmtree(directory, ignore_errors=True)


def check_orphans_are_reaped(machine, programs, count, **options):
    write_script(programs, "leave", ORPHANING_SCRIPT)
    write_script(programs, "refuse", "exit 65\n")
    node = Container(machine, "--programs", options.pop("inside", programs), "--slots", "16", **options).await_ready()
    ids = node.submit({"task_type": "exec", "payload": {"program": "refuse"}})
    ids += [id for number in range(count) for id in node.submit({"task_type": "exec", "payload": {"program": "leave", "arguments": [str(number)]}})]
    results = [
        wait_until(lambda id=id: (task := node.request("GET", f"/api/tasks/{id}?wait=20")[1])["status"] in ("completed", "failed") and task, id)
        for id in ids
    ]
    assert "exited with code 65" in json.dumps(results[0]["error"])
    assert [task["result"] for task in results[1:]] == list(range(count)), "the node received every program's exit code"
    # Only PID 1, the node, and the shell that kills the programs' process groups may remain.
    wait_until(lambda: len(node.processes()) <= 3, lambda: f"all orphans are gone: {node.processes()}")
    assert "Z" not in [state for state, _ in node.processes().values()]
    assert node.stop() == 0


@pytest.mark.parametrize("count", [100, pytest.param(1000, marks=pytest.mark.thorough)])
def test_orphaned_processes_are_killed_and_reaped(network, count):
    check_orphans_are_reaped(network.machine(), network.directory / "programs", count)


@pytest.mark.thorough
def test_dockerfile_image_runs_a_working_node(network, image):
    """Checks that the node is reachable, that the CA bundle is installed, and that orphaned processes are reaped."""
    assert (image.root / "etc/ssl/certs/ca-certificates.crt").stat().st_size > 100_000
    check_orphans_are_reaped(network.machine(), image.root / "programs", 1000, inside="/programs", image=image, data="/var/lib/apus/data")


class ShellWrappedImage(HostImage):
    """Runs the node under a shell as PID 1. Sending SIGUSR1 to the shell kills the node."""

    entrypoint = ("sh", "-c", '"$@" & trap "kill -9 $!" USR1; while :; do sleep 0.1; done', "sh", *HostImage.entrypoint)


def test_killing_a_node_kills_the_descendants_of_its_programs(network):
    programs = write_script(network.directory / "programs", "long", "sleep 601; echo\n")
    node = Container(network.machine(), "--programs", programs, image=ShellWrappedImage).await_ready()
    node.submit({"task_type": "exec", "payload": {"program": "long"}}, 3)

    def sleepers():
        return [command for _, command in node.processes().values() if command == "sleep 601"]

    wait_until(lambda: len(sleepers()) == 3, "the programs start")
    os.kill(node.init_pid, signal.SIGUSR1)
    wait_until(lambda: not sleepers(), lambda: f"the programs are gone: {node.processes()}")


@pytest.mark.parametrize("cpu, processors", [("100000 100000", 1), ("max 100000", 1000)])
def test_default_slot_count_follows_the_cpu_limit(network, cpu, processors):
    node = Container(network.machine(), cgroup={"cpu.max": cpu}).await_ready()
    assert node.request("GET", "/api/scaling")[1]["slots"] == 2 * min(processors, len(os.sched_getaffinity(0)))


@pytest.mark.parametrize(
    ("limit", "arguments", "is_limited"),
    [(128 << 20, (), True), (96 << 20, (), True), ("max", (), False), (128 << 20, ("--max-memory", "0"), False)],
    ids=["limit", "limit-below-the-flag-minimum", "no-limit", "disabled"],
)
def test_default_memory_limit_is_that_of_the_container(network, limit, arguments, is_limited):
    node = Container(network.machine(), *arguments, cgroup={"memory.max": limit}).await_ready()
    # 40 MiB of payloads that are too small to stay on disk.
    task = {"task_type": "noop", "payload": "x" * 4000, "delay": 3600}
    node.submit(task)
    for _ in range(40):
        node.request("POST", "/api/tasks/batch", [task] * 260)
    status, body = node.request("POST", "/api/tasks", task)
    assert status == (503 if is_limited else 202), body
    if is_limited:
        node.await_warning("memory limit")


def test_signals_and_exit_codes_pass_through_pid_1(network):
    machine = network.machine()
    assert Container(machine).await_ready().stop(signal.SIGINT) == 0
    assert Container(machine, "--slots", "0").process.wait(60) == 78


def test_cluster_scales_down_and_up_on_a_shared_volume(network):
    """Emulates `docker compose up --scale node=5` with one volume, two networks and Redis, then scales to three nodes and back to five."""
    run("ip", "-n", network.hub, "link", "add", "front", "type", "bridge")
    machines = [network.machine() for _ in range(5)]
    for number, machine in enumerate(machines, 1):
        run(
            "ip",
            "-n",
            network.hub,
            "link",
            "add",
            f"f{number}",
            "master",
            "front",
            "type",
            "veth",
            "peer",
            "name",
            "eth1",
            "netns",
            machine.namespace,
        )
        run("ip", "-n", machine.namespace, "addr", "add", f"10.61.0.{number}/24", "dev", "eth1")
        run("ip", "-n", machine.namespace, "link", "set", "eth1", "up")
    with open(network.directory / "redis", "wb") as log:
        redis = ["redis-server", "--bind", "10.77.0.254", "--protected-mode", "no", "--save", "", "--dir", network.directory]
        network.start(redis, network.hub, stdout=log)
    wait_until(lambda: "Ready to accept" in (network.directory / "redis").read_text(), "Redis is ready")

    def start(selected):
        return [Container(machine, "--registry", "redis://10.77.0.254", data=network.directory / "volume") for machine in selected]

    def names():
        return {node.cluster["answered_by"] for node in nodes}

    def await_all_healthy():
        for node in nodes:
            wait_until(lambda: node.is_healthy(len(nodes)), lambda: f"healthy with {len(nodes)}: {node.cluster} {node.log.read_text()[-2000:]}")  # noqa: B023

    nodes = start(machines)
    await_all_healthy()
    original_names = names()
    assert len(original_names) == 5
    assert [node.stop() for node in nodes[3:]] == [0, 0]
    nodes = nodes[:3]
    await_all_healthy()
    nodes += start(machines[3:])
    await_all_healthy()
    assert names() == original_names, "new nodes reuse the data directories of the stopped ones"


CLIENT_LOAD = """
import socket, sys, time
clients = [socket.create_connection((sys.argv[1], 8000)) for _ in range(200)]
while True:
    for client in clients:
        client.sendall(b"GET /livez HTTP/1.1\\r\\nHost: node\\r\\n\\r\\n")
    for client in clients:
        assert client.recv(4096).startswith(b"HTTP/1.1 200"), "each of them is served"
    time.sleep(0.1)
"""


def test_tasks_and_clients_survive_a_low_descriptor_limit(network):
    """300 slots and 200 clients need more than 1,024 descriptors, so programs must wait their turn instead of failing."""
    programs = write_script(network.directory / "programs", "nap", "sleep 1; echo 1\n")
    node = Container(network.machine(), "--programs", programs, "--slots", "300", files=1024).await_ready()
    assert "ulimit -n" in node.log.read_text()
    clients = network.start([sys.executable, "-c", CLIENT_LOAD, node.machine.address], network.hub, stderr=subprocess.PIPE)
    ids = node.submit({"task_type": "exec", "payload": {"program": "nap"}}, 300)
    node.await_completed(ids)
    assert {node.request("GET", f"/api/tasks/{id}")[1]["attempt"] for id in ids} == {1}
    assert clients.poll() is None, clients.stderr.read()
    assert node.stop() == 0
