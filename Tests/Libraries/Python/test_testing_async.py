"""The in-memory cluster in async tests: tasks and lifespans run on the test's event loop."""

import asyncio
import contextlib
import contextvars
import math
import time

import apus
import pytest
from apus.testing import Cluster
from harness import free_port, until

pytestmark = pytest.mark.portable


@pytest.fixture
def worker():
    return apus.Worker("http://127.0.0.1:1")


@contextlib.asynccontextmanager
async def echo_connection():
    async def echo(reader, writer):
        while line := await reader.readline():
            await asyncio.sleep(0.001)
            writer.write(line)
        writer.close()

    async with await asyncio.start_server(echo, "127.0.0.1", port := free_port()):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        try:
            yield reader, writer
        finally:
            writer.close()


@pytest.mark.parametrize("how", ["aresult", "client", "wait", "arun", "aadvance"])
@pytest.mark.parametrize("in_thread", [False, True])
def test_a_task_uses_a_stream_of_the_test(worker, how, in_thread):
    async def main():
        async with echo_connection() as (reader, writer), Cluster(worker) as cluster:

            @worker.task(max_retries=0)
            async def echo_line(text: str) -> str:
                writer.write(f"{text}\n".encode())
                return (await reader.readline()).decode()

            client = apus.AsyncClient()
            handle = await echo_line.with_options(delay=60 if how == "aadvance" else 0).asubmit("hello")
            await {
                "aresult": handle.aresult,
                "client": lambda: client.result(handle.id),
                "wait": lambda: client.task(handle.id, wait=1),
                "arun": cluster.arun,
                "aadvance": lambda: cluster.aadvance(minutes=1),
            }[how]()
            assert (cluster.failures, cluster.tasks[0]["result"]) == ([], "hello\n")

    asyncio.run(asyncio.to_thread(asyncio.run, main()) if in_thread else main())


@pytest.mark.parametrize("style", ["async with", "with inside", "with outside", "idle loop"])
def test_an_async_lifespan_is_entered_once_and_exits_on_the_same_loop(worker, style):
    events = []

    @worker.lifespan
    async def pool():
        await asyncio.sleep(0.001)
        events.append(("enter", asyncio.get_running_loop()))
        yield
        await asyncio.sleep(0.001)
        events.append(("exit", asyncio.get_running_loop()))

    @worker.task
    async def use() -> None:
        events.append(("task", asyncio.get_running_loop()))

    async def body():
        events.append(("test", asyncio.get_running_loop()))
        await asyncio.gather(*[(await use.asubmit()).aresult() for _ in range(2)])

    async def main():
        for _ in range(2):
            async with contextlib.AsyncExitStack() as stack:
                await stack.enter_async_context(Cluster(worker)) if style == "async with" else stack.enter_context(Cluster(worker))
                await body()

    if style == "idle loop":
        with contextlib.closing(asyncio.new_event_loop()) as loop, Cluster(worker):
            loop.run_until_complete(body())
    elif style == "with outside":
        with Cluster(worker):
            asyncio.run(body())
    else:
        asyncio.run(main())
    names = [name for name, _ in events if name != "test"]
    assert names == ["enter", "task", "task", "exit"] * (2 if style in ("async with", "with inside") else 1)
    assert len({loop for _, loop in events}) == 1


def test_a_lifespan_that_fails_raises_in_the_test(worker):
    @worker.lifespan
    async def pool():
        raise ConnectionError("no database")
        yield

    @worker.task
    async def use() -> None:
        pass

    with Cluster(worker), pytest.raises(ConnectionError, match="no database"):
        asyncio.run(use.submit().aresult())


