"""The list of workers."""

import subprocess


def test_worker_is_listed_with_its_details_and_then_goes_offline(cluster, page):
    info_header = 'Apus-Worker: host="web-3", pid=77, slots=8, stuck=2, app="shop 41", library="python 1.2"'
    lease_request = '{"worker": "web-3-7f3a", "task_types": ["a <b>type</b>"], "max": 8, "wait": 60}'
    with subprocess.Popen(
        ["curl", "-s", "-H", info_header, "--json", lease_request, cluster.address["node-2"] + "/api/leases"], stdout=subprocess.DEVNULL
    ) as worker:
        try:
            page.open(cluster.address["node-1"], "#workers")
            page.await_row("web-3-7f3a Online web-3 shop 41", "python 1.2 a <b>type</b> 0 of 8 2 stuck")
        finally:
            worker.kill()
    page.await_row("web-3-7f3a Offline for")
    assert page.errors() == []
