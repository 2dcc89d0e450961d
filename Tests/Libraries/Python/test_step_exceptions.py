"""The copy of a step's exception that a replay raises."""

import collections
import dataclasses
import datetime
import decimal
import enum
import errno
import io
import json
import subprocess
import sys
import threading
import urllib.error
import uuid

import apus
import pytest
from apus.encoding import to_json
from apus.saved_exceptions import abridge_exception, dump_exception, load_exception

pytestmark = pytest.mark.python_versions

Point = collections.namedtuple("Point", "x y")


class Reason(enum.Enum):
    EXPIRED = 3


@dataclasses.dataclass(frozen=True)
class Card:
    brand: str
    limit: decimal.Decimal


class KeywordOnly(Exception):
    def __init__(self, *, code, detail=None):
        super().__init__(f"declined with {code}")
        self.code, self.detail = code, detail


class CustomNew(OSError):
    def __new__(cls, host, port, secure):
        return super().__new__(cls)

    def __init__(self, host, port, secure):
        super().__init__(errno.ECONNREFUSED, f"{host}:{port}")


class Slotted(Exception):
    __slots__ = ("code",)

    def __init__(self, code):
        self.code = code


@dataclasses.dataclass(frozen=True)
class Frozen(Exception):
    code: int


class Mixed(KeyError, Slotted):
    pass


class BrokenMessage(Exception):
    def __str__(self):
        raise ValueError


def copy(error):
    return load_exception(json.loads(to_json(dump_exception(error))))


def raised_by(function, *arguments):
    with pytest.raises(BaseException) as raised:
        function(*arguments)
    return raised.value


VALUES = [
    (1, {2: b"\xff"}, {3}, 1 << 2000, float("inf")),
    [Reason.EXPIRED, Card("visa", decimal.Decimal("1.5")), Point(1, 2), uuid.UUID(int=1)],
    {"apus:encoded": [datetime.datetime(2030, 1, 1, tzinfo=datetime.timezone.utc), datetime.timedelta(1, 2, 3)]},
]


@pytest.mark.parametrize(
    "error, names",
    [
        (ValueError(), ""),
        (KeyError("a"), ""),
        (KeywordOnly(code=51, detail=VALUES), "code detail"),
        (CustomNew("host", 1, True), "errno strerror"),
        (Slotted(7), "code"),
        (Frozen(7), "code"),
        (Mixed("a"), ""),
        (FileNotFoundError(errno.ENOENT, "missing", "a.txt"), "errno strerror filename filename2"),
        (raised_by(b"\xff".decode), "encoding object start end reason"),
        (raised_by(json.loads, "{"), "pos lineno msg"),
        (raised_by(compile, "1 +", "a.py", "exec"), "lineno msg"),
        (ModuleNotFoundError("missing", name="a"), "name"),
        (subprocess.CalledProcessError(2, ["ls"], b"output"), "returncode cmd stdout"),
        (urllib.error.HTTPError("http://a", 402, "Pay", {}, io.BytesIO()), "code reason"),
        (SystemExit(3), "code"),
        (apus.Failure("no", type="declined", retryable=False, retry_after=datetime.timedelta(1)), "type retryable retry_after"),
        (apus.Refused(409, {"detail": "conflict"}), "status problem"),
        (apus.TaskFailed({"id": "a", "status": "failed"}), "task"),
        (ValueError("x" * 500_000), ""),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_copy_has_the_class_message_and_attributes(error, names):
    def observe(error):
        return [type(error), f"{error}", error.args, *(getattr(error, name) for name in names.split())]

    assert observe(copy(error)) == observe(error)


def test_an_object_is_replaced_by_its_public_data_without_what_it_refers_to():
    class Response:
        def __init__(self, inner=None):
            self.status_code, self._secret, self.request, self.token = 402, "sesame", inner, "sesame" * (not inner)

    error = KeywordOnly(code=threading.Lock(), detail=Response(Response()))
    error.args = (error.detail, error)
    replayed = copy(error)
    assert replayed.detail.status_code == 402 and "sesame" not in f"{dump_exception(error)}"
    with pytest.raises(AttributeError, match="read it inside the step"):
        replayed.detail.json()


def test_a_message_that_depends_on_an_unsaved_object_is_kept():
    error = ValueError(threading.Lock())
    assert (f"{copy(error)}", type(copy(error)).__name__, isinstance(copy(error), ValueError)) == (f"{error}", "ValueError", True)


def test_faulty_and_oversized_exceptions_keep_their_class():
    nested = []
    for _ in range(2000):
        nested = [nested]
    for error in (BrokenMessage(), KeyError("\udcff"), KeywordOnly(code=1, detail=[nested, list(range(200_000))]), ValueError("x" * 9_000_000)):
        assert isinstance(copy(error), type(error)) and len(to_json(dump_exception(error))) < 3_000_000
        assert isinstance(load_exception(abridge_exception(dump_exception(error))), type(error))


def test_a_cause_is_kept():
    error = KeywordOnly(code=1)
    error.__cause__ = Slotted(2)
    assert copy(error).__cause__.code == 2


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs Python 3.11")
def test_a_group_keeps_its_structure():
    group = ExceptionGroup("outer", [KeyError(1), ExceptionGroup("inner", [Slotted(2)])])  # noqa: F821
    assert (repr(copy(group)), f"{copy(group)}") == (repr(group), f"{group}")


def test_a_missing_class_is_not_imported_and_its_bases_still_match():
    error = load_exception({"classes": ["this:Gone", "builtins:KeyError"], "args": ["a"], "attributes": {"code": 1}})
    assert (type(error).__name__, isinstance(error, KeyError), error.code, "this" in sys.modules) == ("Gone", True, 1, False)


def test_a_stored_name_of_something_else_is_not_called():
    assert type(load_exception({"classes": ["builtins:print", "builtins:Exception"], "args": ["a"]})).__name__ == "print"


def test_a_class_of_the_main_module_is_found_under_its_import_name():
    assert type(load_exception({"classes": ["__main__:Slotted", "builtins:Exception"]})) is Slotted


def test_a_local_class_is_matched_among_its_namesakes():
    def define():
        return type("Declined", (Exception,), {"__qualname__": f"job.<locals>.Declined{suffix}"})

    suffix = uuid.uuid4().hex
    classes = [define() for _ in range(3)]
    assert all(isinstance(copy(classes[0]()), kind) for kind in classes)
    visible = classes[1]
    replayed = copy(classes[0]())
    assert type(replayed) is visible


def test_a_pydantic_error_keeps_its_class_and_errors():
    import pydantic

    class Order(pydantic.BaseModel):
        count: int

        @pydantic.field_validator("count")
        def check(cls, count):
            raise ValueError("too many")

    for count in ("many", 1):
        error = raised_by(Order.model_validate, {"count": count})
        assert (type(copy(error)), f"{copy(error)}") == (pydantic.ValidationError, f"{error}")
