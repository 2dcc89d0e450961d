"""The metrics history and the task archive of real nodes, across restarts, disk loss and file corruption."""

import datetime
import shutil
import time

import pytest
from clusters import Nodes
from harness import until
from history_fixtures import write_history

pytestmark = pytest.mark.second_tier

DAY = 86_400


def format_time(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")


class Cluster(Nodes):
    def complete_response(self, name, path, **query):
        """Repeats a request until every node has contributed to the response, and returns the response."""
        return until(lambda: not (response := self.request(name, path, **query))["missing"] and response, f"all nodes respond to {path}", 60)

    def history(self, name, seconds_back=3600, **query):
        return self.complete_response(name, "/api/history", **{"from": format_time(time.time() - seconds_back)}, **query)

    def totals(self, name, stat, **query):
        return {total["name"]: total[stat] for total in self.history(name, by="task_type", **query)["totals"]}

    def archived_tasks(self, name, **query):
        return self.complete_response(name, "/api/tasks/ended", **query)["tasks"]

    def run_task(self, name, task_type="echo", **fields):
        task = self.request(name, "/api/tasks", {"task_type": task_type, "max_retries": 0, **fields}, wait=60)
        assert task["status"] in ("completed", "failed"), task
        return task["id"]

    def files(self, name, pattern):
        return sorted((self.directory / name / "past").glob(pattern))


@pytest.fixture
def three_nodes(tmp_path):
    cluster = Cluster(tmp_path, ["a", "b", "c"])
    yield cluster
    cluster.kill(*cluster.processes)


@pytest.fixture
def single_node(tmp_path):
    cluster = Cluster(tmp_path, ["a"])
    yield cluster
    cluster.kill(*cluster.processes)


def test_history_survives_a_full_restart_and_a_lost_disk(three_nodes):
    now = int(time.time()) // 3600 * 3600
    deploy = now - 7200
    # One row every 10 minutes for almost a week. After the deploy, `charge` is slower and has failures.
    times = range(now - 7 * DAY + 7200, now, 600)
    slow = {"run": 2, "failed_attempts": 1, "error": "PaymentError: card expired"}
    write_history(
        three_nodes.directory / "a",
        "a",
        [(at, "charge", "orders", {"completed": 3, **(slow if at >= deploy else {"run": 0.1})}) for at in times],
        deploys=[(deploy, "shop 42", ["charge"])],
    )
    write_history(
        three_nodes.directory / "b",
        "b",
        [(at, "mail", "post", {"completed": 2}) for at in times] + [(at, "", "post", {"waiting": 7}) for at in times],
    )

    def check(node):
        week = three_nodes.history(node, seconds_back=7 * DAY, by="task_type")
        assert (week["step"], week["known_since"][:19]) == (900, format_time(times[0])[:19])
        assert {total["name"]: total["completed"] for total in week["totals"]} == {"charge": 3 * len(times), "mail": 2 * len(times)}
        day = three_nodes.complete_response(node, "/api/history", **{"from": format_time(now - DAY)}, until=format_time(now), task_type="charge")
        assert day["step"] == 60 and [row["completed"] for row in day["rows"]] == [3] * 144
        assert [row["run_p95"] > 1 for row in day["rows"]] == [False] * 132 + [True] * 12
        assert [(mark["version"], mark["at"][:19]) for mark in day["marks"] if mark["kind"] == "deploy"] == [("shop 42", format_time(deploy)[:19])]
        assert [(error["cause"], error["count"]) for error in day["errors"]] == [("PaymentError: card expired", 12)]
        post = three_nodes.complete_response(
            node, "/api/history", **{"from": format_time(now - 3 * DAY)}, until=format_time(now), step=3600, queue="post"
        )
        assert [(row["completed"], row["waiting"]) for row in post["rows"]] == [(12, 7)] * 72

    def stored_hours(node):
        """A file is empty for a moment when it is created, and an hour has two files while it is downsampled."""
        try:
            return len({path.name.split(".")[0] for path in three_nodes.files(node, "*.a.1.*") if path.stat().st_size})
        except FileNotFoundError:
            return 0

    three_nodes.start("a", "b", "c")
    three_nodes.wait_until_healthy()
    until(lambda: max(stored_hours("b"), stored_hours("c")) == 166, "the secondary of node a has its history", 90)
    three_nodes.kill("a", "b", "c")
    three_nodes.start("a", "b", "c")
    three_nodes.wait_until_healthy()
    three_nodes.kill("a")
    shutil.rmtree(three_nodes.directory / "a")
    three_nodes.wait_until_healthy()
    check("c")
    three_nodes.start("a")
    three_nodes.wait_until_healthy()
    until(lambda: stored_hours("a") == 166, "node a has recovered its history", 90)
    check("b")


def test_an_archived_task_is_found_after_it_expires_and_its_owner_loses_its_disk(three_nodes):
    three_nodes.start("a", "b", "c")
    three_nodes.wait_until_healthy()
    order = three_nodes.run_task("a", metadata={"order": "Shop-4711-b"}, queue="orders", result_ttl=1)
    dead_letters = [three_nodes.run_task("a", "fail", payload={"message": f"card {number} expired"}) for number in range(4)]
    for name in three_nodes.names:
        three_nodes.run_task(name, "noop")

    def is_evicted():
        return order not in [task["id"] for task in three_nodes.complete_response("b", "/api/tasks")["tasks"]]

    until(is_evicted, "no ledger has the task")
    three_nodes.request("b", f"/api/dead-letters/{dead_letters[0]}/purge", {})
    three_nodes.request("b", "/api/dead-letters/purge", {"error": "card 1 expired"})
    three_nodes.request("a", "/api/queues/default", {"paused": True}, method="PATCH")
    three_nodes.request("b", f"/api/dead-letters/{dead_letters[2]}/retry", {})

    def check(node):
        [found] = three_nodes.archived_tasks(node, text="shop-47")
        assert (found["id"], found["status"], found["queue"], found["metadata"]) == (order, "completed", "orders", {"order": "Shop-4711-b"})
        assert three_nodes.archived_tasks(node, text=order[:30]) == three_nodes.archived_tasks(node, **{"metadata.order": "Shop-4711-b"}) == [found]
        assert [(task["id"], task["error"]["cause"]) for task in three_nodes.archived_tasks(node, status="failed")] == [
            (dead_letters[3], "card 3 expired")
        ]
        first = three_nodes.complete_response(node, "/api/tasks/ended", task_type="noop", limit=2)
        rest = three_nodes.archived_tasks(node, task_type="noop", cursor=first["next_cursor"])
        assert len(first["tasks"]) == 2 and len({task["id"] for task in first["tasks"] + rest}) == 3

    check("c")
    three_nodes.kill("a")
    shutil.rmtree(three_nodes.directory / "a")
    three_nodes.wait_until_healthy()
    check("b")
    until(lambda: any(mark["text"].endswith("took over tasks of a") for mark in three_nodes.history("c")["marks"]), "the history marks the failover")


def test_tasks_and_deploys_are_recorded_once_across_restarts(three_nodes):
    def poll_as_version(node, version):
        three_nodes.request(node, "/api/leases", {"worker": "w", "task_types": ["charge"], "wait": 0}, headers={"Apus-Worker": f'app="{version}"'})

    def deploys(node, **query):
        return [(mark["version"], mark["task_types"], mark["at"]) for mark in three_nodes.history(node, **query)["marks"] if mark["kind"] == "deploy"]

    three_nodes.start("a", "b", "c", options=["--grafana", "https://plots.example/d?type={type}&from={from}"])
    three_nodes.wait_until_healthy()
    poll_as_version("a", "shop 41")
    for name in three_nodes.names * 3:
        three_nodes.run_task(name)
    three_nodes.run_task("b", "fail", payload={"message": "card expired"})
    three_nodes.request("a", "/api/queues/later", {"paused": True}, method="PATCH")
    three_nodes.request("a", "/api/tasks", {"task_type": "noop", "queue": "later"})
    assert 'apus_type_attempts_ended_total{task_type="fail",result="failed"} 1\n' in three_nodes.request("b", "/metrics")
    later = three_nodes.history("c", queue="later")["rows"][-1]
    assert (later["waiting"], later["paused"]) == (1, True)
    unknown_type = three_nodes.history("a", task_type="a&b")
    assert unknown_type["grafana"].startswith("https://plots.example/d?type=a%26b&from=1") and unknown_type["marks"] == []
    poll_as_version("b", "shop 42")
    marks = until(lambda: len(found := deploys("c")) == 2 and found, "both versions are marked")
    assert [mark[:2] for mark in marks] == [("shop 41", ["charge"]), ("shop 42", ["charge"])]
    for name in "ab":
        three_nodes.stop(name)
        three_nodes.start(name)
        three_nodes.wait_until_healthy()
        poll_as_version("c", "shop 41")
        poll_as_version(name, "shop 42")
    assert deploys("a") == marks
    assert three_nodes.totals("a", "accepted") == {"echo": 9, "fail": 1, "noop": 1}
    assert three_nodes.totals("b", "completed") == {"echo": 9, "fail": 0, "noop": 0}
    [error] = three_nodes.history("c")["errors"]
    assert (error["task_type"], error["count"]) == ("fail", 1) and error["cause"].endswith(": card expired")
    assert len(three_nodes.archived_tasks("a")) == 10
    watcher = three_nodes.request("a", "/api/tokens/wall", {"scopes": ["watch"]})["token"]
    assert three_nodes.request("a", "/api/history", headers={"Authorization": f"Bearer {watcher}"}, step=60)["errors"] == []


def test_corrupt_files_lose_only_their_records_and_a_zero_limit_disables_the_archive(single_node):
    single_node.start("a")
    single_node.wait_until_healthy()
    ids = []
    for _ in range(3):
        ids.append(single_node.run_task("a"))
        # A search flushes pending records, so each task ends up in its own block.
        assert single_node.archived_tasks("a")[0]["id"] == ids[-1]
    single_node.run_task("a", "noop")
    single_node.stop("a")
    [file] = single_node.files("a", "*.ended")
    file.write_bytes(file.read_bytes().replace(bytes.fromhex(ids[1].replace("-", "")), bytes(16))[:-3])
    for segment in [*single_node.files("a", "*.minutes"), single_node.directory / "a/past/marks"]:
        segment.write_bytes(b"\xff\xc0P\x01" * 50)
    single_node.start("a")
    single_node.wait_until_healthy()
    assert [task["id"] for task in single_node.archived_tasks("a", task_type="echo")] == [ids[2], ids[0]]
    assert single_node.totals("a", "completed") == {}
    single_node.stop("a")
    single_node.start("a", options=["--register-bytes", "0"])
    single_node.wait_until_healthy()
    single_node.run_task("a")
    assert single_node.archived_tasks("a") == [] == single_node.files("a", "*.ended")
    assert single_node.totals("a", "completed") == {"echo": 1}


def test_a_node_that_cannot_write_its_history_keeps_running_and_reports_it(single_node):
    (single_node.directory / "a").mkdir()
    (single_node.directory / "a/past").write_text("not a directory")
    single_node.start("a")
    single_node.wait_until_healthy()
    single_node.run_task("a")
    assert single_node.request("a", "/api/tasks/ended")["missing"] == ["a"]
    assert 'apus_ignored_total{place="past"} 0\n' not in single_node.request("a", "/metrics")
    single_node.run_task("a")


@pytest.mark.thorough
def test_the_previous_release_shares_history_and_can_open_a_newer_data_directory(earlier_binary, three_nodes):
    three_nodes.start("a", "b")
    three_nodes.start("c", binary=earlier_binary)
    three_nodes.wait_until_healthy()
    tasks = [three_nodes.run_task("a"), three_nodes.run_task("c")]
    for name in "bc":
        response = three_nodes.request(name, "/api/tasks/ended")
        assert (sorted(found["id"] for found in response["tasks"]), response["missing"]) == (sorted(tasks), [])
        assert three_nodes.request(name, "/api/history", step=60)["missing"] == []
    # A node logs the tag of a request that it cannot read.
    assert "tag=" not in (three_nodes.directory / "c.log").read_text()
    three_nodes.stop("a")
    assert three_nodes.files("a", "*.ended")
    three_nodes.start("a", binary=earlier_binary)
    three_nodes.wait_until_healthy()
    assert three_nodes.request("a", f"/api/tasks/{tasks[0]}")["status"] == "completed"
    assert tasks[0] in [found["id"] for found in three_nodes.request("a", "/api/tasks/ended")["tasks"]]
