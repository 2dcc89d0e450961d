"""The history and the register of three real nodes: through restarts, the loss of a disk, and damage."""

import datetime
import os
import shutil
import time

import pytest
from clusters import Nodes
from conftest import until
from history_fixtures import write_history

DAY = 86_400


def moment(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")


class Cluster(Nodes):
    def whole(self, name, path, **query):
        """An answer to which every node has added."""
        return until(lambda: not (answer := self.ask(name, path, **query))["missing"] and answer, f"all answer {path}", 60)

    def history(self, name, back=3600, **query):
        return self.whole(name, "/api/history", **{"from": moment(time.time() - back)}, **query)

    def totals(self, name, figure, **query):
        return {total["name"]: total[figure] for total in self.history(name, by="task_type", **query)["totals"]}

    def ended(self, name, **query):
        return self.whole(name, "/api/tasks/ended", **query)["tasks"]

    def run(self, name, task_type="echo", **fields):
        task = self.ask(name, "/api/tasks", {"task_type": task_type, "max_retries": 0, **fields}, wait=60)
        assert task["status"] in ("completed", "failed"), task
        return task["id"]

    def files(self, name, pattern):
        return sorted((self.folder / name / "past").glob(pattern))


@pytest.fixture
def three(tmp_path):
    made = Cluster(tmp_path, ["a", "b", "c"])
    yield made
    made.kill(*made.processes)


@pytest.fixture
def one(tmp_path):
    made = Cluster(tmp_path, ["a"])
    yield made
    made.kill(*made.processes)


def test_a_day_and_a_week_outlast_a_restart_of_all_nodes_and_a_lost_disk(three):
    now = int(time.time()) // 3600 * 3600
    deploy = now - 7200
    # Each 10 minutes of a week but for its first hour; since the deploy `charge` is slower, and fails.
    times = range(now - 7 * DAY + 7200, now, 600)
    slow = {"run": 2, "failed_attempts": 1, "error": "PaymentError: card expired"}
    write_history(three.folder / "a", "a",
                  [(at, "charge", "orders", {"completed": 3, **(slow if at >= deploy else {"run": 0.1})}) for at in times],
                  deploys=[(deploy, "shop 42", ["charge"])])
    write_history(three.folder / "b", "b",
                  [(at, "mail", "post", {"completed": 2}) for at in times] + [(at, "", "post", {"waiting": 7}) for at in times])

    def check(node):
        week = three.history(node, back=7 * DAY, by="task_type")
        assert (week["step"], week["known_since"][:19]) == (900, moment(times[0])[:19])
        assert {total["name"]: total["completed"] for total in week["totals"]} == {"charge": 3 * len(times), "mail": 2 * len(times)}
        day = three.whole(node, "/api/history", **{"from": moment(now - DAY)}, until=moment(now), task_type="charge")
        assert day["step"] == 60 and [row["completed"] for row in day["rows"]] == [3] * 144
        assert [row["run_p95"] > 1 for row in day["rows"]] == [False] * 132 + [True] * 12
        assert [(mark["version"], mark["at"][:19]) for mark in day["marks"] if mark["kind"] == "deploy"] == [("shop 42", moment(deploy)[:19])]
        assert [(error["cause"], error["count"]) for error in day["errors"]] == [("PaymentError: card expired", 12)]
        post = three.whole(node, "/api/history", **{"from": moment(now - 3 * DAY)}, until=moment(now), step=3600, queue="post")
        assert [(row["completed"], row["waiting"]) for row in post["rows"]] == [(12, 7)] * 72

    def hours(node):
        return len(three.files(node, "*.a.1.*"))

    three.start("a", "b", "c")
    three.settle()
    until(lambda: max(hours("b"), hours("c")) == 166, "who has copies of the tasks of a has its history", 90)
    three.kill("a", "b", "c")
    three.start("a", "b", "c")
    three.settle()
    three.kill("a")
    shutil.rmtree(three.folder / "a")
    three.settle()
    check("c")
    three.start("a")
    three.settle()
    until(lambda: hours("a") == 166, "a has its history again", 90)
    check("b")


def test_an_ended_task_is_found_when_its_ledger_has_forgotten_it_and_its_owner_has_lost_its_disk(three):
    three.start("a", "b", "c")
    three.settle()
    order = three.run("a", metadata={"order": "Shop-4711-b"}, queue="orders", result_ttl=1)
    letters = [three.run("a", "fail", payload={"message": f"card {number} expired"}) for number in range(4)]
    for name in three.names:
        three.run(name, "noop")

    def is_forgotten():
        return order not in [task["id"] for task in three.whole("b", "/api/tasks")["tasks"]]

    until(is_forgotten, "no ledger has the task")
    three.ask("b", f"/api/dead-letters/{letters[0]}/purge", {})
    three.ask("b", "/api/dead-letters/purge", {"error": "card 1 expired"})
    three.ask("a", "/api/queues/default", {"paused": True}, method="PATCH")
    three.ask("b", f"/api/dead-letters/{letters[2]}/retry", {})

    def check(node):
        [found] = three.ended(node, text="shop-47")
        assert (found["id"], found["status"], found["queue"], found["metadata"]) == (order, "completed", "orders", {"order": "Shop-4711-b"})
        assert three.ended(node, text=order[:30]) == three.ended(node, **{"metadata.order": "Shop-4711-b"}) == [found]
        assert [(task["id"], task["error"]["cause"]) for task in three.ended(node, status="failed")] == [(letters[3], "card 3 expired")]
        first = three.whole(node, "/api/tasks/ended", task_type="noop", limit=2)
        rest = three.ended(node, task_type="noop", cursor=first["next_cursor"])
        assert len(first["tasks"]) == 2 and len({task["id"] for task in first["tasks"] + rest}) == 3

    check("c")
    three.kill("a")
    shutil.rmtree(three.folder / "a")
    three.settle()
    check("b")
    until(lambda: any(mark["text"].endswith("took over tasks of a") for mark in three.history("c")["marks"]), "the takeover is marked")


def test_what_happened_is_counted_once_through_restarts_and_a_version_is_new_once(three):
    def work(node, version):
        three.ask(node, "/api/leases", {"worker": "w", "task_types": ["charge"], "wait": 0}, headers={"Apus-Worker": f'app="{version}"'})

    def deploys(node, **query):
        return [(mark["version"], mark["task_types"], mark["at"]) for mark in three.history(node, **query)["marks"] if mark["kind"] == "deploy"]

    three.start("a", "b", "c", options=["--grafana", "https://plots.example/d?type={type}&from={from}"])
    three.settle()
    work("a", "shop 41")
    for name in three.names * 3:
        three.run(name)
    three.run("b", "fail", payload={"message": "card expired"})
    three.ask("a", "/api/queues/later", {"paused": True}, method="PATCH")
    three.ask("a", "/api/tasks", {"task_type": "noop", "queue": "later"})
    assert 'apus_type_attempts_ended_total{task_type="fail",result="failed"} 1\n' in three.ask("b", "/metrics")
    later = three.history("c", queue="later")["rows"][-1]
    assert (later["waiting"], later["paused"]) == (1, True)
    told = three.history("a", task_type="a&b")
    assert told["grafana"].startswith("https://plots.example/d?type=a%26b&from=1") and told["marks"] == []
    work("b", "shop 42")
    marks = until(lambda: len(found := deploys("c")) == 2 and found, "both versions are marked")
    assert [mark[:2] for mark in marks] == [("shop 41", ["charge"]), ("shop 42", ["charge"])]
    for name in "ab":
        three.stop(name)
        three.start(name)
        three.settle()
        work("c", "shop 41")
        work(name, "shop 42")
    assert deploys("a") == marks
    assert three.totals("a", "accepted") == {"echo": 9, "fail": 1, "noop": 1}
    assert three.totals("b", "completed") == {"echo": 9, "fail": 0, "noop": 0}
    [error] = three.history("c")["errors"]
    assert (error["task_type"], error["count"]) == ("fail", 1) and error["cause"].endswith(": card expired")
    assert len(three.ended("a")) == 10
    watcher = three.ask("a", "/api/tokens/wall", {"scopes": ["watch"]})["token"]
    assert three.ask("a", "/api/history", headers={"Authorization": f"Bearer {watcher}"}, step=60)["errors"] == []


def test_damage_loses_lines_and_stops_no_node_and_no_room_keeps_none(one):
    one.start("a")
    one.settle()
    ids = []
    for _ in range(3):
        ids.append(one.run("a"))
        # A search has the line written: so each is in a block of its own.
        assert one.ended("a")[0]["id"] == ids[-1]
    one.run("a", "noop")
    one.stop("a")
    [file] = one.files("a", "*.ended")
    file.write_bytes(file.read_bytes().replace(bytes.fromhex(ids[1].replace("-", "")), bytes(16))[:-3])
    for sheet in [*one.files("a", "*.minutes"), one.folder / "a/past/marks"]:
        sheet.write_bytes(b"\xff\xc0P\x01" * 50)
    one.start("a")
    one.settle()
    assert [task["id"] for task in one.ended("a", task_type="echo")] == [ids[2], ids[0]]
    assert one.totals("a", "completed") == {}
    one.stop("a")
    one.start("a", options=["--register-bytes", "0"])
    one.settle()
    one.run("a")
    assert one.ended("a") == [] == one.files("a", "*.ended")
    assert one.totals("a", "completed") == {"echo": 1}


def test_a_node_that_cannot_write_its_past_goes_on_and_says_so(one):
    (one.folder / "a").mkdir()
    (one.folder / "a/past").write_text("no folder")
    one.start("a")
    one.settle()
    one.run("a")
    assert one.ask("a", "/api/tasks/ended")["missing"] == ["a"]
    assert 'apus_ignored_total{place="past"} 0\n' not in one.ask("a", "/metrics")
    one.run("a")


@pytest.mark.skipif("APUS_TEST_EARLIER_BINARY" not in os.environ, reason="APUS_TEST_EARLIER_BINARY names no earlier build")
def test_an_earlier_version_is_missing_from_answers_and_opens_the_folder(three):
    earlier = os.environ["APUS_TEST_EARLIER_BINARY"]
    three.start("a", "b")
    three.start("c", binary=earlier)
    three.settle()
    task = three.run("a")
    answer = three.ask("b", "/api/tasks/ended")
    assert ([found["id"] for found in answer["tasks"]], answer["missing"]) == ([task], ["c"])
    assert three.ask("b", "/api/history", step=60)["missing"] == ["c"]
    assert "tag=73" not in (three.folder / "c.log").read_text()
    three.stop("a")
    assert three.files("a", "*.ended")
    three.start("a", binary=earlier)
    three.settle()
    assert three.ask("a", f"/api/tasks/{task}")["status"] == "completed"
