"""Tests in production-like environments: high-latency networks, typical host configurations, containers, proxies and slow disks.

    APUS_TEST_BINARY=.build/debug/apus python3 -m pytest Tests/Cluster/Field -m "not thorough"

`scripts/test --all` runs the quick tests, and `scripts/test --field` all of them. They need root, since each machine is a network namespace.
"""

import os
import pathlib

import pytest
from machines import Network


def pytest_collection_modifyitems(items):
    if os.geteuid() != 0:
        # The hook receives the items of the whole session.
        for item in items:
            if item.path.is_relative_to(pathlib.Path(__file__).parent):
                item.add_marker(pytest.mark.skip(reason="needs root, because machines are network namespaces"))


@pytest.fixture
def network(tmp_path):
    with Network(tmp_path) as network:
        yield network
