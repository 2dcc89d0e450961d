"""`manage.py apus_relay`."""

from __future__ import annotations

import argparse
import os

from apus import relay
from apus.django.conf import outbox_alias
from apus.django.management import ApusCommand, close_connections


class Command(ApusCommand):
    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        relay.add(parser)
        parser.epilog = "DATABASE may also be a key of DATABASES. The default is the OUTBOX of the task backend, or else the default database."

    def apply_defaults(self, options: argparse.Namespace) -> None:
        database = options.database or os.environ.get("APUS_DATABASE") or outbox_alias()
        options.database = database if ":" in database or "=" in database else f"django:{database}"
        close_connections()
