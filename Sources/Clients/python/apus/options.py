"""Options of submissions and of the `task` decorator."""

from __future__ import annotations

import collections
import collections.abc
import datetime
import difflib
import typing
import urllib.parse

from apus.aliases import Computed, Duration
from apus.errors import Refused
from apus.placeholders import reject_placeholders
from apus.serialization import to_seconds
from apus.transport.timeouts import check_timeout

ScheduleOption = dict[str, typing.Any] | collections.abc.Sequence[dict[str, typing.Any]]
#: The options that can be declared as defaults of a task type. All others are sent with each submission.
TYPE_DEFAULT_OPTIONS = ("queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl")


class TaskReference:
    """A base class of task handles, which stand for their id in options such as `depends_on`."""

    id: str

    def _load_result(self, result: typing.Any) -> typing.Any:
        """Converts the task's result from JSON."""
        return result


TaskId: typing.TypeAlias = str | TaskReference


class Unique(typing.TypedDict, total=False):
    """Submissions with the same key are merged into the pending task."""

    key: str | Computed[str]
    on_repeat: typing.Literal["keep", "replace", "append"]
    #: Only with `keep`.
    until: typing.Literal["start", "end"] | Duration
    #: Only with `replace`.
    at_most: Duration
    #: `size` and `align` apply only with `append`.
    size: int
    align: Duration


class Options(typing.TypedDict, total=False):
    """The options of a submission: the fields of `POST /api/tasks`."""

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
    #: How long `submit` may take before it raises `Unavailable`. It is not sent to the node.
    submit_timeout: Duration | None


class Policy(Options, total=False):
    """The options of the `task` decorator: defaults for all submissions, and settings of the function."""

    #: The task type, such as "mails.send". The default is the function's name.
    task_type: str
    #: Where `python -m apus worker` runs the function. An `async` function runs on the event loop.
    runs: typing.Literal["process", "thread"]
    #: `cron(...)`, `every(...)`, or a list of them.
    schedule: ScheduleOption
    #: How many seconds a chunk waits for more tasks after the first.
    within: Duration
    #: Earlier task types of the function, which it also runs.
    former: tuple[str, ...]
    #: Exceptions that fail the task without a retry.
    final: tuple[type[BaseException], ...]
    #: `concurrency` and `rate_limit` give the function its own queue with that limit.
    concurrency: int
    rate_limit: float


def option_to_json(value: typing.Any) -> typing.Any:
    """Converts an option to its form in the HTTP API."""
    if isinstance(value, datetime.timedelta):
        return to_seconds(value)
    if isinstance(value, datetime.datetime):
        # A naive datetime is in the local time zone.
        return value.astimezone().isoformat()
    if isinstance(value, TaskReference):
        return value.id
    if isinstance(value, dict):
        return {name: option_to_json(member) for name, member in value.items()}
    return [option_to_json(element) for element in value] if isinstance(value, (list, tuple)) else value


def options_to_json(options: collections.abc.Mapping[str, typing.Any]) -> dict[str, typing.Any]:
    converted = {name: option_to_json(value) for name, value in options.items() if name != "submit_timeout"}
    for name, value in converted.items():
        reject_placeholders(name, value)
    return converted


def check_option_names(options: dict[str, typing.Any], names: collections.abc.Iterable[str], owner: str) -> dict[str, typing.Any]:
    for name in options:
        if name not in names:
            similar = difflib.get_close_matches(name, names, 1)
            raise TypeError(f"{owner}: unknown option {name!r}" + (f", did you mean {similar[0]!r}?" if similar else ""))
    if options.get("submit_timeout") is not None:
        check_timeout(options["submit_timeout"], f"{owner}: submit_timeout")
    return options


def as_list(value: typing.Any) -> list[typing.Any]:
    return [value] if isinstance(value, (str, TaskReference)) else list(value)


def path_segment(name: typing.Any) -> str:
    """Escapes an id or a name, which may be untrusted input, as one path segment."""
    text = f"{option_to_json(name)}"
    # A proxy may decode the escapes and then resolve the dots to another route.
    if not text or {".", ".."} & set(text.split("/")):
        raise Refused(404, {"status": 404, "detail": f"{text!r} is not a valid name or id"})
    return urllib.parse.quote(text, safe="")
