"""The handles of `submit_many` read many results with one request."""

import asyncio
import concurrent.futures
import copy
import json
import pickle
import zlib

import apus
import pytest
from apus import operations
from apus.definition import Call, Definition
from apus.process_state import process_state
from apus.results import MAX_UNREAD_RESULTS
from apus.testing import Cluster
from recording_proxy import recording_proxy

pytestmark = pytest.mark.python_versions


@apus.task(max_retries=0)
def pair(number: int) -> tuple[int, int]:
    if number < 0:
        raise ValueError("negative")
    return number, number


@pytest.fixture
def memory(monkeypatch):
    """An in-memory cluster whose `reads` has the path of each GET request. `reject_bulk` is a response that replaces that of the route."""
    operations._cached_operations.cache_clear()
    with Cluster() as cluster:
        respond, cluster.reads, cluster.reject_bulk = cluster._routes.respond, [], None

        def record(method, path, body, headers):
            if method == "GET":
                cluster.reads.append(path)
            return path.startswith("/api/results") and cluster.reject_bulk or respond(method, path, body, headers)

        monkeypatch.setattr(cluster._routes, "respond", record)
        yield cluster
    operations._cached_operations.cache_clear()


def completed(memory, numbers):
    handles = apus.submit_many(map(pair.call, numbers))
    memory.run()
    return handles


def pairs(count):
    return [(number, number) for number in range(count)]


def bulk_sizes(paths):
    return [path.count(",") + 1 for path in paths if "/api/results" in path]


def test_completed_results_are_read_in_growing_requests_and_then_dropped(memory):
    handles = completed(memory, range(200))
    assert [handle.result() for handle in handles] == pairs(200)
    assert bulk_sizes(memory.reads) == [16, 64, 100, 20] and len(memory.reads) == 4
    assert not handles[0]._batch[0]._unread
    assert handles[7].result() == (7, 7) and len(memory.reads) == 5


def test_concurrent_coroutines_share_the_requests(memory, monkeypatch):
    handles, request = completed(memory, range(100)), operations.Operations._request_raw

    async def suspending_request(*arguments, **options):
        await asyncio.sleep(0)
        return await request(*arguments, **options)

    async def read_all():
        cancelled = asyncio.create_task(handles[0].aresult())
        readers = asyncio.gather(*(handle.aresult() for handle in handles))
        await asyncio.sleep(0)
        cancelled.cancel()
        return await readers

    monkeypatch.setattr(operations.Operations, "_request_raw", suspending_request)
    assert asyncio.run(read_all()) == pairs(100)
    assert len(memory.reads) == 3


def test_threads_each_get_their_own_result(memory):
    handles = completed(memory, range(100))
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert list(pool.map(apus.TaskHandle.result, handles)) == pairs(100)


def test_waiting_for_tasks_one_by_one_costs_few_extra_requests(memory):
    handles = apus.submit_many(pair.with_options(delay=number + 1).call(number) for number in range(100))
    for number, handle in enumerate(handles):
        memory.advance(seconds=1)
        assert handle.result() == (number, number)
    assert len(memory.reads) <= 100 and bulk_sizes(memory.reads) == [16, 4, 4, 4, 4, 4, 4]


def test_unread_results_are_bounded(memory):
    handles = completed(memory, range(300))
    assert [handle.result() for handle in handles[::50]] == pairs(300)[::50]
    assert MAX_UNREAD_RESULTS - 2 <= len(handles[0]._batch[0]._unread) <= MAX_UNREAD_RESULTS


def test_a_failed_task_raises_and_the_others_are_unaffected(memory):
    failed, *others = completed(memory, range(-1, 3))
    with pytest.raises(apus.TaskFailed, match="negative"):
        failed.result()
    assert [handle.result() for handle in others] == pairs(3) and len(memory.reads) == 2


def test_the_codec_applies_when_a_result_is_read(memory, monkeypatch):
    monkeypatch.setattr(process_state, "codec", None)
    apus.use_codec(zlib.compress, zlib.decompress)
    first, second, third = completed(memory, range(3))
    assert first.result() == (0, 0)
    apus.use_codec(bytes, bytes)
    with pytest.raises(apus.Undecodable, match="different codec"):
        second.result()
    process_state.codec = None
    with pytest.raises(apus.Undecodable, match="no codec"):
        third.result()
    assert len(memory.reads) == 1


def test_handles_compare_hash_and_pickle_like_any_other(memory):
    first, second = completed(memory, range(2))
    first.result()
    plain = pair.handle(second.id)
    assert (second, hash(second), repr(second), pickle.dumps(second)) == (plain, hash(plain), repr(plain), pickle.dumps(plain))
    assert pickle.loads(pickle.dumps(second)).result() == copy.copy(second).result() == second.result() == (1, 1)


@pytest.mark.parametrize(("status", "requests"), [(404, 1), (503, 2)])
def test_a_node_without_the_route_is_not_asked_again_and_an_outage_affects_one_batch(memory, status, requests):
    memory.reject_bulk = status, json.dumps({"status": status, "detail": "no"}).encode()
    for _ in range(2):
        assert [handle.result() for handle in completed(memory, range(20))] == pairs(20)
    assert len(bulk_sizes(memory.reads)) == requests


@pytest.mark.usefixtures("long_attempts")
def test_a_real_node_lists_only_completed_results(node, monkeypatch):
    monkeypatch.setattr("apus.results._BULK_REQUEST_SECONDS", 30)
    echo = Definition("echo", print)
    with recording_proxy(node.url) as proxy:
        monkeypatch.setenv("APUS_URL", proxy.url)
        payloads = [None, {"é": [1.5]}, *range(18)]
        *handles, unfinished = apus.submit_many([*(Call(echo, payload) for payload in payloads), Call(echo, 0, {"delay": 3600})])
        for handle in handles:
            node.wait_for_task(handle.id)
        assert [handle.result() for handle in handles] == payloads
        assert [head.split()[1].partition("?")[0] for head, _ in proxy.requests[1:]] == ["/api/results"] * 2
        with pytest.raises(TimeoutError, match="still scheduled"):
            unfinished.result(timeout=0)
