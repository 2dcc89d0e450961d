"""Episodes during which the cluster must keep working: slow disks, a lost zone, restarts, full memory and damaged payloads."""

import collections
import re
import time
import typing
from random import Random

from harness import until

from . import damage
from .backlog import Backlog
from .cluster import RECOVERY_SECONDS
from .disks import STALL_SECONDS
from .episodes import CHANGES_SECONDS, Episodes, shuffled

Report = dict[str, typing.Any]

#: The smallest limit that a node accepts.
MEMORY_LIMIT_BYTES = 128 << 20
#: Longer than the time after which a node with a stalled disk hands over its tasks.
LONG_STALL_SECONDS = 18
#: The most metadata that a task can have. Unlike a payload, it stays in memory.
METADATA = {f"field-{number}": "m" * 512 for number in range(16)}
METADATA_BYTES = 16 * 512


class AvailabilityEpisodes(Episodes):
    """Each needs at least three nodes."""

    def stalled_disk(self, random: Random) -> None:
        """One disk stalls, and the other nodes run its tasks. Its node may crash before the disk returns."""
        victim, backlog = random.choice(self.cluster.names), Backlog(self.workload)
        backlog.add(victim, 20, random.choice([0, 20_000]))
        self.cluster.wait_until_replicated()
        self.cluster.set_sync_time(STALL_SECONDS, victim)
        backlog.complete(self.cluster.others(victim))
        until(lambda: self.cluster.get(victim, "/readyz") is None, f"{victim} is not ready", RECOVERY_SECONDS)
        self._make_changes(CHANGES_SECONDS)
        if random.random() < 0.25:
            self.cluster.kill(victim)

    def slow_disk(self, random: Random) -> None:
        """One disk becomes slow, possibly after a short stall. The other nodes move their replicas away from it if they can."""
        ledgers = self.cluster.wait_until_replicated()["ledgers"]
        victim = random.choice(sorted({name for ledger in ledgers for name in ledger["backups"]}))
        if random.random() < 0.5:
            self.cluster.set_sync_time(STALL_SECONDS, victim)
            self._wait(1.6)
        self.cluster.set_sync_time(random.choice([0.25, 0.6, 1.5]), victim)
        self._make_changes(CHANGES_SECONDS)
        if len(ledgers[0]["backups"]) == 1:
            is_avoided = lambda ledger: ledger["fully_replicated"] and victim not in ledger["backups"]
            # Only the responses to writes show that a secondary is slow.
            self.cluster.wait_for_reports(f"free of busy secondaries on {victim}", lambda report: all(map(is_avoided, home_ledgers(report))))

    def all_disks_slow(self, random: Random) -> None:
        backlog = self._backlog_on_every_node(10)
        self.cluster.set_sync_time(random.choice([0.25, 0.6]), *self.cluster.names)
        self._wait(4)
        backlog.complete(self.cluster.names)

    def all_disks_stall(self, random: Random) -> None:
        """Shared storage stalls, and returns to the nodes one by one. No ledger may fail over, because no node is better off."""
        failovers = lambda: {(each["ledger"], each["term"]) for each in self.cluster.wait_until_replicated()["takeovers"]}
        backlog, before = self._backlog_on_every_node(10), failovers()
        self.cluster.set_sync_time(STALL_SECONDS, *self.cluster.names)
        self._wait(LONG_STALL_SECONDS)
        for name in shuffled(self.cluster.names, random):
            self.cluster.set_sync_time(0, name)
            time.sleep(random.choice([0, 0.1, 0.4]))
        backlog.complete(self.cluster.names)
        assert not (new := failovers() - before), f"a stall of all disks caused failovers, of these ledgers and terms: {new}"

    def lost_zone(self, random: Random) -> None:
        """The zone falls silent. After a crash on the same machine, the survivors could cast its votes."""
        zones, backlog = self.cluster.zones, self._backlog_on_every_node(20)
        self.cluster.wait_for_reports("spread over the zones", lambda report: survives_any_zone(report, zones))
        zone = random.choice(sorted(zones.values()))
        lost = [name for name in zones if zones[name] == zone]
        if self.cluster.network.can_partition:
            self._isolate(lost)
        else:
            self.cluster.pause(*lost)
        backlog.complete(self.cluster.others(*lost))
        self._make_changes(CHANGES_SECONDS)
        if random.random() < 0.5:
            self.cluster.kill(*lost)

    def rolling_restart(self, random: Random) -> None:
        """The backlog evens out after a rolling restart, even if a crash interrupts the rebalancing."""
        backlog = self._backlog_on_every_node(300)
        for name in shuffled(self.cluster.names, random):
            self.cluster.stop(name)
            self.cluster.start(name)
            self.cluster.wait_until_replicated()
        if random.random() < 0.3:
            self._wait(random.uniform(0, 8))
            self.cluster.kill(random.choice(self.cluster.names))
            self.restore(random)
        # Zones of different sizes rule out an even distribution of replicas.
        has_equal_zones = len(set(collections.Counter(self.cluster.zones.values()).values())) <= 1
        self.cluster.wait_for_reports("balanced", lambda report: is_balanced(report, with_secondaries=has_equal_zones))
        backlog.complete(self.cluster.names)

    def full_memory(self, random: Random) -> None:
        """The nodes reject what they could not hold. One then crashes, and the others complete every task."""
        names, backlog = self.cluster.names, Backlog(self.workload)

        def is_full(name: str) -> bool:
            operations = backlog.offer(name, 100, metadata=METADATA)
            replicated_bytes = 2 * len(backlog.payloads) * METADATA_BYTES
            assert replicated_bytes < len(names) * MEMORY_LIMIT_BYTES, f"{len(backlog.payloads)} accepted tasks exceed the memory of all nodes"
            return any(operation.code == 503 and "capacity" in operation.detail for operation in operations)

        until(lambda: sum(map(is_full, names)) == len(names), "every node rejects tasks for lack of memory", RECOVERY_SECONDS)
        self.cluster.history.note(f"the cluster is full with {len(backlog.payloads)} tasks")
        assert backlog.payloads, "the cluster accepted no task"
        self.cluster.wait_until_replicated()
        self.cluster.kill(random.choice(names))
        self._wait(random.choice([0, 3]))
        backlog.complete(self.cluster.running)
        backlog.add(random.choice(self.cluster.running), 10)

    def damaged_payloads(self, random: Random) -> None:
        """Payloads decay in the journal of a running owner. Clients and workers still receive them intact."""
        victim, backlog = self._victim(random), Backlog(self.workload)
        # A node keeps the latest 8 MiB of a ledger in memory.
        for _ in range(8):
            backlog.add(victim, 6, 256 << 10)
        self.cluster.wait_until_healthy()
        self.unverified_node = victim
        tasks = random.sample(list(backlog.payloads)[:12], 4)
        damage.flip_bits_in_journal(self.cluster, victim, [backlog.payloads[task]["data"][:64].encode() for task in tasks])
        for task in tasks[:2]:
            client = self.workload.clients[random.choice(self.cluster.names)]
            until(lambda client=client, task=task: client.read_task(task).is_acknowledged, f"{client.node} returns {task}", RECOVERY_SECONDS)
        backlog.complete(self.cluster.names)
        metrics = until(lambda: self.cluster.get(victim, "/metrics"), f"{victim} serves its metrics")
        assert re.search(r"^apus_payload_reads_total\S* [1-9]", metrics, re.MULTILINE), f"{victim} read no payload from its disk"

    def _backlog_on_every_node(self, count: int) -> Backlog:
        backlog = Backlog(self.workload)
        for name in self.cluster.names:
            backlog.add(name, count)
        return backlog


