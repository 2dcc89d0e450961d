"""`manage.py apus_worker`."""

from __future__ import annotations

import argparse
import os

from django.core.management.base import CommandError

from apus.django.conf import read_settings
from apus.django.management import ApusCommand, close_connections
from apus.worker import command


class Command(ApusCommand):
    help = "Runs the project's tasks in supervised processes."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        command.add(parser)

    def apply_defaults(self, options: argparse.Namespace) -> None:
        # Worker processes are new interpreters. They inherit the environment and `sys.path`, where Django puts --settings and --pythonpath.
        settings_module = os.environ.get("DJANGO_SETTINGS_MODULE")
        if not settings_module:
            raise CommandError("worker processes cannot inherit settings.configure(): set DJANGO_SETTINGS_MODULE or pass --settings")
        options.app = options.app or read_settings().get("APP") or settings_module.rpartition(".")[0].partition(".")[0]
        options.modules = ["apus.django_tasks", *options.modules]
        close_connections()
