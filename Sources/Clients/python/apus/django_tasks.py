"""Imports every task of a Django project: `DJANGO_SETTINGS_MODULE=shop.settings python -m apus worker apus.django_tasks`.

It finds both Django's `@task` and `@apus.task`, in the `tasks` module of each installed app and in `APUS["MODULES"]`.
"""

import importlib

import django
from django.apps import apps
from django.utils.module_loading import autodiscover_modules

from apus.django.apps import install, serve_tasks_of_other_backends
from apus.django.conf import read_settings

# This comes first so that the connection cleanup wraps the project's own hooks.
install()
if not apps.ready:
    django.setup()
serve_tasks_of_other_backends()
autodiscover_modules("tasks")
for _module in read_settings().get("MODULES", ()):
    importlib.import_module(_module)
