"""Tests in production-like environments: high-latency networks, typical host configurations, containers, proxies and slow disks.

    APUS_TEST_BINARY=.build/debug/apus python3 -m pytest Tests/Field -m "not long"

`scripts/test --all` runs the quick tests, and `scripts/test --field` all of them. They need root, since each machine is a network namespace.
"""

import os

import pytest
from machines import Network


def pytest_configure(config):
    config.addinivalue_line("markers", "long: takes minutes, and runs only with `scripts/test --field`")


def pytest_collection_modifyitems(items):
    if os.geteuid() != 0:
        for item in items:
            item.add_marker(pytest.mark.skip(reason="machines are network namespaces, which require root"))


@pytest.fixture
def network(tmp_path):
    with Network(tmp_path) as network:
        yield network
