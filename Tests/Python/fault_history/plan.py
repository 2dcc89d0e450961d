"""Derives the cluster and the episodes of a run from its seed. A change here gives every seed a different meaning."""

import dataclasses
import random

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


@dataclasses.dataclass(frozen=True)
class Plan:
    seed: int
    node_count: int
    has_separate_machines: bool
    options: tuple[str, ...]
    episodes: tuple

    def __str__(self):
        place = "separate machines" if self.has_separate_machines else "one machine"
        episodes = ", ".join(episode.__name__ for episode in self.episodes)
        return f"seed {self.seed}: {' '.join([f'{self.node_count}-node cluster on {place}', *self.options])}: {episodes}"


def make_plan(seed):
    generator = random.Random(seed)
    node_count = generator.choice([1, 2, 2, 3, 3, 3, 3, 3, 4, 5, 5])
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
