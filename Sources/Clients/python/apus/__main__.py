"""`python -m apus`: see `--help`."""

from __future__ import annotations

import argparse
import importlib
import os
import sys

from apus import check, declare, relay
from apus.worker import command


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        "python -m apus",
        description="Runs Python functions for the tasks of an Apus cluster.",
        epilog="If the cluster requires a token, set the environment variable APUS_TOKEN.",
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    command.add(commands.add_parser("worker", help="run tasks in supervised worker processes"))
    declare.add(commands.add_parser("declare", help="send the code's task types, queues and schedules to the cluster"))
    check.add(commands.add_parser("check", help="import the modules and list their tasks, without running any"))
    relay.add(commands.add_parser("relay", help="submit the tasks that transactions have written to an outbox"))
    options = parser.parse_args(arguments)
    _export_django_settings(options)
    return int(options.run(options))


def _export_django_settings(options: argparse.Namespace) -> None:
    """A Django project may name its nodes in the `APUS` setting, and the supervisor needs them before any module is imported."""
    database = getattr(options, "database", "") or os.environ.get("APUS_DATABASE", "")
    if "apus.django_tasks" in getattr(options, "modules", ()) or options.command == "relay" and database.startswith("django:"):
        try:
            importlib.import_module("apus.django.conf").export_settings()
        except Exception as error:  # noqa: BLE001  The command reports it again, with its own exit code.
            print(f"python -m apus {options.command}: cannot read the Django settings: {error}", file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
