"""A task's error message lists the exception's cause, then its source location, then its traceback."""

import re
import sys
import textwrap

import pytest
from harness import LIBRARY, Program
from test_process_worker import Worker

pytestmark = [pytest.mark.second_tier, pytest.mark.python_versions]

PAY = """\
    import json

    class PaymentError(Exception):
        pass

    def charge(text):
        raise PaymentError(text)

    def chain(_):
        try:
            {}["valid_until"]
        except KeyError as error:
            raise PaymentError("card expired") from error

    def hidden(_):
        try:
            {}["valid_until"]
        except KeyError:
            raise PaymentError("card expired") from None

    def parse(text):
        json.loads(b"\\xff\\xfe\\x00")

    def group(_):
        try:
            charge("first")
        except PaymentError as error:
            member = error
        raise ExceptionGroup("some have failed", [member, KeyError(2)])

    def circle(_):
        one, other = ValueError("one"), KeyError()
        one.__cause__, other.__cause__ = other, one
        raise one

    def deep(depth):
        return deeper(depth - 1) if depth else charge("é" * 5000)

    def deeper(depth):
        return deep(depth)

    def library(_):
        import apus
        apus.Client("http://127.0.0.1:1").submit("echo", {"tags": {1}})
    """


@pytest.fixture(scope="module")
def shop(tmp_path_factory, node):
    directory = tmp_path_factory.mktemp("causes")
    (directory / "shop").mkdir()
    (directory / "shop/pay.py").write_text(textwrap.dedent(PAY))
    program = Program(
        directory,
        """
        import sys, apus, shop.pay
        worker = apus.Worker(sys.argv[1], app="shop 42")

        @worker.task("pay")
        def pay(payload):
            getattr(shop.pay, payload[0])(payload[1])

        worker.run()
        """,
        node.url,
    )
    yield lambda *payload: node.wait_for_task(node.submit("pay", payload, max_retries=0))
    program.kill()


@pytest.mark.parametrize(
    "function, argument, cause, location",
    [
        ("charge", "card expired", "card expired", "7 in charge"),
        ("charge", "", "", "7 in charge"),
        ("charge", "two\r\n  at a.py:1 in lines", "two at a.py:1 in lines", "7 in charge"),
        ("chain", None, "card expired [KeyError: 'valid_until']", "13 in chain"),
        ("hidden", None, "card expired", "19 in hidden"),
        ("parse", None, "'utf-16-le' codec can't decode byte 0x00 in position 2: truncated data", "22 in parse"),
        pytest.param(
            "group",
            None,
            "some have failed (2 sub-exceptions) [PaymentError: first]",
            "7 in charge",
            marks=pytest.mark.skipif(sys.version_info < (3, 11), reason="needs Python 3.11"),
        ),
        ("circle", None, "one [KeyError]", "34 in circle"),
    ],
)
def test_an_error_starts_with_its_cause_and_location(shop, function, argument, cause, location):
    first, second, empty, trace = shop(function, argument)["error"]["message"].split("\n", 3)
    assert (first, second, empty) == (cause, f"  at shop/pay.py:{location}, shop 42", "")
    assert "Traceback (most recent call last):" in trace and "in pay\n" in trace and f"{LIBRARY}" not in trace


def test_library_frames_are_omitted_from_the_traceback(shop):
    message = shop("library", None)["error"]["message"]
    assert message.split("\n")[1] == "  at shop/pay.py:44 in library, shop 42" and f"{LIBRARY}" not in message, message


def test_a_long_traceback_is_truncated_in_the_middle_and_events_keep_the_cause(shop, node):
    task = shop("deep", 200)
    message = task["error"]["message"]
    head = "é" * 148 + " ...\n  at shop/pay.py:7 in charge, shop 42\n\nTraceback (most recent call last):\n"
    assert message.startswith(head) and 4000 < len(message.encode()) < 4096
    assert re.search(r"in pay\n.*\n  \.\.\. .*in charge\n.*PaymentError: é.*é\n$", message, re.DOTALL), message
    messages = [event["error"]["message"] for event in node.request("GET", f"/api/tasks/{task['id']}/events")["events"] if event["error"]]
    assert messages and all(text.startswith(head) for text in messages)


@pytest.mark.parametrize("options, version", [((), ""), (("--app", "shop 43"), ", shop 43")])
def test_the_error_location_includes_the_app_version_if_set(tmp_path, node, options, version):
    names = [f"{kind}{len(options)}" for kind in ("plain", "awaited")]
    worker = Worker(
        tmp_path,
        f"""\
        import apus

        @apus.task
        def {names[0]}():
            raise OSError("no way")

        @apus.task
        async def {names[1]}():
            raise OSError("no way")
        """,
        node.url,
        *options,
    )
    try:
        for name, line in zip(names, (5, 9)):
            message = node.wait_for_task(node.submit(name, {}, max_retries=0))["error"]["message"]
            assert message.startswith(f"no way\n  at tasks.py:{line} in {name}{version}\n\nTraceback"), message
            assert message.count("File") == 1, message
    finally:
        worker.kill()


@pytest.mark.parametrize("size", [4096, 4097, 100_000])
def test_a_node_keeps_the_start_and_end_of_a_long_error_message(node, size):
    lease_request = {"worker": "other", "task_types": [f"other{size}"]}
    node.request("POST", "/api/leases", lease_request)
    id = node.submit(f"other{size}", max_retries=0)
    lease = node.request("POST", "/api/leases", lease_request | {"wait": 30})["leases"][0]["lease"]
    text = "the cause\n".ljust(size - 7, "x") + "the end"
    node.request("POST", f"/api/leases/{lease}/fail", {"message": text})
    message = node.wait_for_task(id)["error"]["message"]
    assert message.startswith("the cause\n") and message.endswith("the end") and len(message) == 4096
    assert (message == text) == (size == 4096)
