"""Steps in worker processes: crashes, shutdown, backups and restricted tokens."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import collections
import contextlib
import http.server
import signal
import threading

import apus
import pytest
from clusters import Nodes
from harness import free_port, until
from test_process_worker import start_worker  # noqa: F401
from test_tokens import token  # noqa: F401

pytestmark = pytest.mark.second_tier

TASKS = """
    import os, pathlib, sys, time, urllib.request
    import apus

    def count(url: str, size: int) -> str:
        urllib.request.urlopen(f"{url}/{apus.current.step_key}").close()
        return "x" * size

    def wait_for_file(name):
        while not pathlib.Path(name).exists():
            time.sleep(0.01)

    @apus.task
    def ten_steps(url: str, directory: str) -> int:
        total = 0
        for n in range(10):
            total += len(apus.step(f"{n}", count, url, 1_000_000 if n == 5 else 1000))
            pathlib.Path(directory, "lease").write_text(apus.current._lease.id)
            pathlib.Path(directory, f"saved {n}").touch()
            wait_for_file(f"{directory}/continue {n}")
        return total

    @apus.task
    async def sleeper(url: str, size: int) -> int:
        first = await apus.astep("first", count, url, size)
        await apus.asleep("pause", 0.2)
        apus.current.wait(signal=f"continue {apus.current.id}")
        return len(first + await apus.astep("second", count, url, 1))

    def wait_for_shutdown(url: str) -> None:
        count(url, 0)
        while not apus.current.is_stopping:
            time.sleep(0.01)

    @apus.task
    def until_shutdown(url: str) -> None:
        apus.step("first", wait_for_shutdown, url)
        apus.step("second", count, url, 0)

    @apus.task
    async def async_until_shutdown(url: str) -> None:
        await apus.astep("first", wait_for_shutdown, url)
        await apus.astep("second", count, url, 0)

    @apus.task
    def loop_until_shutdown(url: str) -> None:
        for name in apus.resume(["first", "second"]):
            urllib.request.urlopen(f"{url}/{name}").close()
            while name == "first" and not apus.current.is_stopping:
                time.sleep(0.01)

    @apus.task
    def dies_in_the_fallback(url: str, size: int) -> str:
        class Declined(Exception):
            pass

        def card():
            count(url, 0)
            if apus.current.attempt == 1:
                raise Declined("x" * size)

        try:
            apus.step("card", card)
        except Declined as error:
            apus.step("invoice", lambda: count(url, 0) or apus.current.attempt == 1 and os._exit(9))
            return f"invoice after {len(f'{error}')}"
        return "card"

    @apus.task
    def caught_failure(size: int) -> str:
        try:
            apus.step("card", {}.__getitem__, "x" * size)
        except KeyError:
            apus.sleep("pause", 0.1)
            return "invoice"
        return "card"

    @apus.task
    def sized_checkpoint(size: int) -> None:
        apus.step("a", lambda: "x" * (size - len('{"apus:steps":{"a":"","b":0}}')))
        apus.step("b", lambda: 0)

    @apus.task
    def one_step(url: str, size: int) -> int:
        return len(apus.step("only", count, url, size))

    @apus.task
    def dies_before_the_save(url: str) -> None:
        apus.step("only", lambda: count(url, 0) or apus.current.attempt == 1 and os._exit(9))
    """


@pytest.fixture
def counter():
    """An HTTP server that counts the requests for each step name."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            server.counts[self.path.rpartition("/")[2]] += 1
            server.keys.add(self.path)
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", free_port()), Handler) as server:
        server.counts, server.keys, server.url = collections.Counter(), set(), f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.shutdown()


@contextlib.contextmanager
def single_node(directory):
    directory.mkdir()
    nodes = Nodes(directory, ["a"])
    try:
        nodes.restart("a")
        yield nodes
    finally:
        nodes.kill(*nodes.processes)


def submit(nodes, task_type, payload):
    body = {"task_type": task_type, "payload": payload, "max_retries": 0}
    return until(lambda: (response := nodes.send("POST", "/api/tasks", body))[0] < 300 and response[1]["id"], "a worker serves the type")


