"""Invalid values are reported with their path, and a problem in reporting a failure never changes the task's outcome."""

from datetime import datetime

import pytest
from harness import Program, until

pytestmark = pytest.mark.portable


@pytest.fixture(scope="module")
def shop(tmp_path_factory, node):
    program = Program(
        tmp_path_factory.mktemp("shop"),
        """
        import datetime, decimal, sys
        import apus

        RETRY_DELAYS = {
            "negative": -0.05, "two days": 172800, "endless": float("inf"), "timedelta": datetime.timedelta(minutes=5),
            "decimal": decimal.Decimal("7.5"), "no number": float("nan"), "a text": "soon", "null": None,
        }
        RESULTS = {
            "nan": [0, 1, 2, {"price": float("nan")}], "infinity": {"a b": [float("-inf")]}, "object": {"tags": {object()}},
            "surrogate": {"file": "caf\\udce9"}, "key": {"rows": {(1, 2): 3}}, "pair": "\\ud83d\\ude00",
        }
        cyclic = []
        cyclic.append(cyclic)
        RESULTS["itself"] = {"a": cyclic}
        deep = RESULTS["deep"] = []
        for _ in range(100_000):
            deep.append([])
            deep = deep[0]
        worker = apus.Worker(sys.argv[1])

        @worker.task("rest")
        def rest(name):
            raise apus.Failure(f"the real reason of {name}", type="busy", retry_after=RETRY_DELAYS[name])

        class AmbiguousBool:
            def __bool__(self): raise ValueError("neither true nor false")

        class UnprintableFailure(apus.Failure):
            def __init__(self): pass
            def __str__(self): raise ValueError("no text")

        ERRORS = {
            "surrogate": apus.Failure("caf\\udce9", type="no \\udce9"), "long": apus.Failure("x" * 20_000_000 + "the end", type="ö" * 100),
            "types": apus.Failure(7, type=None, retryable="yes"), "subclass": UnprintableFailure(), "nul": ValueError("a\\0b\\udce9"),
            "class": type("Ö" * 60, (Exception,), {})("x"), "exit": SystemExit(3),
            "neither": apus.Failure("x", retryable=AmbiguousBool()),
        }

        @worker.task("error")
        def error(name):
            raise ERRORS[name]

        @worker.task("result")
        def result(name):
            return RESULTS[name]

        worker.run()
        """,
        node.url,
    )
    yield program
    program.kill()


@pytest.mark.parametrize(
    "name, seconds",
    [
        ("negative", 0),
        ("two days", 86400),
        ("endless", 86400),
        ("timedelta", 300),
        ("decimal", 7.5),
        ("no number", 1),
        ("a text", 1),
        ("null", 1),
    ],
)
def test_retry_after_is_clamped_to_the_range_that_nodes_accept(shop, node, name, seconds):
    """If `retry_after` is not a valid duration, the task's retry policy applies."""
    id = node.submit("rest", name, max_retries=1, retry={"backoff": "fixed", "base": 1, "jitter": 0})

    def failed_task():
        task = node.task(id)
        return task["error"] and task

    task = until(failed_task, "the first attempt has failed")
    assert task["error"]["type"] == "busy" and task["error"]["message"] == f"the real reason of {name}", task["error"]
    if seconds > 5:
        assert task["status"] != "failed" and task["attempt"] == 1
        started, due = (datetime.fromisoformat(task[field].rstrip("Z")) for field in ("started_at", "run_at"))
        assert abs((due - started).total_seconds() - seconds) < 5, task
        node.request("DELETE", f"/api/tasks/{id}")
    else:
        assert node.wait_for_task(id)["attempt"] == 2, "the task was retried"


@pytest.mark.parametrize(
    "name, type, message",
    [
        ("surrogate", "no \\udce9", "caf\\udce9"),
        ("long", "ö" * 31, "the end"),
        ("types", "failure", "7"),
        ("subclass", "failure", "UnprintableFailure (converting it to a string raised ValueError)"),
        ("nul", "ValueError", "a\0b\\udce9"),
        ("class", "Ö" * 31, "x"),
        ("exit", "SystemExit", "3"),
        ("neither", "Failure", "which cannot be shown: neither true nor false"),
    ],
)
def test_unusual_exceptions_are_reported_and_retried(shop, node, name, type, message):
    task = node.wait_for_task(node.submit("error", name, max_retries=1, retry={"backoff": "fixed", "base": 0.01}))
    assert task["error"]["type"] == type and task["error"]["message"].strip().endswith(message), task["error"]
    assert task["attempt"] == 2, "the task was retried"


@pytest.mark.parametrize(
    "name, message",
    [
        ("nan", "result[3].price is NaN, which JSON cannot represent"),
        ("infinity", "result['a b'][0] is -Infinity, which JSON cannot represent"),
        ("object", "result.tags[0] is of type object, which JSON cannot represent"),
        ("surrogate", "result.file has an unpaired surrogate, which JSON cannot represent: 'caf\\udce9'"),
        ("key", "result.rows has a key of type tuple, which JSON cannot represent: (1, 2)"),
        ("itself", "result.a[0] contains itself"),
    ],
)
def test_a_non_json_result_is_reported_with_its_path(shop, node, name, message):
    task = node.wait_for_task(node.submit("result", name))
    assert (task["status"], task["error"]["type"], task["error"]["message"]) == ("failed", "result_not_json", message)


def test_a_result_that_is_nested_too_deeply_fails_the_task(shop, node):
    task = node.wait_for_task(node.submit("result", "deep"))
    assert task["error"]["type"] == "result_not_json" and task["error"]["message"].endswith("is nested deeper than 128"), task["error"]


def test_a_surrogate_pair_becomes_one_character(shop, node):
    assert node.wait_for_task(node.submit("result", "pair"))["result"] == "\U0001f600"


def test_an_invalid_submission_names_the_field(run):
    program = run("""
        import datetime, sys
        import apus

        client = apus.Client(sys.argv[1])
        cyclic = []
        cyclic.append(cyclic)
        rows = [{"price": 1.5}] * 3 + [{"price": float("nan")}]
        for error, send, message in [
            (apus.Refused, lambda: client.submit("echo", {"rows": rows}), "payload.rows[3].price is NaN, which JSON cannot represent"),
            (apus.Refused, lambda: client.submit("echo", {"file": "caf\\udce9"}), "payload.file has an unpaired surrogate"),
            (apus.Refused, lambda: client.submit("echo", {"caf\\udce9": 1}), "has an unpaired surrogate"),
            (apus.Refused, lambda: client.submit("echo", metadata={"file": "\\udce9"}), "metadata.file has an unpaired surrogate"),
            (TypeError, lambda: client.submit("echo", datetime.date.today()), "payload is of type date, which JSON cannot represent"),
            (TypeError, lambda: client.submit("echo", {"ids": {1}}), "payload.ids is of type set"),
            (apus.Refused, lambda: client.call("POST", "/api/tasks/batch", [{}, {"payload": float("inf")}]), "[1].payload is Infinity"),
            (ValueError, lambda: client.submit("echo", cyclic), "payload[0] contains itself"),
        ]:
            try:
                send()
            except error as raised:
                assert message in str(raised), (message, str(raised))
            else:
                raise AssertionError(message)
        for text in ["\\ud83d\\ude00", "\\U0001f600", "Zürich", "C:\\\\\\\\udirectory"]:
            assert client.result(client.submit("echo", text)) == text.encode("utf-16", "surrogatepass").decode("utf-16"), text
        print("done")
        """)
    assert program.wait_for_exit() == 0, program.output
