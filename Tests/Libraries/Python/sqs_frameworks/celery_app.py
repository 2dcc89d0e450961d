"""A Celery application. As a program, it submits a task for each line `QUEUE NAME` of its input."""

import os
import sys

import celery
from handler import append_line, run_task
from kombu.asynchronous.aws.connection import AsyncAWSQueryConnection

#: kombu's status for a request that got no response.
NO_RESPONSE = 599

if os.environ.get("RESTARTS_CLOSE_THE_PORT"):
    # kombu 5.7.0 stops polling when its address refuses a connection, which no server can prevent. Error responses still reach it.
    parse_response = AsyncAWSQueryConnection._on_list_ready
    AsyncAWSQueryConnection._on_list_ready = lambda *arguments: {} if arguments[-1].status == NO_RESPONSE else parse_response(*arguments)

app = celery.Celery()
app.conf.broker_url = f"sqs://{os.environ['SQS_ADDRESS']}"
app.conf.broker_transport_options = {"visibility_timeout": int(os.environ["VISIBILITY_TIMEOUT_SECONDS"])}
task = app.task(run_task)

if __name__ == "__main__":
    for line in sys.stdin:
        queue, name = line.split()
        task.apply_async([name], queue=queue)
        append_line("acknowledged", name)
