"""`python -m apus`: see `--help`."""

from __future__ import annotations

import argparse
import os
import re
import sys

from apus import check, declare, relay


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser("python -m apus", description="Runs functions for the tasks of an Apus cluster.",
                                     epilog="A cluster that wants a token gets that of the environment variable APUS_TOKEN.")
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    _add_worker(commands.add_parser("worker", help="run tasks, each in a process that can be ended", formatter_class=argparse.RawTextHelpFormatter))
    declare.add(commands.add_parser("declare", help="tell the cluster what the code says of its types, queues and schedules"))
    check.add(commands.add_parser("check", help="import the modules, and show what the code says; runs nothing"))
    relay.add(commands.add_parser("relay", help="submit the tasks that transactions have written into an outbox"))
    options = parser.parse_args(arguments)
    run = options.run
    code: int = run(options)
    return code


def _add_worker(parser: argparse.ArgumentParser) -> None:
    _add_modules(parser)
    add = parser.add_argument
    add("--node", nargs="+", action="extend", default=[], metavar="URL", help="nodes to ask, one after the other if one is away (APUS_URL)")
    add("--slots", type=_count, default=4, metavar="N", help="processes, for as many tasks at a time (4)")
    add("--async-slots", type=_count, default=100, metavar="N", help="how many `async` functions run at a time, in one more process (100)")
    add("--queues", nargs="+", action="extend", default=[], metavar="QUEUE", help="take tasks of these only (all)")
    add("--name", default="", help="what the cluster calls the worker (the host's name)")
    add("--app", default="", help="what is in it, with a version, as 'shop 41': `apus workers` and the dashboard show it")
    add("--max-tasks", type=_number, default=0, metavar="N", help="a process is replaced after so many tasks")
    add("--max-memory", type=_bytes, default=0, metavar="SIZE", help="a process that is larger after a task is replaced, as 500M")
    add("--stop-seconds", type=_seconds, default=25, metavar="S", help="after SIGTERM or Ctrl-C, all has ended by then (25)")
    add("--health", type=_place, default="", metavar="[HOST:]PORT|FILE",
        help="tell how it is: at /livez, /readyz and /metrics, or by touching a file each second")
    add("--reload", action="store_true", help="import the modules anew when they change; what runs ends with the old code")
    add("--log-level", default="INFO", choices=["DEBUG", "INFO", "WARNING", "ERROR"], help="(INFO)")
    parser.set_defaults(run=_work)


def _add_modules(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("modules", nargs="*", metavar="MODULE", help="shop.tasks, shop/tasks.py, or 'shop.*': each module `tasks` below `shop`")


def _work(options: argparse.Namespace) -> int:
    if not hasattr(os, "fork"):
        return _refuse("this system cannot copy processes: call apus.work() in a program of yours, which has threads")
    from apus.worker import keeper

    if not options.modules:
        return _refuse("name a module, such as shop.tasks, before the options: some of these take several words")
    nodes = options.node or [url for url in re.split(r"[\s,]+", os.environ.get("APUS_URL", "")) if url]
    if not nodes:
        return _refuse("name a node, as --node http://127.0.0.1:8000, or set APUS_URL")
    return keeper.run(keeper.Options(
        modules=options.modules, nodes=nodes, slots=options.slots, async_slots=options.async_slots, name=options.name, queues=options.queues,
        stop_seconds=options.stop_seconds, max_tasks=options.max_tasks, max_memory=options.max_memory, log_level=options.log_level,
        health=options.health, reload=options.reload, app=options.app))


def _refuse(reason: str) -> int:
    print(f"python -m apus worker: {reason}", file=sys.stderr)
    return 2


def _number(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"must be a number from 1 on, got {text!r}")
    return int(text)


def _count(text: str) -> int:
    """The cluster lets a worker have 1,000 tasks at a time."""
    if not text.isdecimal() or not 1 <= int(text) <= 1000:
        raise argparse.ArgumentTypeError(f"must be 1...1000, got {text!r}")
    return int(text)


def _place(text: str) -> str:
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
    found = re.fullmatch(r"(\d+(?:\.\d+)?)([KMG]?)i?B?", text, re.IGNORECASE)
    if not found:
        raise argparse.ArgumentTypeError(f"must be a size such as 500M or 2G, got {text!r}")
    return int(float(found[1]) * 1024 ** " KMG".index(found[2].upper() or " "))


if __name__ == "__main__":
    sys.exit(main())
