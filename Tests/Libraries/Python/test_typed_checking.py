"""mypy accepts correct typed calls and reports every incorrect one."""

import os
import pathlib
import re
import shutil
import subprocess
import sys

import pytest
from harness import LIBRARY, PROJECT

pytestmark = pytest.mark.second_tier

#: mypy must report exactly the lines that end with `# wrong`.
SAMPLE = """
import asyncio
import dataclasses
import datetime
from pathlib import Path

import apus


@dataclasses.dataclass
class Size:
    width: int


@apus.task
def plain(photo: Path) -> Size:
    return Size(1)


@apus.task(timeout=60, retry=apus.exponential(2), queue=apus.Queue("images", concurrency=4), final=(OSError,))
def resize(photo: Path, width: int = 640) -> Size:
    apus.current.progress(0.5, "half")
    apus.current.progres(0.5)  # wrong
    return Size(width)


@apus.task(schedule=apus.cron("0 6 * * *"), idempotency_key=lambda: "a")
async def report() -> int:
    return 7


@apus.task("free")
def free(payload: Size, context: apus.Context) -> str:
    return context.id


@apus.task(chunk=200, within=2)
def insert(rows: list[Size]) -> list[int | apus.Failure]:
    return [row.width for row in rows]


@apus.task(timout=60)  # wrong
def late() -> None:
    pass


@apus.around
def errors():  # type: ignore[no-untyped-def]
    yield


resize.submit(Path("a.png"), width=100)
resize.submit(Path("a.png"), width="wide")  # wrong
resize.submit("a.png")  # wrong
resize.submit()  # wrong
plain.submit(Path("a"), 7)  # wrong
width: int = resize.submit(Path("a.png")).result(timeout=30).width
text: str = resize.submit(Path("a.png")).result()  # wrong
size: Size = resize(Path("a.png"))
count: int = report.submit().result()
none: None = report.submit().result()  # wrong
resize.with_options(priority="high", delay=datetime.timedelta(minutes=5)).submit(Path("b.png"))
resize.with_options(priorty="high")  # wrong
resize.with_options(priority="high").submit(7)  # wrong
free.submit({"width": 7})
free(Size(1))  # wrong
number: int = insert.submit(Size(1)).result()
insert.submit([Size(1)])  # wrong
sizes: list[Size] = [task.result() for task in apus.submit_many(resize.call(Path(name)) for name in "abc")]
for row in apus.resume([1, 2]):
    row.upper()  # wrong
resize.with_options(unique={"key": lambda photo, width: f"{photo}", "on_repeat": "replace", "at_most": 60}).submit(Path("b.png"))
resize.with_options(unique={"key": "k", "on_repeat": "add"})  # wrong


@apus.task(unique="sizes")
def area(size: Size, others: list[Size]) -> int:
    return size.width


flow = apus.Workflow("order")
first = flow.add(resize.call(Path("a.png")))
last = flow.add(area.call(first.result, [first.result]))
flow.add(area.call(last.result, []))  # wrong
whole: int = flow.submit()[last].result()
part: str = flow.submit()[last].result()  # wrong


@apus.task
def discard(size: Size, reason: str = "") -> None:
    pass


@apus.task
async def forget(anything: object) -> None:
    pass


flow.add(resize.call(Path("a.png")), undo=discard)
flow.add(resize.call(Path("a.png")), undo=discard.with_options(priority="high"), ref="a")
flow.add(resize.call(Path("a.png")), undo=forget)
flow.add(resize.call(Path("a.png")), undo=report)
flow.add(resize.call(Path("a.png")), undo=free)
flow.add(resize.call(Path("a.png")), undo=plain.call(Path("b.png")))
flow.add(resize.call(Path("a.png")), undo="noop")
flow.add("echo", 1, undo=discard)
flow.add(resize.call(Path("a.png")), undo=plain)  # wrong
flow.add(resize.call(Path("a.png")), undo=area)  # wrong
flow.add(report.call(), undo=discard)  # wrong
flow.add(report.call(), undo=print)  # wrong
resize.with_options(submit_timeout=datetime.timedelta(seconds=2))
resize.with_options(submit_timeout="2")  # wrong
if progress := report.submit().progress():
    fraction: float = progress.fraction
    note: str = progress.note  # wrong


async def main() -> None:
    size: Size = await (await resize.asubmit(Path("a.png"))).aresult()
    report().upper()  # wrong
    total: int = await report()
    await apus.AsyncClient().submit("echo", 1, priority=3)
    size = apus.step("a", plain, Path("a.png"))
    apus.step("b", plain, 7)  # wrong
    total = await apus.astep("c", report)
    size = await apus.astep("d", plain, Path("a.png"))
    size = await apus.astep("e", report)  # wrong
    apus.sleep("f", "soon")  # wrong


asyncio.run(main())
"""


def test_mypy_reports_exactly_the_marked_lines(tmp_path: pathlib.Path) -> None:
    candidates = [pathlib.Path(sys.executable).with_name("mypy"), PROJECT / ".build/venv/bin/mypy", shutil.which("mypy")]
    mypy = next((path for path in candidates if path and os.access(path, os.X_OK)), None)
    if not mypy:
        pytest.skip("mypy is not installed: `scripts/format --check` installs it")
    (tmp_path / "sample.py").write_text(SAMPLE)
    completed = subprocess.run(
        [mypy, "--strict", "--no-error-summary", "--cache-dir", tmp_path / "cache", "--python-version", "3.10", "sample.py"],
        cwd=tmp_path,
        env=os.environ | {"MYPYPATH": str(LIBRARY)},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    found = {int(line) for line in re.findall(r"^sample\.py:(\d+): error", completed.stdout, re.MULTILINE)}
    marked = {number for number, line in enumerate(SAMPLE.splitlines(), 1) if line.endswith("# wrong")}
    assert found == marked, completed.stdout + completed.stderr
