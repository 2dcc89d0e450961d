"""Runs tasks inside a Flask application context: `apus.flask.init_app(app)`."""

from __future__ import annotations

import collections.abc
import typing
import weakref

from apus.aliases import R
from apus.registry import Registry, default_registry
from apus.steps import StepFramework, step_framework


class _Application(typing.Protocol):
    """The part of `flask.Flask` that is used, so that the library does not depend on Flask."""

    def app_context(self) -> typing.Any: ...


_applications: weakref.WeakKeyDictionary[Registry, _Application] = weakref.WeakKeyDictionary()


class _FlaskSteps(StepFramework):
    def __init__(self, app: _Application) -> None:
        self.app = app

    async def run_in_thread(self, function: collections.abc.Callable[[], R]) -> R:
        """Concurrent steps must not share an application context, because its database session is not thread-safe."""

        def run() -> R:
            with self.app.app_context():
                return function()

        return await super().run_in_thread(run)


def init_app(app: _Application, registry: Registry = default_registry) -> None:
    """Runs each attempt in a new application context of `app`, so that `current_app`, `g` and Flask-SQLAlchemy's `db.session` work.

    The application's teardown functions run after each attempt. Pass `registry` for the tasks of an `apus.Registry` or `apus.Worker`.
    A later call replaces the application, because tests call an application factory many times.
    """
    if not hasattr(app, "app_context"):
        raise TypeError(f"app must be a Flask application, got {type(app).__name__}. If it is an application factory, pass its result")

    def application_context() -> collections.abc.Iterator[None]:
        step_framework.set(_FlaskSteps(_applications[registry]))
        with _applications[registry].app_context():
            yield

    is_first_call = registry not in _applications
    _applications[registry] = app
    if is_first_call:
        registry.around(application_context)
