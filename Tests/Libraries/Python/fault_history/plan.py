"""Derives the cluster and the episodes of a run from its seed. A change here gives every seed a different meaning."""

import dataclasses
import random

from .availability import MEMORY_LIMIT_BYTES, AvailabilityEpisodes
from .episodes import Episodes

#: Episodes are added until their usual durations reach this sum.
PLANNED_SECONDS = 11


@dataclasses.dataclass(frozen=True)
class Choice:
    episode: object
    weight: int
    min_nodes: int
    #: The usual duration, including the recovery.
    seconds: int


CHOICES = (
    Choice(Episodes.crash, weight=2, min_nodes=1, seconds=4),
    Choice(Episodes.crash_one_by_one, weight=2, min_nodes=2, seconds=8),
    Choice(Episodes.pause, weight=1, min_nodes=1, seconds=4),
    Choice(Episodes.partition, weight=8, min_nodes=2, seconds=8),
    Choice(Episodes.random_faults, weight=3, min_nodes=1, seconds=9),
    Choice(Episodes.majority_returns_first, weight=2, min_nodes=2, seconds=8),
    Choice(Episodes.majority_returns_long_before_the_others, weight=2, min_nodes=3, seconds=38),
    Choice(Episodes.outdated_minority_survives, weight=4, min_nodes=2, seconds=11),
    Choice(Episodes.incomplete_replica_returns_first, weight=4, min_nodes=2, seconds=11),
    Choice(Episodes.damaged_file, weight=4, min_nodes=1, seconds=11),
    Choice(Episodes.older_copy, weight=2, min_nodes=3, seconds=8),
)
DISK_EPISODES = (
    AvailabilityEpisodes.stalled_disk,
    AvailabilityEpisodes.slow_disk,
    AvailabilityEpisodes.all_disks_slow,
    AvailabilityEpisodes.all_disks_stall,
)
AVAILABILITY_EPISODES = (
    *DISK_EPISODES,
    AvailabilityEpisodes.lost_zone,
    AvailabilityEpisodes.rolling_restart,
    AvailabilityEpisodes.full_memory,
    AvailabilityEpisodes.damaged_payloads,
)
#: Seeds from this one on begin with two of the `AVAILABILITY_EPISODES`. They take about twice as long as lower seeds.
FIRST_AVAILABILITY_SEED = 10_000


@dataclasses.dataclass(frozen=True)
class Plan:
    seed: int
    node_count: int
    has_separate_machines: bool
    options: tuple[str, ...]
    episodes: tuple
    #: One letter for the zone of each node, or empty.
    zones: str = ""

    @property
    def has_slow_disks(self):
        return any(episode in DISK_EPISODES for episode in self.episodes)

    def __str__(self):
        place = "separate machines" if self.has_separate_machines else "one machine"
        place += f" in the zones {self.zones}" if self.zones else ""
        episodes = ", ".join(episode.__name__ for episode in self.episodes)
        return f"seed {self.seed}: {' '.join([f'{self.node_count}-node cluster on {place}', *self.options])}: {episodes}"


def make_plan(seed):
    generator = random.Random(seed)
    if seed < FIRST_AVAILABILITY_SEED:
        return make_fault_plan(seed, generator.choice([1, 2, 2, 3, 3, 3, 3, 3, 4, 5, 5]), generator)
    plan = make_fault_plan(seed, generator.choice([3, 3, 3, 4, 5, 6]), generator)
    episodes = (*generator.sample(AVAILABILITY_EPISODES, 2), *plan.episodes[: generator.choice([0, 1, 1])])
    has_zones = AvailabilityEpisodes.lost_zone in episodes or generator.random() < 0.2
    # The limit also shrinks the cache of recent payloads.
    has_memory_limit = AvailabilityEpisodes.full_memory in episodes or AvailabilityEpisodes.damaged_payloads in episodes or generator.random() < 0.2
    return dataclasses.replace(
        plan,
        episodes=episodes,
        zones="".join(generator.sample("abcabc"[: plan.node_count], plan.node_count)) if has_zones else "",
        options=plan.options + (("--max-memory", f"{MEMORY_LIMIT_BYTES >> 20}M") if has_memory_limit else ()),
    )


def make_fault_plan(seed, node_count, generator):
    has_separate_machines = node_count > 1 and generator.random() < 0.3
    options = ("--on-partition", "stop") if generator.random() < 0.25 else ()
    if node_count == 1:
        # Otherwise the node would report missing replicas forever.
        options += ("--replicas", "1")
    elif node_count >= 3 and generator.random() < 0.2:
        options += ("--replicas", "3")
    choices = [each for each in CHOICES if each.min_nodes <= node_count and (has_separate_machines or each.episode is not Episodes.partition)]
    chosen = []
    while sum(each.seconds for each in chosen) < PLANNED_SECONDS:
        chosen += generator.choices(choices, [each.weight for each in choices])
    return Plan(seed, node_count, has_separate_machines, options, tuple(each.episode for each in chosen))
