"""Every worker option and hook, for every kind of task function, in both workers."""

import re
import signal

import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, Program, until
from test_process_worker import Worker, start_worker  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

KINDS = ["plain", "async", "decorated", "thread", "chunk", "async_chunk", "thread_chunk"]
ASYNC_KINDS = {"async", "decorated", "async_chunk"}

#: A worker program that defines the task type PREFIX-KIND for each kind. The payload selects the function's action.
TASKS = """
    import asyncio, contextvars, decimal, os, sys, time
    import apus

    VERSION = 1
    from_lifespan = contextvars.ContextVar("from_lifespan", default=None)
    hooks = contextvars.ContextVar("hooks", default=())
    tenant = contextvars.ContextVar("tenant", default=None)
    open_hooks, ballast, waited = set(), [], set()

    def emit(text):
        os.write(1, f"{text}\\n".encode())

    @apus.lifespan
    def lifespan():
        from_lifespan.set(os.getpid())
        decimal.getcontext()
        yield

    @apus.lifespan
    async def async_lifespan():
        global lifespan_loop
        lifespan_loop = asyncio.get_running_loop()
        yield

    @apus.around
    def around():
        hooks.set((*hooks.get(), "plain"))
        open_hooks.add(apus.current.task_type)
        try:
            yield
        except KeyError:
            emit(f"the hook saw the error of {apus.current.task_type}")
            raise
        finally:
            open_hooks.discard(apus.current.task_type)

    @apus.around
    async def async_around():
        hooks.set((*hooks.get(), "async" if lifespan_loop is asyncio.get_running_loop() else "another loop"))
        yield

    def perform(action):
        task_type = apus.current.task_type
        if action == "fail":
            raise KeyError("no such order")
        if action == "final":
            raise PermissionError("never")
        if action == "later" and task_type not in waited:
            waited.add(task_type)
            raise apus.Later(0)
        if action.startswith("count"):
            emit(f"{task_type} {action}")
        if action == "grow":
            ballast.append(b"x" * (80 << 20))
        seen = {"pid": os.getpid(), "version": VERSION, "lifespan": from_lifespan.get() == os.getpid(), "hooks": hooks.get(),
                "is_open": task_type in open_hooks, "tenant": tenant.get(), "precision": decimal.getcontext().prec}
        tenant.set("ann")
        decimal.getcontext().prec = 5
        return seen

    def run(action):
        if action == "hang":
            try:
                emit(f"{apus.current.task_type} hangs in {os.getpid()}")
                apus.current.sleep(600)
            finally:
                emit(f"{apus.current.task_type} stopped: {apus.current.stopped}")
        return perform(action)

    async def run_async(action):
        if action == "hang":
            emit(f"{apus.current.task_type} hangs in {os.getpid()}")
            try:
                await asyncio.sleep(600)
            finally:
                emit(f"{apus.current.task_type} stopped: {apus.current.stopped}")
        await asyncio.sleep(0.02 if action.startswith("count") else 0)
        return perform(action)

    async def coroutine(action): return await run_async(action)
    async def async_chunk(actions): return [await run_async(action) for action in actions]

    final = {"final": (PermissionError,)}
    chunk = {"chunk": 3, "within": 0.02, **final}
    apus.task("PREFIX-plain", **final)(lambda action: run(action))
    apus.task("PREFIX-async", **final)(coroutine)
    apus.task("PREFIX-decorated", **final)(lambda action: run_async(action))
    apus.task("PREFIX-thread", runs="thread", **final)(lambda action: run(action))
    apus.task("PREFIX-chunk", **chunk)(lambda actions: [run(action) for action in actions])
    apus.task("PREFIX-async_chunk", **chunk)(async_chunk)
    apus.task("PREFIX-thread_chunk", runs="thread", **chunk)(lambda actions: [run(action) for action in actions])

    if __name__ == "__main__":
        apus.work(sys.argv[1], slots=1, queues=["default"], app="shop 7", name="PREFIX")
    """


