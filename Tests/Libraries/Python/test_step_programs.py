"""Generated programs with nested, concurrent, failing and sleeping steps, interrupted at every point.

`APUS_SEED` selects other programs, and `APUS_THOROUGH=1` runs 20 times as many, which are larger.
"""

import asyncio
import collections
import itertools
import logging
import os
import random

import apus
import pytest
from apus.testing import Cluster
from test_step_replay import crash, stop_worker, throw

pytestmark = pytest.mark.second_tier

FIRST_SEED = int(os.environ.get("APUS_SEED", "0"))
PROGRAMS, MAX_NODES = (120, 12) if os.environ.get("APUS_THOROUGH") else (6, 7)
INTERRUPTIONS = {"crash": crash, "shutdown": stop_worker, "error": lambda: throw(OSError("interrupted"))}


class Declined(Exception):
    def __init__(self, *, step):
        self.step = step


def generate(generator, is_async):
    """A program is a list of nodes: `(kind, name, *arguments)`."""
    names = map(str, itertools.count())

    def block(depth):
        return [node(depth) for _ in range(generator.randint(1, 2))]

    def node(depth):
        kinds = ["step", "sleep", "wait"] + (["try", "try", "nested"] + ["gather"] * is_async) * (depth > 0)
        kind, name = generator.choice(kinds), next(names)
        if kind == "step":
            return kind, name, generator.choice([1, 1, 4000])
        if kind == "try":
            # The step fails after its inner steps, and the fallback begins with a step.
            return kind, name, block(depth - 1) * generator.randint(0, 1), [("step", next(names), 1), *block(depth - 1)], generator.choice([1, 4000])
        if kind == "nested":
            return kind, name, block(depth - 1)
        return (kind, name, [block(depth - 1) for _ in range(2)]) if kind == "gather" else (kind, name)

    program = [node(2) for _ in range(2)]
    is_suitable = int(next(names)) <= MAX_NODES and "'try'" in f"{program}" and ("'gather'" in f"{program}") == is_async
    return program if is_suitable else generate(generator, is_async)


class Execution:
    """Runs a program as a task. Without `is_async`, it never yields to a loop, and uses the blocking functions."""

    def __init__(self, program, is_async, interruption=None, at=None):
        self.is_async, self.interruption, self.at = is_async, interruption, at
        self.points = collections.Counter()
        #: The steps that have returned, or whose fallback has begun, and those of them that were called afterwards.
        self.finished, self.repeated = set(), []
        with Cluster() as cluster:
            cluster.task("job")(self.async_job if is_async else self.job)
            id = cluster.client.submit("job", program, max_retries=1)
            cluster.advance(hours=1)
            task = cluster.client.task(id)
        self.outcome = task["status"], task["result"], self.finished, self.repeated

    def job(self, program):
        return run_without_loop(self.block(program))

    async def async_job(self, program):
        return await self.block(program)

    def point(self, name):
        # Coroutines of an attempt that has ended may still run, but cannot interrupt the task.
        if not apus.current._state.is_aborted:
            self.points[name] += 1
            if name == self.at and self.points[name] == 1:
                INTERRUPTIONS[self.interruption]()

    async def block(self, nodes, replaces=None):
        results = []
        for index, (kind, name, *arguments) in enumerate(nodes):
            self.point(f"before {name}")
            results.append(await getattr(self, f"run_{kind}")(name, *arguments, *([replaces] if replaces and not index else [])))
            self.point(f"after {name}")
        return results

    async def call(self, name, body):
        async def function():
            if name in self.finished:
                self.repeated.append(name)
            result = await body()
            self.point(f"in {name}")
            return result

        result = await apus.astep(name, function) if self.is_async else apus.step(name, lambda: run_without_loop(function()))
        self.finished.add(name)
        return result

    async def run_step(self, name, size, replaces=None):
        async def body():
            self.finished.update([replaces] if replaces else [])
            return name + "x" * size

        return await self.call(name, body)

    async def run_nested(self, name, inner):
        return await self.call(name, lambda: self.block(inner))

    async def run_try(self, name, inner, fallback, size):
        async def body():
            await self.block(inner)
            # Another call after the fallback has begun would change the branch.
            return "other branch" if name in self.finished else throw(Declined(step=name * size))

        try:
            return await self.call(name, body)
        except Declined as error:
            return [error.step, await self.block(fallback, replaces=name)]

    async def run_sleep(self, name):
        return await apus.asleep(name, 10) if self.is_async else apus.sleep(name, 10)

    async def run_wait(self, name):
        return apus.current.wait(name, 10)

    async def run_gather(self, name, branches):
        outcomes = await asyncio.gather(*map(self.block, branches), return_exceptions=True)
        errors = [outcome for outcome in outcomes if isinstance(outcome, BaseException)]
        return throw(max(errors, key=lambda error: isinstance(error, OSError))) if errors else outcomes


def run_without_loop(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a blocking program has awaited something")


@pytest.mark.parametrize("is_async", [False, True], ids=["step", "astep"])
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + PROGRAMS))
def test_an_interrupted_program_behaves_like_an_uninterrupted_one(seed, is_async, caplog, monkeypatch):
    caplog.set_level(logging.CRITICAL, "apus")
    monkeypatch.setattr(apus.steps, "_STEP_POLL_SECONDS", 0.0005)
    program = generate(random.Random(seed), is_async)
    expected = Execution(program, is_async)
    status, result, _, repeated = expected.outcome
    assert (status, repeated) == ("completed", []) and "other branch" not in f"{result}", program
    for point, interruption in itertools.product(expected.points, INTERRUPTIONS):
        assert Execution(program, is_async, interruption, point).outcome == expected.outcome, f"{interruption} {point} of {program}"
