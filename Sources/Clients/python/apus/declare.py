"""`python -m apus declare`: sends the task types, queues and schedules that an app's code defines to the cluster."""

from __future__ import annotations

import argparse
import os
import sys
import traceback
import typing

import apus
from apus import modules
from apus.options import TYPE_DEFAULT_OPTIONS, options_to_json
from apus.registry import default_registry
from apus.scheduling import named_schedules, resource_name

#: Exit codes. 75 and 78 are EX_TEMPFAIL and EX_CONFIG of sysexits.h.
EXIT_USAGE, EXIT_UNAVAILABLE, EXIT_INVALID = 2, 75, 78
_MAX_SUMMARY_WIDTH = 100
_CHANGES = ("added", "changed", "removed")

#: The body of `PUT /api/apps/NAME`: "types", "queues" and "schedules", each by name.
Declaration = dict[str, dict[str, typing.Any]]


def add(parser: argparse.ArgumentParser) -> None:
    """Adds the command's arguments to a parser."""
    parser.description = (
        "Makes the cluster accept these task types before a worker has connected, and sets their defaults, queue limits and schedules. "
        "Whatever the app declared earlier and no longer declares is removed. Settings made by an operator are kept."
    )
    parser.add_argument(
        "modules",
        nargs="+",
        metavar="MODULE",
        help=("modules to import: shop.tasks, shop/tasks.py, or 'shop.*' for every `tasks` module in the package `shop`"),
    )
    parser.add_argument(
        "--app",
        metavar="NAME",
        help=(
            "the app that owns the declaration (default: the package of the modules; required if they have none). Name all modules of an app "
            "in one command, because whatever they do not declare is removed"
        ),
    )
    parser.add_argument("--dry-run", action="store_true", help="only show what would change")
    parser.add_argument("--node", nargs="+", action="extend", default=[], metavar="URL", help="nodes to try, in order (default: APUS_URL)")
    parser.add_argument("--timeout", type=float, default=30, metavar="S", help="seconds to wait for a node to respond (default: 30)")
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    """Returns the exit code."""
    try:
        declaration, _ = load(options.modules)
    except ValueError as error:
        return _fail(f"{error}", EXIT_INVALID)
    if not declaration["types"]:
        return _fail(f"{', '.join(options.modules)}: no function has @apus.task", EXIT_INVALID)
    app = app_of(options)
    if not app:
        return _fail(
            f"{options.modules[0]!r} is not in a package, so its name may clash with other projects; set an app name, such as --app shop", EXIT_USAGE
        )
    try:
        client = apus.Client(*options.node, timeout=options.timeout)
        preview = None if options.app or options.dry_run else client.call("PUT", f"/api/apps/{app}?dry_run=true", declaration)
        if preview and preview["removed"] and not preview["changed"] and not preview["kept"]:
            return _fail(_replacement_error(app, preview["removed"]), EXIT_INVALID)
        report = client.call("PUT", f"/api/apps/{app}" + ("?dry_run=true" if options.dry_run else ""), declaration)
    except apus.Refused as error:
        return _fail("these nodes do not support apps yet: upgrade them first" if error.status == 404 else f"{error}", EXIT_INVALID)
    except apus.Unavailable as error:
        return _fail(f"the cluster is unavailable: {error}", EXIT_UNAVAILABLE)
    except ValueError as error:
        return _fail(f"{error}", EXIT_USAGE)
    print(_format_report(app, declaration, report), flush=True)
    _warn_of_collisions(client, app, declaration)
    return 0


def _fail(reason: str, exit_code: int) -> int:
    print(f"python -m apus declare: {reason}", file=sys.stderr)
    return exit_code


def app_of(options: argparse.Namespace) -> str:
    """The app's name, or an empty string if neither `--app` nor the imported modules give one."""
    if options.app:
        return str(options.app)
    package = modules.names(options.modules[0])[0].partition(".")[0]
    # Many projects have a module or package named `tasks`.
    is_distinctive = hasattr(sys.modules.get(package), "__path__") and package != "tasks"
    return resource_name(package) if is_distinctive else ""


def _replacement_error(app: str, removed: list[str]) -> str:
    problem = f"this declaration has nothing in common with the current one of app {app!r}, so {', '.join(removed)} would be removed. "
    if app != "apus":
        return problem + f"Name all modules of the app, give another project its own name with --app, or confirm the replacement with --app {app}"
    # Every project that declares `apus.django_tasks` gets this name by default, so confirming it would overwrite another project.
    project = resource_name(os.environ.get("DJANGO_SETTINGS_MODULE", "").partition(".")[0])
    return problem + f"That declaration probably belongs to another Django project. Give this one its own name, as --app {project or 'shop'}"


