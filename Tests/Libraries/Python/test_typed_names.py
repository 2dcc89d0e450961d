"""How functions are mapped to task type names, and how name conflicts are handled."""

import contextlib
import sqlite3
import subprocess
import sys
import zlib

import apus
import pytest
from apus.process_state import process_state
from apus.testing import Cluster
from harness import LIBRARY


def test_the_library_lists_the_same_built_in_types_as_a_node(node):
    """`exec` is the exception, because a node serves it only if it has a directory of programs."""
    served = {known["name"] for known in node.request("GET", "/api/task-types")["task_types"] if known["nodes"]}
    assert served == apus.limits.BUILTIN_TASK_TYPES - {"exec"}


@pytest.fixture
def registry(monkeypatch):
    """A registry with its own `send_email`, in a process that has a codec."""
    monkeypatch.setattr(process_state, "replaced_types", frozenset())
    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(zlib.compress, zlib.decompress)
    registry = apus.Registry()

    @registry.task
    def send_email(to: str) -> str:
        return f"sent to {to}"

    return registry


def test_a_function_replaces_the_built_in_type_of_its_name(registry):
    registry.task("sleep")(lambda payload: "mine")
    registry.task("gather")(lambda payload: "mine")
    with Cluster(registry) as cluster:
        assert registry.handlers["send_email"].submit("ann").result() == "sent to ann"
        assert [cluster.client.result(cluster.client.submit(name)) for name in ("sleep", "gather")] == ["mine", {"parents": []}]
        cluster.task("http")(lambda payload: "a stub")
    assert [name for name in sorted(apus.limits.BUILTIN_TASK_TYPES) if process_state.codec.covers(name)] == ["send_email", "sleep"]
    # A program that only submits by name can list the type.
    apus.use_codec(zlib.compress, zlib.decompress, types=["image", "e*"])
    assert [name for name in sorted(apus.limits.BUILTIN_TASK_TYPES) if process_state.codec.covers(name)] == ["image"]


def test_every_submission_claims_a_replaced_type_and_encodes_its_payload(registry, monkeypatch, tmp_path):
    send_email, requests = registry.handlers["send_email"], []
    by_call, by_name = apus.Workflow(), apus.Workflow()
    by_call.add(send_email.call("ann"))
    by_name.add("send_email", {"to": "ann"})
    with contextlib.closing(sqlite3.connect(tmp_path / "shop.db")) as database, database:
        apus.create_outbox(database)
        send_email.submit_in(database, "ann")
    route = Cluster._route

    def record(cluster, method, path, body, headers):
        requests.append((headers.get("Apus-Declared"), b'"ann"' in body))
        return route(cluster, method, path, body, headers)

    monkeypatch.setattr(Cluster, "_route", record)
    with Cluster(registry) as cluster:
        send_email.submit("ann")
        cluster.client.submit("send_email", {"to": "ann"})
        apus.submit_many([send_email.call("ann")])
        by_call.submit()
        by_name.submit()
        apus.Relay(f"sqlite:{tmp_path}/shop.db").drain()
        cluster.client.submit("echo", "ann")
    assert requests == [('"send_email";handler', False)] * 6 + [(None, True)]


def test_a_function_cannot_replace_a_type_that_workflows_need():
    registry = apus.Registry()

    def gather() -> None: ...

    with pytest.raises(ValueError, match=r"'gather' is a built-in.*would never be called: .*task_type=\"test_typed_names\.gather\""):
        registry.task(gather)
    with pytest.raises(ValueError, match="'for_each' is a built-in task type"):
        registry.task(task_type="crops.gather", former=("for_each",))(gather)
    registry.task(task_type="crops.gather")(gather)
    assert gather.call().body == {"task_type": "crops.gather", "payload": {}}
    assert list(registry.handlers) == ["crops.gather"]


def test_two_functions_with_the_same_name_are_rejected():
    registry = apus.Registry()

    def define_send(module):
        def send() -> None: ...

        send.__module__, send.__qualname__ = module, "send"
        return send

    registry.task(define_send("orders"))
    message = r"'send' is already registered \(orders\.send\), so mails\.send cannot be added: .*@apus\.task\(task_type=\"mails\.send\"\)"
    with pytest.raises(ValueError, match=message):
        registry.task(define_send("mails"))
    registry.task(task_type="mails.send")(define_send("mails"))
    with pytest.raises(TypeError, match="named twice"):
        registry.task("send", task_type="mails.send")(define_send("mails"))


def test_a_main_module_that_is_imported_again_registers_its_hooks_once(tmp_path):
    """Circular imports cause this second import."""
    (tmp_path / "shop.py").write_text("""
import apus

@apus.around
def log():
    print("around")
    yield

@apus.task
def first() -> str:
    import shop
    assert shop.first is not first
    return __name__

if __name__ == "__main__":
    worker = apus.default_worker("http://127.0.0.1:1")
    print(worker.call("first", {}), worker.call("first", {}))
""")
    completed = subprocess.run(
        [sys.executable, "-B", "shop.py"], cwd=tmp_path, env={"PYTHONPATH": str(LIBRARY)}, capture_output=True, text=True, check=False
    )
    assert (completed.stdout, completed.stderr) == ("around\naround\n__main__ __main__\n", "")


def test_methods_and_generators_are_rejected():
    registry = apus.Registry()
    with pytest.raises(TypeError, match="pay is a method"):

        class Shop:
            @registry.task
            def pay(self, order: int) -> None: ...

    with pytest.raises(TypeError, match="open is a method"):

        class Other:
            @registry.task
            @classmethod
            def open(cls) -> None: ...

    with pytest.raises(TypeError, match="rows has a `yield`"):

        @registry.task
        def rows():
            yield 1
