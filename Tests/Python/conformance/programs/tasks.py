"""The task functions of the Python workers. Each records its start, waits for the file `gate`, and records that it has finished."""

import asyncio
import os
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


def run(payloads):
    record(payloads, "started")
    while not os.path.exists("gate"):
        apus.current.sleep(INTERVAL)
        compute_while_busy()
    record(payloads, "finished")


async def run_async(payloads):
    record(payloads, "started")
    while not os.path.exists("gate"):  # noqa: ASYNC240  Another process creates the file.
        await asyncio.sleep(INTERVAL)
        compute_while_busy()
    record(payloads, "finished")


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
