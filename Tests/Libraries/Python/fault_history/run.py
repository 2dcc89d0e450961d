"""Runs one seed."""

import contextlib
import random

from harness import BINARY

from . import checker
from .availability import AvailabilityEpisodes
from .cluster import Cluster
from .disks import Disks
from .episodes import CHANGES_SECONDS
from .history import History
from .network import Loopback, can_separate_machines, separate_machines
from .workload import Workload


def run_plan(plan, directory):
    """Returns the history, and the report of a failure or None. `directory` receives the nodes' data and logs, and the history."""
    history, problems = History(), []
    try:
        with make_cluster(plan, directory, history) as cluster:
            run_episodes(plan, cluster)
    except AssertionError as error:
        problems.append(str(error))
    if violations := checker.check(history.operations, may_evict="--max-memory" in plan.options):
        problems.insert(0, checker.describe(violations))
    (directory / "operations").write_text("".join(f"{operation}\n" for operation in history.operations))
    if not problems:
        return history, None
    command = f"APUS_TEST_BINARY={BINARY} .build/venv/bin/python Tests/Libraries/Python/fault_history {plan.seed}"
    return history, "\n".join([str(plan), *problems, "Events:", *history.events, f"Logs and operations: {directory}", f"Repeat with: {command}"])


@contextlib.contextmanager
def make_cluster(plan, directory, history):
    names = [f"n{number}" for number in range(1, plan.node_count + 1)]
    disks = Disks(directory) if plan.has_slow_disks else None
    is_separate = plan.has_separate_machines and can_separate_machines()
    with (
        separate_machines(names) if is_separate else contextlib.nullcontext(Loopback(names)) as network,
        Cluster(directory, network, history, plan.options, dict(zip(names, plan.zones)), disks) as cluster,
    ):
        yield cluster


def run_episodes(plan, cluster):
    cluster.start(*cluster.names)
    cluster.wait_until_healthy()
    workload = Workload(cluster, plan.seed)
    workload.create_permanent_token()
    episodes = AvailabilityEpisodes(cluster, workload)
    with workload.running():
        for index, episode in enumerate(plan.episodes):
            workload.wait_for_changes(CHANGES_SECONDS)
            cluster.history.note(f"episode {episode.__name__}")
            # An episode's choices depend on where the cluster has placed its ledgers, and must not affect the next episode's.
            generator = random.Random(f"{plan.seed} {index}")
            episode(episodes, generator)
            episodes.restore(generator)
            cluster.wait_until_replicated()
        workload.wait_for_changes(CHANGES_SECONDS)
    cluster.wait_until_healthy()
    workload.read_back()
    cluster.check_no_node_exited()
    assert workload.tasks and workload.settings, "the cluster acknowledged no task or no setting, so the run has checked nothing"
