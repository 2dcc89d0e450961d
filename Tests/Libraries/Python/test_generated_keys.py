"""The library generates idempotency keys that its node is responsible for, unless the tasks must be spread over the nodes."""

import functools
import itertools
import multiprocessing
import operator
import uuid

import apus
import pytest
from apus.keys import KeyGenerator, random_keys
from harness import until

pytestmark = pytest.mark.second_tier


def owners(client, count=40, **options):
    return {client.task(client.submit("noop", delay=3600, **options))["node"] for _ in range(count)}


def shard_of(key):
    state = 0xCBF29CE484222325
    for byte in b"\1" + key.encode():
        state = (state ^ byte) * 0x100000001B3 % 2**64
    return functools.reduce(operator.xor, state.to_bytes(8, "big"))


def wait_until_all_tasks_go_to(name, client, **options):
    until(lambda: owners(client, **options) == {name}, f"all tasks go to {name}", 60)


def test_tasks_stay_on_the_node_that_receives_them(nodes):
    for name, url in zip(nodes.names, nodes.urls, strict=True):
        wait_until_all_tasks_go_to(name, apus.Client(url))


def test_a_bounded_queue_keeps_its_whole_limit(nodes):
    client = apus.Client(nodes.urls[0], timeout=5)
    wait_until_all_tasks_go_to("a", client, queue="bounded")
    nodes.call("PATCH", "/api/queues/bounded", {"max_length": 100_000})
    until(lambda: len(owners(client, queue="bounded")) == 3, "the tasks are spread")
    wait_until_all_tasks_go_to("a", client)


def test_keys_follow_the_client_to_the_next_node(nodes):
    client = apus.Client(*nodes.urls[:2])
    first = until(lambda: len(found := owners(client)) == 1 and found.pop(), "all tasks go to one node", 60)
    nodes.kill(first)
    wait_until_all_tasks_go_to({"a": "b", "b": "a"}[first], client)


def keys_of_one_batch(shards):
    return list(itertools.islice(random_keys(shards), 20))


def test_keys_are_distinct_uuids_even_after_a_fork():
    with multiprocessing.get_context("fork").Pool(2) as pool:
        keys = list(itertools.chain(*pool.map(keys_of_one_batch, [1 << 255, 2**256 - 1] * 5, 5)))
    assert len({uuid.UUID(key) for key in keys}) == 200
    assert all(str(uuid.UUID(key, version=4)) == key for key in keys)


@pytest.mark.parametrize("header", ["any", "0" * 64, "f" * 63, "g" * 64, "-" + "1" * 63])
def test_other_advice_means_random_keys(header):
    keys = KeyGenerator()
    keys.follow(f"{1 << 7:064x}", [("t", "q")])
    assert set(map(shard_of, itertools.islice(keys.keys_for(("t", "q")), 50))) == {7}
    keys.follow(header, [("t", "q")])
    assert len(set(map(shard_of, itertools.islice(keys.keys_for(("t", "q")), 10_000)))) == 256
