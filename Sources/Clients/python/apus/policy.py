"""Values for the `queue`, `retry` and `schedule` options."""

from __future__ import annotations

import collections.abc
import typing

from apus.aliases import Duration
from apus.options import options_to_json


class KeyLimits(typing.TypedDict, total=False):
    """The limits that apply to each `fairness_key` of a queue: `apus.Queue("crawl", per_key={"concurrency": 3})`."""

    concurrency: int
    rate_limit: float


class Queue(str):
    """A queue name with cluster-wide limits, which apply once they are declared: `apus.Queue("images", concurrency=4)`."""

    #: The body of `PATCH /api/queues/NAME`.
    settings: dict[str, typing.Any]

    def __new__(
        cls,
        name: str,
        *,
        concurrency: int | None = None,
        rate_limit: float | None = None,
        max_length: int | None = None,
        max_bytes: int | None = None,
        max_retries: int | None = None,
        retry: dict[str, typing.Any] | None = None,
        timeout: Duration | None = None,
        weight: int | None = None,
        per_key: KeyLimits | None = None,
    ) -> Queue:
        queue = super().__new__(cls, name)
        settings = {
            "concurrency": concurrency,
            "rate_limit": rate_limit,
            "max_length": max_length,
            "max_bytes": max_bytes,
            "max_retries": max_retries,
            "retry": retry,
            "timeout": timeout,
            "weight": weight,
            "per_key": per_key,
        }
        queue.settings = options_to_json({setting: value for setting, value in settings.items() if value is not None})
        return queue

    @property
    def name(self) -> str:
        return str(self)


def exponential(base: Duration = 1, *, max: Duration = 3600, jitter: float = 0.2) -> dict[str, typing.Any]:
    """Exponential backoff for `retry`: the delay starts at `base` seconds, and doubles up to `max`."""
    return options_to_json({"backoff": "exponential", "base": base, "max": max, "jitter": jitter})


def cron(
    expression: str,
    time_zone: str = "UTC",
    *,
    args: collections.abc.Sequence[typing.Any] | None = None,
    kwargs: collections.abc.Mapping[str, typing.Any] | None = None,
    name: str | None = None,
    **options: typing.Any,
) -> dict[str, typing.Any]:
    """A cron schedule for the `schedule` option: `apus.cron("0 6 * * 1-5", "Europe/Zurich", kwargs={"days": 7})`.

    - `args`, `kwargs`: the arguments that the function is called with.
    - `name`: the schedule's name in the cluster. By default it is derived from the task type.
    - `options`: other fields of a schedule, such as `catch_up="one"`, and the `fairness_key`, `ordering_key` or `unique` of its runs.
      The function's constant keys apply by default, but its computed keys do not.
    """
    return {"cron": expression, "time_zone": time_zone} | options_to_json(options) | _schedule_call(args, kwargs, name)


def every(
    interval: Duration,
    *,
    args: collections.abc.Sequence[typing.Any] | None = None,
    kwargs: collections.abc.Mapping[str, typing.Any] | None = None,
    name: str | None = None,
    **options: typing.Any,
) -> dict[str, typing.Any]:
    """A schedule that fires every `interval` seconds. The other parameters are those of `cron`."""
    return options_to_json({"interval": interval} | options) | _schedule_call(args, kwargs, name)


def _schedule_call(args: typing.Any, kwargs: typing.Any, name: typing.Any) -> dict[str, typing.Any]:
    """The arguments are kept as they are: the annotations of the function decide how they are serialized."""
    if not isinstance(args, (list, tuple, type(None))):
        raise TypeError(f"the args of a schedule must be a tuple or a list, such as args=({args!r:.80},)")
    if not isinstance(kwargs, (collections.abc.Mapping, type(None))):
        raise TypeError(f"the kwargs of a schedule must be a dict, got {kwargs!r:.80}")
    if not isinstance(name, (str, type(None))):
        raise TypeError(f"the name of a schedule must be a string, got {name!r:.80}")
    return {key: value for key, value in (("args", args), ("kwargs", kwargs), ("name", name)) if value is not None}