def replicas(ledger: Report) -> list[str]:
    return [ledger["primary"], *ledger["backups"]]


def home_ledgers(report: Report) -> list[Report]:
    """The ledgers that receive new tasks: for each node, the newest that it has founded and owns."""
    ledgers = sorted(report["ledgers"], key=lambda ledger: ledger["id"])
    return list({ledger["primary"]: ledger for ledger in ledgers if ledger["primary"] == ledger["founder"]}.values())


def survives_any_zone(report: Report, zones: dict[str, str]) -> bool:
    voters = collections.Counter(zones[name] for name in report["view"]["voters"])
    spans_zones = lambda ledger: ledger["available"] and len({zones[name] for name in replicas(ledger)}) > 1
    return 2 * max(voters.values()) < voters.total() and all(map(spans_zones, report["ledgers"]))


def is_balanced(report: Report, with_secondaries: bool) -> bool:
    """Whether no node owns, or stores, more than 1.5 times the average number of unfinished tasks."""
    owned: collections.Counter[str] = collections.Counter()
    stored: collections.Counter[str] = collections.Counter()
    for ledger in report["ledgers"]:
        if not (ledger["available"] and ledger["fully_replicated"]) or ledger["open_tasks"] is None:
            return False
        owned[ledger["primary"]] += ledger["open_tasks"]
        stored.update(dict.fromkeys(replicas(ledger), ledger["open_tasks"]))
    is_even = lambda counts: max(counts.values()) <= 1.5 * counts.total() / len(report["members"])
    return is_even(owned) and (is_even(stored) or not with_secondaries)
