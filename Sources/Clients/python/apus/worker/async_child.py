"""Runs all `async` handlers, on one event loop."""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
import json
import os
import select
import signal
import typing

import apus
from apus.attempts import run_attempt
from apus.progress import LeaseHandle, ProgressSender
from apus.registry import default_registry
from apus.transport.blocking import Transport
from apus.worker import frames, process
from apus.worker.handler_loops import HandlerLoops
from apus.worker.outcomes import Outcome
from apus.worker.page import Page
from apus.worker.timing import EXIT_SECONDS, TICK_SECONDS


class AsyncChild:
    def __init__(self, line: frames.Channel, page: Page, settings: process.Settings) -> None:
        self.line = line
        self.page = page
        self.settings = settings
        self.loops = HandlerLoops(default_registry._lifespan)
        #: For functions that say `runs="thread"`.
        self.threads = concurrent.futures.ThreadPoolExecutor(settings["async_slots"], "apus-handler")
        self.client = apus.Client(*settings["nodes"])
        self.herald = ProgressSender(Transport(settings["nodes"]))
        self.running: dict[str, tuple[apus.Context, asyncio.Task[None]]] = {}

    def run(self) -> None:
        signal.signal(signal.SIGTERM, self.hear)
        process.die_with_keeper()
        with default_registry._lifespan.enter():
            self.loop = self.loops.free()
            self.line.send(frames.READY, str(os.getpid()).encode())
            self.serve()
            self.loops.end(EXIT_SECONDS)

    def serve(self) -> None:
        while True:
            if not self.line.buffer and not select.select([self.line.socket], [], [], TICK_SECONDS)[0]:
                if self.running:
                    self.loops.look()
                    self.page.is_blocked = self.loop.is_blocked
                continue
            received = self.line.receive()
            if not received:
                return
            kind, body = received
            message = json.loads(body)
            if kind == frames.TASKS:
                for leased in message:
                    self.loop.loop.call_soon_threadsafe(self.start, [leased["lease"]], leased["task"])
            elif kind == frames.CHUNK:
                self.loop.loop.call_soon_threadsafe(self.start, [leased["lease"] for leased in message], process.together(message))
            elif kind == frames.STOP:
                self.loop.loop.call_soon_threadsafe(self.stop, message["lease"], message["reason"])

    def hear(self, *_: typing.Any) -> None:
        if os.getppid() != self.settings["keeper"]:
            os.killpg(0, signal.SIGKILL)

    # On the loop

    def start(self, leases: list[str], task: dict[str, typing.Any]) -> None:
        definition = default_registry.definition(task["task_type"])
        lease = None if definition.chunk else LeaseHandle(leases[0], self.herald)
        context = apus.Context._of(task, _lease=lease, _client=self.client, _is_stopping=lambda: self.page.is_stopping)
        work = asyncio.get_running_loop().create_task(
            self.attempt(leases, task, context, definition), name=f"the handler of {context.task_type!r} (task {context.id})")
        self.running |= dict.fromkeys(leases, (context, work))

    def stop(self, lease: str, reason: str) -> None:
        if lease in self.running:
            context, task = self.running[lease]
            context._end(reason)
            task.cancel()

    async def attempt(self, leases: list[str], task: dict[str, typing.Any], context: apus.Context, definition: apus.Definition) -> None:
        try:
            if definition.is_async:
                result = await run_attempt(definition, task, context)
            else:
                result = await asyncio.get_running_loop().run_in_executor(self.threads, run_attempt, definition, task, context)
                result = await result if inspect.isawaitable(result) else result
            outcomes = process.returned(leases, definition, result, self.settings["app"])
        except BaseException as error:  # noqa: BLE001  Whatever a handler does, its task has an end.
            told = apus.Stopped(context.stopped) if context.stopped else error
            outcomes = [Outcome.raised(lease, told, definition.final, self.settings["app"]) for lease in leases]
        for lease in leases:
            del self.running[lease]
        self.line.send(frames.OUTCOMES, b"".join(frames.Ending(outcome.lease, outcome.is_retryable, 0, outcome.end).write() for outcome in outcomes))
