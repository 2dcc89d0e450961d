"""Runs the subcommands of `python -m apus` as management commands, with defaults from the project."""

from __future__ import annotations

import argparse
import sys
import typing

from django.conf import settings
from django.core.management.base import BaseCommand
from django.db import connections

from apus.django.conf import read_settings


class ApusCommand(BaseCommand):  # type: ignore[misc]
    """A subclass adds the arguments of its subcommand, which also sets the option `run`."""

    def create_parser(self, *arguments: typing.Any, **named: typing.Any) -> typing.Any:
        parser = super().create_parser(*arguments, **named)
        for action in parser._actions:
            if action.dest == "modules":
                action.nargs, action.required, action.help = "*", False, "modules to import besides the `tasks` module of each installed app"
        return parser

    def apply_defaults(self, options: argparse.Namespace) -> None:
        """Fills in the modules and the app name for `declare` and `check`."""
        options.app = options.app or read_settings().get("APP")
        # Without an explicit name, the app is named after the package of the first module, and checked against other projects.
        options.modules = [*filter(None, [settings.SETTINGS_MODULE]), "apus.django_tasks", *options.modules]

    def handle(self, **values: typing.Any) -> None:
        options = argparse.Namespace(**values)
        self.apply_defaults(options)
        if exit_code := options.run(options):
            sys.exit(exit_code)


def close_connections() -> None:
    """Closes what system checks and `AppConfig.ready` have opened, which a long-running command would otherwise hold idle."""
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:
            connection.close()
            if getattr(connection, "pool", None):
                connection.close_pool()
