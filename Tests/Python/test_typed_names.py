"""How functions are mapped to task type names, and how name conflicts are handled."""

import subprocess
import sys

import apus
import pytest
from apus.testing import Cluster, NotInMemory
from harness import LIBRARY


def test_the_library_lists_the_same_built_in_types_as_a_node(node):
    """`exec` is the exception, because a node serves it only if it has a directory of programs."""
    served = {known["name"] for known in node.request("GET", "/api/task-types")["task_types"] if known["nodes"]}
    assert served == apus.limits.BUILTIN_TASK_TYPES - {"exec"}


def test_a_function_named_like_a_built_in_type_is_rejected():
    registry = apus.Registry()

    def send_email(to: str) -> None: ...
    def resize(photo: str) -> None: ...

    with pytest.raises(ValueError, match=r"'send_email' is a built-in.*would never be called: .*task_type=\"test_typed_names\.send_email\""):
        registry.task(send_email)
    with pytest.raises(ValueError, match="'image' is a built-in task type"):
        registry.task(former=("image",))(resize)
    registry.task(task_type="mails.send")(send_email)
    assert send_email.call("ann").body == {"task_type": "mails.send", "payload": {"to": "ann"}}
    assert list(registry.handlers) == ["mails.send"]
    # The raw form stays allowed for compatibility, but the built-in handler takes precedence.
    worker = apus.Registry()
    worker.task("echo")(lambda payload: "mine")
    worker.task("http")(lambda payload: "mine")
    with Cluster(worker) as cluster:
        assert cluster.client.result(cluster.client.submit("echo", 7)) == 7

        @cluster.task
        def image(url: str) -> str:
            return url

        assert image.submit("a").result() == "a"
        cluster.client.submit("http", {})
        with pytest.raises(NotInMemory):
            cluster.run()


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
