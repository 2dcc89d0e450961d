"""Sequences of faults. Each starts with all nodes running and fully replicated, and may leave any faults in place.

Uniformly random faults rarely make an outdated node the only one that can answer, so most episodes aim at such a state.
"""

import contextlib
import time

from . import damage

#: Longer than the 30 s for which a restarted majority waits for the other voters.
LONG_OUTAGE_SECONDS = 33
#: Enough for a failover after a pause or partition, and for a settings change that waits for an unreachable node.
CHANGES_SECONDS = 6


class Episodes:
    """The public methods, except `restore`, are the episodes. `plan` says which of them suit which cluster."""

    def __init__(self, cluster, workload):
        self.cluster, self.workload = cluster, workload
        self.first_copies = {name: cluster.copy_directory(name) for name in cluster.names}
        #: The node that may have a damaged result file or payload.
        self.unverified_node = None

    def restore(self, random):
        """Ends all faults, and restarts the stopped nodes in a random order."""
        self._heal()
        if self.cluster.disks:
            self.cluster.set_sync_time(0, *sorted(self.cluster.disks.delayed))
        self.cluster.resume(*sorted(self.cluster.paused))
        for name in shuffled(self.cluster.stopped, random):
            self.cluster.start(name)
            time.sleep(random.choice([0, 0, 0.5]))

    def crash(self, random):
        """Any nodes crash at once, possibly all."""
        self.cluster.kill(*subset(self.cluster.names, random))
        self._make_changes(3)

    def crash_one_by_one(self, random):
        """The nodes die in turn, and the most outdated one returns first."""
        order = shuffled(self.cluster.names, random)
        for name in order:
            self.cluster.kill(name)
            self._make_changes(random.choice([0, 0.05, 1.5, 1.5]))
        for name in order:
            self.cluster.start(name)
            self._make_changes(1)

    def pause(self, random):
        self.cluster.pause(*subset(self.cluster.names, random))
        self._make_changes(random.choice([0.5, 2, CHANGES_SECONDS]))

    def partition(self, random):
        """The network splits, possibly in one direction only, and then one side may crash. Without namespaces, nodes are paused instead."""
        if not self.cluster.network.can_partition:
            return self.pause(random)
        side = subset(self.cluster.names, random, at_most=len(self.cluster.names) - 1)
        self._isolate(side, is_one_way=random.random() < 0.3)
        self._wait(3)
        self._make_changes(CHANGES_SECONDS)
        if random.random() < 0.4:
            self.cluster.kill(*random.choice([side, self.cluster.others(*side)]))
            self._heal()
            self._wait(2)

    def random_faults(self, random):
        """Faults overlap, and interrupt the recovery from earlier ones."""
        cluster = self.cluster
        for _ in range(8):
            faults = [(cluster.kill, sorted(cluster.processes)), (cluster.pause, cluster.running)]
            repairs = [(cluster.start, cluster.stopped), (cluster.resume, sorted(cluster.paused))]
            if cluster.network.can_partition and len(cluster.names) > 1:
                faults.append((lambda *side: self._isolate(side), cluster.names[1:]))
                repairs.append((lambda *_: self._heal(), sorted(cluster.network.blocked)))
            action, names = random.choice([(action, names) for action, names in faults + 2 * repairs if names])
            action(*subset(names, random))
            time.sleep(random.choice([0, 0.05, 0.3, 1, 2.5]))

    def majority_returns_first(self, random, seconds=4):
        """A majority crashes at once. The others continue if they may, and are down or paused when the majority returns."""
        majority = self._majority_of_voters(random)
        self.cluster.kill(*majority)
        self._make_changes(CHANGES_SECONDS)
        random.choice([self.cluster.kill, self.cluster.kill, self.cluster.pause])(*self.cluster.others(*majority))
        self.cluster.start(*majority)
        self._wait(seconds)

    def majority_returns_long_before_the_others(self, random):
        self.majority_returns_first(random, LONG_OUTAGE_SECONDS)

    def outdated_minority_survives(self, random):
        """A minority misses changes while it is paused, and resumes after all other nodes have crashed."""
        majority = self._majority_of_voters(random)
        minority = self.cluster.others(*majority)
        self.cluster.pause(*minority)
        self._make_changes(2 * CHANGES_SECONDS)
        self._make_changes(2)
        self.cluster.kill(*majority)
        self.cluster.resume(*minority)
        self._wait(4)

    def incomplete_replica_returns_first(self, random):
        """All replicas of a ledger crash, and the first to return has lost the end of its journal, or all of it."""
        victim = self._victim(random)
        ways = ["truncate", "truncate", "lose the journal"] + ["roll back", "roll back"] * (len(self.cluster.names) >= 3)
        way = random.choice(ways)
        copy = self._older_copy(victim, random) if way == "roll back" else None
        # Gives every ledger some recent changes to lose.
        self._wait(1.5)
        with self._healthy_cluster(may_lose_view=copy is not None) as report:
            replicas = [[ledger["primary"], *ledger["backups"]] for ledger in report["ledgers"]]
            self.cluster.kill(*random.choice([names for names in replicas if victim in names] or [[victim]]))
        if copy:
            damage.replace_directory(self.cluster, victim, copy)
        else:
            how = damage.truncate if way == "truncate" else random.choice([damage.empty, damage.delete, damage.zero_block])
            damage.damage_file(self.cluster, victim, damage.JOURNAL, how, random)
        self.cluster.start(victim)
        self._wait(5)

    def damaged_file(self, random):
        """Any file of one node is damaged in any way. Other nodes may crash with it, and return after it."""
        victim = self._victim(random)
        with self._healthy_cluster(may_lose_view=False):
            self._kill_with_others(victim, random)
        kind = self._kind_of_file(victim, random)
        is_only_journal = kind == damage.JOURNAL and len(self.cluster.names) == 1
        damage.damage_file(self.cluster, victim, kind, damage.append_garbage if is_only_journal else random.choice(damage.FILE_DAMAGE), random)
        self._make_changes(random.choice([0, 2]))
        self.cluster.start(victim)
        self._wait(2)

    def older_copy(self, random):
        """One node starts with an older copy of one file or of its directory, or with an empty directory."""
        victim = self._victim(random)
        copy = self._older_copy(victim, random)
        with self._healthy_cluster(may_lose_view=True):
            self._kill_with_others(victim, random)
        if random.random() < 0.4:
            damage.roll_back_files(self.cluster, victim, self._kind_of_file(victim, random), copy)
        else:
            damage.replace_directory(self.cluster, victim, random.choice([copy, copy, None]))
        self.cluster.start(victim)
        self._wait(3)

    def _victim(self, random):
        victim = random.choice(self.cluster.names)
        return self.unverified_node or victim

    def _kind_of_file(self, victim, random):
        """Prefers the files that hold the state of the protocol."""
        kinds = sorted(damage.files_by_kind(self.cluster.directory / victim))
        if len(self.cluster.names) == 1:
            kinds = [kind for kind in kinds if kind != damage.RESULT]
        kind = random.choice([damage.JOURNAL, damage.JOURNAL, "view", "node", None, None, None]) or random.choice(kinds)
        if kind == damage.RESULT:
            self.unverified_node = victim
        return kind

    def _older_copy(self, victim, random):
        """Returns a copy from the start of the run, which may precede restarts of the node, or one that lacks only the latest changes."""
        copy = self.first_copies[victim] if random.random() < 0.4 else self.cluster.copy_directory(victim)
        self._make_changes(CHANGES_SECONDS)
        return copy

    @contextlib.contextmanager
    def _healthy_cluster(self, may_lose_view):
        """Yields the cluster's report in a state in which the fault model allows a node to crash and be damaged."""
        with self.workload.without_settings_changes() if may_lose_view else contextlib.nullcontext():
            yield self.cluster.wait_until_healthy()

    def _kill_with_others(self, victim, random):
        others = self.cluster.others(victim)
        self.cluster.kill(victim, *(subset(others, random) if others and random.random() < 0.6 else []))

    def _majority_of_voters(self, random):
        voters = sorted(self.cluster.wait_until_replicated()["view"]["voters"])
        return sorted(random.sample(voters, len(voters) // 2 + 1 if len(voters) > 2 else 1))

    def _isolate(self, side, is_one_way=False):
        others = self.cluster.others(*side)
        self.cluster.history.note(f"drop packets from {', '.join(side)} to {', '.join(others)}" + ("" if is_one_way else ", and back"))
        self.cluster.network.block(side, others)
        if not is_one_way:
            self.cluster.network.block(others, side)

    def _heal(self):
        if self.cluster.network.can_partition and self.cluster.network.blocked:
            self.cluster.history.note("end the partition")
            self.cluster.network.heal()

    def _make_changes(self, seconds):
        if self.cluster.running:
            self.workload.wait_for_changes(seconds)

    def _wait(self, seconds):
        """Leaves the faults in place while the clients continue. There is no condition to wait for: a wrong answer may come at any time."""
        time.sleep(seconds)
        self.cluster.check_no_node_exited()


def shuffled(names, random):
    return random.sample(names, len(names))


def subset(names, random, at_most=None):
    """One or more of the names."""
    return sorted(random.sample(names, random.randint(1, at_most or len(names))))
