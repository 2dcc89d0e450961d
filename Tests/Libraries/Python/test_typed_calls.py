"""Submitting typed function calls to a real node."""

import json
import signal

import pytest
from harness import until
from test_client_responses import Handler, StubServer

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

SHOP = """
    import dataclasses, datetime, decimal, os, pathlib, sys, time
    import apus

    os.environ["APUS_URL"] = f"{sys.argv[1]}, {sys.argv[1]}"

    @dataclasses.dataclass
    class Size:
        width: int
        height: int

    @apus.task(timeout=60, max_retries=2, retry=apus.exponential(0.01), metadata={"shop": "7"})
    def resize(photo: pathlib.Path, width: int = 640) -> Size:
        apus.current.progress(0.5, "half")
        if apus.current.attempt == 1 and width == 1:
            raise ValueError("once more")
        return Size(width, width // 2)

    @apus.task(final=(LookupError,))
    async def charge(price: decimal.Decimal, *, due: datetime.date | None = None) -> decimal.Decimal:
        if due is None:
            raise KeyError("due")
        return price * 2
    """


def test_typed_calls_return_typed_results(run):
    program = run(
        SHOP
        + """
    with apus.default_worker(slots=20).running():
        task = resize.submit(pathlib.Path("a.png"), width=100)
        assert task.result(timeout=30) == Size(100, 50) and task.wait() == task.status() == "completed"
        client = apus.Client()
        document = client.task(task.id)
        assert (document["timeout"], document["max_retries"], document["metadata"]) == (60, 2, {"shop": "7"}), document
        assert resize.handle(task.id).result() == Size(100, 50)
        assert resize.submit(pathlib.Path("a.png"), 1).result() == Size(1, 0)
        assert charge.submit(decimal.Decimal("12.50"), due=datetime.date(2026, 1, 2)).result() == 25
        try:
            charge.submit(decimal.Decimal(1)).result()
            raise AssertionError("no retry helps")
        except apus.TaskFailed as failed:
            error = failed.task["error"]
            assert failed.task["attempt"] == 1 and error["type"] == "KeyError", failed.task
            lines = error["message"].splitlines()
            assert "program.py" in lines[1] and "in charge" in lines[1] and "/apus/" not in error["message"], error
        later = resize.with_options(delay=datetime.timedelta(hours=1), queue=apus.Queue("images")).submit(pathlib.Path("a.png"))
        assert later.status() == "scheduled" and client.task(later.id)["queue"] == "images"
        try:
            later.wait(timeout=0.1)
            raise AssertionError("it waits")
        except TimeoutError:
            later.cancel()
        assert later.wait() == "cancelled"
        many = apus.submit_many(resize.call(pathlib.Path("a"), width) for width in range(2, 1203))
        assert [task.result().width for task in many[::100]] == list(range(2, 1203, 100)) and len({task.id for task in many}) == 1201
        print("all of it works")
    """,
    )
    assert program.wait_for_exit() == 0 and "all of it works" in program.output, program.output


def test_a_typed_call_is_accepted_before_any_worker_has_started(run):
    """A misspelled task type is still rejected."""
    program = run(
        """
    import os, sys
    import apus

    os.environ["APUS_URL"] = sys.argv[1]

    @apus.task
    def größer(width: int) -> int:
        return width * 2

    @apus.task
    def smaller(width: int) -> int:
        return width // 2

    first, *others = [größer.submit(1), *apus.submit_many([größer.call(2), smaller.call(8)])]
    try:
        apus.Client().submit("smalller", {"width": 1})
        raise AssertionError("it is misspelt")
    except apus.Refused as refused:
        assert refused.status == 422 and "smaller" in str(refused), refused
    with apus.default_worker().running():
        print(first.result(), *(task.result() for task in others))
    """,
    )
    assert program.wait_for_exit() == 0 and program.output.strip() == "2 4 4", program.output


def test_a_missing_node_url_error_mentions_apus_url(run):
    program = run("""
    import os
    import apus

    @apus.task
    def resize(width: int): pass

    os.environ.pop("APUS_URL", None)
    resize.submit(7)
    """)
    assert program.wait_for_exit() == 1 and "or set APUS_URL" in program.output, program.output


def test_a_batch_whose_response_is_lost_is_resent_with_the_same_keys(run):
    accepted, full = {"id": "1"}, {"error": {"status": 503, "detail": "queue is full"}}
    responses = [
        (502, b""),
        (207, json.dumps({"results": [accepted, full]}).encode()),
        (202, json.dumps({"results": [{"id": "2"}]}).encode()),
        (207, json.dumps({"results": [{"error": {"status": 422, "detail": "no such queue"}}]}).encode()),
    ]
    with StubServer(*responses) as stub:
        program = run(
            """
        import os, sys
        import apus

        @apus.task
        def größe(width: int): pass

        os.environ["APUS_URL"] = sys.argv[1]
        print([task.id for task in apus.submit_many([größe.call(1), größe.call(2)])])
        try:
            apus.submit_many([größe.call(3)])
        except apus.Refused as refused:
            print(refused)
        """,
            url=stub.url,
        )
        assert program.wait_for_exit() == 0, program.output
    assert program.output.splitlines() == ["['1', '2']", "größe.call({'width': 3}): no such queue"]
    assert {path for path, _ in stub.requests} == {"/api/tasks/batch"}
    lost, first, second, _ = [[(task["payload"]["width"], task["idempotency_key"]) for task in body] for _, body in stub.requests]
    assert lost == first and second == first[1:] and len({key for _, key in first}) == 2