def _warn_of_collisions(client: apus.Client, app: str, declaration: Declaration) -> None:
    """Not an error, because two apps declare the same type while a function moves from one to the other."""
    try:
        others = [other for other in client.call("GET", "/api/apps")["apps"] if other["name"] != app]
    except (apus.Refused, apus.Unavailable) as error:
        print(f"warning: could not check whether other apps declare the same task types: {error}", file=sys.stderr)
        return
    for other in others:
        for name in sorted(declaration["types"].keys() & other["types"]):
            print(
                f"warning: app {other['name']!r} also declares the task type {name!r}, so the workers of both apps take each other's tasks. "
                f'Unless it is the same function, rename it: @apus.task(task_type="{app}.{name}")',
                file=sys.stderr,
            )
        for name in sorted(declaration["schedules"].keys() & other["schedules"]):
            print(
                f'warning: app {other["name"]!r} also declares the schedule {name!r}, and only one of the two fires. Rename it: name="{app}.{name}"',
                file=sys.stderr,
            )


def load(patterns: list[str]) -> tuple[Declaration, list[str]]:
    """Imports the modules. Returns their declaration and the result of `modules.load`, or raises `ValueError` with a message for the user."""
    try:
        fork_hazards = modules.load(patterns)
    except modules.NotFound as error:
        raise ValueError(f"{error}") from None
    except Exception:  # noqa: BLE001  A module can raise anything.
        raise ValueError(f"the code cannot be imported\n{traceback.format_exc()}") from None
    return read(default_registry), fork_hazards


def read(registry: apus.Registry) -> Declaration:
    """Like `parts`, for when all modules are imported: an annotation that still cannot be resolved is an error."""
    for definition in registry.definitions.values():
        try:
            definition.check_annotations()
        except NameError as error:
            raise ValueError(f"{definition.name}: an annotation cannot be resolved at run time: {error}") from None
        except TypeError as error:
            raise ValueError(f"{error}") from None
    return parts(registry)


def parts(registry: apus.Registry) -> Declaration:
    """Builds the declaration. Raises `ValueError` if two functions contradict each other."""
    declaration: Declaration = {"types": {}, "queues": {}, "schedules": {}}
    for task_type, definition in registry.definitions.items():
        # A computed option can only be sent with each submission.
        defaults = {name: value for name, value in definition.options.items() if name in TYPE_DEFAULT_OPTIONS and not callable(value)}
        declaration["types"][task_type] = options_to_json(defaults)
        if definition.name != task_type:
            continue
        queue = definition.queue
        if queue and declaration["queues"].setdefault(queue.name, queue.settings) != queue.settings:
            raise ValueError(f"the queue {queue.name!r} is declared with conflicting limits (see {task_type!r}); create one apus.Queue and share it")
        for name, schedule in named_schedules(definition):
            if existing := declaration["schedules"].get(name):
                raise ValueError(
                    f"{existing['task']['task_type']!r} and {task_type!r} both have a schedule named {name!r}; remove one, or rename it with name="
                )
            declaration["schedules"][name] = schedule
    return declaration


def _format_report(app: str, declaration: Declaration, report: dict[str, typing.Any]) -> str:
    rows = []
    for change in _CHANGES:
        for path in report[change]:
            kind, _, name = path.partition("/")
            note = "  (overridden by an operator or another app)" if path in report["overridden"] else ""
            rows.append((change, kind.removesuffix("s"), name, summarize(declaration[kind].get(name, {})) + note))
    counts = ", ".join(f"{len(report[change])} {change}" for change in _CHANGES if report[change])
    total = f"{app}: {counts or 'no changes'}, {len(report['kept'])} unchanged"
    return "\n".join([*format_table(rows), total + (". Dry run: nothing was changed" if report["dry_run"] else "")])


def format_table(rows: list[tuple[str, str, str, str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows)]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows]


def summarize(settings: dict[str, typing.Any]) -> str:
    """One line for a type, queue or schedule: `timeout=60 queue=images`, or `every 60 s overlap=queue`."""
    if "task" in settings:
        timing = f"{settings['cron']} {settings.get('time_zone', 'UTC')}" if "cron" in settings else f"every {settings['interval']:g} s"
        others = {name: value for name, value in settings.items() if name not in ("cron", "time_zone", "interval", "task")}
        payload = settings["task"]["payload"]
        return f"{timing} {summarize(others | ({} if payload == {} else {'payload': payload}))}".strip()
    words = []
    for name, value in settings.items():
        shown = value.get("backoff", value) if name == "retry" and isinstance(value, dict) else value
        words.append(f"{name}={shown}")
    return " ".join(words)[:_MAX_SUMMARY_WIDTH]
