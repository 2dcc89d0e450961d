"""`manage.py apus_check`."""

from __future__ import annotations

import argparse

from apus import check
from apus.django.management import ApusCommand


class Command(ApusCommand):
    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        check.add(parser)
