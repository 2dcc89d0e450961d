"""Typed tasks: how annotations convert arguments and results, and which mistakes are rejected at the call or definition."""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import datetime
import decimal
import enum
import json
import math
import pathlib
import pickle
import random
import socket
import sys
import typing
import uuid

import apus
import pytest

pytestmark = pytest.mark.python_versions


class Color(enum.Enum):
    RED = "red"
    BLUE = 2


@dataclasses.dataclass(frozen=True)
class Size:
    width: int
    height: int = 480


@dataclasses.dataclass
class Tree:
    name: str
    branches: list[Tree] = dataclasses.field(default_factory=list)
    parent: Tree | None = None


class Street(typing.TypedDict):
    street: str


class Address(Street, total=False):
    since: datetime.date


class Marked(typing.TypedDict, total=False):
    street: typing.Required[str]


class Point(typing.NamedTuple):
    x: float
    when: datetime.timedelta = datetime.timedelta(0)


UTC = datetime.timezone.utc
EAST = datetime.timezone(datetime.timedelta(hours=5, minutes=30))
#: Sample values for each type. The property test combines them into lists, unions and mappings.
VALUES: dict[typing.Any, list[typing.Any]] = {
    int: [0, -1, 2**62, 10**30],
    float: [0.0, -1.5, 1e300, 5e-324, 3.0],
    bool: [True, False],
    str: ["", "a", "Zürich \U0001f600", "2026-01-02", "null", "1"],
    type(None): [None],
    Color: list(Color),
    Size: [Size(1), Size(1, 2)],
    Tree: [Tree("a", [Tree("b", parent=Tree("c"))])],
    Address: [{"street": "a"}, {"street": "b", "since": datetime.date(2026, 1, 2)}],
    Point: [Point(1.5), Point(2.0, datetime.timedelta(days=1, microseconds=1))],
    datetime.datetime: [datetime.datetime(2026, 1, 2, 3, 4, 5, 6, UTC), datetime.datetime(1, 1, 1), datetime.datetime(2026, 1, 2, tzinfo=EAST)],
    datetime.date: [datetime.date(2026, 12, 31), datetime.date.min],
    datetime.time: [datetime.time(1, 2, 3, 4), datetime.time(0, tzinfo=UTC)],
    datetime.timedelta: [datetime.timedelta(microseconds=1), datetime.timedelta(days=-3), datetime.timedelta(seconds=90)],
    decimal.Decimal: [decimal.Decimal("12.50"), decimal.Decimal("-1E+40"), decimal.Decimal("Infinity")],
    uuid.UUID: [uuid.UUID(int=7)],
    pathlib.Path: [pathlib.Path("a/b c.png"), pathlib.Path("/")],
    bytes: [b"", bytes(range(256))],
    typing.Literal["low", 3, None]: ["low", 3, None],
    typing.Any: [None, {"a": [1, 2.5, "x"]}],
}


def random_type(random: random.Random, depth: int) -> tuple[typing.Any, collections.abc.Callable[[], typing.Any]]:
    """Returns a random annotation and a function that generates values for it."""
    kind = random.choice([*VALUES, "list", "tuple", "pair", "set", "dict", "optional"] if depth else list(VALUES))
    if not isinstance(kind, str):
        return kind, lambda: random.choice(VALUES[kind])
    inner, value = random_type(random, depth - 1)
    if kind in ("list", "tuple"):
        many = list if kind == "list" else tuple
        return (list[inner] if kind == "list" else tuple[inner, ...]), lambda: many(value() for _ in range(random.randrange(4)))
    if kind == "pair":
        other, another = random_type(random, depth - 1)
        return tuple[inner, other], lambda: (value(), another())
    if kind == "optional":
        return inner | None if inner is not typing.Any else typing.Any, lambda: random.choice([None, value()])
    key = random.choice(
        [str, int, float, Size, uuid.UUID, datetime.date, pathlib.Path, datetime.datetime, decimal.Decimal]
        if kind == "set"
        else [str, int, float, bool, uuid.UUID, datetime.date, pathlib.Path]
    )
    if kind == "set":
        return set[key], lambda: set(random.choices(VALUES[key], k=3))
    return dict[key, inner], lambda: {name: value() for name in random.choices(VALUES[key], k=2)}


