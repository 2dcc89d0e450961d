"""Inputs that the `task` decorator accepts: callables other than functions, lazy annotations, and schedules."""

import datetime
import functools
import pickle
import socket
import subprocess
import sys

import apus
import apus.testing
import pytest
from apus import declare
from apus.process_state import process_state
from harness import LIBRARY, only_tasks

pytestmark = pytest.mark.python_versions

DAY = datetime.date(2026, 1, 2)


def next_day(day: datetime.date, connection: socket.socket) -> datetime.date:
    return day + datetime.timedelta(days=1)


class Calendar:
    def __call__(self, day: datetime.date) -> datetime.date:
        return next_day(day, None)

    def advance(self, day: datetime.date) -> datetime.date:
        return self(day)

    async def advance_async(self, day: datetime.date) -> datetime.date:
        return self(day)


class CalendarWithOwnSubmit(Calendar):
    def submit(self):
        return "mine"


CALLABLES = {
    "lru_cache": lambda: functools.lru_cache(Calendar().advance),
    "partial": lambda: functools.partial(next_day, connection=object()),
    "object": Calendar,
    "object with its own submit": CalendarWithOwnSubmit,
    "bound method": lambda: Calendar().advance,
    "async bound method": lambda: Calendar().advance_async,
    "async partial": lambda: functools.partial(Calendar.advance_async, Calendar()),
}


@pytest.mark.parametrize("kind", CALLABLES)
def test_any_callable_can_be_a_task(kind):
    registry = apus.Registry()
    task = registry.task(task_type="next_day", idempotency_key="key")(CALLABLES[kind]())
    assert task.call(DAY).payload == {"day": "2026-01-02"} and task.definition.is_async == kind.startswith("async")
    assert task.definition.is_async or task(DAY) == datetime.date(2026, 1, 3)
    with apus.testing.Cluster(registry):
        assert task.submit(DAY).result() == datetime.date(2026, 1, 3)


def test_a_callable_keeps_its_own_attributes():
    registry, calendar = apus.Registry(), CalendarWithOwnSubmit()
    registry.task(task_type="own")(calendar)
    cached = registry.task(functools.lru_cache(Calendar().advance))
    assert calendar.submit() == "mine" and cached.cache_info().hits == 0

    class Jobs:
        @registry.task
        @staticmethod
        def static(day: datetime.date) -> None: ...

    assert Jobs.static.call(DAY).payload == {"day": "2026-01-02"}


def test_callables_that_cannot_work_are_rejected():
    registry = apus.Registry()
    with pytest.raises(TypeError, match="has no name: set the task type"):
        registry.task(functools.partial(next_day, connection=None))
    with pytest.raises(TypeError, match="can be awaited only once"):
        registry.task(functools.lru_cache(Calendar().advance_async))
    registry.task(Calendar().advance)
    with pytest.raises(ValueError, match="a handler for 'advance' is already registered"):
        registry.task(Calendar().advance)


@pytest.mark.skipif(sys.version_info < (3, 14), reason="needs Python 3.14")
def test_a_lazy_annotation_may_name_a_later_class(tmp_path):
    (tmp_path / "shop.py").write_text("""
import dataclasses, functools
import apus

@apus.task(schedule=apus.every(60, args=[None]))
def typed(size: Size | None) -> Size:
    return size

@apus.task(chunk=2)
def chunked(sizes: list[Size]) -> list[Size]:
    return sizes

@apus.task
@functools.cache
def cached(size: Size) -> Size:
    return size

@apus.task("raw")
def raw(size: Size):
    return size.width

@dataclasses.dataclass(frozen=True)
class Size:
    width: int

with __import__("apus.testing").testing.Cluster():
    assert [task.submit(Size(1)).result() for task in (typed, chunked, cached)] == [Size(1)] * 3 and raw.submit({"width": 1}).result() == 1
""")
    completed = subprocess.run(
        [sys.executable, "-B", "shop.py"], cwd=tmp_path, env={"PYTHONPATH": str(LIBRARY)}, capture_output=True, text=True, check=False
    )
    assert (completed.returncode, completed.stderr) == (0, "")


@pytest.fixture
def default_registry():
    """The default registry, emptied for one test."""
    with only_tasks():
        yield apus.registry.default_registry


def test_the_handle_of_a_bound_method_can_be_pickled(default_registry):
    task = apus.task(Calendar().advance)
    assert pickle.loads(pickle.dumps(task.handle("1"))).definition is task.definition


def test_each_schedule_fires_with_its_arguments(default_registry):
    calls = []

    @apus.task(schedule=[apus.cron("0 6 * * *", args=(DAY,)), apus.every(datetime.timedelta(hours=10), kwargs={"day": DAY, "days": 7})])
    def report(day: datetime.date, days: int = 1) -> None:
        calls.append((day, days))

    @apus.task(chunk=10, schedule=apus.every(86400, args=[DAY]))
    def chunked(days: list[datetime.date]) -> None:
        calls.append(days)

    with apus.testing.Cluster(now=datetime.datetime(2026, 1, 1, tzinfo=datetime.timezone.utc)) as cluster:
        cluster.advance(days=1)
    assert calls == [(DAY, 1), (DAY, 7), (DAY, 7), [DAY]] and report.definition.schedule


def schedules_of(schedule, task_type="Report"):
    def report(days: int = 1) -> None: ...

    registry = apus.Registry()
    registry.task(task_type=task_type, schedule=schedule)(report)
    return declare.parts(registry)["schedules"]


def test_schedule_names_are_stable_unique_and_bounded():
    hourly, weekly = apus.every(3600), apus.every(3600, args=[7])
    assert list(schedules_of(hourly)) == list(schedules_of([weekly])) == ["report"]
    assert schedules_of([hourly, weekly]) == schedules_of([weekly, hourly]) and len(schedules_of([hourly, weekly])) == 2
    assert list(schedules_of([apus.every(60, name="report"), weekly]))[0] == "report"
    assert [len(name) for name in schedules_of([hourly, weekly], "x" * 63)] == [63, 63]
    with pytest.raises(ValueError, match="both have a schedule named 'report-"):
        schedules_of([hourly, hourly])


@pytest.mark.parametrize(
    "schedule, message",
    [
        (lambda: apus.every(60, args=["7"]), r"Report\(days\): must be int, got '7' \(in the arguments of a schedule\)"),
        (lambda: [apus.every(60), apus.cron("@daily", kwargs={"weeks": 1})], "unexpected keyword argument 'weeks'"),
        (lambda: apus.every(60, args="7"), "must be a tuple or a list"),
        (lambda: "0 6 * * *", r"schedule must be apus\.cron"),
    ],
)
def test_an_invalid_schedule_is_rejected_at_import(schedule, message):
    with pytest.raises(TypeError, match=message):
        schedules_of(schedule())


def test_a_codec_encodes_the_arguments_of_a_schedule(monkeypatch):
    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(lambda data: data[::-1], lambda data: data[::-1])
    payload = schedules_of(apus.every(60, args=[7]))["report"]["task"]["payload"]
    assert list(payload) == ["apus:encoded"] and apus.codec.current_codec().read(payload) == {"days": 7}


def test_an_option_function_with_other_parameters_is_named_in_the_error():
    @apus.Registry().task(fairness_key=lambda customer: customer, ordering_key=lambda customer, form: customer + 1)
    def export(customer: str, form: str = "csv") -> None: ...

    with pytest.raises(TypeError, match="export: the function for fairness_key must take all parameters of the task: customer, form"):
        export.call("acme")
    with pytest.raises(TypeError, match="can only concatenate"):
        export.with_options(fairness_key="acme").call("acme")
