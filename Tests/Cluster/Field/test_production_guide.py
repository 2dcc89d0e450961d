"""Follows the manual's production guide on four servers, with the Debian package, systemd and Prometheus.

`<!-- on: admin -->`, `nodes` or `all` before a block says where it applies. A block that names a file in its first comment is that file.
"""

import concurrent.futures
import contextlib
import json
import re

import manual
from machines import PROJECT, wait_until
from servers import Server

# The guide's addresses become those of the test's network.
GUIDE = manual.page("Production").replace("10.0.0.", "10.77.0.")
SECTIONS = dict(section.split("\n", 1) for section in GUIDE.split("\n## ")[1:])
#: The commands whose documented output may take a while to appear.
POLLED = ("apus status", "promtool query")


def run_block(server, language, text):
    if language != "console":
        return server.write(re.match(r"(?:#!.*\n)?# (\S+)\n", text)[1], text.encode())
    for command, expected in re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:[^$].*\n)*)", text, re.MULTILINE):

        def has_output(command=command, expected=expected):
            result = server.run(command)
            return result.returncode == 0 and expected.strip() in result.stdout.decode()

        if command.startswith(POLLED):
            wait_until(has_output, lambda command=command: f"{command}: {server.run(command).stdout.decode()}", 120)
        else:
            assert expected.strip() in server.output(command).decode()


def follow(section, admin, nodes):
    """Runs the blocks of a section. Without `admin`, only those for the nodes."""
    admins = [admin] if admin else []
    blocks = re.findall(r"<!-- on: (\w+) -->\n```(\w+)\n(.*?)```", SECTIONS[section], re.DOTALL)
    assert len(blocks) * 2 == SECTIONS[section].count("```"), f"a block in {section!r} does not say where it runs"
    for place, language, text in blocks:
        servers = {"admin": admins, "nodes": nodes, "all": admins + nodes}[place]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for future in [pool.submit(run_block, server, language, text) for server in servers]:
                future.result()


def boot(stack, machine, name):
    server = stack.enter_context(Server(machine, name))
    package = max((PROJECT / ".build/package").glob("apus_*.deb"), key=lambda path: path.stat().st_mtime)
    server.write(package.name, package.read_bytes())
    return server


def copy_node_files(admin, nodes):
    for node in nodes:
        node.output("tar -x", admin.output("tar -c node-files"))


def test_the_guide_sets_up_a_secure_cluster_that_survives_the_loss_of_its_first_seed(network):
    machines = [network.machine() for _ in range(4)]
    with contextlib.ExitStack() as lasting, contextlib.ExitStack() as lost_first, contextlib.ExitStack() as lost_second:
        nodes = [boot(stack, machines[index], f"queue-{index + 1}") for index, stack in enumerate((lost_first, lost_second, lasting))]
        admin = boot(lasting, machines[3], "admin")
        *setup, replacement = SECTIONS
        for section in setup:
            if section == "Start the nodes":
                copy_node_files(admin, nodes)
            follow(section, admin, nodes)

        # A second deploy must run the new code.
        admin.output("sed -i s/Hello/Welcome/ /srv/shop/tasks.py")
        admin.output(re.search(r"\$ (.* declare .*\n)\$ (.*\n)", GUIDE).expand(r"\1\2"))
        anonymous = admin.run("APUS_CLUSTER_KEY= apus tokens create intruder --scopes admin")
        assert anonymous.returncode != 0 and b"APUS_CLUSTER_KEY" in anonymous.stdout
        assert b"ApusQueueWaits" in admin.output("curl -fsS localhost:9090/api/v1/rules")
        # The worker's token must allow what a task that submits another task does.
        as_worker = "set -a; . /etc/apus/tokens/worker.env; apus submit noop --delay 1h --json"
        waiting = [json.loads(admin.output(f"{as_worker} --node https://{node.machine.address}:8000"))["id"] for node in nodes]

        lost_first.close()
        assert b"Welcome, two!" in admin.output("""apus submit hello '{"name": "two"}' --wait""")
        replacing = [boot(lasting, machines[0], "queue-1")]
        follow("Install", None, replacing)
        copy_node_files(admin, replacing)
        follow("Start the nodes", None, replacing)
        follow(replacement, admin, [])
        members = json.loads(admin.output("apus status --json --node https://10.77.0.1:8000"))["members"]
        assert sorted(member["name"] for member in members) == ["queue-1", "queue-2", "queue-3"]

        # The guide says that another node may stop once the cluster is healthy.
        lost_second.close()
        for id in waiting:
            wait_until(lambda id=id: b'"status":"scheduled"' in admin.run(f"apus get {id} --json").stdout, f"task {id} has survived")
