"""`python -m apus check`: shows what the code says, and what a declaration would change. No function runs."""

from __future__ import annotations

import argparse
import sys
import traceback
import typing

import apus
from apus import declare, modules
from apus.registry import default_registry


def add(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Imports the modules, and shows each type of tasks, its policy and when it fires next. With a node, also what `declare` would change.")
    parser.add_argument("modules", nargs="+", metavar="MODULE", help="as of `declare`")
    parser.add_argument("--app", metavar="NAME", help="as of `declare`")
    parser.add_argument("--node", nargs="+", action="extend", default=[], metavar="URL", help="nodes to compare with (APUS_URL)")
    parser.add_argument("--timeout", type=float, default=5, metavar="S", help="how long to wait for a node that answers (5)")
    parser.set_defaults(run=run, dry_run=True)


def run(options: argparse.Namespace) -> int:
    """Exit codes are those of `declare`: 78 if the code cannot be imported, or contradicts itself."""
    try:
        left = modules.load(options.modules)
        draft = declare.read(default_registry)
    except (modules.NotFound, ValueError) as error:
        return _complain(f"{error}")
    except Exception:  # noqa: BLE001  Whatever the modules raise.
        return _complain(f"the code cannot be imported\n{traceback.format_exc()}")
    client = _client(options)
    rows = [("type", "runs in", "policy", "fires")]
    for name, definition in sorted(default_registry.definitions.items()):
        if name == definition.name:
            rows.append((name, _place(definition), declare._summary(draft["types"][name]) or "-", _firing(definition, client)))
    widths = [max(len(row[column]) for row in rows) for column in range(3)]
    for row in rows:
        print("  ".join([*(cell.ljust(width) for cell, width in zip(row, widths)), row[3]]).rstrip())
    for reason in left:
        print(f"{reason}: each process of a worker imports for itself, which takes time and memory")
    if not client:
        print("no node is named by --node or APUS_URL, so this was not compared with a cluster")
        return 0
    if not declare.app_of(options):
        print("these modules are in no package, so --app NAME is needed to compare them with what the cluster knows of an app")
        return 0
    return declare.run(options)


def _client(options: argparse.Namespace) -> apus.Client | None:
    try:
        return apus.Client(*options.node, timeout=options.timeout)
    except ValueError:
        return None


def _place(definition: apus.Definition) -> str:
    place = "loop" if definition.is_async else "thread" if definition.runs == "thread" else "process"
    return f"{place}, {definition.chunk} at once" if definition.chunk else place


def _firing(definition: apus.Definition, client: apus.Client | None) -> str:
    """When; and the next time, which the cluster knows once the schedule is declared."""
    if not definition.schedule:
        return "-"
    when = declare._summary(typing.cast("dict[str, typing.Any]", definition.schedule | {"task": {}}))
    try:
        known = client.call("GET", f"/api/schedules/{declare._name(definition.name)}") if client else {}
    except (apus.Refused, apus.Unavailable):
        known = {}
    return f"{when}, next at {known['next'][0]}" if known.get("next") else when


def _complain(reason: str) -> int:
    print(f"python -m apus check: {reason}", file=sys.stderr)
    return declare._WRONG