def test_concurrent_waits_see_tasks_that_another_coroutine_runs(worker):
    @worker.task
    async def double(number: int) -> int:
        await asyncio.sleep(0.01)
        return 2 * number

    @worker.task
    def nested(number: int) -> int:
        return double.submit(number).result()

    @worker.task
    async def wait_for_delayed_task() -> None:
        with pytest.raises(TimeoutError):
            await (await double.with_options(delay=60).asubmit(0)).aresult()

    async def main():
        first = await double.asubmit(1)
        second = await double.with_options(depends_on=[first]).asubmit(2)
        assert await asyncio.gather(first.aresult(), first.aresult(), second.aresult()) == [2, 2, 4]
        assert await asyncio.gather(nested.submit(3).aresult(), *(wait_for_delayed_task.submit().aresult() for _ in range(2))) == [6, None, None]

    with Cluster(worker):
        asyncio.run(asyncio.wait_for(main(), 30))


def test_a_cancelled_wait_releases_the_task(worker):
    async def main():
        started = asyncio.Event()

        @worker.task(max_retries=0)
        async def hang_once() -> int:
            if not started.is_set():
                started.set()
                await asyncio.Event().wait()
            return 7

        handle = await hang_once.asubmit()
        waiting = asyncio.ensure_future(handle.aresult())
        await started.wait()
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        assert (handle.status(), await handle.aresult()) == ("pending", 7)

    with Cluster(worker):
        asyncio.run(main())


def test_each_task_gets_its_own_deadline_and_sleep_counts_against_it(worker):
    @worker.task(timeout=3000)
    def left() -> list[int]:
        before = [apus.current.deadline - time.monotonic(), apus.current.seconds_left]
        apus.current.sleep(1000)
        return [math.ceil(seconds / 1000) for seconds in (*before, apus.current.seconds_left)]

    with Cluster(worker):
        assert [left.submit().result() for _ in range(4)] == [[3, 3, 2]] * 4
    assert apus.current.seconds_left == math.inf


def test_a_workflow_names_the_step_that_it_waits_for():
    with Cluster():
        flow = apus.Workflow()
        flow.approval("boss", after=flow.add("echo"))
        with pytest.raises(TimeoutError, match='Waiting for approval of step "boss"'):
            apus.TaskHandle(flow.submit().id).wait(1)


def run_all(cluster, how):
    cluster.run() if how == "run" else asyncio.run(cluster.arun())


@pytest.mark.parametrize("how", ["run", "arun"])
def test_a_task_sees_only_the_context_variables_of_lifespans(worker, how):
    variables = [contextvars.ContextVar(name, default=False) for name in ("test", "plain", "async")]

    @worker.lifespan
    def plain_hook():
        token = variables[1].set(True)
        yield
        variables[1].reset(token)

    @worker.lifespan
    async def async_hook():
        variables[2].set(True)
        yield

    @worker.task
    def visible() -> list[str]:
        names = [variable.name for variable in variables if variable.get()]
        variables[0].set(True)
        return names

    @worker.task
    async def visible_on_loop() -> list[str]:
        return visible()

    variables[0].set(True)
    with Cluster(worker) as cluster:
        handles = [task.submit() for task in (visible, visible_on_loop) * 2]
        run_all(cluster, how)
        assert [handle.result() for handle in handles] == [["plain"], ["plain", "async"]] * 2
    assert not variables[1].get()


@pytest.mark.parametrize("how", ["run", "arun"])
def test_a_timeout_or_cancellation_interrupts_a_function(worker, how):
    interrupted = []

    @worker.task(max_retries=0)
    async def hang(cancels: bool) -> None:
        if cancels:
            await apus.AsyncClient().cancel(apus.current.id)
        try:
            await asyncio.sleep(10)
        except asyncio.CancelledError:
            interrupted.append(apus.current.stopped)
            raise

    @worker.task(timeout=0.02, max_retries=0)
    def poll() -> None:
        until(lambda: apus.current.stopped, "the attempt times out", 10)

    with Cluster(worker) as cluster:
        handles = [hang.with_options(timeout=0.02).submit(False), hang.submit(True), poll.submit()]
        run_all(cluster, how)
        assert [handle.status() for handle in handles] == ["failed", "cancelled", "failed"]
        assert (interrupted, [failure.type for failure in cluster.failures]) == (["timeout", "cancelled"], ["timeout"] * 2)
