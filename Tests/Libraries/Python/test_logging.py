"""Task failures are logged through the application's own logging configuration, and reach Sentry."""

import gzip
import http.server
import json
import re
import signal
import textwrap
import threading

import pytest
from harness import ATTEMPT_TIMEOUT_SECONDS, until
from test_process_worker import start_worker  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

TASKS = textwrap.dedent("""
    import logging, os, sys, time
    import apus

    @apus.task("noisy")
    def noisy(how):
        logging.getLogger("shop").info("hello")
        if how == "hang":
            time.sleep(600)
        if how == "crash":
            os._exit(3)
        if how == "once" and apus.current.attempt > 1:
            return
        raise KeyError("no such order")

    if __name__ == "__main__":
        apus.work(sys.argv[1])
    """)
FORMAT = "mine %(levelname)s %(apus_task)s %(message)s"
CONFIGURATIONS = {
    "basicConfig": f"import logging; logging.basicConfig(format={FORMAT!r})",
    "dictConfig": f"""
        import apus, logging.config
        logging.config.dictConfig({{
            "version": 1, "formatters": {{"mine": {{"format": {FORMAT!r}}}}}, "root": {{"handlers": ["console"]}},
            "handlers": {{"console": {{"class": "logging.StreamHandler", "formatter": "mine"}}}}}})
        """,
    "only the library's logger": f"""
        import logging
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter({FORMAT!r}))
        logging.getLogger("apus").addHandler(handler)
        """,
    "in a lifespan": f"""
        import apus, logging

        @apus.lifespan
        def configure():
            logging.basicConfig(format={FORMAT!r})
            yield
        """,
}


@pytest.fixture(params=["processes", "threads"])
def start(request, start_worker, run):  # noqa: F811
    return (lambda source: start_worker(source, "--slots", "1")) if request.param == "processes" else run


@pytest.mark.parametrize("name", CONFIGURATIONS)
def test_the_configuration_of_the_application_applies(start, node, name):
    worker = start(textwrap.dedent(CONFIGURATIONS[name]) + TASKS)
    id = node.wait_for_task(node.submit("noisy", max_retries=0))["id"]
    assert f"mine ERROR {id} task noisy ({id}) failed on attempt 1 and will not be retried: KeyError: 'no such order'\nTraceback" in worker.output
    assert worker.output.count("failed on attempt") == 1, worker.output


def test_the_default_format_has_one_time_zone(start, node):
    worker = start("import os, time\nos.environ['TZ'] = 'XXX-9'\ntime.tzset()" + TASKS)
    task = node.wait_for_task(node.submit("noisy", max_retries=0))
    worker.wait_for_output(f"INFO shop [{task['id']}]: hello")
    hours = set(re.findall(r"^\S+ (\d\d):\S+ UTC ", worker.output, re.MULTILINE))
    assert hours and all((int(task["finished_at"][11:13]) - int(hour)) % 24 <= 1 for hour in hours), worker.output


def test_the_log_level_option_overrides_the_application(start_worker, node):  # noqa: F811
    worker = start_worker("import logging; logging.basicConfig(level='INFO')" + TASKS, "--log-level", "ERROR")
    node.wait_for_task(node.submit("noisy", max_retries=1, retry={"base": 0.01}))
    assert "hello" not in worker.output and worker.output.count("failed on attempt") == 1, worker.output


def test_a_timeout_logs_the_stack_of_the_function(start, node):
    worker = start(TASKS)
    node.submit("noisy", "hang", timeout=ATTEMPT_TIMEOUT_SECONDS, max_retries=0)
    worker.wait_for_output("will not be retried: timeout")
    worker.wait_for_output("time.sleep(600)")


def test_suspended_attempts_do_not_count_when_logging_the_final_failure(start, node):
    worker = start(TASKS.replace('    if how == "hang"', '    if apus.current.attempt < 3: raise apus.Later(0)\n    if how == "hang"'))
    node.wait_for_task(node.submit("noisy", max_retries=1, retry={"base": 0.01}))
    node.wait_for_task(node.submit("noisy", delivery="at_most_once"))
    assert re.findall(r"failed on attempt (\d and .*) retried", worker.output) == ["3 and will be", "4 and will not be"]


@pytest.fixture
def sentry():
    """Starts a fake Sentry server. Yields its DSN and the list of received events."""
    events = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            lines = (gzip.decompress(body) if self.headers.get("Content-Encoding") == "gzip" else body).splitlines()
            events.extend(json.loads(item) for header, item in zip(lines[1::2], lines[2::2]) if json.loads(header)["type"] == "event")
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        yield f"http://key@127.0.0.1:{server.server_port}/1", events
        server.shutdown()


SENTRY = """
import apus, sentry_sdk

sentry_sdk.init("DSN")

@apus.around
def tags():
    assert "ann" not in repr(sentry_sdk.get_isolation_scope()._user)
    sentry_sdk.set_user({"id": "ann"})
    with sentry_sdk.new_scope() as scope:
        scope.set_tag("task", apus.current.id)
        yield
"""


def test_sentry_gets_one_event_for_each_final_failure(start, node, sentry):
    pytest.importorskip("sentry_sdk")
    dsn, events = sentry
    worker = start(SENTRY.replace("DSN", dsn) + TASKS)
    assert node.wait_for_task(node.submit("noisy", "once", retry={"base": 0.01}))["status"] == "completed", worker.output
    id = node.submit("noisy", max_retries=1, retry={"base": 0.01})
    (event,) = until(lambda: events, "Sentry has an event")
    assert event["exception"]["values"][0]["type"] == "KeyError" and event["tags"]["task"] == id
    assert (event["extra"]["apus_task_type"], event["extra"]["apus_attempt"]) == ("noisy", 2)


def test_sentry_gets_events_for_a_timeout_and_a_crashed_process(start_worker, node, sentry):  # noqa: F811
    pytest.importorskip("sentry_sdk")
    dsn, events = sentry
    start_worker(SENTRY.replace("DSN", dsn) + TASKS, "--slots", "1")
    timeouts = {"hang": ATTEMPT_TIMEOUT_SECONDS, "crash": 600}
    ids = [node.wait_for_task(node.submit("noisy", how, timeout=timeout, max_retries=0))["id"] for how, timeout in timeouts.items()]
    until(lambda: len(events) == 2, "Sentry has both events")
    assert [event["extra"]["apus_task"] for event in events] == ids
    assert events[0]["exception"]["values"][0]["type"] == "TimeoutError" and "exited with code 3" in json.dumps(events[1])


def test_stopping_while_a_process_imports_logs_no_error(start_worker, node):  # noqa: F811
    worker = start_worker(
        """
        import os, threading, time
        import apus

        threading.Thread(target=time.sleep, args=[600], daemon=True).start()
        if os.path.exists("slow"):
            print("importing", flush=True)
            while not os.path.exists("proceed"): time.sleep(0.01)

        @apus.task("slow-import")
        def slow_import():
            open("slow", "w").close()
        """,
        "--slots",
        "1",
        "--max-tasks",
        "1",
    )
    node.wait_for_task(node.submit("slow-import"))
    worker.wait_for_output("importing")
    worker.process.send_signal(signal.SIGTERM)
    until(lambda: all(each["pid"] != worker.pid for each in node.request("GET", "/api/workers")["workers"]), "the worker has left the cluster")
    (worker.directory / "proceed").touch()
    assert worker.wait_for_exit() == 0 and "Traceback" not in worker.output and "ERROR" not in worker.output, worker.output
