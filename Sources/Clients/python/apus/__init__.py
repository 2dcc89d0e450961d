"""Workers and clients of an Apus cluster. Needs only Python 3.10 or later and its standard library.

A worker runs task functions, whichever node holds their tasks:

    # shop.py
    import apus

    @apus.task(timeout=60)
    def resize(photo: str, width: int = 640) -> int:
        return width // 2

    $ APUS_URL=http://127.0.0.1:8000,http://127.0.0.1:8001 python -m apus worker shop

Another program submits them to the nodes in the environment variable APUS_URL:

    import shop

    print(shop.resize.submit("a.png", width=100).result())

`Client` submits tasks of any type, and reaches the rest of the HTTP API.
"""

from __future__ import annotations

import importlib
import typing

from apus.aliases import H as H
from apus.aliases import Handler as Handler
from apus.async_client import AsyncClient as AsyncClient
from apus.client import Client, submit_many
from apus.codec import use_codec as use_codec
from apus.context import Context, Later, current
from apus.definition import Call
from apus.definition import Definition as Definition
from apus.errors import Failure, Refused, Stopped, TaskFailed, Unavailable, Undecodable
from apus.logs import log as log
from apus.loops import resume as resume
from apus.options import Options as Options
from apus.options import Policy as Policy
from apus.options import Unique as Unique
from apus.outbox import acreate_outbox as acreate_outbox
from apus.outbox import create_outbox as create_outbox
from apus.policy import Queue as Queue
from apus.policy import cron as cron
from apus.policy import every as every
from apus.policy import exponential as exponential
from apus.registry import Registry as Registry
from apus.registry import around, lifespan, task
from apus.steps import asleep as asleep
from apus.steps import astep as astep
from apus.steps import sleep as sleep
from apus.steps import step as step
from apus.tasks import Progress as Progress
from apus.tasks import Task, TaskHandle
from apus.version import __version__ as __version__
from apus.worker.threaded import Worker, work
from apus.worker.threaded import default_worker as default_worker
from apus.workflows import Step as Step
from apus.workflows import Workflow as Workflow
from apus.workflows import WorkflowHandle as WorkflowHandle

if typing.TYPE_CHECKING:
    from apus.relay import Relay as Relay  # type: ignore[import-not-found, unused-ignore]

# Later names are left out, so that they do not replace a program's own names in `from apus import *`.
__all__ = [
    "Call",
    "Client",
    "Context",
    "Failure",
    "Later",
    "Refused",
    "Stopped",
    "Task",
    "TaskFailed",
    "TaskHandle",
    "Unavailable",
    "Undecodable",
    "Worker",
    "around",
    "current",
    "lifespan",
    "submit_many",
    "task",
    "work",
]

# Tracebacks and pickles name these classes as `apus.NAME`, whichever module defines them.
for _public in (Call, Failure, Later, Refused, Stopped, TaskFailed, TaskHandle, Unavailable, Undecodable):
    _public.__module__ = __name__


def __getattr__(name: str) -> typing.Any:
    """Imports the relay on first use, because few programs run one."""
    if name != "Relay":
        raise AttributeError(f"module 'apus' has no attribute {name!r}")
    try:
        return importlib.import_module("apus.relay").Relay
    except ModuleNotFoundError as error:
        if error.name not in ("apus", "apus.relay"):
            raise
        raise ImportError("apus.Relay is not included in the single-file apus.py; install the apus package") from None
