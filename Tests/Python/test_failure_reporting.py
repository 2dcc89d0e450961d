"""What is wrong with a value is told with its place, and how a failure is told never decides what becomes of the task."""

from datetime import datetime

import pytest
from conftest import Program, until


@pytest.fixture(scope="module")
def shop(tmp_path_factory, node):
    program = Program(tmp_path_factory.mktemp("shop"), """
        import datetime, decimal, sys
        import apus

        RESTS = {
            "negative": -0.05, "two days": 172800, "endless": float("inf"), "timedelta": datetime.timedelta(minutes=5),
            "decimal": decimal.Decimal("7.5"), "no number": float("nan"), "a text": "soon", "null": None,
        }
        RESULTS = {
            "nan": [0, 1, 2, {"price": float("nan")}], "infinity": {"a b": [float("-inf")]}, "set": {"tags": {1}}, "date": datetime.date(2026, 1, 2),
            "surrogate": {"file": "caf\\udce9"}, "key": {"rows": {(1, 2): 3}}, "pair": "\\ud83d\\ude00", "bytes": [b"x"],
        }
        around = []
        around.append(around)
        RESULTS["itself"] = {"a": around}
        deep = RESULTS["deep"] = []
        for _ in range(100_000):
            deep.append([])
            deep = deep[0]
        worker = apus.Worker(sys.argv[1])

        @worker.task("rest")
        def rest(name):
            raise apus.Failure(f"the real reason of {name}", type="busy", retry_after=RESTS[name])

        class Neither:
            def __bool__(self): raise ValueError("neither true nor false")

        class Odd(apus.Failure):
            def __init__(self): pass
            def __str__(self): raise ValueError("no text")

        ERRORS = {
            "surrogate": apus.Failure("caf\\udce9", type="no \\udce9"), "long": apus.Failure("x" * 20_000_000 + "the end", type="ö" * 100),
            "types": apus.Failure(7, type=None, retryable="yes"), "subclass": Odd(), "nul": ValueError("a\\0b\\udce9"),
            "class": type("Ö" * 60, (Exception,), {})("x"), "exit": SystemExit(3),
            "neither": apus.Failure("x", retryable=Neither()),
        }

        @worker.task("error")
        def error(name):
            raise ERRORS[name]

        @worker.task("result")
        def result(name):
            return RESULTS[name]

        worker.run()
        """, node.url)
    yield program
    program.kill()


@pytest.mark.parametrize("name, seconds", [
    ("negative", 0), ("two days", 86400), ("endless", 86400), ("timedelta", 300), ("decimal", 7.5), ("no number", 1), ("a text", 1), ("null", 1),
])
def test_a_rest_is_what_nodes_take(shop, node, name, seconds):
    """One that is none is as the task's own policy says."""
    id = node.submit("rest", name, max_retries=1, retry={"backoff": "fixed", "base": 1, "jitter": 0})

    def tried():
        task = node.task(id)
        return task["error"] and task

    task = until(tried, "the first attempt has failed")
    assert task["error"]["type"] == "busy" and task["error"]["message"] == f"the real reason of {name}", task["error"]
    if seconds > 5:
        assert task["status"] != "failed" and task["attempt"] == 1
        begun, due = (datetime.fromisoformat(task[moment].rstrip("Z")) for moment in ("started_at", "run_at"))
        assert abs((due - begun).total_seconds() - seconds) < 5, task
        node.ask("DELETE", f"/api/tasks/{id}")
    else:
        assert node.ended(id)["attempt"] == 2, "it was tried again"


@pytest.mark.parametrize("name, type, message", [
    ("surrogate", "no \\udce9", "caf\\udce9"), ("long", "ö" * 31, "the end"), ("types", "failure", "7"),
    ("subclass", "failure", "Odd (converting it to a string raised ValueError)"), ("nul", "ValueError", "a\0b\\udce9"), ("class", "Ö" * 31, "x"),
    ("exit", "SystemExit", "3"), ("neither", "Failure", "which cannot be shown: neither true nor false"),
])
def test_each_failure_can_be_told(shop, node, name, type, message):
    task = node.ended(node.submit("error", name, max_retries=1, retry={"backoff": "fixed", "base": 0.01}))
    assert task["error"]["type"] == type and task["error"]["message"].strip().endswith(message), task["error"]
    assert task["attempt"] == 2, "it was tried again"


@pytest.mark.parametrize("name, message", [
    ("nan", "result[3].price is NaN, which JSON cannot represent"),
    ("infinity", "result['a b'][0] is -Infinity, which JSON cannot represent"),
    ("set", "result.tags is of type set, which JSON cannot represent"),
    ("date", "result is of type date, which JSON cannot represent"),
    ("surrogate", "result.file has an unpaired surrogate, which JSON cannot represent: 'caf\\udce9'"),
    ("key", "result.rows has a key of type tuple, which JSON cannot represent: (1, 2)"),
    ("bytes", "result[0] is of type bytes, which JSON cannot represent"),
    ("itself", "result.a[0] contains itself"),
])
def test_a_result_that_is_no_json_says_where(shop, node, name, message):
    task = node.ended(node.submit("result", name))
    assert (task["status"], task["error"]["type"], task["error"]["message"]) == ("failed", "result_not_json", message)


def test_a_result_that_is_nested_too_deeply(shop, node):
    task = node.ended(node.submit("result", "deep"))
    assert task["error"]["type"] == "result_not_json" and task["error"]["message"].endswith("is nested deeper than 128"), task["error"]


def test_a_character_in_two_halves_is_one(shop, node):
    assert node.ended(node.submit("result", "pair"))["result"] == "\U0001f600"


def test_a_submission_says_which_field_is_wrong(run):
    program = run("""
        import datetime, sys
        import apus

        client = apus.Client(sys.argv[1])
        around = []
        around.append(around)
        rows = [{"price": 1.5}] * 3 + [{"price": float("nan")}]
        for error, ask, message in [
            (apus.Refused, lambda: client.submit("echo", {"rows": rows}), "payload.rows[3].price is NaN, which JSON cannot represent"),
            (apus.Refused, lambda: client.submit("echo", {"file": "caf\\udce9"}), "payload.file has an unpaired surrogate"),
            (apus.Refused, lambda: client.submit("echo", {"caf\\udce9": 1}), "has an unpaired surrogate"),
            (apus.Refused, lambda: client.submit("echo", metadata={"file": "\\udce9"}), "metadata.file has an unpaired surrogate"),
            (TypeError, lambda: client.submit("echo", datetime.date.today()), "payload is of type date, which JSON cannot represent"),
            (TypeError, lambda: client.submit("echo", {"ids": {1}}), "payload.ids is of type set"),
            (apus.Refused, lambda: client.call("POST", "/api/tasks/batch", [{}, {"payload": float("inf")}]), "[1].payload is Infinity"),
            (ValueError, lambda: client.submit("echo", around), "payload[0] contains itself"),
        ]:
            try:
                ask()
            except error as raised:
                assert message in str(raised), (message, str(raised))
            else:
                raise AssertionError(message)
        for text in ["\\ud83d\\ude00", "\\U0001f600", "Zürich", "C:\\\\\\\\udirectory"]:
            assert client.result(client.submit("echo", text)) == text.encode("utf-16", "surrogatepass").decode("utf-16"), text
        print("all is told")
        """)
    assert program.code() == 0, program.output
