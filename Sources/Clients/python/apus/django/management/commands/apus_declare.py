"""`manage.py apus_declare`."""

from __future__ import annotations

import argparse

from apus import declare
from apus.django.management import ApusCommand


class Command(ApusCommand):
    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        declare.add(parser)
