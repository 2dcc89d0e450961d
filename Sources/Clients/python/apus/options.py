"""Options of submissions and of the `task` decorator."""

from __future__ import annotations

import collections
import collections.abc
import datetime
import difflib
import typing

from apus.aliases import Computed, Duration
from apus.serialization import to_seconds

if typing.TYPE_CHECKING:
    from apus.tasks import TaskHandle


TaskId: typing.TypeAlias = "str | TaskHandle[typing.Any]"


class TaskReference:
    """A base class of task handles, which stand for their id in options such as `depends_on`."""

    id: str


class Unique(typing.TypedDict, total=False):
    """A task with the same key that has not begun takes a submission in."""

    key: str | Computed[str]
    on_repeat: typing.Literal["keep", "replace", "append"]
    #: Of `keep`.
    until: typing.Literal["start", "end"] | Duration
    #: Of `replace`.
    at_most: Duration
    #: Both of `append`.
    size: int
    align: Duration


class Options(typing.TypedDict, total=False):
    """What a submission may say, as in `POST /api/tasks`."""

    queue: str | Computed[str]
    priority: int | str | Computed[int] | Computed[str]
    fairness_key: str | Computed[str]
    delay: Duration | Computed[Duration]
    run_at: datetime.datetime | Computed[datetime.datetime]
    expires_in: Duration | Computed[Duration]
    expires_at: datetime.datetime | Computed[datetime.datetime]
    timeout: Duration | Computed[Duration]
    max_retries: int | Computed[int]
    retry: dict[str, typing.Any]
    delivery: typing.Literal["at_least_once", "at_most_once"]
    result_ttl: Duration | Computed[Duration]
    submitted_by: str | Computed[str]
    metadata: dict[str, str] | Computed[dict[str, str]]
    idempotency_key: str | Computed[str]
    idempotency_window: Duration | Computed[Duration]
    ordering_key: str | Computed[str]
    unique: str | Unique | Computed[str] | Computed[Unique]
    depends_on: collections.abc.Sequence[TaskId | dict[str, str]]
    on_dependency_failure: str
    callback_url: str | Computed[str]


class Policy(Options, total=False):
    """What a decorator may say: the options of all submissions, and more."""

    #: The type of its tasks, if that is not to be the function's name: "mails.send".
    task_type: str
    #: What `python -m apus worker` runs the function in. One that is `async` runs on the loop.
    runs: typing.Literal["process", "thread"]
    #: `cron` or `every`.
    schedule: dict[str, typing.Any]
    #: For how many seconds a chunk waits for more tasks, once it has one.
    within: Duration
    #: Earlier names of the function, whose tasks it runs, too.
    former: tuple[str, ...]
    #: Exceptions that no retry can help.
    final: tuple[type[BaseException], ...]
    #: Both of a queue of its own.
    concurrency: int
    rate_limit: float


def option_to_json(value: typing.Any) -> typing.Any:
    """An option as the HTTP API has it."""
    if isinstance(value, datetime.timedelta):
        return to_seconds(value)
    if isinstance(value, datetime.datetime):
        # One without a time zone is by the clock of this machine.
        return value.astimezone().isoformat()
    if isinstance(value, TaskReference):
        return value.id
    if isinstance(value, dict):
        return options_to_json(value)
    return [option_to_json(element) for element in value] if isinstance(value, (list, tuple)) else value


def options_to_json(options: collections.abc.Mapping[str, typing.Any]) -> dict[str, typing.Any]:
    return {name: option_to_json(value) for name, value in options.items()}


def check_option_names(options: dict[str, typing.Any], names: collections.abc.Iterable[str], place: str) -> dict[str, typing.Any]:
    for name in options:
        if name not in names:
            near = difflib.get_close_matches(name, names, 1)
            raise TypeError(f"{place}: there is no option {name!r}" + (f", did you mean {near[0]!r}?" if near else ""))
    return options


def as_list(given: typing.Any) -> list[typing.Any]:
    return [given] if isinstance(given, (str, TaskReference)) else list(given)
