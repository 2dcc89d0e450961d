"""Django's task framework: `django.tasks` since Django 6.0, and the `django-tasks` backport before that."""

from __future__ import annotations

import importlib
import importlib.util

import django

if django.VERSION >= (6, 0):
    _package, _json_module = "django.tasks", "django.utils.json"
elif importlib.util.find_spec("django_tasks"):
    _package, _json_module = "django_tasks", "django_tasks.utils"
else:
    raise ImportError(f"apus.django.Backend needs Django 6, or on Django {django.__version__} the backport: pip install django-tasks")

base = importlib.import_module(f"{_package}.base")
exceptions = importlib.import_module(f"{_package}.exceptions")
signals = importlib.import_module(f"{_package}.signals")
task_backends = importlib.import_module(_package).task_backends
BaseTaskBackend = importlib.import_module(f"{_package}.backends.base").BaseTaskBackend
normalize_json = importlib.import_module(_json_module).normalize_json
