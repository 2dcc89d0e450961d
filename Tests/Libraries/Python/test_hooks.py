"""`around` and `lifespan` hooks, `apus.current`, `apus.resume` and tracing."""

import asyncio
import contextvars
import signal

import apus
import pytest

pytestmark = pytest.mark.portable


def test_around_hooks_wrap_each_attempt_in_registration_order():
    worker, events = apus.Worker("http://127.0.0.1:1"), []
    scope = contextvars.ContextVar("scope", default="none")

    @worker.around
    def outer():
        token = scope.set(apus.current.id)
        events.append("outer begins")
        try:
            yield
        except ValueError as error:
            events.append(f"outer saw {error}")
            raise
        finally:
            scope.reset(token)

    @worker.around
    async def only_async():
        events.append("async begins")
        await asyncio.sleep(0)
        yield
        events.append("async ends")

    @worker.around
    def inner():
        events.append(f"inner begins in {scope.get()}")
        yield
        events.append("inner ends")

    @worker.task
    def plain(fails: bool = False) -> str:
        events.append("plain")
        if fails:
            raise ValueError("it fails")
        return scope.get()

    @worker.task
    async def later() -> str:
        await asyncio.sleep(0)
        events.append("later")
        return scope.get()

    assert worker.call("plain", {}, id="7") == "7"
    assert events == ["outer begins", "inner begins in 7", "plain", "inner ends"]
    events.clear()
    assert worker.call("later", {}, id="8") == "8"
    assert events == ["outer begins", "async begins", "inner begins in 8", "later", "inner ends", "async ends"]
    events.clear()
    with pytest.raises(ValueError, match="it fails"):
        worker.call("plain", {"fails": True})
    assert events[-2:] == ["plain", "outer saw it fails"] and scope.get() == "none"


def test_a_task_function_can_be_called_outside_a_task():
    def double(width: int) -> int:
        apus.current.progress(0.5, "half")
        apus.current.save({"row": 1})
        apus.current.check()
        assert not apus.current.is_stopping and apus.current.id == ""
        return sum(apus.resume([width, width]))

    apus.Worker("http://127.0.0.1:1").task(double)
    assert double(3) == double(3) == 6


def test_resume_continues_loops_from_the_checkpoint():
    worker, rows = apus.Worker("http://127.0.0.1:1"), []

    @worker.task
    def load() -> None:
        for name in ("first", "second", "third"):
            for row in apus.resume(range(3)):
                rows.append((name, row))

    @worker.task
    async def aload() -> None:
        async def numbers():
            for row in range(3):
                yield row

        async for row in apus.resume(numbers()):
            rows.append(("async", row))

    @worker.task
    def nested() -> None:
        for _ in apus.resume(range(3)):
            for _ in apus.resume(range(3)):
                pass

    @worker.task
    def add_up() -> list[int]:
        first, second = {"sum": 0}, {"sum": 0}
        for row in apus.resume(range(10), first):
            first["sum"] += row
        for row in apus.resume(range(10), second):
            second["sum"] += row
        return [first["sum"], second["sum"]]

    @worker.task
    def saving() -> None:
        for _ in apus.resume(range(3)):
            apus.current.save({"row": 1})

    # Sums accumulated before the checkpoint are restored.
    assert worker.call("add_up", {}) == worker.call("add_up", {}, checkpoint={"resume": [1, 4], "sums": [{"sum": 45}, {"sum": 6}]}) == [45, 45]
    with pytest.raises(RuntimeError, match="into a dict, as in apus.resume"):
        worker.call("saving", {})
    worker.call("load", {}, checkpoint={"resume": [1, 2]})
    assert rows == [("second", 2), ("third", 0), ("third", 1), ("third", 2)]
    rows.clear()
    worker.call("aload", {}, checkpoint={"resume": [0, 1]})
    assert rows == [("async", 1), ("async", 2)]
    with pytest.raises(RuntimeError, match="inside another apus.resume loop"):
        worker.call("nested", {})


def test_lifespan_hooks_run_once_around_the_worker(run, node):
    program = run("""
    import asyncio, sys
    import apus

    @apus.lifespan
    def process():
        print("the process begins")
        yield
        print("the process ends")

    @apus.lifespan
    async def loop():
        global link
        link = asyncio.Queue()
        print("the loop begins")
        yield
        await asyncio.sleep(0.01)
        print("the loop ends")

    @apus.task
    async def put(number: int) -> int:
        link.put_nowait(number)
        return id(link)

    apus.work(sys.argv[1])
    print("work has returned")
    """)
    first, second = (node.wait_for_task(node.submit("put", {"number": number}))["result"] for number in range(2))
    assert first == second
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit() == 0, program.output
    lines = [line for line in program.output.splitlines() if " INFO " not in line]
    assert lines == ["the process begins", "the loop begins", "the loop ends", "the process ends", "work has returned"]


def test_a_worker_exits_if_a_lifespan_hook_fails_at_startup(run):
    program = run("""
    import sys
    import apus

    @apus.lifespan
    async def database():
        raise ConnectionError("no database")
        yield

    @apus.task
    async def query() -> None: pass

    apus.work(sys.argv[1])
    """)
    assert program.wait_for_exit() == 1 and "ConnectionError: no database" in program.output, program.output


def test_one_trace_covers_the_submission_and_the_attempt(run):
    pytest.importorskip("opentelemetry.sdk")
    program = run(
        """
    import asyncio, os, sys
    import apus
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    os.environ["APUS_URL"] = sys.argv[1]
    spans = InMemorySpanExporter()
    trace.set_tracer_provider(TracerProvider())
    trace.get_tracer_provider().add_span_processor(SimpleSpanProcessor(spans))

    @apus.task
    async def inner() -> str:
        return format(trace.get_current_span().get_span_context().trace_id, "032x")

    @apus.task(max_retries=0)
    def outer(fails: bool) -> str:
        if fails:
            raise ValueError("no")
        return inner.submit().result()

    with apus.default_worker().running():
        with trace.get_tracer("shop").start_as_current_span("order") as order:
            trace_id = format(order.get_span_context().trace_id, "032x")
            assert outer.submit(False).result() == trace_id
            failed = apus.Client().submit("outer", {"fails": True}, max_retries=0)
            assert apus.TaskHandle(failed).wait() == "failed"
            assert asyncio.run(inner.submit().aresult()) == trace_id
    finished = spans.get_finished_spans()
    assert {format(span.context.trace_id, "032x") for span in finished} == {trace_id}
    print(*sorted(f"{span.name}: {span.status.status_code.name}" for span in finished), sep="\\n")
    """,
    )
    assert program.wait_for_exit() == 0, program.output
    # Skip the log lines of the failure, which precede the spans.
    assert [line for line in program.output.splitlines() if line.endswith((": UNSET", ": ERROR"))] == [
        "order: UNSET",
        *["process inner: UNSET"] * 2,
        "process outer: ERROR",
        "process outer: UNSET",
        *["submit inner: UNSET"] * 2,
        *["submit outer: UNSET"] * 2,
    ]