def round_trip(kind: typing.Any, value: typing.Any) -> typing.Any:
    """Passes a value to a task as an argument, and returns it as read back from the result."""

    def same(value: typing.Any, *more: typing.Any) -> typing.Any:
        assert value == more[0] and type(value) is type(more[0]), (kind, value)
        return value

    same.__annotations__ = {"value": kind, "more": kind, "return": kind}
    worker = apus.Worker("http://127.0.0.1:1")
    worker.task(same)
    payload = json.dumps(same.call(value, value).payload, allow_nan=False)
    return same.definition.result.load(worker.call("same", json.loads(payload)), "result")


@pytest.mark.parametrize("seed", range(10))
def test_values_survive_a_round_trip(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(100):
        kind, make = random_type(rng, 3)
        value = make()
        result = round_trip(kind, value)
        assert result == value and type(result) is type(value), (kind, value, result)


def test_pydantic_models_survive_a_round_trip() -> None:
    pydantic = pytest.importorskip("pydantic")
    item = pydantic.create_model("Item", price=(decimal.Decimal, ...), at=(datetime.datetime, pydantic.Field(alias="when")))
    value = item(price="12.50", when="2026-01-02T03:04:05Z")
    assert round_trip(item, value) == value and round_trip(list[item], [value]) == [value]
    with pytest.raises(apus.Failure, match=r"same\(value\): 1 validation error for Item\nprice"):
        receive_json(item, {"price": "x", "when": "2026-01-02T03:04:05Z"})


def receive_json(kind: typing.Any, payload: typing.Any) -> typing.Any:
    """Returns the argument that a task receives when a client in another language sends `payload`."""
    seen = []

    def same(value: typing.Any) -> None:
        seen.append(value)

    same.__annotations__ = {"value": kind}
    worker = apus.Worker("http://127.0.0.1:1")
    worker.task(same)
    worker.call("same", {"value": payload})
    return seen[0]


@pytest.mark.parametrize(
    "kind, payload, value",
    [
        (datetime.datetime, "2026-01-02T03:04:05.1234567z", datetime.datetime(2026, 1, 2, 3, 4, 5, 123456, UTC)),
        (datetime.datetime, "2026-01-02T03:04:05.5+05:30", datetime.datetime(2026, 1, 2, 3, 4, 5, 500000, EAST)),
        (float, 3, 3.0),
        (datetime.timedelta, 1.5, datetime.timedelta(seconds=1.5)),
        (collections.abc.Sequence[int], [1], [1]),
        (int | float, 3, 3),
        (Size | None, {"width": 3}, Size(3)),
        (dict[int, Size], {"7": {"width": 3}}, {7: Size(3)}),
    ],
)
def test_json_from_other_languages_is_converted(kind: typing.Any, payload: typing.Any, value: typing.Any) -> None:
    given = receive_json(kind, payload)
    assert given == value and type(given) is type(value)


@pytest.mark.parametrize("form", ["plain", "dict", "raw", "chunk"])
def test_an_unannotated_result_has_the_json_form_of_its_type(form: str) -> None:
    def returned(value: typing.Any, kind: typing.Any, *name: str, **options: typing.Any) -> typing.Any:
        def f(items: typing.Any) -> typing.Any:
            return value

        worker = apus.Worker("http://127.0.0.1:1")
        f.__annotations__ = {"return": kind}
        worker.task(*name, **options)(f)
        return worker.call("f", [1] if options else {"items": 1})

    def unannotated(value: typing.Any) -> typing.Any:
        if form == "chunk":
            return returned([value], typing.Any, chunk=2)[0]
        return returned(value, typing.Any, "f") if form == "raw" else returned(value, dict if form == "dict" else typing.Any)

    # A named tuple is an array without an annotation, as `json.dumps` has it.
    samples = [(kind, value) for kind, values in VALUES.items() if kind is not Point for value in values]
    for kind, value in [*samples, (set[Color], set(Color)), (dict[datetime.date, Size], {datetime.date(2030, 1, 2): Size(1)})]:
        assert unannotated({Color.RED: (value,)}) == {"red": [returned(value, kind)]}, value


@pytest.mark.parametrize(
    "kind, value, message",
    [
        (int, "wide", "f(value): must be int, got 'wide'"),
        (int, True, "f(value): must be int, got True"),
        (float, math.nan, "f(value) is NaN, which JSON cannot represent"),
        (list[float], [1.0, math.inf], "f(value)[1] is Infinity"),
        (dict[str, Size], {"a b": Size(1, "x")}, "f(value).a b.height: must be int, got 'x'"),
        (Size | None, Size("x"), "f(value).width: must be int, got 'x'"),
        (Size | None, 3, "f(value): must be None or Size, got 3"),
        (datetime.date, datetime.datetime.now(UTC), "f(value): must be date, got datetime.datetime("),
        (pathlib.Path, "a.png", "f(value): must be Path, got 'a.png'"),
        (pathlib.Path, pathlib.Path("\udce9"), "f(value) has an unpaired surrogate"),
        (Address, {"since": datetime.date.today()}, "f(value).street is missing"),
        (Address, {"street": "a", "no": 1}, "f(value) has no field 'no'"),
        (tuple[int, int], (1, 2, 3), "f(value): must have 2 elements, got 3"),
        (typing.Literal["a", 1], "b", "f(value): must be 'a' or 1, got 'b'"),
        (typing.Any, {1}, "f(value) is of type set, which JSON cannot represent: annotate the parameter"),
        pytest.param(Marked, {}, "f(value).street is missing", marks=pytest.mark.skipif(sys.version_info < (3, 11), reason="needs Python 3.11")),
    ],
)
def test_an_error_names_the_field(kind: typing.Any, value: typing.Any, message: str) -> None:
    def f(value: typing.Any) -> None:
        pass

    f.__annotations__ = {"value": kind}
    apus.Worker("http://127.0.0.1:1").task(f)
    with pytest.raises(TypeError) as raised:
        f.call(value)
    assert f"{raised.value}".startswith(message) and (type(raised.value) is TypeError or isinstance(raised.value, apus.Refused))


@pytest.mark.parametrize(
    "kind, message",
    [
        (apus.Client, "f(value): values of type Client cannot be serialized: pass an id, or a dataclass"),
        (list[socket.socket], "f(value)[...]: values of type socket cannot be serialized"),
        (apus.Context, "f(value): values of type Context cannot be serialized: use `apus.current` instead"),
        (str | pathlib.Path, "f(value): JSON cannot distinguish str from Path: annotate only one of them"),
        (datetime.date | datetime.datetime, "f(value): JSON cannot distinguish date from datetime"),
        (float | datetime.timedelta, "f(value): JSON cannot distinguish"),
        (set[int] | list[int], "f(value): JSON cannot distinguish set from list"),
        (dict[tuple[int, int], str], "f(value): tuple cannot be the key of a JSON object"),
    ],
)
def test_an_unserializable_annotation_is_rejected_at_import(kind: typing.Any, message: str) -> None:
    def f(value: typing.Any) -> None:
        pass

    f.__annotations__ = {"value": kind}
    with pytest.raises(TypeError) as raised:
        apus.Worker("http://127.0.0.1:1").task(f)
    assert f"{raised.value}".startswith(message)


def test_every_form_of_the_decorator_works_and_misuse_is_rejected() -> None:
    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task
    def plain(a: int, *more: int, b: int = 2, **others: int) -> int:
        return a + sum(more) + b + sum(others.values())

    @worker.task(
        queue=apus.Queue("images", concurrency=4),
        timeout=datetime.timedelta(minutes=1),
        former=("old",),
        idempotency_key=lambda photo, width: f"{photo}-{width}",
    )
    async def resize(photo: str, width: int = 640) -> int:
        return width

    @worker.task("free")
    def free(payload: Size, context: apus.Context) -> list[typing.Any]:
        return [payload.width, context.attempt, apus.current.attempt]

    assert plain(1, 2, b=3) == 6 and asyncio.run(resize("a")) == 640
    call = plain.call(1, 2, 3, b=4, c=5)
    assert call.payload == {"a": 1, "more": [2, 3], "b": 4, "others": {"c": 5}} and worker.call("plain", call.payload) == 15
    assert resize.call("a").body == {
        "task_type": "resize",
        "payload": {"photo": "a", "apus:defaults": {"width": 640}},
        "queue": "images",
        "timeout": 60,
        "idempotency_key": "a-640",
    }
    assert resize.with_options(priority="high", delay=datetime.timedelta(seconds=1.5)).call("a").options["delay"] == 1.5
    assert worker.call("old", {"photo": "a"}) == worker.call("resize", {"photo": "a"}) == 640
    assert worker.call("free", {"width": 7}, attempt=3) == [7, 3, 3] and free.call({"width": 7}).payload == {"width": 7}
    assert resize.call("a") == resize.call(photo="a") != resize.call("b")
    for wrong, message in [
        (plain.call, "plain(): missing a required argument: 'a'"),
        (lambda: resize.call("a", wide=1), "resize(): got an unexpected keyword"),
        (lambda: resize.with_options(prioriti=1), "unknown option 'prioriti', did you mean 'priority'?"),
        (lambda: worker.task(timout=1)(round_trip), "unknown option 'timout', did you mean 'timeout'?"),
        (lambda: worker.task(lambda: 1), "has no name: set the task type"),
        (lambda: worker.task(7), "must be a string"),
        (lambda: worker.task(schedule=apus.every(60))(receive_json), "receive_json(kind): this parameter needs a default"),
    ]:
        with pytest.raises(TypeError) as raised:
            wrong()
        assert message in f"{raised.value}"


@apus.task
def ship(order: int) -> Size:
    return Size(order)


def test_a_function_can_be_pickled() -> None:
    assert pickle.loads(pickle.dumps(ship)) is ship
    handle = pickle.loads(pickle.dumps(ship.handle("1")))
    assert handle == ship.handle("1") and handle.definition is ship.definition


@dataclasses.dataclass
class Positive:
    number: int

    def __post_init__(self) -> None:
        if self.number <= 0:
            raise ValueError("the number must be positive")


def test_a_validation_error_of_a_dataclass_is_reported() -> None:
    """A typed function reports an invalid payload. With a raw payload, the error is attributed to the function."""
    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task
    def typed(value: Positive) -> None:
        pass

    @worker.task("free")
    def free(value: Positive, more: typing.Any) -> None:
        pass

    with pytest.raises(apus.Failure, match=r"typed\(value\): the number must be positive"):
        worker.call("typed", {"value": {"number": 0}})
    with pytest.raises(ValueError, match="the number must be positive"):
        worker.call("free", {"number": 0})


def test_any_worker_can_call_module_level_functions() -> None:
    worker = apus.Worker("http://127.0.0.1:1")
    assert worker.call("ship", {"order": 3}) == {"width": 3, "height": 480}
    with pytest.raises(apus.Failure, match=r"ship\(order\): must be int, got 'x'"):
        worker.call("ship", {"order": "x"})
    with pytest.raises(KeyError, match="no function is registered for the task type 'shop'.*ship"):
        worker.call("shop")
    with pytest.raises(ValueError, match="this worker has no functions. Use apus.work.*ship"):
        worker.run()


def test_a_chunk_can_be_called() -> None:
    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task("insert", chunk=3)
    def insert(rows: list[Size]) -> list[int | apus.Failure]:
        return [row.width or apus.Failure("it is empty") for row in rows]

    first, second, third = worker.call("insert", [{"width": 7}, {"width": 0}, {"widht": 7}])
    assert first == 7 and f"{second}" == "it is empty" and f"{third}" == "insert(rows).width is missing; insert(rows) has no field 'widht'"


def test_worker_call_passes_the_given_parent_results() -> None:
    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task("sum")
    def add(payload, context):
        return sum(context.results())

    assert worker.call("sum", results=[1, 2, 3]) == 6


def test_former_and_final_do_not_require_a_tuple():
    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task(former="scale", final=[LookupError])
    def resize() -> None:
        """Does nothing."""

    assert set(worker.handlers) == {"resize", "scale"} and worker.definitions["scale"].final == (LookupError,)
    with pytest.raises(TypeError, match="final must list exception classes"):
        worker.task(final=["LookupError"])(test_former_and_final_do_not_require_a_tuple)
