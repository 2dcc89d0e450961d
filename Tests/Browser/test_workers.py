"""The list of workers."""

import subprocess


def test_a_worker_is_listed_with_all_that_it_says_until_it_is_silent(cluster, page):
    card = 'Apus-Worker: host="web-3", pid=77, slots=8, stuck=2, app="shop 41", library="python 1.2"'
    wish = '{"worker": "web-3-7f3a", "task_types": ["a <b>type</b>"], "max": 8, "wait": 60}'
    with subprocess.Popen(["curl", "-s", "-H", card, "--json", wish, cluster.address["node-2"] + "/api/leases"], stdout=subprocess.DEVNULL) as worker:
        try:
            page.open(cluster.address["node-1"], "#workers")
            page.row("web-3-7f3a Online web-3 shop 41", "python 1.2 a <b>type</b> 0 of 8 2 stuck")
        finally:
            worker.kill()
    page.row("web-3-7f3a Offline for")
    assert page.errors() == []
