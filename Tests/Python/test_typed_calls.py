"""Functions that are submitted as they are called, beside a real node."""

import json
import signal

from conftest import until
from test_client_responses import Handler, Stranger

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


def test_calls_and_their_results(run):
    program = run(SHOP + """
    with apus.default_worker(slots=20).running():
        task = resize.submit(pathlib.Path("a.png"), width=100)
        assert task.result(timeout=30) == Size(100, 50) and task.wait() == task.status() == "completed"
        client = apus.Client()
        told = client.task(task.id)
        assert (told["timeout"], told["max_retries"], told["metadata"]) == (60, 2, {"shop": "7"}), told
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
            assert "program.py" in lines[1] and "in charge" in lines[1] and "apus.py" not in error["message"], error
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
    """, beside=True)
    assert program.code() == 0 and "all of it works" in program.output, program.output


def test_the_first_submission_comes_before_the_first_worker(run):
    """A misspelt type is refused as ever."""
    program = run("""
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
    """, beside=True)
    assert program.code() == 0 and program.output.strip() == "2 4 4", program.output


def test_without_nodes_the_variable_is_named(run):
    program = run("""
    import os
    import apus

    @apus.task
    def resize(width: int): pass

    os.environ.pop("APUS_URL", None)
    resize.submit(7)
    """)
    assert program.code() == 1 and "or set APUS_URL" in program.output, program.output


def test_a_batch_whose_answer_is_lost_is_repeated_under_the_same_keys(run):
    taken, full = {"id": "1"}, {"error": {"status": 503, "detail": "no room"}}
    answers = [(502, b""), (207, json.dumps({"results": [taken, full]}).encode()), (202, json.dumps({"results": [{"id": "2"}]}).encode()),
               (207, json.dumps({"results": [{"error": {"status": 422, "detail": "no such queue"}}]}).encode())]
    with Stranger(*answers) as stranger:
        program = run("""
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
        """, url=stranger.url, beside=True)
        assert program.code() == 0, program.output
    assert program.output.splitlines() == ["['1', '2']", "größe.call({'width': 3}): no such queue"]
    assert {path for path, _ in stranger.requests} == {"/api/tasks/batch"}
    lost, first, second, _ = [[(task["payload"]["width"], task["idempotency_key"]) for task in body] for _, body in stranger.requests]
    assert lost == first and second == first[1:] and len({key for _, key in first}) == 2


def test_a_chunk_of_tasks_is_one_call(run, node):
    program = run("""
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
    """, beside=True)
    node.submit("alone")
    first = node.submit("insert", 0)
    tasks = [first, *(node.submit("insert", number) for number in range(1, 120)), node.submit("insert", "x", max_retries=0)]
    ended = [node.ended(task) for task in tasks]
    assert [task["result"] for task in ended[:120:2]] == list(range(0, 1200, 20))
    assert {task["error"]["message"] for task in ended[1:120:2]} == {"it is odd"}
    assert ended[120]["error"]["type"] == "invalid_payload" and "insert(rows): must be int, got 'x'" in ended[120]["error"]["message"]
    chunks = [int(line.rsplit(" ", 1)[1]) for line in program.output.splitlines() if "a chunk of" in line]
    assert sum(chunks) == 120 and max(chunks) <= 50 and len(chunks) < 30, chunks
    program.process.send_signal(signal.SIGTERM)
    assert program.code() == 0, program.output


def test_a_loop_goes_on_where_the_last_attempt_was(run, node):
    """The first worker is killed, the second one told to end: a second is repeated at most, and nothing after a good end."""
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
        whole = program.output.rpartition("\n")[0]
        return [(int(line.split()[1]), float(line.split()[2])) for line in whole.splitlines() if line.startswith("row ")]

    killed = run(source, beside=True)
    task = node.submit("load", {})
    until(lambda: len(rows(killed)) > 400, "it works")
    killed.kill()
    ended = run(source, beside=True)
    until(lambda: len(rows(ended)) > 50, "the second one works")
    ended.process.send_signal(signal.SIGTERM)
    assert ended.code() == 0, ended.output
    last = run(source, beside=True)
    assert node.ended(task)["status"] == "completed"
    assert "first" not in ended.output + last.output
    before, between, after = rows(killed), rows(ended), rows(last)
    again = [at for row, at in before if row >= between[0][0]]
    assert between[0][0] > 0 and (not again or before[-1][1] - again[0] < 3), (again[:1], before[-1])
    assert after[0][0] == between[-1][0] + 1 and after[-1][0] == 999


class Listener(Handler):
    def do_POST(self):
        self.server.workers.append(self.headers.get("Apus-Worker"))
        self.answer()


def test_a_worker_says_who_it_is(run):
    with Stranger((200, b'{"leases": [], "stop": []}')) as stranger:
        stranger.workers, stranger.RequestHandlerClass = [], Listener
        program = run("""
        import os, sys, threading, time
        import apus

        @apus.task
        def nothing() -> None: pass

        worker = apus.Worker(sys.argv[1], slots=8, app='shop "41"')
        worker.task(nothing)
        with worker.running():
            print(os.getpid())
        """, url=stranger.url)
        assert program.code() == 0, program.output
    first, *others = (body for _, body in stranger.requests)
    # The request that the stop has abandoned may be read after the last one, which uses another connection.
    assert first["max"] == 8 and (0, [], first["worker"]) in [(body["max"], body["holding"], body["worker"]) for body in others], "it deregisters"
    assert f'pid={program.output.strip()}, slots=8, stuck=0, app="shop \\"41\\"", library="python ' in stranger.workers[0]


def test_calls_of_one_meaning_are_one_request(run, node):
    """Whoever names a default gets it, also of a worker with another one; and workers may not know each parameter yet."""
    program = run("""
        import os, sys
        import apus

        os.environ["APUS_URL"] = sys.argv[1]

        def made(registry, default):
            @registry.task(idempotency_key=lambda photo, width: f"{photo}-{width}")
            def scale(photo: str, width: int = default) -> int:
                return width
            return scale

        mine, later, earlier = apus.Registry(), apus.Worker(sys.argv[1]), apus.Worker(sys.argv[1])
        scale = made(mine, 640)
        made(later, 800)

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
    assert (program.code(), program.output) == (0, "scale() has no parameter 'width'\n")
