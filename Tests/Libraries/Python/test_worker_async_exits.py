"""However one `async` task ends, the other tasks on its event loop keep running."""

import sys

import pytest
from harness import Program
from test_process_worker import Worker

pytestmark = [pytest.mark.second_tier, pytest.mark.python_versions]

TASKS = """
    import apus, asyncio, builtins, os, sys

    gates = {}

    @apus.task("neighbor")
    async def neighbor(name):
        gates[name] = asyncio.Event()
        print(f"waiting: {name}", flush=True)
        await gates[name].wait()

    @apus.task("open")
    async def open_gate(name):
        gates[name].set()

    @apus.task("ends")
    async def ends(payload):
        place, name = payload
        loop = asyncio.get_running_loop()

        def call(*_):
            raise getattr(builtins, name)

        async def child():
            await asyncio.sleep(0)
            call()

        if place == "function":
            call()
        elif place == "gather":
            await asyncio.gather(child(), asyncio.sleep(600))
        elif place == "task":
            await asyncio.create_task(child())
        elif place == "wait_for":
            await asyncio.wait_for(child(), 600)
        elif place == "thread":
            await asyncio.gather(asyncio.to_thread(call))
        elif place == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(child())
                group.create_task(asyncio.sleep(600))
        elif place == "background":
            await asyncio.wait([asyncio.create_task(child())])
        elif place == "callback":
            loop.call_soon(call)
        elif place == "stop":
            loop.stop()
        await asyncio.sleep(0.01)

    if __name__ == "__main__":
        apus.work(sys.argv[1])
    """
#: The function awaits the code that raises.
AWAITED_PLACES = ["function", "gather", "task", "wait_for", "thread", *(["group"] if sys.version_info >= (3, 11) else [])]


@pytest.fixture(scope="module", params=["processes", "threads"])
def worker(request, tmp_path_factory, node):
    directory = tmp_path_factory.mktemp("worker")
    worker = (Worker if request.param == "processes" else Program)(directory, TASKS, node.url)
    yield worker
    worker.process.terminate()
    worker.wait_for_exit()
    worker.kill()


@pytest.mark.parametrize("exception", ["SystemExit", "KeyboardInterrupt"])
@pytest.mark.parametrize("place", [*AWAITED_PLACES, "background", "callback", "stop"])
def test_an_exit_fails_only_the_task_that_awaits_it(worker, node, place, exception):
    name = f"{place} {exception}"
    neighbor = node.submit("neighbor", name, max_retries=0)
    worker.wait_for_output(f"waiting: {name}")
    ended = node.wait_for_task(node.submit("ends", [place, exception], max_retries=0))
    node.submit("open", name, max_retries=0)
    assert node.wait_for_task(neighbor)["status"] == "completed", worker.output
    assert (ended["error"] or {}).get("type") == (exception if place in AWAITED_PLACES else None), ended
