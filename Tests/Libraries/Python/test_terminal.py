"""CLI output on a pseudo-terminal of a given width, and in a pipe."""

import contextlib
import fcntl
import os
import pty
import re
import struct
import subprocess
import termios

import pytest
from harness import BINARY, Node, until

pytestmark = pytest.mark.second_tier

LONGEST_NAME = "customers.switzerland.enterprise.monthly.statements.and.invoice"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A separate node on which every table has a row with names of maximum length."""
    node = Node(tmp_path_factory.mktemp("node"))
    try:
        node.request("PATCH", f"/api/queues/{LONGEST_NAME}", {"paused": True, "rate_limit": 100, "concurrency": 20})
        node.request("POST", "/api/leases", {"worker": LONGEST_NAME, "task_types": [LONGEST_NAME]})
        node.submit(LONGEST_NAME, queue=LONGEST_NAME)
        node.failed = node.wait_for_task(node.submit("fail", {"message": "it has failed " * 12}, max_retries=0))["id"]
        node.request(
            "PUT",
            f"/api/schedules/{LONGEST_NAME}",
            {"cron": "0 9 1 1 *", "time_zone": "America/Argentina/Buenos_Aires", "task": {"task_type": LONGEST_NAME}},
        )
        node.request("PUT", f"/api/subscriptions/{LONGEST_NAME}", {"topic": LONGEST_NAME, "task": {"task_type": LONGEST_NAME, "queue": LONGEST_NAME}})
        steps = [
            {"ref": LONGEST_NAME, "task_type": LONGEST_NAME, "queue": LONGEST_NAME},
            {"ref": "last", "task_type": "noop", "depends_on": [LONGEST_NAME]},
        ]
        node.workflow = node.request("POST", "/api/workflows", {"name": LONGEST_NAME, "tasks": steps})["id"]
        node.request(
            "POST",
            f"/api/tokens/{LONGEST_NAME[:30].replace('.', '-')}",
            {"scopes": ["submit", "work", "read"], "queues": [LONGEST_NAME], "types": [LONGEST_NAME]},
        )
        yield node
    finally:
        node.stop()


def run_cli(node, *arguments, columns=None, **environment):
    """Returns the exit code and all output. If `columns` is set, the command runs on a terminal of that width."""
    environment = os.environ | {"APUS_URL": node.url, "APUS_HOME": str(node.directory / "home"), "NO_COLOR": "1"} | environment
    if columns is None:
        completed = subprocess.run(
            [BINARY, *arguments], env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60, check=False
        )
        return completed.returncode, completed.stdout
    screen, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", 50, columns, 0, 0))
    printed = b""
    with subprocess.Popen([BINARY, *arguments], env=environment, stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal) as process:
        os.close(terminal)
        # Reading from the terminal fails once the process has exited.
        with contextlib.suppress(OSError), open(screen, "rb", buffering=0) as output:
            while part := output.read(65536):
                printed += part
    return process.returncode, printed.decode().replace("\r\n", "\n")


@pytest.mark.parametrize("columns", [60, 80, 200])
@pytest.mark.parametrize(
    "command",
    [
        "status",
        "list",
        "dlq list",
        "queues",
        "workers",
        "schedule",
        "subscriptions",
        "token list",
        "workflow list",
        "workflow get",
        "events",
    ],
)
def test_tables_fit_the_screen(node, command, columns):
    """Sentences may wrap, but table rows, recognized by two spaces between cells, must not."""
    code, text = run_cli(node, *command.split(), *{"workflow get": [node.workflow], "events": [node.failed]}.get(command, []), columns=columns)
    rows = [line for line in text.splitlines() if re.search(r"\S  +\S", line)]
    # A single-node cluster is degraded, so `status` exits with 1.
    assert code == (1 if command == "status" else 0) and len(rows) >= 2 and max(map(len, rows)) <= columns, text
    assert not re.search(r"[0-9a-f]{8}-[0-9a-f-]*…", text), f"an id is truncated:\n{text}"
    if command == "schedule":
        full_time = re.search(r"\d{4}-\d\d-\d\d \S+( \S+)?", run_cli(node, command)[1])[0]
        assert full_time in text, text


def test_the_workflow_list_shows_what_blocks_a_workflow(node):
    blocker = f"{LONGEST_NAME}: queue {LONGEST_NAME} is paused"
    assert f"\n  {blocker}\n" in run_cli(node, "workflow", "list", "--status", "running", "--since", "1h", "--no-messages", columns=200)[1]
    _, row = run_cli(node, "workflow", "list")[1].splitlines()
    assert row.startswith(node.workflow) and row.endswith(f"0/2  {blocker}")
    assert "No workflows found." in run_cli(node, "workflow", "list", "--status", "failed")[1]
    code, text = run_cli(node, "workflow", "list", "--since", "yesterday")
    assert code == 64 and "--since" in text and "expected a duration such as 15m or 2h, or a time" in text


def test_pausing_a_misspelled_queue_on_a_terminal_requires_the_new_flag(node):
    def paused():
        return {queue["name"] for queue in node.request("GET", "/api/queues")["queues"] if queue["settings"]["paused"]} - {LONGEST_NAME}

    code, text = run_cli(node, "queues", "pause", "defualt", columns=80)
    assert code == 64 and "did you mean `default`?" in text and "--new" in text and not paused()
    assert run_cli(node, "queues", "pause", "defualt", "--new", columns=80)[0] == 0
    assert run_cli(node, "queues", "pause", "unheard-of", columns=80)[0] == 0
    code, text = run_cli(node, "queues", "pause", "unheard-off")
    assert code == 0 and "did you mean `unheard-of`?" in text, "a script only gets a warning"
    until(lambda: paused() == {"defualt", "unheard-of", "unheard-off"}, "the queues are paused")


@pytest.mark.parametrize("name", ["apus", "./cluster"])
def test_hints_use_the_name_that_the_program_was_invoked_with(node, name):
    environment = {"APUS_CALLED_AS": name}
    assert f"`{name} --help`" in run_cli(node, "no-such-command-at-all", **environment)[1]
    assert f"first run `{name} tokens create" in run_cli(node, "token", "require", **environment)[1], "this hint comes from the node"
