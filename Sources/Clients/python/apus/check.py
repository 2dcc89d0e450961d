"""`python -m apus check`: validates and lists the task functions, and shows what `declare` would change. It runs no task."""

from __future__ import annotations

import argparse
import sys
import typing

import apus
from apus import declare
from apus.registry import default_registry
from apus.scheduling import named_schedules


def add(parser: argparse.ArgumentParser) -> None:
    """Adds the command's arguments to a parser."""
    parser.description = (
        "Imports the modules, validates their options, and lists each task type with its policy and schedules. With a node, it also shows "
        "what `declare` would change."
    )
    parser.add_argument("modules", nargs="+", metavar="MODULE", help="modules to import; see `declare --help`")
    parser.add_argument("--app", metavar="NAME", help="the app to compare with; see `declare --help`")
    parser.add_argument("--node", nargs="+", action="extend", default=[], metavar="URL", help="nodes to compare with (default: APUS_URL)")
    parser.add_argument("--timeout", type=float, default=5, metavar="S", help="seconds to wait for a node to respond (default: 5)")
    parser.set_defaults(run=run, dry_run=True)


def run(options: argparse.Namespace) -> int:
    """Returns an exit code of `declare`: 78 if the code cannot be imported, or a node would reject its declaration."""
    # Imported here, because it loads `apus.testing`, which the other commands do not need.
    from apus.validation import find_problems

    try:
        declaration, fork_hazards = declare.load(options.modules)
    except ValueError as error:
        return _fail([f"{error}"])
    if problems := list(find_problems(declaration)):
        return _fail(problems)
    client = _client(options)
    print("\n".join(declare.format_table(_rows(declaration, _next_firings(client) if declaration["schedules"] else {}))))
    for hazard in fork_hazards:
        print(f"{hazard}; each worker process must therefore import the modules itself, which takes time and memory")
    if not client:
        print("the code was not compared with a cluster, because neither --node nor APUS_URL is set")
        return 0
    if not declare.app_of(options):
        print("these modules are not in a package; pass --app NAME to compare them with the app's current declaration")
        return 0
    return declare.run(options)


def _client(options: argparse.Namespace) -> apus.Client | None:
    try:
        return apus.Client(*options.node, timeout=options.timeout)
    except ValueError:
        return None


def _next_firings(client: apus.Client | None) -> dict[str, typing.Any]:
    """The next firing time of each schedule that is already declared."""
    try:
        schedules = client.call("GET", "/api/schedules")["schedules"] if client else []
    except (apus.Refused, apus.Unavailable):
        return {}
    return {schedule["name"]: schedule["next"][0] for schedule in schedules if schedule.get("next")}


def _rows(declaration: declare.Declaration, next_firings: dict[str, typing.Any]) -> list[tuple[str, str, str, str]]:
    """One row for each function, and one more for each additional schedule."""
    rows = [("type", "runs in", "policy", "fires")]
    for task_type, definition in sorted(default_registry.definitions.items()):
        if task_type != definition.name:
            continue
        firings = [
            declare.summarize(schedule) + (f", next at {next_firings[name]}" if name in next_firings else "")
            for name, schedule in named_schedules(definition)
        ] or ["-"]
        rows.append((task_type, _executor(definition), declare.summarize(declaration["types"][task_type]) or "-", firings[0]))
        rows += [("", "", "", firing) for firing in firings[1:]]
    return rows


def _executor(definition: apus.Definition) -> str:
    executor = "loop" if definition.is_async else "thread" if definition.runs == "thread" else "process"
    return f"{executor}, {definition.chunk} at once" if definition.chunk else executor


def _fail(problems: list[str]) -> int:
    for problem in problems:
        print(f"python -m apus check: {problem}", file=sys.stderr)
    return declare.EXIT_INVALID
