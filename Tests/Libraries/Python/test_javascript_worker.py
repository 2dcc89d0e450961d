"""What the conformance suite cannot show about the JavaScript worker of Workers.md, which has a single URL and one handler there."""

import collections.abc
import signal
import subprocess

import pytest
from conformance.launcher import JAVASCRIPT_COMMAND, javascript_worker
from harness import until
from recording_proxy import recording_proxy
from test_steps_crashes import submit

pytestmark = pytest.mark.second_tier

HANDLERS = """const handlers = {
  async unserializable() { return 1n; },
  async throws(value) { throw value; },
"""


@pytest.fixture
def start(tmp_path) -> collections.abc.Iterator[collections.abc.Callable[..., None]]:
    # The conformance suite checks that the real timeouts fit into a lease.
    (tmp_path / "worker.mjs").write_text(javascript_worker({"const handlers = {\n": HANDLERS, "const waitSeconds = 10;": "const waitSeconds = 2;"}))
    workers = []
    yield lambda *urls: workers.append(subprocess.Popen([*JAVASCRIPT_COMMAND, "worker.mjs", *urls], cwd=tmp_path))
    for worker in workers:
        worker.kill()
        worker.wait()


def test_any_result_or_exception_ends_the_attempt(nodes, start) -> None:
    start(*nodes.urls)
    ids = [submit(nodes, "unserializable", None), submit(nodes, "throws", None), submit(nodes, "throws", "no paper")]
    errors = [nodes.wait_for_task(id)["error"] for id in ids]
    assert [error["type"] for error in errors] == ["result_refused", "Error", "Error"] and errors[2]["message"] == "no paper"


def test_a_poll_and_a_report_leave_a_paused_node_and_do_not_return(nodes, start, tmp_path) -> None:
    with recording_proxy(nodes.urls[2]) as first:
        start(first.url, nodes.urls[1])
        id = submit(nodes, "plain", {"path": "task"})
        until((tmp_path / "task.started").exists, "the handler starts")
        nodes.processes["c"].send_signal(signal.SIGSTOP)
        try:
            (tmp_path / "gate").touch()
            tasks = [nodes.wait_for_task(id), nodes.wait_for_task(submit(nodes, "resize", {"photo": "a.png"}))]
        finally:
            nodes.kill("c")
    assert [task["status"] for task in tasks] == ["completed"] * 2 and (tmp_path / "task.started").read_text() == "\n"
    assert sum("/outcomes" in head for head, _ in first.requests) == 1
