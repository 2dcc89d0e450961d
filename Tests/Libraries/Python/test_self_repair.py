"""A node with damaged files rejoins its cluster without an operator, and changes nothing if it holds the only copy."""

import contextlib
import random
import re
import subprocess

import pytest
from fault_history import checker, damage
from fault_history.cluster import RECOVERY_SECONDS, Cluster
from fault_history.history import History
from fault_history.network import Loopback
from fault_history.workload import Workload
from harness import BINARY, until

VICTIM = "n1"
#: The documented time from the start of a damaged node until the cluster is healthy.
REPAIR_SECONDS = 30
#: The tests damage every file that they find. This list only proves that the search finds the important ones.
ESSENTIAL_KINDS = {"node", "node.copy", "view", "view.copy", "task-types", "begun", damage.JOURNAL, damage.RESULT}


class LoadedCluster:
    """A cluster whose clients record every change that it acknowledges."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.directory = cluster.directory / VICTIM
        self.random = random.Random(1)
        cluster.start(*cluster.names)
        cluster.wait_until_healthy()
        self.workload = Workload(cluster, seed=1)
        self.workload.create_permanent_token()

    def wait_for_files(self, kinds):
        """Runs the clients until the victim has files of these kinds. A repair may have removed its large results."""
        missing = lambda: kinds - damage.files_by_kind(self.directory).keys()
        with self.workload.running():
            until(lambda: not missing(), lambda: f"{VICTIM} has the files {missing()}", RECOVERY_SECONDS)

    @contextlib.contextmanager
    def victim_stopped(self):
        """Kills the victim under load, and restarts it after the body. The cluster must then recover in time, with the recent changes."""
        with self.workload.running():
            self.workload.wait_for_changes(RECOVERY_SECONDS)
            # A view may be rolled back only if the other voters have stored it.
            with self.workload.without_settings_changes():
                self.cluster.wait_until_healthy()
                self.cluster.kill(VICTIM)
            yield
            self.workload.wait_for_changes(self.random.choice([0, 0.5]))
            deadline = self.cluster.history.now() + REPAIR_SECONDS
            self.cluster.start(VICTIM)
            self.cluster.wait_until_replicated(deadline - self.cluster.history.now())
        self.cluster.wait_until_healthy(deadline - self.cluster.history.now())
        self.check_nothing_is_lost(newest=200)

    def restart_for_each_kind_of_file(self, damage_kind):
        """Lists the directory again before each case, because some files appear only after a restart or after a minute."""
        tested = set()
        untested = lambda: damage.files_by_kind(self.directory).keys() - tested
        while True:
            self.wait_for_files(ESSENTIAL_KINDS - tested)
            if not untested():
                return self.check_nothing_is_lost()
            with self.victim_stopped():
                # The node may have renamed the last untested file just before it was killed.
                if kind := min(untested(), default=None):
                    damage_kind(kind)
                    tested.add(kind)

    def check_nothing_is_lost(self, newest=0):
        self.workload.read_back(newest)
        violations = checker.check(self.cluster.history.operations)
        assert self.workload.tasks and not violations, checker.describe(violations)

    def repair_count(self):
        metrics = until(lambda: self.cluster.get(VICTIM, "/metrics"), f"{VICTIM} serves its metrics")
        return sum(float(count) for count in re.findall(r"^apus_data_repairs_total\S* (\S+)$", metrics, re.MULTILINE))


@contextlib.contextmanager
def loaded_cluster(directory, names, options=()):
    with Cluster(directory, Loopback(names), History(), options) as cluster:
        try:
            yield LoadedCluster(cluster)
        finally:
            # pytest shows this only if the test fails.
            print(f"Logs: {directory}", *cluster.history.events, sep="\n")


@pytest.fixture
def three_nodes(tmp_path):
    with loaded_cluster(tmp_path, [VICTIM, "n2", "n3"]) as loaded:
        yield loaded


def flip_bit_in_first_half(path, _):
    """At the end of a journal, a flipped bit is indistinguishable from a write that a power loss interrupted."""
    offset = damage.used_bytes(path) // 4
    damage.overwrite(path, offset, bytes([path.read_bytes()[offset] ^ 1]))
    return f"flip a bit at offset {offset} of"


def inspect_journal(directory):
    return subprocess.run([BINARY, "journal", "inspect", directory], capture_output=True, text=True, timeout=RECOVERY_SECONDS, check=False)


@pytest.mark.second_tier
def test_a_node_with_a_damaged_journal_view_and_identity_repairs_itself(three_nodes):
    """The files are damaged together, because the warning of each repair keeps the cluster degraded for 15 s."""
    with three_nodes.victim_stopped():
        for kind, how in {damage.JOURNAL: flip_bit_in_first_half, "view": damage.zero_block, "node": damage.delete}.items():
            damage.damage_file(three_nodes.cluster, VICTIM, kind, how, three_nodes.random)
    assert three_nodes.repair_count() > 0
    assert list(three_nodes.directory.glob("damaged-*/journal-*"))


@pytest.mark.second_tier
def test_a_node_recovers_from_an_older_copy_of_its_directory(three_nodes):
    copy = three_nodes.cluster.copy_directory(VICTIM)
    with three_nodes.victim_stopped():
        damage.replace_directory(three_nodes.cluster, VICTIM, copy)


@pytest.mark.second_tier
@pytest.mark.parametrize("is_piped", [False, True])
def test_a_node_that_learns_that_its_directory_is_outdated_restarts_unless_it_read_a_pipe(three_nodes, is_piped):
    """A restarted process would find the pipe empty, and run without those settings."""
    cluster = three_nodes.cluster
    copy = cluster.copy_directory(VICTIM)
    with three_nodes.victim_stopped():
        pass
    # After a total crash, the view still lists the start of the victim that the copy does not know.
    cluster.kill(*cluster.names)
    damage.replace_directory(cluster, VICTIM, copy)
    cluster.start(*cluster.others(VICTIM))
    if is_piped:
        command = [*cluster.command(VICTIM), "--config", "/dev/stdin"]
        node = subprocess.run(command, input="log-level = info\n", capture_output=True, text=True, timeout=RECOVERY_SECONDS, check=False)
        assert node.returncode == 1 and "outdated copy" in node.stderr and node.stderr.count("node started") == 1, node.stderr
    cluster.start(VICTIM)
    cluster.wait_until_replicated()
    assert ("restarting to repair" in (cluster.directory / f"{VICTIM}.log").read_text()) != is_piped
    three_nodes.check_nothing_is_lost()


@pytest.mark.second_tier
def test_a_single_node_leaves_its_damaged_journal_to_the_operator(tmp_path):
    with loaded_cluster(tmp_path, [VICTIM], ["--replicas", "1"]) as single:
        with single.workload.running():
            single.workload.wait_for_changes(RECOVERY_SECONDS)
        single.cluster.kill(VICTIM)
        damage.damage_file(single.cluster, VICTIM, damage.JOURNAL, flip_bit_in_first_half, single.random)
        contents = lambda: {path: path.is_file() and path.read_bytes() for path in single.directory.rglob("*") if path.name != "lock"}
        before = contents()
        node = subprocess.run(single.cluster.command(VICTIM), capture_output=True, text=True, timeout=RECOVERY_SECONDS, check=False)
        assert node.returncode > 0 and "apus journal repair" in node.stderr, node.stderr
        assert contents() == before


@pytest.mark.thorough
@pytest.mark.parametrize("how", damage.FILE_DAMAGE, ids=lambda how: how.__name__)
def test_a_node_recovers_from_damage_to_each_file(three_nodes, how):
    three_nodes.restart_for_each_kind_of_file(lambda kind: damage.damage_file(three_nodes.cluster, VICTIM, kind, how, three_nodes.random))


@pytest.mark.thorough
def test_a_node_recovers_from_an_older_copy_of_each_file(three_nodes):
    """The copy precedes a restart, except in the first case, so that even `node` differs from it."""
    three_nodes.wait_for_files(ESSENTIAL_KINDS)
    copy = three_nodes.cluster.copy_directory(VICTIM)
    three_nodes.restart_for_each_kind_of_file(lambda kind: damage.roll_back_files(three_nodes.cluster, VICTIM, kind, copy))
    with three_nodes.victim_stopped():
        damage.replace_directory(three_nodes.cluster, VICTIM, copy)
    three_nodes.check_nothing_is_lost()


@pytest.mark.thorough
def test_a_node_recovers_from_damaged_clock_corrections(three_nodes):
    """A node writes this file only after its clock has jumped, so the other tests do not find it."""
    for content in (three_nodes.random.randbytes(64), bytes(64), b""):
        with three_nodes.victim_stopped():
            (three_nodes.directory / "clock").write_bytes(content)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", [damage.JOURNAL, "view", "node"])
def test_a_running_node_replaces_a_damaged_file(three_nodes, kind):
    cluster = three_nodes.cluster
    first_file = lambda kind: damage.files_by_kind(three_nodes.directory)[kind][0]
    # A settings change would overwrite the damaged view before the node has found it.
    with three_nodes.workload.running(with_settings=False):
        # So would an append, if the damage were in the journal's last block.
        until(lambda: damage.used_bytes(first_file(damage.JOURNAL)) > 16_384, "the journal has several blocks", RECOVERY_SECONDS)
        cluster.wait_until_healthy()
        cluster.history.note(f"{flip_bit_in_first_half(first_file(kind), None)} {kind}")
        until(lambda: three_nodes.repair_count() > 0, f"{VICTIM} repairs {kind}", RECOVERY_SECONDS)
    cluster.wait_until_healthy()
    with three_nodes.victim_stopped():
        inspection = inspect_journal(three_nodes.directory)
        assert inspection.returncode == 0, inspection.stdout + inspection.stderr
    assert three_nodes.repair_count() == 0, "the restarted node found damage again"
