"""What a worker checks and logs when it starts."""

from __future__ import annotations

import collections.abc
import contextlib
import inspect
import re
import threading

from apus.client import Client
from apus.errors import Refused, Unavailable
from apus.logs import log
from apus.registry import Registry


def sanitize_worker_name(text: str) -> str:
    return re.sub(r"[^a-z0-9._-]", "-", text.lower()).lstrip("._-")[:40] or "worker"


def scheduled_types(registry: Registry) -> list[str]:
    return sorted({definition.name for definition in registry.definitions.values() if definition.schedule})


def warn_of_undeclared_schedules(nodes: collections.abc.Sequence[str], task_types: list[str], token: str | None = None) -> None:
    """Runs in a thread, because a node may be slow to respond."""

    def check() -> None:
        with contextlib.suppress(Refused, Unavailable, LookupError, TypeError):
            schedules = Client(*nodes, timeout=5, token=token).call("GET", "/api/schedules")["schedules"]
            if missing := sorted(set(task_types) - {schedule["task"]["task_type"] for schedule in schedules}):
                log.warning("the schedule of %s is not declared to the cluster and will not fire: run `python -m apus declare`", ", ".join(missing))

    if task_types:
        threading.Thread(target=check, name="apus-schedules", daemon=True).start()


def describe_skipped_hooks(registry: Registry) -> str:
    """Names the application's `async` `around` hooks if there are plain functions, which they do not wrap."""
    hooks = [inspect.unwrap(hook) for is_async, hook in registry._around.all if is_async]
    names = [hook.__name__ for hook in hooks if not hook.__module__.startswith("apus.")]
    plain = sorted({definition.name for definition in registry.definitions.values() if not definition.is_async})
    if not names or not plain:
        return ""
    return f"the async hook {', '.join(names)} wraps only async functions, not {', '.join(plain):.200}; a hook without `async` wraps all"