def test_each_step_runs_once_when_worker_and_node_are_killed_after_each_save(run, counter, tmp_path):
    with single_node(tmp_path / "nodes") as nodes:

        def start_worker():
            # A restarted node waits for the old lease to expire, and only `apus.work` can configure a shorter lease.
            return run(TASKS + "\n    apus.work(sys.argv[1], slots=1, lease_seconds=5)", url=nodes.urls[0])

        worker = start_worker()
        id = submit(nodes, "ten_steps", {"url": counter.url, "directory": f"{tmp_path}"})
        for n in range(10):
            until((tmp_path / f"saved {n}").exists, f"step {n} is saved")
            nodes.kill("a")
            worker.kill()
            (tmp_path / f"continue {n}").touch()
            nodes.restart("a")
            if n != 5:
                # Letting each lease expire would take five seconds per step.
                nodes.call("POST", f"/api/leases/{(tmp_path / 'lease').read_text()}/release", {})
            worker = start_worker()
        task = nodes.wait_for_task(id)
    assert (task["result"], counter.counts) == (1_009_000, {f"{n}": 1 for n in range(10)}) and task["attempt"] >= 11


def test_a_crash_before_the_save_repeats_the_step_with_the_same_key(start_worker, node, counter):
    start_worker(TASKS, "--slots", "1")
    task = node.wait_for_task(node.submit("dies_before_the_save", {"url": counter.url}, retry={"base": 0.01}))
    assert (task["status"], counter.counts, counter.keys) == ("completed", {"only": 2}, {f"/{task['id']}/only"})


def test_a_stopping_worker_hands_the_task_over_between_two_steps(start_worker, node, counter):
    worker = start_worker(TASKS, "--slots", "1")
    id = node.submit("until_shutdown", {"url": counter.url}, max_retries=0)
    until(lambda: counter.counts, "the first step runs")
    worker.process.send_signal(signal.SIGTERM)
    assert (worker.wait_for_exit(), counter.counts) == (0, {"first": 1})
    start_worker(TASKS, "--slots", "1")
    assert (node.wait_for_task(id)["status"], counter.counts) == ("completed", {"first": 1, "second": 1})


@pytest.mark.parametrize("task_type", ["until_shutdown", "async_until_shutdown", "loop_until_shutdown"])
def test_a_stopping_worker_finishes_an_at_most_once_task(start_worker, node, counter, task_type):
    worker = start_worker(TASKS, "--slots", "1")
    id = node.submit(task_type, {"url": counter.url}, delivery="at_most_once")
    until(lambda: counter.counts, "the first part runs")
    worker.process.send_signal(signal.SIGTERM)
    assert (worker.wait_for_exit(), counter.counts) == (0, {"first": 1, "second": 1})
    assert node.wait_for_task(id)["status"] == "completed"


@pytest.mark.parametrize("size", [10, 100_000])
def test_a_crash_inside_a_fallback_step_does_not_repeat_the_failed_step(start_worker, node, counter, size):
    start_worker(TASKS, "--slots", "1")
    task = node.wait_for_task(node.submit("dies_in_the_fallback", {"url": counter.url, "size": size}, retry={"base": 0.01}))
    assert (task["result"], counter.counts) == (f"invoice after {size}", {"card": 1, "invoice": 2})


def test_steps_and_their_files_are_restored_into_another_cluster(start_worker, node, counter, tmp_path):
    worker = start_worker(TASKS, "--slots", "1")
    id = node.submit("sleeper", {"url": counter.url, "size": 100_000})
    until(lambda: node.task(id)["status"] == "blocked", "the task waits for the signal")
    apus.Client(node.url).backup(tmp_path / "backup")
    worker.kill()
    with single_node(tmp_path / "nodes") as nodes:
        client = apus.Client(*nodes.urls)
        client.restore(tmp_path / "backup", keep_settings=True)
        start_worker(TASKS, "--slots", "1", url=nodes.urls[0])
        client.signal(f"continue {id}")
        assert (client.result(id), counter.counts) == (100_001, {"first": 1, "second": 1})


def test_a_restricted_token_can_save_only_small_step_results(start_worker, node, counter, token):
    worker = start_worker(TASKS, "--slots", "1", "--queues", "shop", before=("env", f"APUS_TOKEN={token}"))
    small, large = (node.wait_for_task(node.submit("one_step", {"url": counter.url, "size": size}, queue="shop")) for size in (2000, 5000))
    caught = node.wait_for_task(node.submit("caught_failure", {"size": 5000}, queue="shop"))
    # The timeline must not take any of the 3 KiB that such a token has for results.
    at_limit, above_limit = (node.wait_for_task(node.submit("sized_checkpoint", {"size": size}, queue="shop")) for size in (3072, 3073))
    worker.kill()
    assert (at_limit["status"], above_limit["error"]["type"]) == ("completed", "step_storage_refused")
    assert caught["result"] == "invoice"
    assert (small["result"], large["status"], large["attempt"], large["error"]["type"]) == (2000, "failed", 1, "step_storage_refused")
    assert "step 'only'" in large["error"]["message"] and "token that is not restricted" in large["error"]["message"]
