"""The task functions of the Python workers. Each records its start, waits for the file `gate`, and records that it has finished.

A payload can change that with `seconds` (the time to run instead of waiting for the gate), `kills` (its `process` or its `worker`, shortly
after the start) and `cleanup` (the seconds that the function needs to end once it is stopped).
"""

import asyncio
import os
import signal
import sys
import time

import apus

INTERVAL = 0.2
CHUNK = {"chunk": int(os.environ["CHUNK_SIZE"]), "within": float(os.environ["CHUNK_SECONDS"])}


def record(payloads, suffix):
    for payload in payloads:
        with open(f"{payload['path']}.{suffix}", "a") as file:
            file.write("\n")


def compute_while_busy():
    """It yields the processor, so that it delays no other trial."""
    while os.path.exists("busy") and not os.path.exists("gate"):
        os.sched_yield()


def largest(payloads, field):
    return max((payload[field] for payload in payloads if field in payload), default=None)


def pauses(payloads):
    """The body of a function. It yields the seconds for which the function sleeps."""
    record(payloads, "started")
    if victim := largest(payloads, "kills"):
        yield INTERVAL
        if victim == "worker" and __name__ != "__main__":
            os.kill(os.getppid(), signal.SIGKILL)
        os.kill(os.getpid(), signal.SIGKILL)
    if (seconds := largest(payloads, "seconds")) is not None:
        yield seconds
    while seconds is None and not os.path.exists("gate"):
        yield INTERVAL
        compute_while_busy()
    record(payloads, "finished")


def run(payloads):
    try:
        for seconds in pauses(payloads):
            apus.current.sleep(seconds)
    finally:
        if cleanup := largest(payloads, "cleanup"):
            time.sleep(cleanup)
            record(payloads, "ended")


async def run_async(payloads):
    try:
        for seconds in pauses(payloads):
            await asyncio.sleep(seconds)
    finally:
        if cleanup := largest(payloads, "cleanup"):
            await asyncio.sleep(cleanup)
            record(payloads, "ended")


def plain(payload):
    run([payload])


async def plain_async(payload):
    await run_async([payload])


def threaded(payload):
    run([payload])


@apus.lifespan
def start_process():
    with open("processes", "a") as file:
        file.write(f"{os.getpid()}\n")
    while os.path.exists("delay-processes"):
        time.sleep(INTERVAL)
    yield


FUNCTIONS = {
    "plain": (plain, {}),
    "async": (plain_async, {}),
    "thread": (threaded, {"runs": "thread"}),
    "chunk": (run, CHUNK),
    "async_chunk": (run_async, CHUNK),
}
for kind in os.environ["KINDS"].split():
    apus.task(kind, **FUNCTIONS[kind][1])(FUNCTIONS[kind][0])

if __name__ == "__main__":
    apus.work(slots=8, stop_seconds=float(sys.argv[1]))
