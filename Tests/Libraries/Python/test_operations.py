"""Operator procedures with real nodes and the CLI: backups, reloads, restarts, and escaping of task data in output."""

import json
import os
import pathlib
import pty
import re
import signal
import socket
import stat
import subprocess
import zlib

import apus
import pytest
from clusters import Nodes
from harness import BINARY, Node, until

pytestmark = pytest.mark.second_tier

HOSTILE = "x\x1b[2J\x1b[31m\x1b]0;title\x07\x9b\u202e\r\nforged"
CONTROLS = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202e]")


@pytest.fixture
def own_node(tmp_path):
    (tmp_path / "node").mkdir()
    node = Node(tmp_path / "node")
    yield node
    node.stop()


@pytest.fixture
def nodes(tmp_path):
    nodes = Nodes(tmp_path, ["a", "b", "c"])
    yield nodes
    nodes.kill(*nodes.processes)


def run_cli(url, *arguments):
    """Returns the exit code and all output, without translating line endings."""
    completed = subprocess.run(
        [BINARY, *map(str, arguments), *(["--node", url] if url else [])], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120, check=False
    )
    return completed.returncode, completed.stdout.decode()


def test_no_command_prints_control_characters_from_task_data(own_node):
    task = own_node.submit("fail", {"message": HOSTILE, "retryable": False}, submitted_by=HOSTILE, metadata={"note": HOSTILE})
    steps = [{"ref": "a", "task_type": "fail", "payload": {"message": HOSTILE, "retryable": False}}]
    workflow = own_node.request("POST", "/api/workflows", {"name": HOSTILE, "tasks": steps})["id"]
    own_node.wait_for_task(task)
    own_node.wait_for_task(workflow)
    for arguments in (
        ["get", task],
        ["events", task],
        ["dlq"],
        ["dlq", "list"],
        ["list"],
        ["workflow", "list"],
        ["workflow", "get", workflow],
        ["submit", "fail", json.dumps({"message": HOSTILE, "retryable": False}), "--wait"],
        ["get", HOSTILE],
    ):
        _, output = run_cli(own_node.url, *arguments)
        assert "\\u{1b}" in output and not CONTROLS.search(output) and "\nforged" not in output, (arguments, output)
    _, output = run_cli(own_node.url, "get", task, "--json")
    assert not CONTROLS.search(output) and json.loads(output)["submitted_by"] == HOSTILE

    reader, terminal = pty.openpty()
    with open(reader, "rb", buffering=0) as screen, open(terminal, "wb") as end:
        subprocess.run([BINARY, "get", task, "--node", own_node.url], stdout=end, env={"TERM": "xterm"}, timeout=60, check=True)
        shown = screen.read(1 << 16).decode()
    assert "\x1b[31mfailed\x1b[0m" in shown and "\\u{1b}[2J\\u{1b}[31m" in shown and "\x1b[2J" not in shown


def test_sighup_does_not_stop_a_node_without_files_to_reload(own_node):
    own_node.process.send_signal(signal.SIGHUP)
    assert own_node.wait_for_task(own_node.submit("noop"))["status"] == "completed" and own_node.process.poll() is None


