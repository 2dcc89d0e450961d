"""An option that is a function of the arguments is computed only from real values, and a computed key is not a template."""

import contextlib
import dataclasses
import json
import zlib

import apus
import pytest
from apus.process_state import process_state
from apus.testing import Cluster

pytestmark = pytest.mark.portable

KEYS = ("unique", "ordering_key", "fairness_key")


@dataclasses.dataclass
class Customer:
    name: str


@apus.task
def statement(customer, month=1, payer: Customer | None = None):
    return customer


@pytest.fixture
def flow():
    return apus.Workflow()


@pytest.fixture
def found(flow):
    return flow.add("echo", "ann", ref="find")


def or_default(customer):
    with contextlib.suppress(TypeError):
        return customer["name"]
    return "nobody"


@pytest.mark.parametrize(
    ("option", "function"),
    [
        ("unique", lambda customer, *_: f"{customer}"),
        ("unique", lambda customer, *_: {"key": customer}),
        ("unique", {"key": lambda *arguments: repr(arguments)}),
        ("ordering_key", lambda customer, *_: customer.ref),
        ("ordering_key", lambda customer, *_: "-".join(["a", customer])),
        ("fairness_key", lambda customer, *_: json.dumps(customer)),
        ("fairness_key", lambda customer, *_: or_default(customer)),
        ("metadata", lambda customer, *_: {"customer": customer}),
        ("queue", lambda customer, *_: "vip" if customer == "ann" else "default"),
        ("queue", lambda customer, *_: "names" if isinstance(customer, str) else "default"),
        ("priority", lambda customer, *_: 8 if customer else 2),
        ("delay", lambda customer, *_: 2 * customer),
    ],
)
def test_an_option_cannot_use_a_placeholder(flow, found, option, function):
    task = statement.with_options(**{option: function})
    for add in (lambda: flow.add(task.call(found)), lambda: flow.add(task.call(flow.signal("name"))), lambda: flow.add("noop", undo=task)):
        with pytest.raises(TypeError, match=rf"statement: the option {option} is computed from the argument customer, .* with_options\({option}="):
            add()


def test_a_placeholder_inside_an_argument_is_no_value_either(flow, found):
    task = statement.with_options(unique=lambda *arguments: f"{arguments}")
    with pytest.raises(TypeError, match="the option unique is computed from the argument customer"):
        flow.add(task.call([found, found]))
    for arguments in (([found, 1],), ({"a": found},), ("ann", 1, Customer(found))):
        with pytest.raises(TypeError, match=r"statement\((customer|payer)\)"):
            task.call(*arguments)


def test_an_option_cannot_contain_a_placeholder(flow, found):
    for use in (
        lambda: statement.with_options(unique=f"of-{found}").call("ann"),
        lambda: statement.with_options(unique=lambda *_: {"key": str(found)}).call("ann"),
        lambda: flow.add("noop", ordering_key=f"{flow.signal('name')}"),
        lambda: flow.add("noop", metadata={"customer": found}),
        lambda: apus.Workflow(idempotency_key=f"{[found]}"),
    ):
        with pytest.raises(TypeError, match=r"the option \w+ contains .*(step find|signal name).*no value until the workflow runs"):
            use()


def test_a_step_keeps_the_options_that_need_no_placeholder(flow, found):
    def of_customer(customer, *_):
        return f"{customer}"

    task = statement.with_options(unique=lambda _, month, __: f"month-{month}", fairness_key=of_customer, idempotency_key=of_customer)
    # The step overrides one option, and a workflow never uses the idempotency key of a call.
    flow.add(task.call(found, 3), fairness_key="all")
    step = flow.body["tasks"][1]
    assert (step["unique"], step["fairness_key"], "idempotency_key" in step) == ("month-3", "all", False)
    with pytest.raises(ZeroDivisionError):
        statement.with_options(delay=lambda _, month, __: 1 / month).call(found, 0)


@pytest.mark.parametrize("option", KEYS)
def test_a_computed_key_is_a_template_only_in_a_subscription(option):
    def key_of(id):
        key = cluster.client.task(id)[option]
        return key["key"] if option == "unique" else key

    task = statement.with_options(**{option: lambda customer, *_: f"of-{customer}"})
    with Cluster() as cluster:
        assert key_of(task.submit("{{payload.month}}", 3).id) == "of-%7B%7Bpayload.month}}"
        cluster.client.call("PUT", "/api/subscriptions/bills", {"topic": "bills", "task": task.call("{{payload.user}}").body})
        assert key_of(cluster.client.call("POST", "/api/topics/bills", {"payload": {"user": "ann"}})["tasks"][0]["id"]) == "of-ann"


@pytest.mark.parametrize("option", KEYS)
def test_a_key_cannot_refer_to_an_encoded_payload(option, monkeypatch):
    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(zlib.compress, zlib.decompress)
    with Cluster(), pytest.raises(ValueError, match=f"{option}: nodes cannot expand"):
        statement.with_options(**{option: "{{payload.customer}}"}).submit("ann")
