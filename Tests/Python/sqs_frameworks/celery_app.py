"""A Celery application. As a program, it submits a task for each line `QUEUE NAME` of its input."""

import os
import sys

import celery
from handler import append_line, run_task

app = celery.Celery()
app.conf.broker_url = f"sqs://{os.environ['SQS_ADDRESS']}"
app.conf.broker_transport_options = {"visibility_timeout": int(os.environ["VISIBILITY_TIMEOUT_SECONDS"])}
task = app.task(run_task)

if __name__ == "__main__":
    for line in sys.stdin:
        queue, name = line.split()
        task.apply_async([name], queue=queue)
        append_line("acknowledged", name)