def test_a_chunk_of_tasks_is_one_call(run, node):
    program = run(
        """
    import sys
    import apus

    @apus.task(chunk=50, within=0.5)
    def insert(rows: list[int]) -> list[int | apus.Failure]:
        print("a chunk of", len(rows))
        return [apus.Failure("it is odd", retryable=False) if row % 2 else row * 10 for row in rows]

    @apus.task
    def alone() -> None:
        print("alone")

    apus.work(sys.argv[1], slots=1)
    """,
    )
    node.submit("alone")
    first = node.submit("insert", 0)
    tasks = [first, *(node.submit("insert", number) for number in range(1, 120)), node.submit("insert", "x", max_retries=0)]
    ended = [node.wait_for_task(task) for task in tasks]
    assert [task["result"] for task in ended[:120:2]] == list(range(0, 1200, 20))
    assert {task["error"]["message"] for task in ended[1:120:2]} == {"it is odd"}
    assert ended[120]["error"]["type"] == "invalid_payload" and "insert(rows): must be int, got 'x'" in ended[120]["error"]["message"]
    chunks = [int(line.rsplit(" ", 1)[1]) for line in program.output.splitlines() if "a chunk of" in line]
    assert sum(chunks) == 120 and max(chunks) <= 50 and len(chunks) < 30, chunks
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit() == 0, program.output


def test_a_resumed_loop_continues_where_the_last_attempt_stopped(run, node):
    """A killed worker causes at most about a second of work to be repeated. A graceful shutdown causes none."""
    source = """
    import sys, time
    import apus

    @apus.task(max_retries=9)
    def load() -> int:
        seen = 0
        for row in apus.resume(range(3)):
            print("first", row)
        for row in apus.resume(range(1000)):
            print("row", row, time.time())
            seen += 1
            time.sleep(0.005)
        return seen

    apus.work(sys.argv[1])
    """

    def rows(program):
        complete_lines = program.output.rpartition("\n")[0]
        return [(int(line.split()[1]), float(line.split()[2])) for line in complete_lines.splitlines() if line.startswith("row ")]

    killed = run(source)
    task = node.submit("load", {})
    until(lambda: len(rows(killed)) > 400, "the first worker makes progress")
    killed.kill()
    terminated = run(source)
    until(lambda: len(rows(terminated)) > 50, "the second worker makes progress")
    terminated.process.send_signal(signal.SIGTERM)
    assert terminated.wait_for_exit() == 0, terminated.output
    last = run(source)
    assert node.wait_for_task(task)["status"] == "completed"
    assert "first" not in terminated.output + last.output
    before, between, after = rows(killed), rows(terminated), rows(last)
    repeated = [at for row, at in before if row >= between[0][0]]
    assert between[0][0] > 0 and (not repeated or before[-1][1] - repeated[0] < 3), (repeated[:1], before[-1])
    assert after[0][0] == between[-1][0] + 1 and after[-1][0] == 999


class WorkerHeaderRecorder(Handler):
    def do_POST(self):
        self.server.workers.append(self.headers.get("Apus-Worker"))
        self.respond()


def test_a_worker_identifies_itself_in_a_header(run):
    with StubServer((200, b'{"leases": [], "stop": []}')) as stub:
        stub.workers, stub.RequestHandlerClass = [], WorkerHeaderRecorder
        program = run(
            """
        import os, sys, threading, time
        import apus

        @apus.task
        def nothing() -> None: pass

        worker = apus.Worker(sys.argv[1], slots=8, app='shop "41"')
        worker.task(nothing)
        with worker.running():
            print(os.getpid())
        """,
            url=stub.url,
        )
        assert program.wait_for_exit() == 0, program.output
    first, *others = (body for _, body in stub.requests)
    # The request aborted by the stop may arrive after the final one, which uses another connection.
    assert first["max"] == 8 and (0, [], first["worker"]) in [(body["max"], body.get("holding"), body["worker"]) for body in others], (
        "the worker deregisters"
    )
    assert f'pid={program.output.strip()}, slots=8, stuck=0, app="shop \\"41\\"", library="python ' in stub.workers[0]


def test_equivalent_calls_produce_the_same_request(run, node):
    """The caller's default applies even if the worker has a different one, and a worker that lacks the parameter ignores the default."""
    program = run("""
        import os, sys
        import apus

        os.environ["APUS_URL"] = sys.argv[1]

        def define_scale(registry, default):
            @registry.task(idempotency_key=lambda photo, width: f"{photo}-{width}")
            def scale(photo: str, width: int = default) -> int:
                return width
            return scale

        mine, later, earlier = apus.Registry(), apus.Worker(sys.argv[1]), apus.Worker(sys.argv[1])
        scale = define_scale(mine, 640)
        define_scale(later, 800)

        @earlier.task(task_type="scale")
        def scale_before(photo: str) -> int:
            return 0

        with later.running():
            one = scale.submit("a")
            assert one == scale.submit("a", 640) == scale.submit(photo="a", width=640) != scale.submit("a", 800)
            assert one.result() == 640
        assert earlier.call("scale", scale.call("a").payload) == 0
        try:
            earlier.call("scale", scale.call("a", 3).payload)
        except apus.Failure as error:
            print(error)
        """)
    assert (program.wait_for_exit(), program.output) == (0, "scale() has no parameter 'width'\n")
