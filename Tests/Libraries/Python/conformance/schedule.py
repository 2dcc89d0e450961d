"""Runs the trials of the selected cells concurrently, on as few clusters as their events allow."""

import asyncio
import contextlib
import os

from .cluster import Cluster, Outage
from .kinds import Program
from .launcher import Launcher
from .neighbor_trials import CleanupTrial, CrashTrial
from .node_trials import EndpointTrial, SlotTrial
from .polling_trial import PollingTrial
from .scenarios import NEIGHBOR_EVENTS, Event

#: For each cluster, what happens to its node `a`, in order. None is for the trials that stop no node.
CLUSTER_EVENTS = [(None,), (Event.SIGKILL, Event.SIGTERM), (Event.SECOND_SIGNAL, Event.DEADLINE, Event.NODE_FREEZES)]
#: Limits the memory of the trials that stop no node. They spend most of their time waiting.
MAX_INDEPENDENT_TRIALS = 32


async def run_cells(cells, directory):
    """Returns the finished trial of each cell."""
    launcher, groups = Launcher(directory), {}
    for cell in cells:
        groups.setdefault(f"{cell.program.value}-{cell.scenario.name}", []).append(cell)
    trials = [_make_trial(group, directory / name, launcher) for name, group in groups.items()]
    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(_real_time_priority())
        sequences = []
        for index, events in enumerate(CLUSTER_EVENTS):
            if batches := {event: batch for event in events if (batch := [trial for trial in trials if trial.node_event is event])}:
                cluster = Cluster(directory / f"cluster-{index}")
                stack.push_async_callback(cluster.close)
                sequences.append(_run_batches(cluster, batches))
        # Every sequence must have ended before the clusters close, or it could still restart a node.
        for outcome in await asyncio.gather(*sequences, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
    return {cell: trial for trial in trials for cell in trial.cells}


@contextlib.contextmanager
def _real_time_priority():
    """Lets this thread preempt all others, if the user may do that. New threads and processes do not inherit the priority.

    The thread relays the messages of all workers. With an equal share of a core, it would delay them beyond the workers' timeouts.
    """
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))
    try:
        yield
    finally:
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


def _make_trial(cells, directory, launcher):
    kind = {Program.ENDPOINT: EndpointTrial, Program.NODE_SLOT: SlotTrial}.get(cells[0].program)
    if kind:
        return kind(cells, directory)
    event = cells[0].scenario.event
    return (CrashTrial if event in NEIGHBOR_EVENTS else CleanupTrial if event is Event.SLOW_CLEANUP else PollingTrial)(cells, directory, launcher)


async def _run_batches(cluster, batches):
    await cluster.start()
    for event, trials in batches.items():
        for trial in trials:
            trial.cluster = cluster
        await (_run_during_outage(cluster, event, trials) if event else _run_independently(trials))


async def _run_independently(trials):
    limit = asyncio.Semaphore(MAX_INDEPENDENT_TRIALS)

    async def run(trial):
        async with limit:
            await trial.run()

    # The longest trials start first.
    await asyncio.gather(*map(run, sorted(trials, key=lambda trial: not (trial.program.is_in_node or trial.event is Event.NEIGHBOR_KILLS_WORKER))))


async def _run_during_outage(cluster, event, trials):
    await asyncio.to_thread(cluster.nodes.wait_until_healthy)
    cluster.contact_port = cluster.nodes.http["a"]
    outage = Outage(cluster, event, trials)
    for trial in trials:
        trial.outage = outage
    await asyncio.gather(outage.run(), *(trial.run() for trial in trials))
