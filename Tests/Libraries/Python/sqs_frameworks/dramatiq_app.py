"""A Dramatiq application. As a program, it submits a task for each line `QUEUE NAME` of its input."""

import os
import sys

import dramatiq
from dramatiq_sqs import SQSBroker
from handler import append_line, run_task

dramatiq.set_broker(SQSBroker(endpoint_url=f"http://{os.environ['SQS_ADDRESS']}", visibility_timeout=int(os.environ["VISIBILITY_TIMEOUT_SECONDS"])))
actors = {queue: dramatiq.actor(run_task, actor_name=queue, queue_name=queue) for queue in ("busy", "idle")}

if __name__ == "__main__":
    for line in sys.stdin:
        queue, name = line.split()
        actors[queue].send(name)
        append_line("acknowledged", name)
