"""Log capture in both workers and for every kind of function: which lines a failure carries, and what a worker sends."""

import base64
import collections.abc
import contextlib
import dataclasses
import json
import re
import signal
import uuid
import zlib

import pytest
from faulty_servers import Server
from harness import ATTEMPT_TIMEOUT_SECONDS, Node, Program, until
from recording_proxy import recording_proxy
from test_process_worker import Worker
from test_worker_matrix import KINDS

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

#: Defines the task type PREFIX-KIND for each kind, and PREFIX-secret-KIND with a codec. A payload is an action and a tag for the lines.
TASKS = """
    import asyncio, logging, logging.config, os, signal, sys, threading, time, zlib
    import apus, apus.worker.session

    log = logging.getLogger("shop.mail")
    barrier = threading.Barrier(6)

    def encode(data):
        if b"unencodable" in data:
            raise OSError("no key")
        return zlib.compress(data)

    apus.use_codec(encode, zlib.decompress, types=["*-secret-*"])

    def redact(record):
        record.msg = record.msg.replace("sesame", "***")
        return True

    @apus.lifespan
    def configure_logging():
        logging.setLogRecordFactory(logging.LogRecord)
        logging.config.dictConfig({
            "version": 1,
            "handlers": {"console": {"class": "logging.StreamHandler"}},
            "root": {"handlers": ["console"]},
            "loggers": {"shop": {"handlers": ["console"], "level": "INFO", "propagate": False}},
        })
        logging.root.handlers[0].addFilter(redact)
        log.addFilter(lambda record: "filtered" not in record.msg)
        log.info("said outside a task")
        yield

    def begin(action, tag):
        log.debug("said below the level")
        log.info("said and filtered")
        log.info("said sesame to %s", tag)
        if action == "raise":
            raise KeyError(7)
        if action == "failure":
            raise apus.Failure("declined")
        if action == "crash":
            os.kill(os.getpid(), signal.SIGKILL)

    def meet(tag):
        barrier.wait(30)
        log.info("said goodbye to %s", tag)
        raise KeyError(7)

    def run(action, tag):
        begin(action, tag)
        if action == "meet":
            apus.step("meet", meet, tag)
        while action == "hang" and not os.path.exists(tag):
            time.sleep(0.05)
        while action == "ignore":
            try:
                time.sleep(600)
            except apus.Stopped:
                pass

    async def run_async(action, tag):
        begin(action, tag)
        if action == "meet":
            await apus.astep("meet", meet, tag)
        if action == "hang":
            await asyncio.sleep(600)

    async def coroutine(payload): return await run_async(*payload)
    async def async_chunk(payloads): return [await run_async(*payload) for payload in payloads]

    for prefix in ("PREFIX", "PREFIX-secret"):
        apus.task(f"{prefix}-plain")(lambda payload: run(*payload))
        apus.task(f"{prefix}-async")(coroutine)
        apus.task(f"{prefix}-decorated")(lambda payload: run_async(*payload))
        apus.task(f"{prefix}-thread", runs="thread")(lambda payload: run(*payload))
        apus.task(f"{prefix}-chunk", chunk=1)(lambda payloads: [run(*payload) for payload in payloads])
        apus.task(f"{prefix}-async_chunk", chunk=1)(async_chunk)
        apus.task(f"{prefix}-thread_chunk", runs="thread", chunk=1)(lambda payloads: [run(*payload) for payload in payloads])
    apus.task("PREFIX-pair", chunk=2, within=60)(lambda payloads: [run(*payload) or apus.Failure("declined") for payload in payloads])

    if __name__ == "__main__":
        apus.worker.session._TIMEOUT_GRACE_SECONDS = 1
        apus.work(sys.argv[1], slots=12, stop_seconds=1, **({"capture_logs": True} if sys.argv[2:] else {}))
    """
ALL_KINDS = [*KINDS, *(f"secret-{kind}" for kind in KINDS)]


