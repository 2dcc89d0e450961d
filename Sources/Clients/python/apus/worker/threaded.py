"""The worker that runs handlers in threads of the calling process."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import contextlib
import dataclasses
import functools
import inspect
import json
import math
import os
import queue
import random
import re
import signal
import socket
import threading
import time
import types
import typing
import uuid

from apus.attempts import run_attempt
from apus.client import Client
from apus.codec import current_codec
from apus.context import Context
from apus.definition import Definition
from apus.encoding import to_json
from apus.errors import Refused, Unavailable
from apus.forks import STOP_SIGNALS, ProcessLocal, fork_guard
from apus.limits import MAX_BATCH_BYTES, MAX_BATCH_OUTCOMES, MAX_NAME_BYTES
from apus.logs import log, log_to_stderr
from apus.progress import LeaseHandle, ProgressSender
from apus.registry import Registry, default_registry
from apus.transport.blocking import Connection, Transport
from apus.transport.http import quote_header
from apus.version import __version__
from apus.worker.exiting import exit_by, exit_now
from apus.worker.handler_loops import HandlerLoop, HandlerLoops, awaited
from apus.worker.handler_threads import HandlerThreads
from apus.worker.outcomes import Outcome
from apus.worker.timing import DRAINING_MESSAGE, EXIT_ALL_STUCK, EXIT_SECONDS, FINAL_REQUEST_SECONDS, STUCK_HANDLER_SECONDS, TICK_SECONDS
from apus.worker.tracebacks import format_thread_stack


@dataclasses.dataclass(eq=False)
class ThreadDesk:
    """Asks for tasks, which have slots of their own. To the cluster it is a worker. A function with `chunk` has one for itself."""

    #: Follows the name of the process.
    suffix: str
    slots: int
    chunk: Definition | None = None
    has_asked: bool = False
    #: Its request, while it waits for an answer.
    waiting: Connection | None = None
    is_woken: bool = False

    def begin(self, worker: Worker, threads: HandlerThreads, lease: str, task: dict[str, typing.Any], running: Running) -> None:
        threads.begin(lambda: worker._run({lease: running}, task, running))

    def wake(self) -> None:
        self.is_woken = True
        if waiting := self.waiting:
            waiting.cut()


@dataclasses.dataclass(eq=False)
class Running:
    """A task that takes a slot, until its outcome is known to somebody."""

    context: Context
    desk: ThreadDesk
    #: When its attempt is over, though the handler may go on.
    over_at: float
    #: Others have it by now.
    is_lost: bool = False
    has_ended: bool = False
    #: Its function gets a `Context`.
    has_context: bool = False
    thread: int | None = None
    #: Both of a handler that is `async`.
    loop: HandlerLoop | None = None
    cancel: collections.abc.Callable[[], bool] | None = None
    #: Ends it on its loop, where its `finally` still runs.
    interrupt: collections.abc.Callable[[], typing.Any] | None = None
    #: How often it was still there after the end of its attempt.
    overdue: int = 0
    #: What runs all tasks of its chunk.
    chunk: Running | None = None

    @property
    def name(self) -> str:
        return f"the handler of {self.context.task_type!r} ({f'task {self.context.id}' if self.context.id else 'a chunk'})"


@dataclasses.dataclass(eq=False)
class ThreadChunkDesk(ThreadDesk):
    """Gathers tasks until there are enough, or the first one has waited for long enough."""

    gathered: dict[str, tuple[dict[str, typing.Any], Running]] = dataclasses.field(default_factory=dict)
    change: threading.Condition = dataclasses.field(default_factory=threading.Condition)

    def begin(self, worker: Worker, threads: HandlerThreads, lease: str, task: dict[str, typing.Any], running: Running) -> None:
        with self.change:
            self.gathered[lease] = task, running
            self.change.notify()
            if len(self.gathered) == 1:
                threads.begin(lambda: self.run(worker))

    def run(self, worker: Worker) -> None:
        with self.change:
            self.change.wait_for(lambda: len(self.gathered) >= self.slots, self.chunk.within if self.chunk else 0)
            gathered, self.gathered = self.gathered, {}
        tasks = [task for task, _ in gathered.values()]
        whole: dict[str, typing.Any] = tasks[0] | {
            "id": "", "token": "", "metadata": {}, "parents": [], "checkpoint": None, "payload": [task["payload"] for task in tasks]}
        together = Running(worker._context(whole), self, over_at=max(running.over_at for _, running in gathered.values()))
        for _, running in gathered.values():
            running.chunk = together
        worker._run({lease: running for lease, (_, running) in gathered.items()}, whole, together)


class Worker(Registry, ProcessLocal):
    """Runs handlers for tasks, in threads; those that are `async` on one event loop.

    - `slots`: how many tasks at a time.
    - `name`: what the cluster calls it, followed by a part that differs in each process.
    - `lease_seconds`: how long nobody may hear of this process before its tasks are given to others. Handlers may take longer.
    - `stop_seconds`: how long `stop` waits for handlers that run.
    - `app`: what the cluster calls the program and its version, such as "shop 41".
    - `token`: for a cluster that wants one; without it, that of `APUS_TOKEN` is sent, if there is one.
    """

    def __init__(
        self, *nodes: str, slots: int = 4, name: str | None = None, queues: collections.abc.Sequence[str] = (),
        lease_seconds: float = 30, stop_seconds: float = 25, app: str = "", token: str | None = None,
    ) -> None:
        Registry.__init__(self)
        self.slots = slots
        self.name = name or ""
        self.queues = list(queues)
        self.lease_seconds = lease_seconds
        self.stop_seconds = stop_seconds
        self.app = app
        self._urls = nodes
        self._token = token
        self._made_name = ""
        self._signals: dict[signal.Signals, typing.Any] = {}
        ProcessLocal.__init__(self)

    def _reset(self) -> None:
        # In the child of a handler signals do what they did before the worker.
        self._give_back_signals()
        if self.name == self._made_name:
            self.name = self._made_name = self._unique_name()
        self._id = os.urandom(4).hex()
        self._running: dict[str, Running] = {}
        self._lock = threading.Lock()
        self._outcomes: queue.SimpleQueue[Outcome | None] = queue.SimpleQueue()
        self._loops = HandlerLoops(self._lifespan)
        self._stop_at: float | None = None
        self._has_heard_signal = False
        self._desks: list[ThreadDesk] = []
        self._herald: ProgressSender | None = None
        self._client: Client | None = None
        self._has_asked = threading.Event()
        self._is_over = threading.Event()
        self._do_all_hang = False
        #: Slots whose handlers go on after their attempts.
        self._stuck = 0
        self._fault: BaseException | None = None

    @staticmethod
    def _unique_name() -> str:
        host = re.sub(r"[^a-z0-9._-]", "-", socket.gethostname().lower()).lstrip("._-")[:40] or "worker"
        return f"{host}-{os.getpid()}-{os.urandom(3).hex()}"

    def _name_of_process(self) -> str:
        """Two processes of one name would take each other's tasks away."""
        return self.name if self.name == self._made_name else f"{self.name[:MAX_NAME_BYTES - len(self._id) - 1]}-{self._id}"

    # Running

    def run(self, *, signals: bool = True) -> None:
        """Works until `stop` is called, or, with `signals`, until SIGTERM or SIGINT comes. A second signal ends the process at once.

        Raises `SystemExit` with code 75 once each slot has a handler that goes on though its attempt is over.
        """
        if not self.handlers:
            others = ", ".join(sorted(default_registry.handlers))
            raise ValueError(
                f"this worker has no functions. Those that @apus.task has decorated run by apus.work(...): {others}" if others
                else "no function is registered: decorate one with @apus.task, and import its module here")
        with self._lifespan.enter():
            self._work(signals)

    def _work(self, signals: bool) -> None:
        fork_guard.check()
        nodes = Transport(self._urls, self._token)
        self._herald = ProgressSender(nodes)
        self._client = Client(*self._urls, token=self._token)
        self._loops = HandlerLoops(self._lifespan)
        if self._lifespan.all and any(self.definition(name).is_async for name in self.handlers):
            # A worker that cannot open what its functions need takes no tasks.
            self._loops.free()
        self._is_over.clear()
        if signals and threading.current_thread() is threading.main_thread():
            for number in STOP_SIGNALS:
                self._signals[number] = signal.signal(number, self._hear)
        reporter = self._keep("apus-reporter", lambda: self._report(nodes))
        self._keep("apus-watch", self._watch)
        threads = HandlerThreads()
        log.info("worker %s serves %s", self._name_of_process(), ", ".join(sorted(self.handlers)))
        chunks = [definition for name in self.handlers if (definition := self.definition(name)).chunk and definition.name == name]
        self._desks = [ThreadDesk("", self.slots)] if len(chunks) < len(self.handlers) else []
        scheduled = {name for name in self.handlers if self.definition(name).schedule and self.definition(name).name == name}
        warn_of_undeclared_schedules(self._urls, scheduled, self._token)
        self._desks += [ThreadChunkDesk(f".{number}", definition.chunk or 1, definition) for number, definition in enumerate(chunks)]
        asking = [self._keep("apus-poll", functools.partial(self._poll, nodes, threads, desk)) for desk in self._desks]
        try:
            # This thread does nothing else: a signal that comes just before it waits for an answer would be heard after that.
            is_told = False
            while asking and not self._fault and (self._stop_at is None or time.monotonic() < self._stop_at + EXIT_SECONDS / 4):
                asking[0].join(TICK_SECONDS)
                if self._has_heard_signal and not is_told:
                    # A signal handler must not write to the log.
                    is_told = True
                    log.info(DRAINING_MESSAGE, self.stop_seconds)
                asking = [thread for thread in asking if thread.is_alive()]
            if self._fault:
                raise self._fault
        finally:
            end = max(time.monotonic(), self._stop_at or 0) + EXIT_SECONDS
            self._is_over.set()
            self._wake()
            threads.end()
            # What `lifespan` says has the rest of `stop_seconds` to end.
            self._loops.end(patience=max(EXIT_SECONDS / 4, (self._stop_at or 0) - time.monotonic()))
            if self._has_heard_signal or self._do_all_hang and self._signals:
                is_hanging = any(not running.has_ended for running in list(self._running.values()))
                exit_by(end, EXIT_ALL_STUCK if self._do_all_hang else 0, is_hanging=is_hanging)
            self._outcomes.put(None)
            # The rest is for what the program does at its exit.
            reporter.join(max(0, end - EXIT_SECONDS / 2 - time.monotonic()))
            self._herald.end()
            self._give_back_signals()

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[Worker]:
        """Works in a thread until the `with` block ends. By its beginning the cluster knows the worker's types."""
        thread = threading.Thread(target=self.run, kwargs={"signals": False}, name="apus-worker")
        thread.start()
        try:
            while thread.is_alive() and not self._has_asked.wait(0.1):
                pass
            yield self
        finally:
            self.stop()
            thread.join()

    def stop(self) -> None:
        """Takes no more tasks; `run` returns when those that run have ended, or after `stop_seconds`. From any thread, and from signal handlers."""
        if self._stop_at is None:
            # No call can wait for longer than some years.
            self._stop_at = time.monotonic() + min(self.stop_seconds, 1e7)
        self._wake()

    def _wake(self) -> None:
        """Has `_poll` look around now. What may be on its way in an answer is given to others at once: the next request does not name it."""
        for desk in self._desks:
            desk.wake()

    def _hear(self, number: int, _: types.FrameType | None) -> None:
        if self._has_heard_signal:
            telling = threading.Thread(target=self._let_go, daemon=True)
            telling.start()
            telling.join(FINAL_REQUEST_SECONDS)
            exit_now(128 + number)
        self._has_heard_signal = True
        self.stop()

    def _let_go(self) -> None:
        """What runs goes to others now, and not only when its lease is over."""
        outcomes = [Outcome.released(lease) for lease, running in list(self._running.items()) if not running.has_ended]
        if outcomes:
            self._tell(Transport(self._urls, self._token), outcomes)

    def _give_back_signals(self) -> None:
        while self._signals:
            number, handler = self._signals.popitem()
            with contextlib.suppress(ValueError):
                signal.signal(number, handler or signal.SIG_DFL)

    def _keep(self, name: str, work: collections.abc.Callable[[], None]) -> threading.Thread:
        """Begins a thread that the worker cannot do without: if it fails, so does `run`."""

        def run() -> None:
            try:
                work()
            except BaseException as error:  # noqa: BLE001  `run` raises it.
                self._fault = self._fault or error
                self._wake()

        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        return thread

    def _poll(self, nodes: Transport, threads: HandlerThreads, desk: ThreadDesk) -> None:
        pause = 0.05
        name = self._name_of_process()
        name = name[:MAX_NAME_BYTES - len(desk.suffix)] + desk.suffix
        while True:
            desk.is_woken = False
            if self._fault or self._is_over.is_set():
                return
            if self._do_all_hang:
                log.critical("each of the %d slots has a handler that goes on after its attempt: this process ends, to be started again", self.slots)
                raise SystemExit(EXIT_ALL_STUCK)
            with self._lock:
                known = {lease: running for lease, running in self._running.items() if running.desk is desk}
            holding = [lease for lease, running in known.items() if not running.is_lost]
            slots = desk.slots - (len(known) - len(holding))
            left = math.inf if self._stop_at is None else self._stop_at - time.monotonic()
            is_stopping = left < math.inf
            if left <= 0:
                return self._give_up(desk)
            # The last word: the cluster forgets the worker, and what was on its way to it is ready again.
            is_last = is_stopping and not holding
            # A node notices by itself that a slot becomes free, if the outcome is told to the same one.
            wait = 0 if is_last or not desk.has_asked else min(1, left) if is_stopping else 5 if len(holding) >= slots else 20
            request = to_json({
                "worker": name, "task_types": self._types_of(desk), "queues": self.queues, "wait": wait,
                "max": 0 if is_stopping else slots, "lease_seconds": self.lease_seconds, "holding": holding,
            })
            limit = min(1 if is_last else wait + 10, left + 0.1)
            try:
                desk.waiting = nodes.connection(limit)
                if desk.is_woken:
                    continue
                answer = nodes.request_once(
                    "POST", "/api/leases", request, timeout=limit, required={"leases": list, "stop": list}, headers=self._about(desk))
                desk.has_asked = True
                if all(desk.has_asked for desk in self._desks):
                    self._has_asked.set()
                pause = 0.05
            except Unavailable as error:
                if is_last:
                    return
                if self._stop_at is None:
                    log.warning("no tasks from this node: %s", error)
                time.sleep(min(pause * random.uniform(0.5, 1), max(0, left)))
                pause = min(2, pause * 2)
                continue
            finally:
                desk.waiting = None
            if is_last:
                return
            for stopped in answer["stop"]:
                with self._lock:
                    running = self._running.get(stopped["lease"])
                if running:
                    self._end_attempt(running, stopped["reason"])
                    if stopped["reason"] != "cancelled":
                        running.is_lost = True
                        running.over_at = min(running.over_at, time.monotonic())
            for leased in answer["leases"]:
                self._begin(leased["lease"], leased["task"], threads, desk)

    def _types_of(self, desk: ThreadDesk) -> list[str]:
        definitions = {task_type: self.definition(task_type) for task_type in sorted(self.handlers)}
        return [task_type for task_type, of in definitions.items() if of is desk.chunk or not of.chunk and not desk.chunk]

    def _about(self, desk: ThreadDesk) -> dict[str, str]:
        """What the cluster tells of this worker."""
        about = f"host={quote_header(socket.gethostname())}, pid={os.getpid()}, slots={desk.slots}, stuck={self._stuck}"
        return {"Apus-Worker": about + (f", app={quote_header(self.app)}" if self.app else "") + f", library={quote_header(f'python {__version__}')}"}

    def _begin(self, lease: str, task: dict[str, typing.Any], threads: HandlerThreads, desk: ThreadDesk) -> None:
        context = self._context(task, LeaseHandle(lease, self._herald) if self._herald else None)
        running = Running(context, desk, over_at=context.deadline)
        with self._lock:
            self._running[lease] = running
        desk.begin(self, threads, lease, task, running)

    def _context(self, task: dict[str, typing.Any], lease: LeaseHandle | None = None) -> Context:
        return Context._of(task, _lease=lease, _client=self._client, _is_stopping=lambda: self._stop_at is not None)

    def _run(self, leases: dict[str, Running], task: dict[str, typing.Any], running: Running) -> None:
        """Calls a function for one task, or for a chunk, which is `running` as a whole."""
        process, running.thread = os.getpid(), threading.get_ident()
        definition = self.definition(running.context.task_type)
        running.has_context = definition.has_payload and len(definition.signature.parameters) > 1
        error: BaseException | None = None
        try:
            result = run_attempt(definition, task, running.context)
            result = self._loops.run(result, running) if inspect.isawaitable(result) else result
            ends = dict(zip(leases, result if definition.chunk else [result]))
            outcomes = [
                Outcome.raised(lease, end, definition.final, self.app) if definition.chunk and isinstance(end, BaseException)
                else Outcome.returned(lease, end) for lease, end in ends.items()]
        except BaseException as raised:  # noqa: BLE001  Whatever a handler does, its task has an end.
            error = raised
            outcomes = [Outcome.raised(lease, error, definition.final, self.app) for lease in leases]
        if os.getpid() != process:
            # The handler has made a copy of this process, which ends here. How the attempt has ended is told by the first one.
            exit_now(0 if not error else error.code if isinstance(error, SystemExit) and isinstance(error.code, int) else 1)
        for one, outcome in zip(leases.values(), outcomes):
            one.has_ended = True
            if one.context.stopped != "shutdown":
                self._outcomes.put(outcome)

    def _watch(self) -> None:
        """Tells of handlers that go on after their attempts, and of those that hold up others."""
        longest = STUCK_HANDLER_SECONDS / TICK_SECONDS
        while not self._is_over.wait(TICK_SECONDS):
            now = time.monotonic()
            with self._lock:
                # Those of a chunk are one.
                at_work = list(dict.fromkeys(running.chunk or running for running in self._running.values() if not running.has_ended))
            if at_work:
                self._loops.look()
            for running in at_work:
                running.overdue += now > running.over_at
            hanging = [running for running in at_work if running.overdue >= longest and not self._cancel(running)]
            for running in hanging:
                if running.overdue == longest:
                    thread = running.loop.ident if running.loop else running.thread
                    log.error("%s goes on %d s after its attempt is over, and keeps its slot\n%s",
                              running.name, STUCK_HANDLER_SECONDS, format_thread_stack(thread))
            with self._lock:
                stuck = [running.desk for running in self._running.values() if (running.chunk or running) in hanging]
            self._stuck = len(stuck)
            if stuck and self._stop_at is None and all(stuck.count(desk) >= desk.slots for desk in self._desks):
                self._do_all_hang = True
                return self._wake()

    @staticmethod
    def _cancel(running: Running) -> bool:
        """False: nothing can end it, since it has a thread, or holds one up."""
        if not running.cancel or not running.loop or running.loop.is_blocked or not running.cancel():
            return False
        log.warning("%s goes on %d s after its attempt is over: it is cancelled", running.name, STUCK_HANDLER_SECONDS)
        # It has as long again to end.
        running.overdue = 0
        return True

    def _end_attempt(self, running: Running, reason: str) -> None:
        """Nobody needs the result any more. Of a chunk others may still be wanted."""
        running.context._end(reason)
        if whole := running.chunk:
            with self._lock:
                is_over = all(other.context.stopped for other in self._running.values() if other.chunk is whole)
            if not is_over:
                return
            whole.context._end(reason)
            running = whole
        if running.interrupt:
            with contextlib.suppress(RuntimeError):
                running.interrupt()

    def _give_up(self, desk: ThreadDesk) -> None:
        """Handlers that do not end in time: their tasks go to others now, and not only when the lease is over."""
        with self._lock:
            left = {lease: running for lease, running in self._running.items()
                    if running.desk is desk and not running.is_lost and not running.has_ended}
        if not left:
            return
        for lease, running in left.items():
            self._end_attempt(running, "shutdown")
            self._outcomes.put(Outcome.released(lease))
        log.warning("%d handlers did not end in %g s: their tasks run elsewhere", len(left), self.stop_seconds)

    def _report(self, nodes: Transport) -> None:
        """Tells how attempts ended, as many at once as there are, until somebody has each of them: until then their leases are kept."""
        untold: list[Outcome] = []
        pause, is_last = 0.05, False
        while untold or not is_last:
            while not is_last and len(untold) < MAX_BATCH_OUTCOMES and (not untold or not self._outcomes.empty()):
                outcome = self._outcomes.get()
                if outcome is None:
                    is_last = True
                else:
                    untold.append(outcome)
            if not untold:
                return
            rest = self._tell(nodes, untold)
            if len(rest) < len(untold):
                pause = 0.05
            elif self._stop_at is not None and time.monotonic() > self._stop_at + self.lease_seconds:
                return
            else:
                time.sleep(pause * random.uniform(0.5, 1))
                pause = min(2, pause * 2)
            untold = rest

    def _tell(self, nodes: Transport, outcomes: list[Outcome]) -> list[Outcome]:
        """Sends as many as one request may bring, and returns those that are still to be told."""
        count, size = 1, len(outcomes[0].end)
        while count < len(outcomes) and size + len(outcomes[count].end) <= MAX_BATCH_BYTES:
            size += len(outcomes[count].end)
            count += 1
        batch, rest = outcomes[:count], outcomes[count:]
        body = b"[" + b",".join(outcome.text for outcome in batch) + b"]"
        try:
            verdicts = nodes.request_once("POST", "/api/leases/outcomes", body, timeout=30, required={"outcomes": list})["outcomes"]
        except Unavailable as error:
            log.warning("an outcome could not be told: %s", error)
            return outcomes
        except Refused as error:
            log.error("outcomes were refused: %s", error)
            if len(batch) > 1:
                # One of them is wrong, and the others are not.
                return [left for outcome in batch for left in self._tell(nodes, [outcome])] + rest
            if not batch[0].is_refusal:
                return self._tell(nodes, [batch[0].refused(error)]) + rest
            verdicts = [{"error": None}]
        for outcome, verdict in zip(batch, verdicts):
            if verdict["error"]:
                rest.append(outcome)
            else:
                with self._lock:
                    self._running.pop(outcome.lease, None)
        return rest

    # Tests

    def call(self, task_type: str, payload: typing.Any = None, **context: typing.Any) -> typing.Any:
        """Runs a handler as the worker would, without a cluster: payload and result pass through JSON, and what it raises comes out."""
        task = {"id": f"{uuid.uuid4()}", "task_type": task_type, "queue": "default", "attempt": 1, "token": "1.1.1", "timeout": 300,
                "metadata": {}, "parents": [], "payload": json.loads(to_json(payload, "payload"))} | context
        if "results" in context:
            task["parents"] = [
                {"id": f"{uuid.uuid4()}", "status": "completed", "result": result, "result_bytes": len(to_json(result, "results"))}
                for result in context["results"]]
        registry = self if task_type in self.handlers else default_registry
        if task_type not in registry.handlers:
            raise KeyError(f"no function runs tasks of type {task_type!r}, but of these: {sorted(self.handlers.keys() | default_registry.handlers.keys())}")  # noqa: E501
        definition = registry.definition(task_type)
        result = run_attempt(definition, task, self._context(task))
        result = asyncio.run(awaited(result)) if inspect.isawaitable(result) else result
        if definition.chunk:
            return [end if isinstance(end, BaseException) else current_codec().read(json.loads(to_json(end, "result"))) for end in result]
        return current_codec().read(json.loads(to_json(result, "result")))


