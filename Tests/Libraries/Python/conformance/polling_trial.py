"""Trials of the workers that are processes of their own, and poll a node through a `Proxy`."""

import asyncio
import contextlib
import os
import signal

from harness import start_session

from .cluster import DEADLINE_SECONDS, DEFAULT_LEASE_SECONDS, eventually, send_signals
from .kinds import KINDS
from .proxy import SHORT_WAIT_SECONDS, Proxy
from .scenarios import SIGNALS, Event, Point
from .trial import DISCONNECT_SECONDS, TASK_TIMEOUT_SECONDS, Trial, record_start

#: A duration that no trial reaches, so that a cell fails if its outcome depends on the end of that duration.
NEVER_SECONDS = 600
SHORT_LEASE_SECONDS = 10
SHORT_STOP_SECONDS = 4
#: A second signal may reach a worker that has already stopped and restored its signal handlers.
EXIT_CODES = {Event.SIGTERM: {0}, Event.DEADLINE: {0}, Event.SECOND_SIGNAL: {0, 130, 143, -signal.SIGINT}, Event.SIGKILL: {-signal.SIGKILL}}


class PollingTrial(Trial):
    def __init__(self, cells, directory, launcher):
        super().__init__(cells, directory)
        self.launcher = launcher
        self._stack = None

    @property
    def _lease_seconds(self):
        if self.event is Event.NODE_FREEZES:
            return DEFAULT_LEASE_SECONDS
        if self.event is Event.BUSY_HANDLER or self.scenario.needs_expiry or self.program.is_released and self.scenario.before_protocol:
            return SHORT_LEASE_SECONDS
        return NEVER_SECONDS

    async def start_worker(self, stack):
        self._stack = stack
        self.proxy = Proxy(self.cluster, self.queue, self._lease_seconds)
        await self.proxy.start()
        stack.callback(lambda: (self.directory / "messages").write_text("".join(self.proxy.log)))
        stack.push_async_callback(self.proxy.close)
        async with self.launcher.starts:
            self.process = self._spawn_worker()
            stack.push_async_callback(self._kill_worker)
            await eventually(self._is_polling, "the worker polls for all its task types")

    def _spawn_worker(self):
        stop_seconds = SHORT_STOP_SECONDS if self.event is Event.DEADLINE else NEVER_SECONDS
        command, environment = self.launcher.command(self.program, stop_seconds, self.proxy.url)
        # The two tasks of a kind fill a chunk, unless they must wait.
        chunk_size, chunk_seconds = (3, NEVER_SECONDS) if self.point is Point.NOT_STARTED else (2, 0.5)
        environment |= {"KINDS": " ".join(KINDS[self.program]), "CHUNK_SIZE": f"{chunk_size}", "CHUNK_SECONDS": f"{chunk_seconds}"}
        with open(self.directory / "output", "ab") as log:
            return start_session(command, cwd=self.directory, env=environment, stdout=log, stderr=log)

    def _is_polling(self):
        assert self.process.poll() is None, "the worker has exited"
        polls = [exchange.poll for exchange in self.proxy.open_polls if exchange.poll["max"] >= 2 and exchange.poll["wait"] > SHORT_WAIT_SECONDS]
        return {task_type for poll in polls for task_type in poll["task_types"]} >= set(KINDS[self.program])

    async def _kill_worker(self):
        """The child processes of a worker exit when it dies."""
        self.process.kill()
        await self._wait_for_exit()

    async def _wait_for_exit(self):
        await eventually(lambda: self.process.poll() is not None, "the worker exits")

    def submission(self, kind, path):
        return {"task_type": kind, "payload": {"path": f"{path}"}}

    # Reaching the point

    async def reach_point(self):
        proxy = self.proxy
        proxy.holds = Point.LEASE_IN_TRANSIT
        await self.submit()
        ids = set(self.ids.values())
        await eventually(lambda: proxy.granted_tasks() >= ids, "the node grants the leases")
        if self.point is Point.LEASE_IN_TRANSIT:
            return
        if self.point is Point.NOT_STARTED and self.program.has_child_processes:
            await self._remove_child_processes()
        proxy.deliver()
        await eventually(lambda: proxy.granted_tasks(proxy.listed) >= ids, "the worker lists its leases")
        if self.point is Point.NOT_STARTED:
            return
        await eventually(lambda: self.have_all("started"), "the functions start")
        if self.point is Point.RUNNING:
            return
        proxy.holds, proxy.held_count = self.point, 0
        self.open_gate()
        await eventually(lambda: self.have_all("finished") and proxy.held_count, "the worker reports an outcome")
        if self.point is Point.OUTCOME_IN_TRANSIT:
            await self.wait_for_tasks()

    async def _remove_child_processes(self):
        """Kills the worker's idle processes. Their successors do not become ready until `_continue_functions`."""
        (self.directory / "delay-processes").touch()
        pids = (self.directory / "processes").read_text().split()
        for pid in pids:
            os.kill(int(pid), signal.SIGKILL)
        await eventually(lambda: len((self.directory / "processes").read_text().split()) == 2 * len(pids), "the worker starts new processes")

    # The event

    async def run_event(self):
        if self.event is Event.SIGTERM:
            await self._stop_gracefully()
        elif self.event in SIGNALS:
            await self._stop_abruptly()
        elif self.event is Event.TIMEOUT:
            await (asyncio.sleep(TASK_TIMEOUT_SECONDS) if self.point is Point.OUTCOME_IN_TRANSIT else self.wait_for_tasks())
            await self._continue_functions()
        elif self.event is Event.BUSY_HANDLER:
            (self.directory / "busy").touch()
            # The lease period starts when the poll that is waiting has ended.
            await asyncio.sleep(DEFAULT_LEASE_SECONDS / 3 + SHORT_LEASE_SECONDS + 3)
            self.open_gate()
        elif self.event is Event.CANCELLATION:
            await self.cancel_tasks()
            self.proxy.deliver()
        else:
            await self._lose_contact()

    async def _stop_gracefully(self):
        # If the worker started a task that arrives now, it would not exit, because the gate stays closed.
        self.proxy.delivers_to_stopping_workers = True
        await send_signals(self.process, self.event)
        if self.point is not Point.LEASE_IN_TRANSIT:
            await (self.submit() if self.point is Point.POLLING else asyncio.sleep(DISCONNECT_SECONDS))
            await self._continue_functions()
        await self._replace_worker()

    async def _stop_abruptly(self):
        await send_signals(self.process, self.event)
        await self._replace_worker()
        if self.point is Point.POLLING:
            await asyncio.wait_for(self._wait_for_polls_to_end(), DEADLINE_SECONDS)
            await self.submit()

    async def _wait_for_polls_to_end(self):
        """The node can grant tasks to a dead worker's poll until it notices the closed connection."""

        def is_polling(worker):
            return worker["queues"] == [self.queue] and worker["name"] != self._successor_name and worker.get("last_heard_age_seconds") == 0

        while any(map(is_polling, (await self.cluster.survivor.call("GET", "/api/workers"))["workers"])):  # noqa: ASYNC110  The node has no event.
            await asyncio.sleep(0.1)

    async def _lose_contact(self):
        if self.event is Event.LOST_RESPONSE:
            self.proxy.holds = None
            await self.proxy.break_connections()
        elif self.event is Event.NODE_DIES:
            await self.outage.has_exited.wait()
        self.proxy.deliver()
        if self.point is Point.POLLING:
            await self.submit()
        elif self.point in (Point.LEASE_IN_TRANSIT, Point.NOT_STARTED, Point.RUNNING):
            # The leases must outlast the lost connection.
            await (self.outage.has_exited.wait() if self.outage else asyncio.sleep(0))
            await asyncio.sleep(0 if self.event is Event.NODE_FREEZES else DISCONNECT_SECONDS)
        await self._continue_functions()

    async def _continue_functions(self):
        self.proxy.deliver()
        (self.directory / "delay-processes").unlink(missing_ok=True)
        self.open_gate()
        if self.point is Point.NOT_STARTED and self.event is not Event.SIGTERM:
            for kind in {cell.kind for cell in self.cells if "chunk" in cell.kind}:
                await self.cluster.survivor.call("POST", "/api/tasks", self.submission(kind, self.directory / "filler") | {"queue": self.queue})

    async def _replace_worker(self):
        await self._wait_for_exit()
        await self.proxy.close()
        assert self.process.returncode in EXIT_CODES[self.event], f"the worker exited with code {self.process.returncode}"
        self.start_successor()

    def start_successor(self):
        successor = asyncio.create_task(self._run_successor())
        self._stack.push_async_callback(_cancel, successor)

    @property
    def _successor_name(self):
        return f"{self.queue}-successor"

    async def _run_successor(self):
        """Plays the next worker, which completes every task at once."""
        client = self.cluster.survivor
        request = {"worker": self._successor_name, "task_types": KINDS[self.program], "queues": [self.queue], "max": 100, "wait": 5}
        while True:
            for leased in (await client.call("POST", "/api/leases", request | {"lease_seconds": NEVER_SECONDS}))["leases"]:
                record_start(leased["task"]["payload"])
                await client.call("POST", f"/api/leases/{leased['lease']}/complete", {"result": None})


async def _cancel(task):
    # Some Python versions lose a cancellation that coincides with a timeout.
    while task.cancel():
        await asyncio.wait([task], timeout=1)
    with contextlib.suppress(asyncio.CancelledError):
        task.result()
