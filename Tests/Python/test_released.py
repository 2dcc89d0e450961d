"""Programs written for earlier releases run unchanged with the current or the earlier library, on current or earlier nodes.

`APUS_TEST_EARLIER_BINARY` names the executable of the earlier release. The earlier library is read from git history.
"""

import os
import pathlib
import signal
import subprocess

import pytest
from conftest import LIBRARY, PROJECT, Node

PROGRAM = pathlib.Path(__file__).with_name("released.py").read_text()
# The releases have no tags, so this is the one place that maps a version to its commit.
RELEASES = {"1.0": "de97643", "1.1": "1f272f2", "1.2": "fab01d76"}
RELEASE = RELEASES["1.1"]


@pytest.fixture(scope="module")
def earlier_node(tmp_path_factory):
    if not (binary := os.environ.get("APUS_TEST_EARLIER_BINARY")):
        pytest.skip("APUS_TEST_EARLIER_BINARY is not set")
    node = Node(tmp_path_factory.mktemp("earlier"), os.path.abspath(binary))
    yield node
    node.stop()


@pytest.fixture(scope="module")
def earlier_library(tmp_path_factory):
    shown = subprocess.run(["git", "show", f"{RELEASE}:{LIBRARY.relative_to(PROJECT)}"], cwd=PROJECT, capture_output=True, check=False)
    if shown.returncode != 0:
        pytest.skip(f"this checkout lacks commit {RELEASE}")
    file = tmp_path_factory.mktemp("earlier") / "apus.py"
    file.write_bytes(shown.stdout)
    return file


@pytest.fixture(params=[("current", "node"), ("current", "earlier_node"), ("earlier", "node")], ids="-at-".join)
def library_and_node(request):
    """Returns a (library, node) combination of the current and the earlier release."""
    library, node = request.param
    return LIBRARY if library == "current" else request.getfixturevalue("earlier_library"), request.getfixturevalue(node)


def test_a_program_that_uses_every_released_name_still_runs(run, library_and_node):
    library, node = library_and_node
    program = run(PROGRAM, url=node.url, library=library)
    assert program.wait_for_exit() == 0 and "all of it works" in program.output, program.output


def test_module_level_task_functions_still_run_in_a_worker(run, library_and_node):
    library, node = library_and_node
    program = run(PROGRAM, "work", url=node.url, library=library)
    task = node.submit("total", {"items": [{"name": "a", "price": 2}, {"name": "b"}]})
    assert node.wait_for_task(task)["result"] == 3
    assert node.wait_for_task(node.submit("nothing", queue="released"))["result"] is None
    wrong = node.wait_for_task(node.submit("total", {"items": [{"price": 2}]}, max_retries=0))["error"]
    assert wrong["type"] == "invalid_payload" and "payload.items[0].name is missing" in wrong["message"]
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit() == 0 and "work has returned" in program.output, program.output


TYPED = """
import asyncio, sys, apus

@apus.task(timeout=30, max_retries=2, retry=apus.exponential(0.01))
def add(a: int, b: int = 1) -> int:
    apus.current.progress(0.5)
    if apus.current.checkpoint is None:
        apus.current.save("once")
        raise OSError("again")
    return a + b

@apus.task(chunk=5, within=0.1)
def double(rows: list[int]) -> list[int]:
    return [2 * row for row in rows]

async def later():
    return await (await add.asubmit(5)).aresult()

if sys.argv[2] == "work":
    apus.work(sys.argv[1])
else:
    import os
    os.environ["APUS_URL"] = sys.argv[1]
    try:
        print(add.submit(1, b=2).result(), asyncio.run(later()), [task.result() for task in apus.submit_many([double.call(n) for n in range(7)])])
    except apus.Refused as refused:
        print("refused:", refused)
"""


def test_typed_calls_work_with_an_earlier_node(run, earlier_node):
    """A 1.1 node accepts a type only after a worker has requested it. Later nodes accept what a typed call declares."""
    if "/api/apps" not in earlier_node.request("GET", "/openapi.json")["paths"]:
        early = run(TYPED, "call", url=earlier_node.url, with_package=True)
        assert early.wait_for_exit() == 0 and "refused:" in early.output and "worker" in early.output, early.output
    run(TYPED, "work", url=earlier_node.url, with_package=True)
    earlier_node.wait_for_task(earlier_node.submit("add", {"a": 1}))
    earlier_node.wait_for_task(earlier_node.submit("double", {"rows": 1}))
    caller = run(TYPED, "call", url=earlier_node.url, with_package=True)
    assert caller.wait_for_exit() == 0 and "3 6 [0, 2, 4, 6, 8, 10, 12]" in caller.output, caller.output