def messages(error: dict, *, is_encoded: bool = False) -> list[str]:
    logs = json.loads(zlib.decompress(base64.b64decode(error["logs"]["apus:encoded"]))) if is_encoded else error["logs"]
    return [re.fullmatch(r"\d\d:\d\d:\d\d\.\d{3} INFO shop\.mail: (.*)", line)[1] for line in logs]


@dataclasses.dataclass
class Deployment:
    node: Node
    proxy: Server
    program: Program
    prefix: str

    def submit(self, kind: str, action: str, tag: str = "", **options: object) -> str:
        return self.node.submit(f"{self.prefix}-{kind}", [action, tag or kind], **{"max_retries": 0} | options)

    def error(self, id: str) -> dict:
        return self.node.wait_for_task(id)["error"]

    def late_error(self, id: str) -> dict:
        """The lines of a timeout may arrive after the node has recorded it."""
        return until(lambda: "logs" in (error := self.node.task(id)["error"] or {}) and error, lambda: f"logs in {self.node.task(id)}")

    @property
    def sent(self) -> bytes:
        return b"".join(head.encode() + body for head, body in self.proxy.requests)


@contextlib.contextmanager
def deploy(node: Node, directory, way: str, *, options=("--capture-logs",), rewrite=bytes) -> collections.abc.Iterator[Deployment]:
    prefix = uuid.uuid4().hex[:8]
    source = TASKS.replace("PREFIX", prefix)
    with recording_proxy(node.url, rewrite) as proxy:
        if way == "processes":
            program = Worker(directory, source, proxy.url, "--slots", "5", "--stop-seconds", "2", *options)
        else:
            program = Program(directory, source, proxy.url, *options)
        try:
            yield Deployment(node, proxy, program, prefix)
        finally:
            program.kill()
            # pytest shows this output if the test fails.
            print(program.output)


@pytest.fixture(scope="module", params=["processes", "threads"])
def app(request, node, tmp_path_factory) -> collections.abc.Iterator[Deployment]:
    with deploy(node, tmp_path_factory.mktemp("worker"), request.param) as deployment:
        yield deployment
        assert b"to secret" not in deployment.sent


def test_a_successful_task_sends_only_its_result(app) -> None:
    app.proxy.requests.clear()
    assert {app.node.wait_for_task(id)["status"] for id in [app.submit(kind, "return") for kind in ALL_KINDS]} == {"completed"}
    assert {head.split()[1] for head, _ in app.proxy.requests} <= {"/api/leases", "/api/leases/outcomes"}
    assert len(set(re.findall(rb'\{"lease":"[^"]+","result":null\}', app.sent))) == len(ALL_KINDS)
    assert b"said " not in app.sent and b'"logs"' not in app.sent and b"apus:encoded" not in app.sent


@pytest.mark.parametrize("action", ["raise", "failure"])
def test_a_failure_has_the_lines_that_the_application_logged(app, action: str) -> None:
    for kind, id in {kind: app.submit(kind, action, f"{kind} {action}") for kind in ALL_KINDS}.items():
        assert messages(app.error(id), is_encoded="secret" in kind) == [f"said *** to {kind} {action}"]
        assert app.program.output.splitlines().count(f"said *** to {kind} {action}") == 1
    assert "below the level" not in app.program.output


def test_concurrent_attempts_and_their_steps_keep_their_own_lines(app) -> None:
    for number, id in enumerate([app.submit(kind, "meet", f"{number}") for number, kind in enumerate(["async", "thread"] * 3)]):
        assert messages(app.error(id)) == [f"said *** to {number}", f"said goodbye to {number}"]


@pytest.mark.parametrize("other_queue", ["default", "other"])
def test_a_chunk_has_lines_only_if_its_tasks_share_a_queue(app, other_queue: str) -> None:
    for action in ["return", "raise", *(["crash"] if isinstance(app.program, Worker) else [])]:
        # Other tasks would run again after the crash, each in a chunk of its own.
        ids = [app.submit("pair", action, queue=queue, delivery="at_most_once") for queue in ("default", other_queue)]
        for error in map(app.error, ids):
            assert "logs" not in error if other_queue == "other" else set(messages(error)) == {"said *** to pair"}


