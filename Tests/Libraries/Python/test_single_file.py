"""The single file that `scripts/bundle.py` generates. `test_released.py` also runs the programs of earlier releases with it."""

import shutil
import subprocess
import sys

import pytest
from harness import LIBRARY, PROJECT

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

TASKS = """
import asyncio, os, sys
import apus

@apus.task
def single_add(a: int, b: int) -> int:
    return apus.step("add", lambda: a + b)

@apus.task(runs="thread")
def single_negate(number: int) -> int:
    return -number

@apus.task
async def single_greet(name: str) -> str:
    await asyncio.sleep(0)
    return f"Hello {name}"

@apus.task(chunk=5, within=0.1)
def single_double(rows: list[int]) -> list[int]:
    return [2 * row for row in rows]

@apus.task(max_retries=0)
def single_fail() -> None:
    apus.Later()

async def greet():
    return await (await single_greet.asubmit("you")).aresult()

if __name__ == "__main__":
    assert apus.__file__.endswith("apus.py")
    os.environ["APUS_URL"] = sys.argv[1]
    if sys.argv[2] == "work":
        apus.work()
        sys.exit()
    flow = apus.Workflow()
    last = flow.add(single_negate.call(flow.add(single_add.call(1, 2))))
    doubled = [task.result() for task in apus.submit_many(single_double.call(n) for n in range(3))]
    print(flow.submit()[last].result(), asyncio.run(greet()), doubled)
    try:
        single_fail.submit().result()
    except apus.TaskFailed as failed:
        print(failed.task["error"]["message"].splitlines()[1])
"""


def check_tasks(run, single_file, file_name):
    caller = run(TASKS, "call", library=single_file)
    assert caller.wait_for_exit() == 0, caller.output
    results, location = caller.output.splitlines()
    assert results == "-3 Hello you [0, 2, 4]"
    # The error's location skips the frames of the library.
    assert location.startswith(f"  at {file_name}:") and "in single_fail" in location


def test_a_worker_runs_each_kind_of_function(run, single_file):
    run(TASKS, "work", library=single_file)
    check_tasks(run, single_file, "program.py")


def test_running_the_file_starts_the_command_line_of_the_package_next_to_it(run, node, single_file, tmp_path):
    shutil.copy(single_file / "apus.py", tmp_path)
    (tmp_path / "apus").symlink_to(LIBRARY / "apus")
    (tmp_path / "shop.py").write_text(TASKS)
    worker = subprocess.Popen([sys.executable, "-B", "apus.py", "worker", "shop", "--slots", "1", "--node", node.url], cwd=tmp_path)
    try:
        check_tasks(run, single_file, "shop.py")
    finally:
        worker.terminate()
    assert worker.wait(60) == 0


def test_the_single_file_has_everything_but_the_relay(run, single_file):
    source = """
    import apus

    print(apus.__file__.endswith("apus.py"), apus.AsyncClient.__name__, apus.resume.__name__, apus.Workflow.__name__)
    apus.Relay
    """
    program = run(source, library=single_file)
    assert program.wait_for_exit() == 1 and program.output.startswith("True AsyncClient resume Workflow"), program.output
    assert "ImportError: apus.Relay is not included in the single-file apus.py; install the apus package" in program.output


@pytest.mark.parametrize(("arguments", "message"), [([], "required: OUTPUT"), (["missing/apus.py"], "cannot write missing/apus.py")])
def test_the_generator_reports_a_missing_or_unwritable_output(tmp_path, arguments, message):
    completed = subprocess.run([sys.executable, PROJECT / "scripts/bundle.py", *arguments], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert completed.returncode == 2 and completed.stderr.startswith("usage:") and message in completed.stderr
