"""Arguments and results arrive unchanged, or the call raises a `TypeError` that names the field."""

import dataclasses
import datetime
import decimal
import enum
import functools
import itertools
import json
import pathlib
import random
import threading
import typing
import uuid
import zoneinfo

import apus
import pytest

pytestmark = pytest.mark.portable

pydantic = pytest.importorskip("pydantic")
Field = pydantic.Field
ZURICH = zoneinfo.ZoneInfo("Europe/Zurich")
REPEATED_HOUR = datetime.datetime(2026, 10, 25, 2, 30, fold=1)


def identity_task(kind):
    received = []

    def identity(value):
        received.append(value)
        return value

    identity.__annotations__ = {"value": kind, "return": kind}
    worker = apus.Worker("http://127.0.0.1:1")
    return worker, worker.task(identity), received


def round_trip(value, kind=None):
    """Returns the argument that the function receives, and the result that the caller reads."""
    worker, identity, received = identity_task(kind or type(value))
    result = worker.call("identity", identity.call(value).payload)
    return received[0], identity.definition.result.load(result, "result")


def payload_of(value):
    return json.loads(json.dumps(identity_task(type(value))[1].call(value).payload["value"]))


def snapshot(value, with_fields_set=True):
    """Returns a comparable copy of all state of a value, including its types."""
    inner = functools.partial(snapshot, with_fields_set=with_fields_set)
    if isinstance(value, pydantic.BaseModel):
        return type(value), inner(dict(value)), with_fields_set and sorted(value.model_fields_set), inner(value.__pydantic_private__)
    if dataclasses.is_dataclass(value):
        return type(value), {field.name: inner(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, dict):
        return {key: inner(item) for key, item in value.items()}
    return [inner(item) for item in value] if isinstance(value, list) else (type(value), value)


def is_delivered(value, argument, result):
    """Compares the argument and result with the original. Results do not record which fields were set."""
    return snapshot(argument) == snapshot(value) and snapshot(result, False) == snapshot(value, False)


def model(config=None, **fields):
    return pydantic.create_model("Model", __config__=pydantic.ConfigDict(**config or {}), **fields)


def record(*fields, **namespace):
    return dataclasses.make_dataclass("Record", fields, namespace=namespace)


def assign(value, **attributes):
    for name, item in attributes.items():
        object.__setattr__(value, name, item)
    return value


class Patch(pydantic.BaseModel):
    name: str | None = None
    phone: str | None = None


class AdminPatch(Patch):
    role: str = "admin"


class Cat(pydantic.BaseModel, extra="forbid"):
    kind: typing.Literal["cat"] = "cat"


class Dog(pydantic.BaseModel, extra="forbid"):
    kind: typing.Literal["dog"] = "dog"


class Session(pydantic.BaseModel):
    user: str
    _token: str = ""
    _lock: typing.Any = pydantic.PrivateAttr(default_factory=threading.Lock)

    @pydantic.computed_field
    def shout(self) -> str:
        return self.user.upper()

    @functools.cached_property
    def initial(self):
        return self.user[0]


@dataclasses.dataclass
class Area:
    side: int
    area: int = dataclasses.field(init=False)
    lock: threading.Lock = dataclasses.field(init=False, default_factory=threading.Lock)

    def __post_init__(self):
        self.area = self.side**2


@dataclasses.dataclass
class Scaled:
    size: int
    factor: dataclasses.InitVar[int]

    def __post_init__(self, factor):
        self.size *= factor


@dataclasses.dataclass
class Offset:
    start: int

    def __init__(self, start):
        self.start = start + 1


@pydantic.dataclasses.dataclass
class Limits:
    limit: int = Field(10, validation_alias="maxItems")
    pause: datetime.timedelta = datetime.timedelta(0)


class Status(str, enum.Enum):
    OPEN = "open"


def double(value):
    return value * 2


def with_token(session):
    session._token = "abc"
    return session


LOSSLESS_VALUES = {
    "serialization alias": model(limit=(int, Field(10, serialization_alias="maxItems")))(limit=99),
    "validation alias": model(limit=(int, Field(10, validation_alias="maxItems")))(maxItems=99),
    "swapped aliases": model(a=(int, Field(serialization_alias="b")), b=(int, Field(serialization_alias="a")))(a=1, b=2),
    "alias path": model(
        first=(str, Field(validation_alias=pydantic.AliasPath("names", 0))), last=(str, Field(validation_alias=pydantic.AliasPath("names", 1)))
    )(names=["Ann", "Lee"]),
    "alias generator": model({"alias_generator": pydantic.AliasGenerator(serialization_alias=str.upper)}, limit=(int, 1))(limit=2),
    "excluded at its default": model(internal=(int, Field(0, exclude=True)))(),
    "patch": Patch(name="Ann"),
    "patch with null": Patch(phone=None),
    "nested patches": model(byId=(dict[int, list[Patch]], ...))(byId={7: [Patch(name="Ann"), Patch()]}),
    "patch in a dataclass": record(("patch", Patch))(Patch(name="Ann")),
    "patch in a dataclass in a model": (lambda inner: model(inner=(inner, ...))(inner=inner(Patch(name="Ann"))))(record(("patch", Patch))),
    "patch that forbids extra": model({"extra": "forbid"}, name=(str | None, None), tags=(list[str], Field(default_factory=list)))(name="Ann"),
    "default that does not validate": model(name=(str, None), phone=(str, None))(name="Ann"),
    "generated default": model(id=(uuid.UUID, Field(default_factory=uuid.uuid4)))(),
    "unset secret": model(token=(pydantic.SecretStr, pydantic.SecretStr("default")))(),
    "extra fields": model({"extra": "allow"}, name=(str, ""))(color="red"),
    "root model": pydantic.RootModel[list[Patch]]([Patch(name="Ann")]),
    "scalar root model": pydantic.RootModel[int](3),
    "pydantic dataclass": Limits(maxItems=99, pause=datetime.timedelta(seconds=2)),
    "pydantic dataclass in a model": model(limits=(Limits, ...))(limits=Limits(maxItems=99)),
    "init=False": assign(record(("y", int, dataclasses.field(init=False, default=0)))(), y=5),
    "generated init=False": record(("id", uuid.UUID, dataclasses.field(init=False, default_factory=uuid.uuid4)))(),
    "frozen init=False": assign(dataclasses.make_dataclass("Frozen", [("y", int, dataclasses.field(init=False, default=0))], frozen=True)(), y=5),
}


@pytest.mark.parametrize("name", LOSSLESS_VALUES)
def test_a_value_arrives_unchanged(name):
    value = LOSSLESS_VALUES[name]
    assert is_delivered(value, *round_trip(value))


@pytest.mark.parametrize(
    "value, kind, message",
    [
        (model(token=(pydantic.SecretStr, ...))(token="made-up"), None, r"\.token: a secret is not sent.*use_codec"),
        (model(internal=(int, Field(0, exclude=True)))(internal=5), None, r"\.internal: an excluded field is not sent"),
        (model(id=(str, Field(default_factory=lambda: uuid.uuid4().hex, exclude=True)))(), None, r"\.id: an excluded field is not sent"),
        (model(token=(pydantic.SecretStr, Field(exclude=True)))(token="made-up"), None, r"\.token"),
        (model(keys=(list[pydantic.SecretBytes], ...))(keys=[b"made-up"]), None, r"\.keys\[0\]: a secret is not sent"),
        (model(n=(typing.Annotated[int, pydantic.AfterValidator(double)], ...))(n=1), None, r"\.n: 2 would arrive as 4.*idempotent"),
        (model(n=(typing.Annotated[float, pydantic.PlainSerializer(round)], ...))(n=1.25), None, r"\.n: 1.25 would arrive as 1"),
        (with_token(Session(user="ann")), None, r"\._token: .*Private attributes are not sent"),
        (model(patch=(Patch, ...))(patch=AdminPatch()), None, r"\.patch: an instance of AdminPatch would arrive as Patch"),
        (model(data=(dict, ...))(data={"at": datetime.date(2026, 1, 2)}), None, r"\.data\.at: .* would arrive as '2026-01-02'"),
        (model({"extra": "allow"})(price=decimal.Decimal(1)), None, r"\.price: Decimal"),
        (model(image=(bytes, ...))(image=b"\xff"), None, r"\.image: pydantic cannot convert it"),
        (model(at=(datetime.datetime, ...))(at=REPEATED_HOUR), None, r"\.at: .*time zone"),
        (Patch.model_construct(name=7), None, r": the receiver could not rebuild.*name"),
        (record(("n", int), __post_init__=lambda self: assign(self, n=self.n * 2))(1), None, r"\.n: 2 would arrive as 4"),
        (Scaled(1, 2), None, r": the receiver could not rebuild.*factor"),
        (Offset(1), None, r"\.start: 2 would arrive as 3"),
        (assign(record(("n", int))(1), note="x"), None, r"\.note: .*make it a field"),
        (assign(Area(2), lock=None), None, r"\.lock: .*cannot be serialized.*compare=False"),
        (2**53 + 1, float, r": 9007199254740993 would be rounded"),
        (10**400, float, ": is too large for a float"),
        (datetime.time(1, tzinfo=ZURICH), None, ": .*time zone"),
        (datetime.timedelta(days=10**8, microseconds=1), None, ": .*would arrive as"),
        (pathlib.PureWindowsPath("a\\b"), pathlib.PurePath, ": .*would arrive as"),
        ({"rows": [{7: "a"}]}, typing.Any, r"\.rows\[0\]: the key 7 would arrive as a string"),
        ({7: "a"}, dict, ": the key 7"),
        ({(1, 2)}, set, ": its tuples would arrive as lists"),
    ],
    ids=itertools.count(),
)
def test_a_value_that_would_change_is_rejected(value, kind, message):
    with pytest.raises(TypeError, match=rf"(?s)^identity\(value\){message}") as raised:
        identity_task(kind or type(value))[1].call(value)
    assert "made-up" not in f"{raised.value}"


def test_a_result_that_would_change_fails_its_task():
    login = model(token=(pydantic.SecretStr, ...))
    with pytest.raises(apus.Failure, match=r"result\.token: a secret is not sent") as raised:
        identity_task(login)[0].call("identity", {"value": {"token": "made-up"}})
    assert (raised.value.type, raised.value.retryable) == ("invalid_result", False)


def test_documented_conversions_do_not_raise():
    assert round_trip((1, (2,)), typing.Any)[0] == [1, [2]]
    assert round_trip(model(data=(typing.Any, ...))(data=(1, 2)))[0].data == [1, 2]
    assert round_trip(Status.OPEN, str)[0] == round_trip(Status.OPEN, typing.Any)[0] == "open"
    aware = REPEATED_HOUR.replace(tzinfo=ZURICH)
    for copy in (round_trip(aware)[0], round_trip(model(at=(datetime.datetime, ...))(at=aware))[0].at):
        assert copy.isoformat() == "2026-10-25T02:30:00+01:00"
    worker = apus.Worker("http://127.0.0.1:1")
    worker.task(task_type="count")(lambda: {2026: 1})
    assert worker.call("count", {}) == {"2026": 1}


@pytest.mark.parametrize("default", [{}, {"default": ""}])
def test_a_result_omits_excluded_fields_and_the_list_of_unset_fields(default):
    user = model(name=(str, ...), phone=(str | None, None), password=(str, Field(exclude=True, **default)))(name="Ann", password="made-up")
    assert identity_task(type(user))[1].definition.result.dump(user, "result") == {"name": "Ann", "phone": None}


def test_derived_state_is_rebuilt_and_not_sent():
    session = Session(user="ann")
    assert session.initial == "a" and payload_of(session) == {"user": "ann"} and round_trip(session)[0].shout == "ANN"
    settings = model(key=(str, Field(default_factory=lambda: "made-up", exclude=True)))()
    assert payload_of(settings) == {} and round_trip(settings)[0].key == "made-up"
    assert payload_of(Area(3)) == {"side": 3} and round_trip(Area(3))[0].area == 9


def test_a_set_in_a_model_is_sent_sorted():
    names = {f"name {number:02}" for number in range(20)}
    assert payload_of(model(names=(set[str], ...))(names=names)) == {"names": sorted(names)}


def test_a_time_dependent_default_is_sent():
    value = record(("day", datetime.date, dataclasses.field(init=False, default_factory=datetime.date.today)))()
    assert payload_of(value) == {"day": value.day.isoformat()}


def test_a_naive_datetime_keeps_its_fold():
    assert [round_trip(REPEATED_HOUR.replace(fold=fold))[0].fold for fold in (0, 1)] == [0, 1]
    assert datetime.datetime.fromisoformat(payload_of(REPEATED_HOUR)) == REPEATED_HOUR


def test_a_union_delivers_the_member_that_was_sent():
    short, long = model(name=(str, ...)), model(name=(str, ...), age=(int, ...))
    assert type(round_trip(long(name="a", age=1), short | long)[0]) is long
    assert type(round_trip(model(pet=(Cat | Dog, Field(discriminator="kind")))(pet=Dog()))[0].pet) is Dog


def test_a_cycle_is_rejected():
    node = record(("children", list))([])
    node.children.append(node.children)
    with pytest.raises(TypeError, match="contains itself"):
        round_trip(node)


def test_every_member_of_the_released_format_is_still_sent():
    order = model(id=(int, ...), state=(str, "new"), limit=(int, Field(1, serialization_alias="maxItems")))(id=1, limit=2)
    assert payload_of(order) == order.model_dump(mode="json", by_alias=True) | {"limit": 2, "apus:unset": ["state"]}


# Property test with generated types

LEAVES = [
    (int, [0, 7, 10**20]),
    (str, ["", "ü"]),
    (float, [0.5, -3.0]),
    (decimal.Decimal, [decimal.Decimal("1.50")]),
    (bool, [True, False]),
    (datetime.date, [datetime.date(2026, 1, 2)]),
    (Status, [Status.OPEN]),
    (int | None, [None, 1]),
]
ALIASES = [
    lambda name: {},
    lambda name: {"alias": f"{name}A"},
    lambda name: {"serialization_alias": f"{name}S"},
    lambda name: {"validation_alias": f"{name}V"},
    lambda name: {"validation_alias": pydantic.AliasChoices(f"{name}C", f"{name}D")},
    lambda name: {"validation_alias": f"{name}V", "serialization_alias": f"{name}S"},
]


class Generator:
    """Generates a type, and a function that returns values of it. `may_raise` records whether a lossy feature was used."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.may_raise = self.has_excluded = False

    def any_type(self, depth, in_model):
        choice = self.random.choice(["leaf", "list", "dict", "optional", "model", "model", "dataclass", "root"] if depth else ["leaf"])
        if choice == "leaf":
            kind, values = self.random.choice(LEAVES)
            return kind, lambda: self.random.choice(values)
        if choice in ("model", "dataclass"):
            return getattr(self, choice)(depth - 1, in_model)
        kind, make = self.any_type(depth - 1, in_model or choice == "root")
        if choice == "root":
            self.may_raise |= type(None) in typing.get_args(kind)
            return pydantic.RootModel[kind], lambda: pydantic.RootModel[kind](make())
        if choice == "optional":
            return kind | None, lambda: self.random.choice([None, make()])
        return (list[kind], lambda: [make(), make()]) if choice == "list" else (dict[int, kind], lambda: {1: make()})

    def model(self, depth, _):
        extra, fields, makers = self.random.choice(["ignore", "ignore", "forbid", "allow"]), {}, {}
        for name in "abc"[: self.random.randint(1, 3)]:
            kind, make = self.any_type(depth, True)
            if self.random.random() < 0.06:
                self.may_raise = True
                kind, make = self.random.choice(
                    [
                        (pydantic.SecretStr, lambda: pydantic.SecretStr("made-up")),
                        (Patch, AdminPatch),
                        (typing.Any, lambda: uuid.UUID(int=1)),
                        (typing.Annotated[int, pydantic.AfterValidator(double)], lambda: self.random.randrange(2)),
                    ]
                )
            options = self.random.choice(ALIASES)(name) | ({"exclude": True} if self.random.random() < 0.04 else {})
            # Where an unset field is omitted, a random factory could agree at submission by chance.
            self.has_excluded |= "exclude" in options
            has_factory = extra == "ignore" and not options.get("exclude")
            defaults = [{}, {"default": make()}, *([{"default_factory": make}] if has_factory else [])]
            default = self.random.choice(defaults)
            alias = options.get("validation_alias") or options.get("alias") or name
            fields[name], makers[getattr(alias, "choices", [alias])[-1]] = (kind, Field(**options, **default)), (make, bool(default))
        kind = model({"extra": extra, "populate_by_name": self.random.random() < 0.3}, **fields)
        extras = {"other": [1]} if extra == "allow" else {}
        return kind, lambda: kind(**{key: make() for key, (make, optional) in makers.items() if not optional or self.random.random() < 0.5}, **extras)

    def dataclass(self, depth, in_model):
        (first, make_first), (second, make_second) = self.any_type(depth, in_model), self.any_type(0 if in_model else depth, in_model)
        is_init, is_doubled = self.random.random() < 0.6, self.random.random() < 0.06
        # Inside a model, pydantic builds the dataclass, and ignores `init=False` fields.
        self.may_raise |= is_doubled or in_model and not is_init
        hook = {"__post_init__": lambda self: assign(self, n=self.n * 2)} if is_doubled else {}
        default = make_second()
        kind = record(("a", first), ("n", int), ("b", second, dataclasses.field(init=is_init, default_factory=lambda: default)), **hook)
        return kind, lambda: assign(kind(make_first(), 1), b=make_second())


@pytest.mark.parametrize("first_seed", range(0, 600, 100))
def test_generated_values_arrive_equal_or_raise(first_seed):
    arrived = 0
    for seed in range(first_seed, first_seed + 100):
        generator = Generator(seed)
        try:
            kind, make = (generator.model if seed % 3 else generator.dataclass)(2, False)
        except pydantic.PydanticUserError:
            continue  # pydantic does not allow `init=False` together with extra fields.
        value = make()
        before = snapshot(value)
        try:
            copies = round_trip(value, kind)
        except TypeError as error:
            assert (generator.may_raise or generator.has_excluded) and f"{error}".startswith("identity(value)"), (seed, value, error)
            continue
        arrived += 1
        # A result omits excluded fields, and in an argument one that was set to its default arrives as unset.
        is_equal = snapshot(copies[0], False) == snapshot(value, False) if generator.has_excluded else is_delivered(value, *copies)
        assert is_equal and snapshot(value) == before, (seed, value)
    assert 50 < arrived < 100