def test_a_codec_that_raises_costs_only_the_lines(app) -> None:
    error = app.error(app.submit("secret-plain", "raise", "secret unencodable"))
    assert error["type"] == "KeyError" and "logs" not in error
    app.program.wait_for_output("because the codec raised OSError")


def test_a_timeout_has_lines_even_if_the_function_keeps_running(app) -> None:
    ids = [(kind, app.submit(kind, "hang", timeout=ATTEMPT_TIMEOUT_SECONDS)) for kind in ALL_KINDS]
    ids.append(("plain", app.submit("plain", "ignore", timeout=ATTEMPT_TIMEOUT_SECONDS)))
    late = app.submit("thread", "hang", "late", timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=1, retry={"base": 600, "max": 600, "jitter": 0})
    app.program.wait_for_output(f"({late}) failed on attempt 1")
    (app.program.directory / "late").touch()
    assert app.node.wait_for_task(late)["status"] == "completed"
    for kind, id in ids:
        error = app.late_error(id)
        assert (error["type"], messages(error, is_encoded="secret" in kind)) == ("timeout", [f"said *** to {kind}"])
    for kind in ALL_KINDS:
        (app.program.directory / kind).touch()


def test_a_crash_has_the_lines_that_need_no_codec(node, tmp_path) -> None:
    with deploy(node, tmp_path, "processes") as app:
        for kind in ("plain", "thread", "async_chunk", "secret-plain", "secret-async"):
            error = app.error(app.submit(kind, "crash"))
            assert error["type"] == "killed" and ("logs" not in error if "secret" in kind else messages(error) == [f"said *** to {kind}"])
        bystander = app.submit("async", "hang", "bystander", delivery="at_most_once")
        app.program.wait_for_output("to bystander")
        culprit = app.submit("thread", "crash")
        assert (app.error(bystander)["type"], messages(app.error(bystander))) == ("interrupted", ["said *** to bystander"])
        # The culprit runs again, and fails only once it is alone. Each task is logged when it has failed, and not before.
        assert app.error(culprit)["type"] == "killed"
        for id in (bystander, culprit):
            assert "will not be retried" in app.program.wait_for_output(f"({id}) failed")
            assert app.program.output.count(f"({id}) failed") == 1


@pytest.mark.parametrize("way", ["processes", "threads"])
def test_an_interrupted_at_most_once_task_has_its_lines(node, tmp_path, way: str) -> None:
    with deploy(node, tmp_path, way) as app:
        ids = {kind: app.submit(kind, "hang", delivery="at_most_once") for kind in ("plain", "async", "thread")}
        for kind in ids:
            app.program.wait_for_output(f"to {kind}")
        app.program.process.send_signal(signal.SIGTERM)
        for kind, id in ids.items():
            assert (app.error(id)["type"], messages(app.error(id))) == ("interrupted", [f"said *** to {kind}"])


@pytest.mark.parametrize("way", ["processes", "threads"])
def test_capture_is_off_by_default(node, tmp_path, way: str) -> None:
    with deploy(node, tmp_path, way, options=()) as app:
        assert "logs" not in app.error(app.submit("plain", "raise")) and b"said " not in app.sent


def test_a_failure_is_sent_again_without_lines_that_the_node_rejects(node, tmp_path) -> None:
    def invalidate(body: bytes) -> bytes:
        return re.sub(rb'"logs":\[.*?\]', lambda found: b'"logs":7'.ljust(len(found[0])), body)

    with deploy(node, tmp_path, "threads", rewrite=invalidate) as app:
        errors = list(map(app.error, [app.submit("plain", action) for action in ["raise", "return"] * 5]))
        assert [error and (error["type"], "logs" in error) for error in errors] == [("KeyError", False), None] * 5
        assert b'"logs"' in app.sent and "rejected" not in app.program.output
