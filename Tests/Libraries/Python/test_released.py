"""Programs written for earlier releases run unchanged with the current or an earlier library, on current or earlier nodes.

`APUS_TEST_EARLIER_BINARY` names the executable of the previous release. The earlier libraries are read from git history.
"""

import pathlib
import signal

import pytest
from earlier_libraries import extract_library
from harness import LIBRARY, PROJECT, Node

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

PROGRAM = pathlib.Path(__file__).with_name("released.py").read_text()
#: The commits of the releases whose libraries must work with current nodes. The releases have no tags.
RELEASES = dict([("1.1", "1f272f2"), ("1.3", "894fbe90"), (PROJECT / "Tests/Support/previous-release").read_text().split()])


@pytest.fixture(scope="module")
def earlier_node(tmp_path_factory, earlier_binary):
    node = Node(tmp_path_factory.mktemp("earlier"), earlier_binary)
    yield node
    node.stop()


@pytest.fixture
def library(request, tmp_path_factory):
    """The directory with the current package, the current single file, or the library of a release."""
    if request.param == "package":
        return LIBRARY
    if request.param == "single_file":
        return request.getfixturevalue("single_file")
    return extract_library(RELEASES[request.param], tmp_path_factory.mktemp("library"))


@pytest.fixture
def target(request):
    """The node that a program uses: `node` or `earlier_node`."""
    return request.getfixturevalue(request.param)


each_combination = pytest.mark.parametrize(
    ("library", "target"),
    [*((library, "node") for library in ("package", "single_file", *RELEASES)), pytest.param("package", "earlier_node", marks=pytest.mark.thorough)],
    indirect=True,
)


@each_combination
def test_a_program_that_uses_every_released_name_still_runs(run, library, target):
    program = run(PROGRAM, url=target.url, library=library)
    assert program.wait_for_exit() == 0 and "all of it works" in program.output, program.output


@each_combination
def test_module_level_task_functions_still_run_in_a_worker(run, library, target):
    program = run(PROGRAM, "work", url=target.url, library=library)
    task = target.submit("total", {"items": [{"name": "a", "price": 2}, {"name": "b"}]})
    assert target.wait_for_task(task)["result"] == 3
    assert target.wait_for_task(target.submit("nothing", queue="released"))["result"] is None
    wrong = target.wait_for_task(target.submit("total", {"items": [{"price": 2}]}, max_retries=0))["error"]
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


@pytest.mark.thorough
def test_typed_calls_work_with_an_earlier_node(run, earlier_node):
    run(TYPED, "work", url=earlier_node.url)
    earlier_node.wait_for_task(earlier_node.submit("add", {"a": 1}))
    earlier_node.wait_for_task(earlier_node.submit("double", {"rows": 1}))
    caller = run(TYPED, "call", url=earlier_node.url)
    assert caller.wait_for_exit() == 0 and "3 6 [0, 2, 4, 6, 8, 10, 12]" in caller.output, caller.output
