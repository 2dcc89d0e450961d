"""During a deploy or rollback, a worker gets payloads from another code version. Such tasks are retried, and the error names the field."""

import dataclasses
import enum
import typing

import apus
import pytest
from harness import until

pytestmark = pytest.mark.portable


class Carrier(enum.Enum):
    POST = "post"


@dataclasses.dataclass
class Address:
    street: str


@dataclasses.dataclass
class Locker:
    number: int
    carrier: Carrier = Carrier.POST


@pytest.fixture
def worker():
    worker = apus.Worker("http://127.0.0.1:1")

    @worker.task
    def ship(
        order: int,
        to: Address | None = None,
        via: Address | Locker | None = None,
        speed: typing.Literal["slow"] | None = None,
        carrier: Carrier | None = None,
    ) -> None: ...

    @worker.task("raw")
    def raw(payload: Address): ...

    @worker.task
    def merged(rows: list[Address]) -> None: ...

    @worker.task(chunk=5)
    def chunked(rows: list[Address]) -> list[str]:
        return [row.street for row in rows]

    return worker


NEWER_ADDRESS = {"street": "x", "floor": 0}


@pytest.mark.parametrize(
    "task_type, payload, message",
    [
        ("ship", {"order": 1, "gift": True}, "ship() has no parameter 'gift'"),
        ("ship", {}, "ship(order) is missing"),
        ("ship", {"order": "A-1"}, "ship(order): must be int, got 'A-1'"),
        ("ship", {"order": 1, "to": NEWER_ADDRESS}, "ship(to) has no field 'floor'"),
        ("ship", {"order": 1, "to": {}}, "ship(to).street is missing"),
        ("ship", {"order": 1, "via": NEWER_ADDRESS}, "As Address: ship(via) has no field 'floor'"),
        ("ship", {"order": 1, "via": {"number": 1, "carrier": "drone"}}, "ship(via).carrier: must be Carrier ('post'), got 'drone'"),
        ("ship", {"order": 1, "speed": "fast"}, "ship(speed): must be 'slow', got 'fast'"),
        ("ship", {"order": 1, "apus:defaults": {"carrier": "drone"}}, "ship(carrier): must be Carrier"),
        ("ship", [{"orders": [1]}], "must be an object of arguments"),
        ("raw", NEWER_ADDRESS, "payload has no field 'floor'"),
        ("merged", [{"rows": []}, {"rows": [NEWER_ADDRESS]}], "merged(rows)[0] has no field 'floor'"),
        ("merged", [{"rows": []}, {"rows": [], "urgent": True}], "merged() has no parameter 'urgent'"),
        ("merged", [{"addresses": []}], "merged() has no parameter 'addresses'"),
        ("chunked", [NEWER_ADDRESS], "chunked(rows) has no field 'floor'"),
    ],
)
def test_a_payload_of_another_version_is_retried(worker, task_type, payload, message):
    with pytest.raises(apus.Failure) as raised:
        worker.call(task_type, payload)
    assert message in f"{raised.value}" and (raised.value.type, raised.value.retryable) == ("invalid_payload", True)


def test_the_rest_of_a_chunk_completes(worker):
    result, error = worker.call("chunked", [{"street": "a"}, NEWER_ADDRESS])
    assert result == "a" and error.retryable


def test_a_payload_that_no_version_sends_is_final(worker):
    with pytest.raises(apus.Failure, match="must be an object of arguments") as raised:
        worker.call("ship", "text")
    assert not raised.value.retryable


def test_a_new_model_in_a_union_is_not_mistaken_for_an_old_one(worker):
    pydantic = pytest.importorskip("pydantic")
    cat, dog = pydantic.create_model("Cat", name=(str, ...)), pydantic.create_model("Dog", name=(str, ...), breed=(str, ...))

    @worker.task
    def feed(pet: cat | dog) -> None: ...

    with pytest.raises(apus.Failure, match="has no field 'wings'") as raised:
        worker.call("feed", {"pet": {"name": "a", "wings": 2}})
    assert raised.value.retryable


def test_a_new_worker_completes_what_an_old_one_could_not_read(node, monkeypatch):
    """The old caller ignores a new field in the result, and reports a field that it cannot decode."""
    monkeypatch.setenv("APUS_URL", node.url)
    old, new = apus.Worker(node.url), apus.Worker(node.url)

    @old.task(task_type="relocate")
    def old_relocate(street: str) -> Locker: ...

    @new.task(max_retries=100, retry=apus.exponential(0.05, max=0.2))
    def relocate(street: str, carrier: str = "post") -> dict:
        return {"number": 1, "carrier": carrier, "floor": 2}

    with old.running():
        readable, unreadable = relocate.submit("a", "post"), relocate.submit("a", "drone")
        until(lambda: node.task(readable.id)["attempt"] > 1, "the old worker gets the task again")
    with new.running():
        assert old_relocate.handle(readable.id).result() == Locker(1)
        with pytest.raises(TypeError, match=r"the result of relocate\.carrier: must be Carrier"):
            old_relocate.handle(unreadable.id).result()
