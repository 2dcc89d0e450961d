"""Codecs, which encode payloads, results and checkpoints so that nodes cannot read them."""

import base64
import contextlib
import json
import os
import subprocess
import textwrap
import zlib

import apus
import apus.testing
import pytest
from apus.process_state import process_state
from harness import Node, Program, free_port, until

pytestmark = pytest.mark.portable

SHOP = """
    import sqlite3, sys
    import apus
    from cryptography.fernet import Fernet

    # Fernet produces different ciphertext on every call.
    cipher = Fernet(b"YXB1cy10ZXN0LWtleS1vZi0zMi1ieXRlcy0wMTIzNDU=")
    apus.use_codec(cipher.encrypt, cipher.decrypt, types=["pay.*"])

    @apus.task(task_type="pay.charge", retry=apus.exponential(0.01))
    def charge(card: str, times: int = 1) -> str:
        if not apus.current.checkpoint:
            apus.current.save({"card": card})
            raise OSError("the bank is unavailable")
        return apus.current.checkpoint["card"] * times

    @apus.task(task_type="pay.many", chunk=2, within=0.05)
    def many(cards: list[str]) -> list[str]:
        return [card + "!" for card in cards]

    @apus.task("pay.raw")
    async def raw(payload, context):
        return [payload, context.results()]

    @apus.task("open")
    def plain(payload):
        return payload

    if sys.argv[1:] == ["client"]:
        client = apus.Client()
        large, chunk = charge.submit("sesame", 20_000), apus.submit_many([many.call("sesame 1"), many.call("sesame 2")])
        with sqlite3.connect("shop.db") as db:
            apus.create_outbox(db)
            key = charge.submit_in(db, "sesame")
        assert b"sesame" not in open("shop.db", "rb").read() and apus.Relay("sqlite:shop.db").drain() == 0
        assert large.result() == "sesame" * 20_000 and [one.result() for one in chunk] == ["sesame 1!", "sesame 2!"]
        (relayed,) = client.call("GET", f"/api/tasks?text={key}")["tasks"]
        assert client.result(relayed["id"]) == "sesame"
        last = client.submit("pay.raw", "sesame", depends_on=[large, chunk[0]])
        assert client.result(last) == ["sesame", ["sesame" * 20_000, "sesame 1!"]] and client.task(last)["payload"] == "sesame"

        step = {"task_type": "pay.raw", "payload": "sesame"}
        flow = client.call("POST", "/api/workflows", {
            "chain": [step | {"compensate": step}, {"type": "pay.raw", "data": "sesame"}], "gather": {"task_type": "gather"}, "always": step})
        gathered = next(task["id"] for task in flow["tasks"] if client.task(task["id"])["task_type"] == "gather")
        assert client.result(gathered)["parents"][0]["result"] == ["sesame", [["sesame", []]]]
        client.call("PUT", "/api/schedules/pay", {"interval": 3600, "task": step})
        assert client.task(client.submit("pay.charge", {"card": ["sesame"]}, max_retries=0), wait=30)["error"]["type"] == "invalid_payload"
        print("last", client.submit("open", "everybody reads this"))
    """


@pytest.fixture
def redis(tmp_path_factory):
    """Starts Redis. Yields its URL and the directory of its append-only file."""
    directory = tmp_path_factory.mktemp("redis")
    for _ in range(5):
        port = free_port()
        server = subprocess.Popen(
            ["redis-server", "--bind", "127.0.0.1", "--port", f"{port}", "--dir", directory, "--appendonly", "yes", "--logfile", "log"]
        )
        try:
            until(lambda server=server: server.poll() is not None or b"Ready to accept" in read_all_files(directory), "Redis is ready")
            if server.poll() is None:
                yield f"redis://127.0.0.1:{port}", directory
                return
        finally:
            server.kill()
            server.wait()
    raise AssertionError(read_all_files(directory))


def read_all_files(directory):
    parts = []
    for file in directory.rglob("*"):
        with contextlib.suppress(OSError):
            parts.append(file.read_bytes())
    return b"".join(parts)