@pytest.fixture(scope="module", params=["processes", "threads"])
def worker(request, tmp_path_factory, node):
    directory, source = tmp_path_factory.mktemp(request.param), TASKS.replace("PREFIX", request.param)
    options = ["--slots", "1", "--queues", "default", "--app", "shop 7", "--name", request.param]
    started = Worker(directory, source, node.url, *options) if request.param == "processes" else Program(directory, source, node.url)
    started.prefix = request.param
    yield started
    node.cancel_all()
    started.kill()


def applies_hooks(worker, node, kind, task_type):
    task = node.wait_for_task(node.submit(task_type, "inspect"))
    seen = task["result"]
    assert seen["lifespan"] and seen["is_open"] and seen["hooks"] == (["plain", "async"] if kind in ASYNC_KINDS else ["plain"])
    assert task["worker"].startswith(f"{worker.prefix}-")


def isolates_context_variables(worker, node, kind, task_type):
    for _ in range(2):
        seen = node.wait_for_task(node.submit(task_type, "inspect"))["result"]
        assert (seen["tenant"], seen["precision"]) == (None, 28)


def retries_and_logs(worker, node, kind, task_type):
    id = node.submit(task_type, "fail", max_retries=1, retry={"base": 0.01})
    task = node.wait_for_task(id)
    assert (task["attempt"], task["error"]["type"]) == (2, "KeyError") and ", shop 7\n" in task["error"]["message"]
    assert f"the hook saw the error of {task_type}\n" in worker.output
    lines = re.findall(rf"(\w+) apus \[{id}\]: task {task_type} \({id}\) failed on attempt (.*): KeyError: .*\nTraceback", worker.output)
    assert lines == [("WARNING", "1 and will be retried"), ("ERROR", "2 and will not be retried")]


def runs_each_task_once(worker, node, kind, task_type):
    node.wait_for_task(node.submit(task_type, "inspect"))
    batch = node.request("POST", "/api/tasks/batch", [{"task_type": task_type, "payload": f"count {number}"} for number in range(6)])
    assert [node.wait_for_task(each["id"])["attempt"] for each in batch["results"]] == [1] * 6
    assert sorted(re.findall(rf"^{task_type} count (\d)", worker.output, re.MULTILINE)) == list("012345")


def honours_final(worker, node, kind, task_type):
    id = node.submit(task_type, "final", max_retries=5)
    assert node.wait_for_task(id)["attempt"] == 1 and f"ERROR apus [{id}]" in worker.output


def waits_without_a_retry(worker, node, kind, task_type):
    task = node.wait_for_task(node.submit(task_type, "later", max_retries=0))
    assert (task["status"], task["attempt"]) == ("completed", 2)


def honours_queues(worker, node, kind, task_type):
    elsewhere = node.submit(task_type, "inspect", queue="other", priority="high")
    node.wait_for_task(node.submit(task_type, "inspect"))
    assert node.task(elsewhere)["status"] == "pending"


def check_stops(worker, node, task_type, reason, **options):
    before = worker.output.count(f"{task_type} hangs in")
    id = node.submit(task_type, "hang", max_retries=0, **options)
    pid = until(lambda: re.findall(rf"{task_type} hangs in (\d+)", worker.output)[before:], "the function runs")[0]
    if reason == "cancelled":
        node.request("DELETE", f"/api/tasks/{id}")
    worker.wait_for_output(f"{task_type} stopped: {reason}")
    assert (node.wait_for_task(node.submit(task_type, "inspect"))["result"]["pid"] != int(pid)) == (worker.prefix == "processes")
    return id


def stops_when_cancelled(worker, node, kind, task_type):
    id = check_stops(worker, node, task_type, "cancelled")
    assert node.wait_for_task(id)["status"] == "cancelled" and f"({id}) failed" not in worker.output