def test_an_api_that_is_open_to_the_network_is_reported(tmp_path):
    """The node runs in its own network namespace, so that its open port is unreachable from outside the test."""
    isolated = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if subprocess.run([*isolated, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("needs root to create a network namespace")
    with open(tmp_path / "log", "wb") as log:
        node = subprocess.Popen([*isolated, BINARY, "node", "--http", "0.0.0.0:8000", "--data", tmp_path / "data"], stderr=log)

    def run_in_namespace(*command, token=""):
        return subprocess.run(
            ["nsenter", f"--net=/proc/{node.pid}/ns/net", *command],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
            env=os.environ | {"APUS_URL": "http://127.0.0.1:8000", "APUS_TOKEN": token},
        ).stdout

    try:
        until(lambda: "is unauthenticated, so anyone who can reach it" in (tmp_path / "log").read_text(), "the log warns")
        token = until(lambda: run_in_namespace(BINARY, "token", "add", "operator", "--scopes", "admin").strip(), "a token")
        assert "is unauthenticated" in run_in_namespace(BINARY, "status")
        assert "\napus_open 1\n" in run_in_namespace("curl", "--silent", "--noproxy", "*", "http://127.0.0.1:8000/metrics")
        assert "Authentication is on" in run_in_namespace(BINARY, "token", "require", "--yes", token=token)
        status = run_in_namespace(BINARY, "status", token=token)
        assert "1 of 1 node alive" in status and "is unauthenticated" not in status
    finally:
        node.kill()
        node.wait()


def test_the_work_directory_is_private(own_node):
    assert [stat.S_IMODE((own_node.directory / "data" / name).stat().st_mode) for name in ("work", "work/outbox")] == [0o700, 0o700]


@pytest.mark.parametrize("writer", ["command", "library"])
def test_a_backup_follows_links_and_writes_into_pipes(own_node, tmp_path, writer):
    def backup(path):
        if writer == "library":
            apus.Client(own_node.url).backup(path)
        else:
            assert run_cli(own_node.url, "backup", path)[0] == 0

    (tmp_path / "nas").mkdir()
    (tmp_path / "latest").symlink_to("nas/x")
    for _ in ("dangling", "existing"):
        backup(tmp_path / "latest")
        assert (tmp_path / "latest").is_symlink() and b'"kind":"end"' in (tmp_path / "nas/x").read_bytes()
        (tmp_path / "nas/x").write_text("old")
    os.mkfifo(tmp_path / "pipe")
    with open(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        backup(tmp_path / "pipe")
        assert (tmp_path / "pipe").is_fifo() and b'"kind":"end"' in pipe.read()


def test_a_terminated_backup_leaves_no_temporary_file(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        backup = subprocess.Popen([BINARY, "backup", tmp_path / "file", "--node", f"http://127.0.0.1:{silent.getsockname()[1]}"])
        silent.settimeout(30)
        with silent.accept()[0]:
            assert list(tmp_path.iterdir())
            backup.terminate()
            assert backup.wait(30) == -signal.SIGTERM
    assert not list(tmp_path.iterdir())


def test_a_dry_run_verifies_a_file_without_a_cluster(tmp_path):
    original, file = pathlib.Path(__file__).with_name("backup-1.ndjson").read_bytes(), tmp_path / "file"
    for saved in (
        original,
        original + b"\n \n",
        original[:-1],
        b"\xef\xbb\xbf" + original,
        original.replace(b"\n", b"\r\n"),
        original.decode().encode("utf-16"),
    ):
        file.write_bytes(saved)
        code, output = run_cli(None, "restore", file, "--dry-run")
        assert code == 0 and "3 tasks, 1 workflow," in output and "held" in output, output
    assert json.loads(run_cli(None, "restore", file, "--dry-run", "--json")[1])["contents"]["workflows"] == 1

    def with_checksum(lines):
        return b"".join(lines) + b'{"kind":"end","crc32":%d}\n' % zlib.crc32(b"".join(lines))

    lines = original.splitlines(keepends=True)
    for broken, message in (
        (b"".join(lines[:-1]), "is truncated"),
        (b"".join(lines[:1] + lines[2:]), "checksum mismatch"),
        (original.replace(b'","name"', b'" "name"', 1), f"{file}:2:"),
        (with_checksum(lines[1:-1]), "header line is missing"),
        (with_checksum([lines[0], lines[1].replace(b'"data":"AAIA', b'"data":"AAIB')]), 'line 2 has "data" that is corrupt'),
    ):
        file.write_bytes(broken)
        code, output = run_cli(None, "restore", file, "--dry-run")
        assert code == 1 and message in output, output


def test_a_restore_keeps_a_queue_paused_and_apply_resumes_it(own_node, tmp_path):
    file = tmp_path / "file"
    own_node.request("PATCH", "/api/queues/mail", {"weight": 3})
    run_cli(own_node.url, "backup", file)
    file.write_bytes(file.read_bytes().replace(b"\n", b"\r\n") + b"\r\n")
    own_node.request("PATCH", "/api/queues/mail", {"weight": 4, "paused": True})
    _, output = run_cli(own_node.url, "restore", file)
    assert "Changed settings: queue mail" in output and "stay paused, although they are active in the backup: mail." in output, output
    assert apus.Client(own_node.url).restore(file)["still_paused"] == ["mail"]
    settings = own_node.request("GET", "/api/queues/mail")["settings"]
    assert (settings["weight"], settings["paused"]) == (3, True)
    assert run_cli(own_node.url, "apply", file) == (0, "Applied 1 setting; 1 changed.\nResumed queues: mail.\n")
    assert not own_node.request("GET", "/api/queues/mail")["settings"]["paused"]


def test_errors_in_files_name_the_file_and_the_line(own_node, tmp_path):
    file = tmp_path / "file"
    own_node.request("PATCH", "/api/queues/mail", {"weight": 3})
    run_cli(own_node.url, "backup", file)
    first, queue, more, _ = file.read_text().splitlines(keepends=True)
    trailing_comma = '{"tasks": [\n  {"ref": "é", "task_type": "noop",}\n]}'
    for arguments, text, message in (
        (["apply"], first + more + queue.replace('"mail"', '"letters"'), 'line 3 has "name": "letters", but its "data" is for "mail"'),
        (["apply"], first + '{"kind": queue}\n', ":2:10: invalid JSON"),
        (["workflow", "submit"], trailing_comma, ":2:36: invalid JSON"),
        (["workflow", "add", "01980f4e-5b6a-7c3d-8e9f-0123456789ab"], trailing_comma, ":2:36: invalid JSON"),
    ):
        file.write_text(text)
        code, output = run_cli(own_node.url, *arguments, file)
        assert code == 1 and str(file) in output and message in output.replace("line 3: ", "line 3 "), output


def test_failing_backups_are_reported_across_failover_and_restart(nodes, tmp_path):
    directory = tmp_path / "backups"
    options = ("--backups", directory)

    def mount(target):
        (tmp_path / "next").symlink_to(target)
        (tmp_path / "next").rename(directory)

    (tmp_path / "disk").mkdir()
    mount("disk")
    nodes.start(*nodes.names, options=options)
    nodes.wait_until_healthy()

    def metric(name):
        """Returns the node that reports the metric and its value, or (None, 0)."""
        for node in nodes.processes:
            if found := re.search(rf'apus_backup_{name}{{schedule="hourly"}} (\S+)', nodes.send("GET", "/metrics", at=node)[1].decode()):
                return node, float(found[1])
        return None, 0

    def schedule(interval):
        nodes.call("PUT", "/api/schedules/hourly", {"interval": interval, "task": {"task_type": "apus.backup", "max_retries": 0}})

    def alert():
        return next((each["text"] for each in nodes.call("GET", "/api/troubles")["troubles"] if "schedule hourly failed" in each["text"]), None)

    schedule(1)
    until(lambda: metric("last_success_timestamp_seconds")[1], "a backup succeeds")
    assert b"apus.backup" not in min(directory.glob("*.ndjson")).read_bytes()
    mount("a.log")
    assert "the last successful backup finished at" in until(alert, "the alert")
    schedule(3600)
    until(lambda: not nodes.call("GET", "/api/tasks?status=pending,processing")["tasks"], "no backup runs")
    home, success = until(lambda: (found := metric("last_success_timestamp_seconds"))[0] and found, "the metric")
    assert any("a scheduled backup failed" in (tmp_path / f"{name}.log").read_text() for name in nodes.names)
    # The backup metrics must survive the deletion of the tasks that produced them.
    assert run_cli(nodes.urls[0], "dlq", "purge", "--all")[0] == 0

    nodes.kill(home)
    until(lambda: metric("last_success_timestamp_seconds")[1] == success and metric("failures")[1] > 0, "another node reports it")
    nodes.kill(*nodes.processes)
    nodes.start(*nodes.names, options=options)
    nodes.wait_until_healthy()
    until(lambda: metric("last_success_timestamp_seconds")[1] == success and alert(), "the restarted cluster reports it")
    code, output = run_cli(nodes.urls[0], "status")
    assert code == 1 and "schedule hourly failed" in " ".join(output.split())

    mount("disk")
    schedule(1)
    until(lambda: metric("last_success_timestamp_seconds")[1] > success and not alert(), "the alert ends")


def test_a_graceful_stop_is_not_reported_as_a_failure_and_key_status_names_the_node(nodes, tmp_path):
    (tmp_path / "key").write_text(run_cli(None, "key", "new")[1])
    nodes.start(*nodes.names, options=("--cluster-key", tmp_path / "key"))
    nodes.wait_until_healthy()
    assert "No action needed" in run_cli(nodes.urls[1], "key", "status")[1]
    task = nodes.submit("noop", at="a", delay=3600)["id"]
    nodes.stop("a")
    assert nodes.task(task)["node"] != "a"
    assert "a failed" not in run_cli(nodes.urls[1], "status")[1]
    until(lambda: "The keys of a are unknown" in run_cli(nodes.urls[1], "key", "status")[1], "the stopped node is named")


def test_status_does_not_wait_for_nodes_that_are_back_with_empty_disks(nodes, tmp_path):
    options = ("--on-split", "stop")
    nodes.start(*nodes.names, options=options)
    nodes.wait_until_healthy()
    until(lambda: sum(member["voter"] for member in nodes.call("GET", "/api/cluster")["members"]) == 3, "three voters")
    nodes.kill("a", "b")
    for name in "ab":
        (tmp_path / name).rename(tmp_path / f"{name}-lost")
    nodes.start("a", "b", options=options)

    def warning():
        return next((text for text in nodes.call("GET", "/api/cluster", at="c")["warnings"] if "empty data directory: a, b" in text), None)

    text = until(warning, "the new disks are named")
    assert "cannot recover by itself" in text and "voters are back" not in text


def test_nodes_under_test_check_invariants(nodes):
    """A release build checks them only if TEST_APUS_INVARIANTS is set, which `scripts/test` does."""
    nodes.start("a", options=["--log-level", "debug"])
    until(lambda: "invariant checks are enabled" in (nodes.directory / "a.log").read_text(), "the node logs that it checks invariants")