def test_no_plain_text_reaches_the_disk_of_a_node_or_redis(redis, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("APUS_REGISTRY", redis[0])
    with contextlib.ExitStack() as stack:
        node = Node(tmp_path_factory.mktemp("node"))
        stack.callback(node.stop)
        monkeypatch.setenv("APUS_URL", node.url)
        directory = tmp_path_factory.mktemp("worker")
        (directory / "shop.py").write_text(textwrap.dedent(SHOP))
        worker = Program(directory, "import runpy; runpy.run_module('apus', run_name='__main__')", "worker", "shop", "--slots", "1")
        stack.callback(worker.kill)
        until(lambda: {"open", "pay.raw"} <= {each["name"] for each in node.request("GET", "/api/task-types")["task_types"]}, "the worker has polled")
        client = Program(tmp_path_factory.mktemp("client"), SHOP, "client")
        stack.callback(client.kill)
        assert client.wait_for_exit() == 0, client.output + worker.output
        assert node.wait_for_task(client.wait_for_output("last").split()[1])["result"] == "everybody reads this"
        for location in (node.directory, redis[1]):
            # Finding the unencoded payload proves that the search works.
            written = until(
                lambda location=location: b"everybody reads this" in (written := read_all_files(location)) and written,
                f"{location} has the last task",
            )
            assert b"apus:encoded" in written and b"sesame" not in written
        assert "must be str, got ['sesame']" in worker.output


@pytest.fixture
def shop(monkeypatch):
    """An in-memory cluster. Any codec that the test installs is removed afterwards."""
    monkeypatch.setattr(process_state, "codec", None)
    with apus.testing.Cluster() as cluster:
        yield cluster


def stored_task(cluster, id):
    """Returns the task as a node stores it, without decoding."""
    return cluster.client._operations._nodes.request("GET", f"/api/tasks/{id}")


def test_the_encoded_format_is_portable_and_the_test_cluster_shows_decoded_values(shop):
    @shop.task
    def double(number: int) -> int:
        return 2 * number

    before = double.submit(1)
    apus.use_codec(zlib.compress, zlib.decompress)
    after = double.submit(2)
    assert (before.result(), after.result(), shop.client.result(shop.client.submit("echo", 3))) == (2, 4, 3)
    assert [json.loads(zlib.decompress(base64.b64decode(stored_task(shop, after.id)[name]["apus:encoded"]))) for name in ("payload", "result")] == [
        {"number": 2},
        4,
    ]
    assert stored_task(shop, shop.tasks[2]["id"])["payload"] == 3
    assert shop.submitted(double) == [double.call(1), double.call(2)] and shop.tasks[1]["result"] == 4


@pytest.mark.parametrize("has_another", [False, True])
def test_a_worker_that_cannot_decode_leaves_the_task_to_another(shop, has_another):
    @shop.task(chunk=2, retry=apus.exponential(60))
    def shout(words: list[str]) -> list[str]:
        return [word.upper() for word in words]

    @shop.task("after")
    def after(_, context):
        return "not asked"

    plain = shout.submit("plain")
    apus.use_codec(zlib.compress, zlib.decompress)
    right, encoded = process_state.codec, shout.submit("encoded")
    process_state.codec = None
    if has_another:
        apus.use_codec(base64.b16encode, base64.b16decode)
    wrong = process_state.codec
    assert plain.result() == "PLAIN" and encoded.status() == "scheduled"
    assert [failure.type for failure in shop.failures] == ["undecodable"]
    process_state.codec = right
    shop.advance(minutes=2)
    assert encoded.result() == "ENCODED"
    process_state.codec = wrong
    with pytest.raises(apus.Undecodable, match="a different codec or key" if has_another else "no codec"):
        encoded.result()
    assert shop.client.result(shop.client.submit("after", depends_on=[encoded])) == "not asked"


def test_loop_checkpoints_are_encoded_and_the_size_limit_counts_encoded_bytes(shop, monkeypatch):
    monkeypatch.setattr(apus.loops, "_FIRST_SAVE_SECONDS", -1)
    monkeypatch.setattr(apus.loops, "_SAVE_INTERVAL_SECONDS", -1)
    apus.use_codec(bytes, bytes)
    seen = []

    @shop.task(retry=apus.exponential(1))
    def add_up() -> int:
        sums = {"all": 0}
        for number in apus.resume(range(5), sums):
            if (number, apus.current.attempt) == (3, 1):
                seen.append(json.loads(shop._ledger.tasks[apus.current.id].checkpoint))
                raise OSError("the disk is unavailable")
            seen.append(number)
            sums["all"] += number
        return sums["all"]

    @shop.task(max_retries=0)
    def save(size: int) -> None:
        apus.current.save("x" * size)

    task = add_up.submit()
    shop.advance(minutes=1)
    assert task.result() == 10 and list(seen.pop(3)) == ["apus:encoded"] and seen == [0, 1, 2, 3, 4]
    assert (save.submit(3055).wait(), save.submit(3056).wait()) == ("completed", "failed")


def test_an_explicit_idempotency_key_requires_a_deterministic_codec(shop):
    shop.task("pay")(lambda payload: None)
    apus.use_codec(zlib.compress, zlib.decompress)
    assert shop.client.submit("pay", 7, idempotency_key="a") == shop.client.submit("pay", 7, idempotency_key="a")
    apus.use_codec(lambda text: os.urandom(16) + text, lambda data: data[16:])
    shop.client.submit("pay", 7, idempotency_key="b")
    with pytest.raises(apus.Refused, match="the same bytes each time"):
        shop.client.submit("pay", 7, idempotency_key="b")


def test_use_codec_rejects_invalid_functions(shop):
    with pytest.raises(ValueError, match="decode must undo encode"):
        apus.use_codec(zlib.compress, bytes)
    with pytest.raises(TypeError, match="encode must return bytes, got str"):
        apus.use_codec(bytes.hex, bytes.fromhex)
    with pytest.raises(TypeError, match="two functions"):
        apus.use_codec("zlib", None)
    assert type(apus.codec.current_codec()) is apus.codec.PlainCodec
