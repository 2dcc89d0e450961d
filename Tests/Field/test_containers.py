"""Nodes in containers: what programs leave behind, limits, and nodes that come and go."""

import json
import os
import shutil
import signal
import subprocess
import sys

import pytest
from containers import Container, ThisSystem, script
from image import Image
from machines import PROJECT, run, until

# Leaves a child that its end does not wait for, and one that has left its group and ends a little later.
LEAVING = 'sleep 600 & setsid sleep 0.2 >/dev/null 2>&1 & echo "$1"\n'


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """That of the Dockerfile, with the package that was built last."""
    packages = sorted((PROJECT / ".build/package").glob("apus_*.deb"), key=lambda path: path.stat().st_mtime)
    if not packages or not shutil.which("debootstrap"):
        pytest.skip("it takes debootstrap, and a package of scripts/package")
    root = tmp_path_factory.mktemp("image")
    yield Image(PROJECT / "scripts/deploy/Dockerfile", packages[-1].parent, root)
    shutil.rmtree(root, ignore_errors=True)


def leave_children_behind(machine, programs, count, **options):
    script(programs, "leave", LEAVING)
    script(programs, "refuse", "exit 65\n")
    node = Container(machine, "--programs", options.pop("inside", programs), "--slots", "16", **options).ready()
    ids = node.submit({"task_type": "exec", "payload": {"program": "refuse"}})
    ids += [id for number in range(count) for id in node.submit({"task_type": "exec", "payload": {"program": "leave", "arguments": [str(number)]}})]
    results = [until(lambda id=id: (task := node.ask("GET", f"/api/tasks/{id}?wait=20")[1])["status"] in ("completed", "failed") and task, id)
               for id in ids]
    assert "exited with code 65" in json.dumps(results[0]["error"])
    assert [task["result"] for task in results[1:]] == list(range(count)), "nobody else has taken an exit code"
    # The first process, the node, and the shell that would end the groups of programs.
    until(lambda: len(node.processes()) <= 3, lambda: f"only what belongs there is left: {node.processes()}")
    assert "Z" not in [state for state, _ in node.processes().values()]
    assert node.stop() == 0


@pytest.mark.parametrize("count", [100, pytest.param(1000, marks=pytest.mark.long)])
def test_nothing_is_left_of_programs(network, count):
    leave_children_behind(network.machine(), network.folder / "programs", count)


@pytest.mark.long
def test_the_image_of_the_dockerfile(network, image):
    """Its node can be reached, believes the certificates of the system, and collects what programs leave."""
    assert (image.root / "etc/ssl/certs/ca-certificates.crt").stat().st_size > 100_000
    leave_children_behind(network.machine(), image.root / "programs", 1000, inside="/programs", image=image, data="/var/lib/apus/data")


class UnderAShell(ThisSystem):
    """The node is not the first process; SIGUSR1 to the shell that is has it killed."""

    entrypoint = ("sh", "-c", '"$@" & trap "kill -9 $!" USR1; while :; do sleep 0.1; done', "sh", *ThisSystem.entrypoint)


def test_a_killed_node_takes_along_what_its_programs_have_started(network):
    programs = script(network.folder / "programs", "long", "sleep 601; echo\n")
    node = Container(network.machine(), "--programs", programs, image=UnderAShell).ready()
    node.submit({"task_type": "exec", "payload": {"program": "long"}}, 3)

    def sleepers():
        return [command for _, command in node.processes().values() if command == "sleep 601"]

    until(lambda: len(sleepers()) == 3, "they run")
    os.kill(node.first, signal.SIGUSR1)
    until(lambda: not sleepers(), lambda: f"nothing of them is left: {node.processes()}")


@pytest.mark.parametrize("cpu, processors", [("100000 100000", 1), ("max 100000", 1000)])
def test_slots_follow_the_processors_of_the_container(network, cpu, processors):
    node = Container(network.machine(), cpu=cpu).ready()
    assert node.ask("GET", "/api/scaling")[1]["slots"] == 2 * min(processors, len(os.sched_getaffinity(0)))


def test_signals_and_codes_pass_the_first_process(network):
    machine = network.machine()
    assert Container(machine).ready().stop(signal.SIGINT) == 0
    assert Container(machine, "--slots", "0").process.wait(60) == 78


def test_as_many_as_are_wanted(network):
    """`docker compose up --scale node=5`: one volume, two networks, and Redis in one of them. Then three, then five again."""
    run("ip", "-n", network.hub, "link", "add", "front", "type", "bridge")
    machines = [network.machine() for _ in range(5)]
    for number, machine in enumerate(machines, 1):
        run("ip", "-n", network.hub, "link", "add", f"f{number}", "master", "front", "type", "veth", "peer", "name", "eth1", "netns", machine.space)
        run("ip", "-n", machine.space, "addr", "add", f"10.61.0.{number}/24", "dev", "eth1")
        run("ip", "-n", machine.space, "link", "set", "eth1", "up")
    with open(network.folder / "redis", "wb") as log:
        redis = ["redis-server", "--bind", "10.77.0.254", "--protected-mode", "no", "--save", "", "--dir", network.folder]
        network.start(redis, network.hub, stdout=log)
    until(lambda: "Ready to accept" in (network.folder / "redis").read_text(), "Redis is ready")

    def start(some):
        return [Container(machine, "--registry", "redis://10.77.0.254", data=network.folder / "volume") for machine in some]

    def names():
        return {node.cluster["answered_by"] for node in nodes}

    def agree():
        for node in nodes:
            until(lambda: node.is_healthy(len(nodes)), lambda: f"healthy with {len(nodes)}: {node.cluster} {node.log.read_text()[-2000:]}")  # noqa: B023

    nodes = start(machines)
    agree()
    first = names()
    assert len(first) == 5
    assert [node.stop() for node in nodes[3:]] == [0, 0]
    nodes = nodes[:3]
    agree()
    nodes += start(machines[3:])
    agree()
    assert names() == first, "who comes takes the folders of those who went"


CROWD = """
import socket, sys, time
clients = [socket.create_connection((sys.argv[1], 8000)) for _ in range(200)]
while True:
    for client in clients:
        client.sendall(b"GET /livez HTTP/1.1\\r\\nHost: node\\r\\n\\r\\n")
    for client in clients:
        assert client.recv(4096).startswith(b"HTTP/1.1 200"), "each of them is served"
    time.sleep(0.1)
"""


def test_few_descriptors(network):
    """300 slots and 200 clients need more than 1,024: programs wait for each other, and nothing ends."""
    programs = script(network.folder / "programs", "nap", "sleep 1; echo 1\n")
    node = Container(network.machine(), "--programs", programs, "--slots", "300", files=1024).ready()
    assert "ulimit -n" in node.log.read_text()
    crowd = network.start([sys.executable, "-c", CROWD, node.machine.address], network.hub, stderr=subprocess.PIPE)
    ids = node.submit({"task_type": "exec", "payload": {"program": "nap"}}, 300)
    node.completed(ids)
    assert {node.ask("GET", f"/api/tasks/{id}")[1]["attempt"] for id in ids} == {1}
    assert crowd.poll() is None, crowd.stderr.read()
    assert node.stop() == 0
