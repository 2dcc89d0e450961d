"""A three-node cluster that many trials share, and the coordination of those that stop one of its nodes."""

import asyncio
import base64
import os
import pathlib
import signal

import apus
from clusters import Nodes

from .kinds import KINDS
from .scenarios import Event

PROGRAMS = pathlib.Path(__file__).with_name("programs")
#: Generous, because it is reached only if a cell fails.
DEADLINE_SECONDS = 90
#: The lease that the workers ask for, and to which they adapt their polls.
DEFAULT_LEASE_SECONDS = 30


async def eventually(condition, description):
    """Like `harness.until`, but lets other trials run meanwhile."""
    deadline = asyncio.get_running_loop().time() + DEADLINE_SECONDS
    while not condition():
        assert asyncio.get_running_loop().time() < deadline, f"not within {DEADLINE_SECONDS} s: {description}"
        await asyncio.sleep(0.1)


async def send_signals(process, event):
    process.send_signal(signal.SIGKILL if event is Event.SIGKILL else signal.SIGTERM)
    if event is Event.SECOND_SIGNAL:
        # The process has probably begun its shutdown by then. If not, a different signal cannot be merged with the first.
        await asyncio.sleep(0.5)
        process.send_signal(signal.SIGINT)


class Cluster:
    """Node `a` owns the tasks, and is the only one that calls endpoints and runs programs. Node `b` never stops."""

    def __init__(self, directory):
        directory.mkdir()
        self.nodes = Nodes(directory, ["a", "b", "c"])
        self.owner, self.survivor = (apus.AsyncClient(url, timeout=DEADLINE_SECONDS) for url in self.nodes.urls[:2])
        #: Where the workers' new connections go.
        self.contact_port = self.nodes.http["b"]
        (directory / "secrets").write_text("whsec_" + base64.b64encode(os.urandom(32)).decode())
        self._owner_options = ("--webhook-secrets", directory / "secrets", "--programs", PROGRAMS)

    async def start(self):
        self.start_owner()
        self.nodes.start("b", "c")
        await asyncio.to_thread(self.nodes.wait_until_healthy)
        await self.owner.call("PUT", "/api/apps/conformance", {"types": {kind: {} for kinds in KINDS.values() for kind in kinds}})

    def start_owner(self):
        self.nodes.start("a", options=self._owner_options)

    async def close(self):
        self.nodes.kill(*self.nodes.processes)
        await self.owner.aclose()
        await self.survivor.aclose()


class Barrier:
    """Unlike `asyncio.Barrier`, it lets a trial that has failed arrive without waiting."""

    def __init__(self, trials):
        self._missing = set(trials)
        self.is_complete = asyncio.Event()

    def arrive(self, trial):
        self._missing.discard(trial)
        if not self._missing:
            self.is_complete.set()


class Outage:
    """One stop and restart of node `a`, at a moment when each of the trials has reached its point."""

    def __init__(self, cluster, event, trials):
        self.cluster = cluster
        self.event = event
        #: Starting all workers takes longer than a worker waits for a response, so no message is held back until they are polling.
        self.polling = Barrier(trials)
        self.at_point = Barrier(trials)
        self.has_begun = asyncio.Event()
        self.has_exited = asyncio.Event()

    async def run(self):
        nodes = self.cluster.nodes
        process = nodes.processes["a"]
        try:
            await self.at_point.is_complete.wait()
            self.cluster.contact_port = nodes.http["b"]
            is_freeze = self.event is Event.NODE_FREEZES
            if is_freeze:
                process.send_signal(signal.SIGSTOP)
            else:
                await send_signals(process, self.event)
            self.has_begun.set()
            if is_freeze:
                # Only the end of the process closes the workers' connections.
                await asyncio.sleep(DEFAULT_LEASE_SECONDS + 5)
                process.kill()
            await eventually(lambda: process.poll() is not None, "the node exits")
        finally:
            self.has_begun.set()
            self.has_exited.set()
        self.cluster.start_owner()