def stops_at_the_timeout(worker, node, kind, task_type):
    id = check_stops(worker, node, task_type, "timeout", timeout=ATTEMPT_TIMEOUT_SECONDS)
    assert node.wait_for_task(id)["error"]["type"] == "timeout"
    worker.wait_for_output(f"ERROR apus [{id}]: task {task_type} ({id}) failed on attempt 1 and will not be retried: timeout")
    assert worker.output.count(f"({id}) failed") == 1


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    "check",
    [
        applies_hooks,
        isolates_context_variables,
        runs_each_task_once,
        retries_and_logs,
        honours_final,
        waits_without_a_retry,
        honours_queues,
        stops_when_cancelled,
        stops_at_the_timeout,
    ],
)
def test_worker_behavior_holds_for_every_function_kind(worker, node, check, kind):
    try:
        check(worker, node, kind, f"{worker.prefix}-{kind}")
    except AssertionError:
        print(worker.output)
        raise


def worker_pids(node, task_type, actions):
    return [node.wait_for_task(node.submit(task_type, action))["result"]["pid"] for action in actions]


def test_max_tasks_replaces_the_process(start_worker, node):  # noqa: F811
    worker = start_worker(TASKS.replace("PREFIX", "count"), "--slots", "1", "--max-tasks", "2")
    for kind in KINDS:
        first, second, third, fourth = worker_pids(node, f"count-{kind}", ["inspect"] * 4)
        assert first == second != third == fourth, (kind, worker.output)


def test_max_memory_replaces_the_process(start_worker, node):  # noqa: F811
    worker = start_worker(TASKS.replace("PREFIX", "memory"), "--slots", "1", "--max-memory", "80M")
    for kind in KINDS:
        small, large, fresh = worker_pids(node, f"memory-{kind}", ["inspect", "grow", "inspect"])
        assert small == large != fresh, (kind, worker.output)


def test_reload_applies_new_code_to_every_function_kind(start_worker, node):  # noqa: F811
    worker = start_worker(TASKS.replace("PREFIX", "reload"), "--slots", "1", "--reload")
    assert [node.wait_for_task(node.submit(f"reload-{kind}", "inspect"))["result"]["version"] for kind in KINDS] == [1] * len(KINDS)
    module = worker.directory / "tasks.py"
    module.write_text(module.read_text().replace("VERSION = 1", "VERSION = 2"))
    until(lambda: worker.output.count(" serves ") == 2, "the new code is imported")
    assert [node.wait_for_task(node.submit(f"reload-{kind}", "inspect"))["result"]["version"] for kind in KINDS] == [2] * len(KINDS)


@pytest.mark.parametrize("flavour", ["processes", "threads"])
def test_stop_seconds_interrupts_and_releases_running_tasks(start_worker, run, node, flavour):  # noqa: F811
    source = TASKS.replace("PREFIX", f"stop-{flavour}")
    if flavour == "processes":
        # The functions are interrupted after half of this time, and killed at its end.
        worker = start_worker(source, "--stop-seconds", "6")
    else:
        # The process would exit without waiting for the interrupted functions to print.
        worker = run(source.replace("slots=1", "slots=4, stop_seconds=0.2") + "\n    while open_hooks: time.sleep(0.01)\n")
    ids = [node.submit(f"stop-{flavour}-{kind}", "hang", max_retries=0) for kind in KINDS]
    until(lambda: worker.output.count(" hangs in ") == len(KINDS), "all functions run")
    worker.process.send_signal(signal.SIGTERM)
    assert worker.wait_for_exit() == 0 and worker.output.count("stopped: shutdown") == len(KINDS) and " ERROR " not in worker.output, worker.output
    until(lambda: all(node.task(id)["status"] == "pending" for id in ids), "the tasks are released")


def test_the_async_slot_limit_holds_while_a_process_is_replaced(start_worker, node):  # noqa: F811
    worker = start_worker(TASKS.replace("PREFIX", "slots"), "--async-slots", "2", "--max-tasks", "1")
    first, _, third = (node.submit(f"slots-{kind}", "hang") for kind in ("async", "thread", "async"))
    until(lambda: worker.output.count(" hangs in ") == 2, "two functions run")
    node.wait_for_task(node.submit("slots-plain", "inspect"))
    assert node.task(third)["status"] == "pending"
    node.request("DELETE", f"/api/tasks/{first}")
    until(lambda: worker.output.count(" hangs in ") == 3, "the third function runs")
