"""`python -m apus declare`: tells the cluster what the code of an app says of its types of tasks, queues and schedules."""

from __future__ import annotations

import argparse
import re
import sys
import traceback
import typing

import apus
from apus import modules
from apus.options import options_to_json
from apus.registry import default_registry

#: What may hold for all tasks of a type. The rest goes with each submission.
_DEFAULTS = ("queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl")
#: Exit codes: the cluster is away, so it may work later; the code says what cannot be.
_LATER, _WRONG = 75, 78
_WIDTH = 100

Parts = dict[str, dict[str, typing.Any]]


def add(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    parser.description = (
        "Has the cluster take tasks of these types before a worker was there, and sets their defaults, the limits of their queues, and their "
        "schedules. What an earlier declaration of the app has said, and this one does not, is removed. What an operator has set stays.")
    parser.add_argument("modules", nargs="+", metavar="MODULE", help="shop.tasks, shop/tasks.py, or 'shop.*': each module `tasks` below `shop`")
    parser.add_argument("--app", metavar="NAME", help=(
        "whose declaration it is (the package of the modules; to be named where they have none, as `tasks`). All modules of an app "
        "belong into one command: what they do not say is removed"))
    parser.add_argument("--dry-run", action="store_true", help="only tell what would change")
    parser.add_argument("--node", nargs="+", action="extend", default=[], metavar="URL", help="nodes to ask, one after the other (APUS_URL)")
    parser.add_argument("--timeout", type=float, default=30, metavar="S", help="how long to wait for a node that answers (30)")
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    try:
        modules.load(options.modules)
        draft = read(default_registry)
    except (modules.NotFound, ValueError) as error:
        return _complain(f"{error}", _WRONG)
    except Exception:  # noqa: BLE001  Whatever the modules raise.
        return _complain(f"the code cannot be imported\n{traceback.format_exc()}", _WRONG)
    if not draft["types"]:
        return _complain(f"{', '.join(options.modules)}: no function has @apus.task", _WRONG)
    app = app_of(options)
    if not app:
        return _complain(f"{options.modules[0]!r} is in no package, and other projects may have such a module: name the app, as --app shop", 2)
    try:
        client = apus.Client(*options.node, timeout=options.timeout)
        trial = None if options.app or options.dry_run else client.call("PUT", f"/api/apps/{app}?dry_run=true", draft)
        if trial and trial["removed"] and not trial["changed"] and not trial["kept"]:
            return _complain(
                f"nothing is left of what {app!r} has declared before, and {', '.join(trial['removed'])} would be removed. Is that another "
                f"project, or another module of this one? Name all modules of an app, or say whose these are, as --app {app}", _WRONG)
        report = client.call("PUT", f"/api/apps/{app}" + ("?dry_run=true" if options.dry_run else ""), draft)
    except apus.Refused as error:
        return _complain("these nodes do not know apps yet: upgrade them first" if error.status == 404 else f"{error}", _WRONG)
    except apus.Unavailable as error:
        return _complain(f"no node answers: {error}", _LATER)
    except ValueError as error:
        return _complain(f"{error}", 2)
    print(told(app, draft, report))
    return 0


def app_of(options: argparse.Namespace) -> str:
    """Whose declaration it is. Empty: nobody has said it, and the imported modules do not either."""
    package = modules.names(options.modules[0])[0].partition(".")[0]
    # Many projects have a `tasks`, be it a file or a folder.
    has_name = hasattr(sys.modules.get(package), "__path__") and package != "tasks"
    return options.app or (_name(package) if has_name else "")


def _complain(reason: str, code: int) -> int:
    print(f"python -m apus declare: {reason}", file=sys.stderr)
    return code


def _name(text: str) -> str:
    """Of an app or a schedule: fewer characters than functions may have."""
    return re.sub(r"[^a-z0-9._-]", "-", text.lower()).strip("._-")


def read(registry: apus.Registry) -> Parts:
    """The same once all is imported. An annotation that exists nowhere is wrong by then."""
    for definition in registry.definitions.values():
        try:
            if not definition.has_payload:
                definition.parameters, definition.result  # noqa: B018
        except NameError as error:
            raise ValueError(f"{definition.name}: an annotation cannot be read when the program runs: {error}") from None
    return parts(registry)


def parts(registry: apus.Registry) -> Parts:
    """The body of `PUT /api/apps/NAME`. Raises `ValueError` if the code contradicts itself."""
    draft: Parts = {"types": {}, "queues": {}, "schedules": {}}
    for task_type, definition in registry.definitions.items():
        # What is a function of the arguments can only be said by each submission.
        said = {name: value for name, value in definition.options.items() if not callable(value)}
        draft["types"][task_type] = options_to_json({name: value for name, value in said.items() if name in _DEFAULTS})
        if definition.name != task_type:
            continue
        queue = definition.queue
        if queue and draft["queues"].setdefault(queue.name, queue.settings) != queue.settings:
            raise ValueError(f"the queue {queue.name!r} has other limits at {task_type!r} than before: make one apus.Queue, and use it twice")
        if definition.schedule:
            rest = {name: value for name, value in said.items() if name not in _DEFAULTS}
            name = _name(task_type)
            if name in draft["schedules"]:
                raise ValueError(f"two schedules are called {name!r}: that of {task_type!r}, and one before")
            draft["schedules"][name] = definition.schedule | {"task": {"task_type": task_type, "payload": {}} | options_to_json(rest)}
    return draft


def told(app: str, draft: Parts, report: dict[str, typing.Any]) -> str:
    """What has changed, as a table."""
    rows = []
    for change in ("added", "changed", "removed"):
        for place in report[change]:
            kind, _, name = place.partition("/")
            note = "  (set by hand or by another app, which goes before)" if place in report["overridden"] else ""
            rows.append((change, kind.removesuffix("s"), name, _summary(draft[kind].get(name, {})) + note))
    widths = [max((len(row[column]) for row in rows), default=0) for column in range(3)]
    lines = ["  ".join([*(cell.ljust(width) for cell, width in zip(row, widths)), row[3]]).rstrip() for row in rows]
    counts = ", ".join(f"{len(report[change])} {change}" for change in ("added", "changed", "removed") if report[change])
    end = f"{app}: {counts or 'nothing has changed'}, {len(report['kept'])} as before"
    return "\n".join([*lines, end + (". This was a trial: nothing was changed" if report["dry_run"] else "")])


def _summary(part: dict[str, typing.Any]) -> str:
    """`timeout=60 queue=images`; of a schedule when it fires."""
    if "task" in part:
        when = f"{part['cron']} {part['time_zone']}" if "cron" in part else f"every {part['interval']:g} s"
        part = {name: value for name, value in part.items() if name not in ("cron", "time_zone", "interval", "task")}
        return " ".join([when, _summary(part)]).strip()
    words = []
    for name, value in part.items():
        shown = value.get("backoff", value) if name == "retry" and isinstance(value, dict) else value
        words.append(f"{name}={shown}")
    return " ".join(words)[:_WIDTH]