def warn_of_undeclared_schedules(nodes: collections.abc.Sequence[str], wanted: set[str], token: str | None = None) -> None:
    """Says which types of tasks wait for a schedule that the cluster has not been told of. In a thread, since a node may take long."""

    def look() -> None:
        with contextlib.suppress(Refused, Unavailable, LookupError, TypeError):
            schedules = Client(*nodes, timeout=5, token=token).call("GET", "/api/schedules")["schedules"]
            if missing := sorted(wanted - {schedule["task"]["task_type"] for schedule in schedules}):
                log.warning("the cluster does not know the schedule of %s: `python -m apus declare` tells it", ", ".join(missing))

    if wanted:
        threading.Thread(target=look, name="apus-schedules", daemon=True).start()


def default_worker(*nodes: str, **options: typing.Any) -> Worker:
    """For the functions that `task` has registered, and those that it still will."""
    worker = Worker(*nodes, **options)
    vars(worker).update({name: value for name, value in vars(default_registry).items() if name != "nodes"})
    return worker


def work(*nodes: str, **options: typing.Any) -> None:
    """Runs the functions that `task` has registered until SIGTERM or SIGINT comes. See `Worker` for the options.

    What it does is in the log, which goes to stderr if the program has not set up `logging`.
    """
    if not log.hasHandlers():
        log_to_stderr("INFO")
    default_worker(*nodes, **options).run()
