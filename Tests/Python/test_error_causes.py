"""An exception is told with its cause first, then its place, then its trace."""

import re
import sys
import textwrap

import pytest
from conftest import Program
from test_process_worker import Worker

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
    folder = tmp_path_factory.mktemp("causes")
    (folder / "shop").mkdir()
    (folder / "shop/pay.py").write_text(textwrap.dedent(PAY))
    program = Program(folder, """
        import sys, apus, shop.pay
        worker = apus.Worker(sys.argv[1], app="shop 42")

        @worker.task("pay")
        def pay(payload):
            getattr(shop.pay, payload[0])(payload[1])

        worker.run()
        """, node.url)
    yield lambda *payload: node.ended(node.submit("pay", payload, max_retries=0))
    program.kill()


@pytest.mark.parametrize("function, argument, cause, place", [
    ("charge", "card expired", "card expired", "7 in charge"),
    ("charge", "", "", "7 in charge"),
    ("charge", "two\r\n  at a.py:1 in lines", "two at a.py:1 in lines", "7 in charge"),
    ("chain", None, "card expired [KeyError: 'valid_until']", "13 in chain"),
    ("hidden", None, "card expired", "19 in hidden"),
    ("parse", None, "'utf-16-le' codec can't decode byte 0x00 in position 2: truncated data", "22 in parse"),
    pytest.param("group", None, "some have failed (2 sub-exceptions) [PaymentError: first]", "7 in charge",
                 marks=pytest.mark.skipif(sys.version_info < (3, 11), reason="ExceptionGroup needs Python 3.11")),
    ("circle", None, "one [KeyError]", "34 in circle"),
])
def test_the_cause_and_the_place_come_first(shop, function, argument, cause, place):
    first, second, empty, trace = shop(function, argument)["error"]["message"].split("\n", 3)
    assert (first, second, empty) == (cause, f"  at shop/pay.py:{place}, shop 42", "")
    assert "Traceback (most recent call last):" in trace and "in pay\n" in trace and "apus.py" not in trace


def test_frames_of_the_library_below_the_function_are_left_out(shop):
    message = shop("library", None)["error"]["message"]
    assert message.split("\n")[1] == "  at shop/pay.py:44 in library, shop 42" and "apus.py" not in message, message


def test_a_long_trace_loses_its_middle_and_events_keep_the_cause(shop, node):
    task = shop("deep", 200)
    message = task["error"]["message"]
    head = "é" * 148 + " ...\n  at shop/pay.py:7 in charge, shop 42\n\nTraceback (most recent call last):\n"
    assert message.startswith(head) and 4000 < len(message.encode()) < 4096
    assert re.search(r"in pay\n.*\n  \.\.\. .*in charge\n.*PaymentError: é.*é\n$", message, re.DOTALL), message
    told = [event["error"]["message"] for event in node.ask("GET", f"/api/tasks/{task['id']}/events")["events"] if event["error"]]
    assert told and all(text.startswith(head) for text in told)


@pytest.mark.parametrize("options, version", [((), ""), (("--app", "shop 43"), ", shop 43")])
def test_the_program_names_its_version_if_it_has_one(tmp_path, node, options, version):
    names = [f"{kind}{len(options)}" for kind in ("plain", "awaited")]
    worker = Worker(tmp_path, f"""\
        import apus

        @apus.task
        def {names[0]}():
            raise OSError("no way")

        @apus.task
        async def {names[1]}():
            raise OSError("no way")
        """, node.url, *options)
    try:
        for name, line in zip(names, (5, 9)):
            message = node.ended(node.submit(name, {}, max_retries=0))["error"]["message"]
            assert message.startswith(f"no way\n  at tasks.py:{line} in {name}{version}\n\nTraceback"), message
            assert message.count("File") == 1, message
    finally:
        worker.kill()


@pytest.mark.parametrize("size", [4096, 4097, 100_000])
def test_a_node_keeps_both_ends_of_what_any_worker_tells(node, size):
    ask = {"worker": "other", "task_types": [f"other{size}"]}
    node.ask("POST", "/api/leases", ask)
    id = node.submit(f"other{size}", max_retries=0)
    lease = node.ask("POST", "/api/leases", ask | {"wait": 30})["leases"][0]["lease"]
    text = "the cause\n".ljust(size - 7, "x") + "the end"
    node.ask("POST", f"/api/leases/{lease}/fail", {"message": text})
    message = node.ended(id)["error"]["message"]
    assert message.startswith("the cause\n") and message.endswith("the end") and len(message) == 4096
    assert (message == text) == (size == 4096)
