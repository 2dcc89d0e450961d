"""Connects Apus to a Django project."""

from __future__ import annotations

import functools
import importlib
import typing

from django.apps import AppConfig
from django.core.signals import setting_changed
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate

import apus
from apus.django import conf, database, isolation, testing


class ApusConfig(AppConfig):  # type: ignore[misc]
    name = "apus.django"
    label = "apus"
    verbose_name = "Apus"

    def __init__(self, *arguments: typing.Any) -> None:
        super().__init__(*arguments)
        # `ready` would be too late: other apps may submit tasks there, or register hooks that must run inside ours.
        install()

    def ready(self) -> None:
        serve_tasks_of_other_backends()


def serve_tasks_of_other_backends() -> None:
    """The import is conditional because the rest of the app works without Django's task framework."""
    if conf.has_mixed_backends():
        importlib.import_module("apus.django.discovery").serve_all_tasks()


def install() -> None:
    """Applies the `APUS` setting and registers the hooks. Without the app, the backend and `apus.django_tasks` call it."""
    conf.export_settings()
    _register_hooks()


@functools.cache
def _register_hooks() -> None:
    apus.around(isolation.isolate_attempt)
    apus.around(isolation.isolate_async_attempt)
    apus.lifespan(database.close_idle_connections_at_exit)
    connection_created.connect(database.track_connection)
    post_migrate.connect(testing.flush_outbox)
    setting_changed.connect(_on_setting_changed)


def _on_setting_changed(setting: str, **_: typing.Any) -> None:
    if setting == "APUS":
        conf.export_settings()
