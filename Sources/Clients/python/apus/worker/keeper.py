"""The first process of `python -m apus worker`: no code of users runs in it, so nothing can hold it up."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import json
import logging
import math
import os
import re
import signal
import socket
import sys
import time

import apus
from apus.transport.http import quote_header
from apus.transport.link import Link
from apus.transport.nodes import NodeList
from apus.worker import frames
from apus.worker.crew import Crew, Process
from apus.worker.desk import Attempt, ChunkDesk, Desk
from apus.worker.exiting import exit_now
from apus.worker.files import Files
from apus.worker.health import Probes
from apus.worker.outcomes import Outcome, error_document
from apus.worker.process import TEMPLATE, Imported
from apus.worker.state import State
from apus.worker.threaded import warn_of_undeclared_schedules
from apus.worker.timing import DRAINING_MESSAGE, EXIT_ALL_STUCK, FINAL_REQUEST_SECONDS

log = logging.getLogger("apus")

#: Exit codes.
BROKEN_CODE = 78
#: How often the keeper looks at what runs.
_LOOK = 0.25
#: For how long a handler may go on after `Stopped`, in seconds.
_PATIENCE = 5
#: After `stop_seconds`, for the last words to a node.
_LAST_WORDS = 0.5


@dataclasses.dataclass
class Options:
    modules: list[str]
    nodes: list[str]
    slots: int = 4
    async_slots: int = 100
    name: str = ""
    queues: list[str] = dataclasses.field(default_factory=list)
    stop_seconds: float = 25
    lease_seconds: float = 30
    max_tasks: int = 0
    max_memory: int = 0
    log_level: str = "INFO"
    #: A port, HOST:PORT or a file; nothing: none.
    health: str = ""
    reload: bool = False
    #: What the program is called, with its version.
    app: str = ""


class Keeper:
    def __init__(self, options: Options) -> None:
        self.options = options
        self.nodes = NodeList(options.nodes)
        self.progress = Link(self.nodes)
        #: That link has one question at a time, and several processes may die together.
        self.progress_turn = asyncio.Lock()
        self.files = Files([])
        #: Of attempts whose process has ended.
        self.burials: set[asyncio.Task[None]] = set()
        #: By what follows the name.
        self.desks: dict[str, Desk] = {}
        self.stop_at = math.inf
        self.code: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        host = re.sub(r"[^a-z0-9._-]", "-", (options.name or socket.gethostname()).lower()).lstrip("._-") or "worker"
        self.name = f"{host[:40]}-{os.urandom(4).hex()}"
        self.crew = Crew({
            "modules": options.modules, "nodes": options.nodes, "path": sys.path, "log_level": options.log_level, "app": options.app,
            "max_tasks": options.max_tasks, "max_memory": options.max_memory, "async_slots": options.async_slots, "keeper": os.getpid()},
            hear=self.hear, lost=self.lost)

    async def run(self) -> int:
        loop = asyncio.get_running_loop()
        probes = Probes(State(self), self.options.health) if self.options.health else None
        if probes:
            try:
                await probes.begin()
            except OSError as error:
                self.fail(BROKEN_CODE, f"--health {self.options.health}: {error}")
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, functools.partial(self.stop, number))
        self.crew.load()
        tasks = [loop.create_task(self.look(probes)), loop.create_task(self.tell_all_progress())]
        for task in tasks:
            task.add_done_callback(self.notice)
        try:
            return await self.code
        finally:
            for task in tasks:
                task.cancel()
            await self.end()
            if probes:
                probes.end()

    def notice(self, task: asyncio.Task[None]) -> None:
        """Something has ended that the program cannot do without."""
        if not task.cancelled() and (error := task.exception()):
            log.error("the worker cannot go on", exc_info=error)
            self.fail(1, f"{error!r}")

    def fail(self, code: int, reason: str) -> None:
        if not self.code.done():
            log.critical("%s", reason)
            self.code.set_result(code)

    # What processes say

    def hear(self, process: Process, kind: bytes, body: bytes) -> None:
        if kind in (frames.OUTCOMES, frames.SOME, frames.LAST):
            if process.desk:
                process.desk.hear(process, kind, frames.Ending.read(body))
            if process.is_leaving and kind == frames.OUTCOMES:
                self.retire(process)
        elif kind == frames.READY:
            self.open(process)
        elif kind == frames.BROKEN:
            self.broken(process, body.decode())
        elif kind == frames.IMPORTED and process.work == TEMPLATE:
            self.begin(process, json.loads(body))

    def open(self, process: Process) -> None:
        """It takes tasks from now on."""
        if process.is_leaving:
            self.retire(process)
        elif desk := process.desk:
            for _ in range(desk.places):
                desk.open(process)

    def begin(self, template: Process, found: Imported) -> None:
        """The modules are imported: now it is known what the worker serves."""
        old = [one for one in self.crew.all if one is not template]
        if found["left"] or not self.crew.can_adopt:
            if found["left"]:
                log.warning("%s: copies of such a process would not be safe, so each imports for itself", "; ".join(found["left"]))
            self.crew.template = None
            template.kill()
        else:
            self.crew.template = template
        for one in old:
            self.retire(one)
        self.files = Files(found["files"])
        for desk in self.desks.values():
            desk.types = []
        for serving in found["desks"]:
            suffix = serving["suffix"]
            if suffix in self.desks:
                self.desks[suffix].renew(serving)
            else:
                slots = serving["chunk"] or (self.options.async_slots if serving["is_async"] else self.options.slots)
                desk = self.desks[suffix] = (ChunkDesk if serving["chunk"] else Desk)(
                    f"{self.name}{suffix}", serving, slots, self.options.queues, self.options.lease_seconds, self.nodes, self.about(slots))
                self.keep(desk)
        self.fill()
        warn_of_undeclared_schedules(self.options.nodes, set(found["schedules"]))
        log.info("worker %s serves %s", self.name, ", ".join(sorted(name for serving in found["desks"] for name in serving["types"])))

    def about(self, slots: int, stuck: int = 0) -> dict[str, str]:
        """What the cluster tells of this worker."""
        app = f", app={quote_header(self.options.app)}" if self.options.app else ""
        about = f"host={quote_header(socket.gethostname())}, pid={os.getpid()}, slots={slots}, stuck={stuck}{app}"
        return {"Apus-Worker": f"{about}, library={quote_header(f'python {apus.__version__}')}"}

    def broken(self, process: Process, reason: str) -> None:
        """The modules cannot be imported. What was there before goes on."""
        if process.work == TEMPLATE and self.desks:
            log.error("the new code cannot be imported, so the old one goes on: %s", reason)
            process.kill()
        else:
            self.fail(BROKEN_CODE, reason)

    def retire(self, process: Process) -> None:
        """It ends as soon as nothing runs in it."""
        process.is_leaving = True
        if not process.desk or not process.desk.close(process):
            process.line.close()

    def fill(self) -> None:
        """Starts what is missing. The slots of children are never exceeded; a loop that ends has its successor at once."""
        if self.code.done():
            return
        for desk in self.desks.values():
            there = [one for one in self.crew.all if one.desk is desk and not (desk.is_async and one.is_leaving)]
            for _ in range(desk.processes - len(there) if desk.types else 0):
                self.crew.start(desk)

    def keep(self, desk: Desk) -> None:
        async def work() -> None:
            reporting = asyncio.create_task(desk.reporter.report())
            reporting.add_done_callback(self.notice)
            try:
                await desk.ask()
                await desk.reporter.finish()
                desk.is_over = True
                if all(desk.is_over for desk in self.desks.values()) and not self.code.done():
                    self.code.set_result(0)
            except apus.Refused as error:
                self.fail(BROKEN_CODE, f"the cluster does not take this worker: {error}")
            finally:
                reporting.cancel()
                await asyncio.wait([reporting])

        desk.work = asyncio.create_task(work())
        desk.work.add_done_callback(self.notice)

    def lost(self, process: Process, reason: str) -> None:
        """A process has ended."""
        desk = process.desk
        if not desk:
            if not self.desks:
                return self.fail(BROKEN_CODE, f"the modules could not be imported: {reason}")
            if process is self.crew.template:
                self.crew.template = None
                if not process.is_leaving:
                    log.error("the process with the imported modules was lost, so each imports for itself now: %s", reason)
            return
        desk.take_back(process)
        for attempt in desk.close(process):
            task = asyncio.create_task(self.blame(desk, attempt, "" if process.killed_at < math.inf else reason))
            self.burials.add(task)
            task.add_done_callback(self.burials.discard)
        if process.is_ready:
            self.fill()
        else:
            log.error("a process ended before it took a task: %s", reason)
            asyncio.get_running_loop().call_later(1, self.fill)

    async def blame(self, desk: Desk, attempt: Attempt, reason: str) -> None:
        """The process of the attempt has ended. No reason: not by itself. What it has said last is told before."""
        await self.tell_progress(attempt)
        if attempt.reason or not reason:
            outcome = Outcome.released(attempt.lease)
        else:
            log.error("%s: %s", attempt.name, reason)
            outcome = Outcome.failed(attempt.lease, error_document("killed" if "killed" in reason else "exited", reason))
        desk.finish(attempt, outcome)

    # What runs

    async def look(self, probes: Probes | None) -> None:
        turn = 0
        while True:
            await asyncio.sleep(_LOOK)
            turn += 1
            now = time.monotonic()
            left = self.stop_at - now
            for desk in self.desks.values():
                for attempt in list(desk.running.values()):
                    if left <= min(_PATIENCE, self.options.stop_seconds / 2):
                        desk.end(attempt, "shutdown")
                    elif now > attempt.end:
                        desk.end(attempt, "timeout")
                    attempt.overdue += bool(attempt.reason)
                    if attempt.overdue >= _PATIENCE / _LOOK and attempt.process:
                        self.part_with(desk, attempt, attempt.process)
                stuck = sum(attempt.overdue >= _PATIENCE / _LOOK for attempt in desk.running.values())
                if stuck != desk.stuck:
                    desk.stuck = stuck
                    desk.asking.set_headers(self.about(desk.slots, stuck))
            hanging = [one for one in self.crew.known.values() if now > one.killed_at + 2 * _PATIENCE]
            if len(hanging) >= self.options.slots:
                self.fail(EXIT_ALL_STUCK, f"{len(hanging)} processes hang in the system, and cannot even be killed: start this program again")
            if left <= 0 and not self.code.done():
                self.code.set_result(0)
            if turn % round(1 / _LOOK) == 0:
                if probes:
                    probes.touch()
                if self.options.reload and self.files.have_changed():
                    log.info("the code has changed")
                    self.crew.load()

    def part_with(self, desk: Desk, attempt: Attempt, process: Process) -> None:
        """The attempt goes on though it has been over for long. Others on the same loop go on, too, unless they are held up."""
        may_kill = not desk.is_async or process.page.is_blocked or all(
            other.overdue >= _PATIENCE / _LOOK for other in desk.running.values() if other.process is process)
        if attempt.overdue == _PATIENCE / _LOOK:
            log.error("%s goes on %d s after its attempt was over (%s)%s", attempt.name, _PATIENCE, attempt.reason,
                      ": its process is killed" if may_kill else ", and keeps its slot")
        if may_kill and process.killed_at == math.inf:
            process.kill()

    async def tell_all_progress(self) -> None:
        """Once a second. Apart from all else, since a node may take long to answer."""
        while True:
            await asyncio.sleep(1)
            for attempt in [attempt for desk in self.desks.values() for attempt in desk.running.values()]:
                await self.tell_progress(attempt)

    async def tell_progress(self, attempt: Attempt) -> None:
        """If something has changed. Processes with a loop tell it themselves."""
        process = attempt.process
        if not process or not process.desk or process.desk.is_async:
            return
        async with self.progress_turn:
            lease, _, news = process.page.told().partition(b" ")
            if lease == attempt.lease.encode() and news != attempt.news:
                attempt.news = news
                with contextlib.suppress(apus.Refused, apus.Unavailable):
                    await self.progress.post(f"/api/leases/{attempt.lease}/progress", news, 5, json.loads)

    # The end

    def stop(self, number: int) -> None:
        if self.stop_at < math.inf:
            if not self.code.done():
                self.code.set_result(128 + number)
            # Meanwhile `end` gives back what runs.
            self.stop_at = time.monotonic()
            asyncio.get_running_loop().call_later(FINAL_REQUEST_SECONDS, self.vanish, 128 + number)
            return
        if not self.desks:
            return self.code.set_result(0) if not self.code.done() else None
        log.info(DRAINING_MESSAGE, self.options.stop_seconds)
        self.stop_at = time.monotonic() + self.options.stop_seconds
        for one in self.crew.known.values():
            one.page.is_stopping = True
        for desk in self.desks.values():
            desk.stop(self.stop_at)

    def vanish(self, code: int) -> None:
        """Ends at once, with all processes."""
        for one in list(self.crew.known.values()):
            one.kill()
        exit_now(code)

    async def end(self) -> None:
        """Nothing stays: neither a process, nor a lease."""
        for one in list(self.crew.all):
            self.retire(one)
            if not one.desk:
                one.kill()
        asyncio.get_running_loop().call_later(2 * _PATIENCE, self.vanish, self.code.result() if self.code.done() else 1)
        for desk in self.desks.values():
            desk.reporter.is_over = True
            desk.work.cancel()
            left = list(desk.running.values())
            for attempt in left:
                if attempt.process:
                    attempt.process.kill()
                desk.finish(attempt, Outcome.released(attempt.lease))
            if left:
                log.warning("%d handlers have not ended: their tasks run elsewhere", len(left))
        if self.desks:
            await asyncio.wait([desk.work for desk in self.desks.values()], timeout=_LAST_WORDS)
            await asyncio.wait([asyncio.create_task(desk.leave()) for desk in self.desks.values()], timeout=_LAST_WORDS)
        # What is around a child has its end, too.
        rest = max(_LAST_WORDS / 2, min(self.stop_at - time.monotonic(), _PATIENCE))
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self.crew.has_ended(), rest)
        for one in list(self.crew.known.values()):
            one.kill()


def run(options: Options) -> int:
    logging.basicConfig(level=options.log_level, format="%(asctime)s %(levelname)s %(name)s: %(message)s")

    async def live() -> int:
        return await Keeper(options).run()

    return asyncio.run(live())
