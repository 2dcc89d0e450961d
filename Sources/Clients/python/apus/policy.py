"""What decorators say of queues, retries and schedules."""

from __future__ import annotations

import typing

from apus.aliases import Duration
from apus.options import options_to_json


class Queue(str):
    """The name of a queue, with its limits in the whole cluster, which hold once they are declared: `apus.Queue("images", concurrency=4)`."""

    #: As `PATCH /api/queues/NAME` takes them.
    settings: dict[str, typing.Any]

    def __new__(
        cls, name: str, *, concurrency: int | None = None, rate_limit: float | None = None, max_length: int | None = None,
        max_bytes: int | None = None, max_retries: int | None = None, retry: dict[str, typing.Any] | None = None,
        timeout: Duration | None = None, weight: int | None = None,
    ) -> Queue:
        made = super().__new__(cls, name)
        given = {"concurrency": concurrency, "rate_limit": rate_limit, "max_length": max_length, "max_bytes": max_bytes,
                 "max_retries": max_retries, "retry": retry, "timeout": timeout, "weight": weight}
        made.settings = options_to_json({setting: value for setting, value in given.items() if value is not None})
        return made

    @property
    def name(self) -> str:
        return str(self)


def exponential(base: Duration = 1, *, max: Duration = 3600, jitter: float = 0.2) -> dict[str, typing.Any]:
    """For `retry`: a rest of `base` seconds, then twice as long each time, and `max` at most."""
    return options_to_json({"backoff": "exponential", "base": base, "max": max, "jitter": jitter})


def cron(expression: str, time_zone: str = "UTC", **options: typing.Any) -> dict[str, typing.Any]:
    """For `schedule`: `apus.cron("0 6 * * 1-5", "Europe/Zurich")`. `options` are other fields of schedules, such as `catch_up="one"`."""
    return {"cron": expression, "time_zone": time_zone} | options_to_json(options)


def every(interval: Duration, **options: typing.Any) -> dict[str, typing.Any]:
    """For `schedule`: each so many seconds. `options` are as with `cron`."""
    return options_to_json({"interval": interval} | options)
