"""The command `python -m apus worker`."""

from __future__ import annotations

import argparse
import os
import re
import sys

from apus.client import Client
from apus.worker.settings import Settings


def add(parser: argparse.ArgumentParser) -> None:
    option = parser.add_argument
    option("modules", nargs="*", metavar="MODULE", help="shop.tasks, shop/tasks.py, or 'shop.*' for every module `tasks` in the package `shop`")
    option("--node", nargs="+", action="extend", default=[], metavar="URL", help="node URLs, with failover between them (default: APUS_URL)")
    option("--slots", type=_slots, default=4, metavar="N", help="number of worker processes, each running one task at a time (default: 4)")
    option(
        "--async-slots",
        type=_slots,
        default=100,
        metavar="N",
        help=("number of `async` tasks to run concurrently, in one additional process (default: 100)"),
    )
    option(
        "--queues",
        nargs="+",
        action="extend",
        default=[],
        metavar="QUEUE",
        help="take tasks only from these queues, separated by commas or spaces (default: all)",
    )
    option("--name", default="", help="the worker's name in the cluster (default: the host name)")
    option("--app", default="", help="the application and its version, such as 'shop 41', for `apus workers` and the dashboard")
    option("--max-tasks", type=_positive, default=0, metavar="N", help="replace a process after this many tasks")
    option(
        "--max-memory",
        type=_bytes,
        default=0,
        metavar="SIZE",
        help=("replace a process if it uses more than this much memory after a task, such as 500M"),
    )
    option(
        "--stop-seconds",
        type=_seconds,
        default=25,
        metavar="S",
        help=("seconds to allow for a graceful shutdown after SIGTERM or Ctrl-C (default: 25)"),
    )
    option(
        "--health",
        type=_health_target,
        default="",
        metavar="[HOST:]PORT|FILE",
        help="serve /livez, /readyz and /metrics on a port, or touch a file every second",
    )
    option("--reload", action="store_true", help="import the modules again when a source file changes; running tasks keep the old code")
    option(
        "--log-level",
        default="",
        choices=["DEBUG", "INFO", "WARNING", "ERROR"],
        help=("log level, which overrides the application's (default: INFO)"),
    )
    option("--capture-logs", action="store_true", help="store the last `logging` lines of each failed attempt with its task")
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    if not hasattr(os, "fork"):
        return _usage_error("this system cannot fork: call apus.work() from your own program, which runs tasks in threads")
    from apus.worker import supervisor

    if not options.modules:
        return _usage_error("no module was given; name the module that defines your tasks, such as shop.tasks, before the options")
    nodes = options.node or [url for url in re.split(r"[\s,]+", os.environ.get("APUS_URL", "")) if url]
    if not nodes:
        return _usage_error("no node URL is configured; pass --node http://127.0.0.1:8000, or set APUS_URL")
    queues = [name.strip() for text in options.queues for name in text.split(",")]
    if not all(queues):
        return _usage_error("--queues has an empty name; give names such as mail,reports")
    try:
        Client(*nodes)
    except ValueError as error:
        return _usage_error(str(error))
    return supervisor.run(
        Settings(
            modules=options.modules,
            nodes=nodes,
            slots=options.slots,
            async_slots=options.async_slots,
            name=options.name,
            queues=queues,
            stop_seconds=options.stop_seconds,
            max_tasks=options.max_tasks,
            max_memory_bytes=options.max_memory,
            log_level=options.log_level,
            health=options.health,
            reload=options.reload,
            app=options.app,
            capture_logs=options.capture_logs,
        )
    )


def _usage_error(reason: str) -> int:
    print(f"python -m apus worker: {reason}", file=sys.stderr)
    return 2


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"must be a positive integer, got {text!r}")
    return int(text)


def _slots(text: str) -> int:
    """The cluster grants a worker at most 1,000 leases."""
    if not text.isdecimal() or not 1 <= int(text) <= 1000:
        raise argparse.ArgumentTypeError(f"must be between 1 and 1000, got {text!r}")
    return int(text)


def _health_target(text: str) -> str:
    port = text.rpartition(":")[2]
    if port.isdecimal() and int(port) > 65535:
        raise argparse.ArgumentTypeError(f"must be a port up to 65535, or a file such as ./alive, got {text!r}")
    return text


def _seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1
    if not 0 <= seconds <= 1e7:
        raise argparse.ArgumentTypeError(f"must be a number of seconds, got {text!r}")
    return seconds


def _bytes(text: str) -> int:
    match = re.fullmatch(r"(\d+(?:\.\d+)?)([KMG]?)i?B?", text, re.IGNORECASE)
    if not match:
        raise argparse.ArgumentTypeError(f"must be a size such as 500M or 2G, got {text!r}")
    return int(float(match[1]) * 1024 ** " KMG".index(match[2].upper() or " "))
