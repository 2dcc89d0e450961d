"""The verbs on a real terminal of some width, and in a pipe."""

import contextlib
import fcntl
import os
import pty
import re
import struct
import subprocess
import termios

import pytest
from conftest import BINARY, Node, until

LONG = "customers.switzerland.enterprise.monthly.statements.and.invoice"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """One of its own, where every table has a row with names as long as they may be."""
    made = Node(tmp_path_factory.mktemp("node"))
    try:
        made.ask("PATCH", f"/api/queues/{LONG}", {"paused": True, "rate_limit": 100, "concurrency": 20})
        made.ask("POST", "/api/leases", {"worker": LONG, "task_types": [LONG]})
        made.submit(LONG, queue=LONG)
        made.failed = made.ended(made.submit("fail", {"message": "it has failed " * 12}, max_retries=0))["id"]
        made.ask("PUT", f"/api/schedules/{LONG}", {"cron": "0 9 1 1 *", "time_zone": "America/Argentina/Buenos_Aires", "task": {"task_type": LONG}})
        made.ask("PUT", f"/api/subscriptions/{LONG}", {"topic": LONG, "task": {"task_type": LONG, "queue": LONG}})
        steps = [{"ref": LONG, "task_type": LONG, "queue": LONG}, {"ref": "last", "task_type": "noop", "depends_on": [LONG]}]
        made.workflow = made.ask("POST", "/api/workflows", {"name": LONG, "tasks": steps})["id"]
        made.ask("POST", f"/api/tokens/{LONG[:30].replace('.', '-')}", {"scopes": ["submit", "work", "read"], "queues": [LONG], "types": [LONG]})
        yield made
    finally:
        made.end()


def say(node, *words, columns=None, **environment):
    """The exit code and all that is printed. `columns`: on a terminal of this width."""
    environment = os.environ | {"APUS_URL": node.url, "APUS_HOME": str(node.folder / "home"), "NO_COLOR": "1"} | environment
    if columns is None:
        done = subprocess.run([BINARY, *words], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60, check=False)
        return done.returncode, done.stdout
    screen, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", 50, columns, 0, 0))
    printed = b""
    with subprocess.Popen([BINARY, *words], env=environment, stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal) as process:
        os.close(terminal)
        # Reading fails once the program has ended.
        with contextlib.suppress(OSError), open(screen, "rb", buffering=0) as output:
            while part := output.read(65536):
                printed += part
    return process.returncode, printed.decode().replace("\r\n", "\n")


@pytest.mark.parametrize("columns", [60, 80, 200])
@pytest.mark.parametrize("verb", [
    "status", "list", "dlq list", "queues", "workers", "schedule", "subscriptions", "token list", "workflow list", "workflow get", "events",
])
def test_tables_fit_the_screen(node, verb, columns):
    """Sentences may go on in the next line. A row of a table, whose cells are two spaces apart, may not."""
    code, text = say(node, *verb.split(), *{"workflow get": [node.workflow], "events": [node.failed]}.get(verb, []), columns=columns)
    rows = [line for line in text.splitlines() if re.search(r"\S  +\S", line)]
    # One node alone is degraded.
    assert code == (1 if verb == "status" else 0) and len(rows) >= 2 and max(map(len, rows)) <= columns, text
    assert not re.search(r"[0-9a-f]{8}-[0-9a-f-]*…", text), f"an id is cut:\n{text}"
    if verb == "schedule":
        whole = re.search(r"\d{4}-\d\d-\d\d \S+( \S+)?", say(node, verb)[1])[0]
        assert whole in text, text


def test_the_list_of_workflows_says_what_holds_one_up(node):
    hold = f"{LONG}: queue {LONG} is paused"
    assert f"\n  {hold}\n" in say(node, "workflow", "list", "--status", "running", "--since", "1h", "--no-messages", columns=200)[1]
    _, row = say(node, "workflow", "list")[1].splitlines()
    assert row.startswith(node.workflow) and row.endswith(f"0/2  {hold}")
    assert "No workflows found." in say(node, "workflow", "list", "--status", "failed")[1]
    code, text = say(node, "workflow", "list", "--since", "yesterday")
    assert code == 64 and "--since" in text and "expected a duration such as 15m or 2h, or a time" in text


def test_a_typo_pauses_no_queue_unless_it_is_meant(node):
    def paused():
        return {queue["name"] for queue in node.ask("GET", "/api/queues")["queues"] if queue["settings"]["paused"]} - {LONG}

    code, text = say(node, "queues", "pause", "defualt", columns=80)
    assert code == 64 and "did you mean `default`?" in text and "--new" in text and not paused()
    assert say(node, "queues", "pause", "defualt", "--new", columns=80)[0] == 0
    assert say(node, "queues", "pause", "unheard-of", columns=80)[0] == 0
    code, text = say(node, "queues", "pause", "unheard-off")
    assert code == 0 and "did you mean `unheard-of`?" in text, "a script is only told"
    until(lambda: paused() == {"defualt", "unheard-of", "unheard-off"}, "they are paused")


@pytest.mark.parametrize("name", ["apus", "./cluster"])
def test_hints_say_how_the_program_was_called(node, name):
    environment = {"APUS_CALLED_AS": name}
    assert f"`{name} --help`" in say(node, "no-such-verb-at-all", **environment)[1]
    assert f"first run `{name} tokens create" in say(node, "token", "require", **environment)[1], "this one is made by the node"
