"""A block device that stops completing requests, as a cloud volume does now and then."""

import concurrent.futures
import contextlib
import os
import pathlib
import subprocess
import time

import pytest
from machines import Network, Node, await_healthy, wait_until

STALL_SECONDS = 14
# `inner` is an ext4 file system on a loop device whose image lies in `outer`, so freezing `outer` stalls that device. The script
# thaws and unmounts when its input ends or stays silent, because a frozen file system blocks every `sync` on the machine.
DISK = """
trap 'mountpoint -q outer && fsfreeze --unfreeze outer 2>/dev/null; umount --lazy inner outer; rm -f image' EXIT
trap exit HUP INT TERM PIPE
make() { truncate --size "$1" "$2" && mkfs.ext4 -q -E lazy_itable_init=0 "$2" && mkdir "$3" && mount -o loop "$2" "$3"; }
make 1200M image outer && make 1000M outer/image inner && fsfreeze --freeze outer && fsfreeze --unfreeze outer || exit
echo mounted
while read -r -t 300 action; do fsfreeze "--$action" outer && echo done || exit; done
"""


class Disk:
    def __init__(self, directory, script):
        self.path, self.script = directory / "inner", script

    def run_fsfreeze(self, action):
        print(action, file=self.script.stdin, flush=True)
        assert self.script.stdout.readline() == "done\n"

    def touch_and_commit(self):
        for file in self.path.glob("*/*"):
            os.utime(file)
        subprocess.run(["sync", "--file-system", self.path], check=True)

    @contextlib.contextmanager
    def stalled(self):
        """A journal commit is in flight during the stall, so any update of an inode waits for the device."""
        # Writeback also write-protects shared mappings, so that the next store to one needs the file system.
        subprocess.run(["sync", "--file-system", self.path], check=True)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            self.run_fsfreeze("freeze")
            try:
                # This thread must stay away from the file system: reading an uncached block would wait for the thaw.
                commit = pool.submit(self.touch_and_commit)
                yield
                assert not commit.done(), "the device did not stall"
            finally:
                self.run_fsfreeze("unfreeze")


@pytest.fixture
def disk(tmp_path):
    with subprocess.Popen(
        ["bash", "-c", DISK], cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True
    ) as script:
        if script.stdout.readline() != "mounted\n":
            pytest.skip(f"loop devices, mkfs.ext4 or fsfreeze are not available: {script.stderr.readline().strip()}")
        yield Disk(tmp_path, script)


def test_a_node_with_a_stalled_disk_stays_alive(disk, tmp_path):
    with Network(tmp_path) as network, concurrent.futures.ThreadPoolExecutor(32) as clients:
        machines = [network.machine() for _ in range(3)]
        seeds = f"{machines[0].address}:9000"
        nodes = [machine.node("--seeds", seeds, data=disk.path / "data" if machine.number == 2 else None) for machine in machines]
        await_healthy(nodes)
        for node in nodes:
            node.await_completed(node.submit({"task_type": "noop"}, 10))
        logged = [len(node.log.read_text()) for node in nodes]
        # These start at the stalled node: `noop` on its event loop, `process` on its thread pool.
        tasks = [{"task_type": "noop"}, {"task_type": "process", "payload": "text"}]
        delayed = [id for task in tasks for id in nodes[1].submit({**task, "delay": 2}, 4)]

        slowest, submissions = 0, []
        with disk.stalled():
            begin = time.monotonic()
            while (now := time.monotonic()) < begin + STALL_SECONDS:
                if not submissions and now > begin + 1:
                    submissions = [clients.submit(node.request, "POST", "/api/tasks", task) for node in nodes for task in tasks * 4]
                status, _ = nodes[1].request("GET", "/livez", seconds=STALL_SECONDS)
                slowest = max(slowest, time.monotonic() - now)
                assert status == 200, f"/livez did not respond within {slowest:.1f} s"
                # The polling interval.
                time.sleep(0.05)
        print(f"the slowest /livez took {slowest:.3f} s")
        assert slowest < STALL_SECONDS / 3, "/livez waited for the disk"

        # A submission that needs the stalled disk may time out.
        responses = [submission.result() for submission in submissions]
        assert {status for status, _ in responses} <= {202, 504}, responses
        nodes[0].await_completed(delayed + [body["id"] for status, body in responses if status == 202])
        wait_until(lambda: nodes[1].request("POST", "/api/tasks", tasks[0])[0] == 202, "the node accepts tasks again")
        for node, start in zip(nodes, logged, strict=True):
            assert "member dead" not in node.log.read_text()[start:]


def start_with_backlog(network: Network, disk: Disk, numbers_on_disk: set[int]) -> tuple[list[Node], list[list[str]]]:
    """Starts three nodes. Returns them, and the IDs of the tasks that each has accepted, which are due in a few seconds."""
    machines = [network.machine() for _ in range(3)]
    data = lambda machine: disk.path / f"data-{machine.number}" if machine.number in numbers_on_disk else None
    nodes = [machine.node("--seeds", f"{machines[0].address}:9000", data=data(machine)) for machine in machines]
    await_healthy(nodes)
    return nodes, [node.submit({"task_type": "echo", "payload": "x" * 10_000, "delay": 4}, 10) for node in nodes]


def await_in_service(node: Node) -> None:
    owns_new_task = lambda: (response := node.request("POST", "/api/tasks", {"task_type": "noop"}))[0] == 202 and response[1]["node"] == node.name
    wait_until(lambda: node.request("GET", "/readyz")[0] == 200 and owns_new_task(), lambda: f"{node.name} owns new tasks: {node.cluster}")


# The first node also proposes the view changes.
@pytest.mark.parametrize("number", [1, pytest.param(3, marks=pytest.mark.thorough)])
def test_tasks_leave_a_stalled_disk_and_its_node_returns(disk: Disk, tmp_path: pathlib.Path, number: int) -> None:
    with Network(tmp_path) as network:
        nodes, backlogs = start_with_backlog(network, disk, {number})
        stalled, other = nodes[number - 1], nodes[1]
        with disk.stalled():
            begin = time.monotonic()
            other.await_completed([id for backlog in backlogs for id in backlog])
            print(f"all tasks had completed {time.monotonic() - begin:.1f} s after the disk stalled")
            assert [stalled.request("GET", path)[0] for path in ("/livez", "/readyz")] == [200, 503]
            assert any(stalled.name in warning and "disk" in warning for warning in other.warnings), other.warnings
            # Some of these keys belonged to the stalled node.
            for key in range(20):
                other.await_completed(other.submit({"task_type": "noop", "idempotency_key": f"key-{key}"}))
        begin = time.monotonic()
        await_in_service(stalled)
        print(f"the node was in service {time.monotonic() - begin:.1f} s after its disk returned")
        await_healthy(nodes)


@pytest.mark.thorough
def test_a_stall_of_all_disks_moves_no_ledger(disk: Disk, tmp_path: pathlib.Path) -> None:
    with Network(tmp_path) as network:
        nodes, backlogs = start_with_backlog(network, disk, {1, 2, 3})
        owners = lambda: {ledger["id"]: (ledger["primary"], ledger["term"]) for ledger in nodes[0].cluster["ledgers"]}
        before = owners()
        with disk.stalled():
            nodes[0].await_warning("disk")
            # Twice the time in which a single node hands over its tasks.
            time.sleep(30)
            assert [node.request("GET", "/livez")[0] for node in nodes] == [200] * 3
        for node, backlog in zip(nodes, backlogs, strict=True):
            node.await_completed(backlog)
            await_in_service(node)
        await_healthy(nodes)
        assert owners() == before
