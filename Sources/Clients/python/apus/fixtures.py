"""pytest fixtures. Installing the package registers them; with a copied library, set `pytest_plugins = ["apus.fixtures"]`.

pytest imports this module on every run, so `apus.testing` is imported only when a fixture is used.
"""

from __future__ import annotations

import collections.abc
import typing

import pytest

if typing.TYPE_CHECKING:
    from apus.testing import Cluster, Node


def _cluster() -> collections.abc.Iterator[Cluster]:
    """An in-memory cluster with a clock that the test advances."""
    from apus.testing import Cluster

    with Cluster() as cluster:
        yield cluster


def _node(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> collections.abc.Iterator[Node]:
    """A real node in a temporary directory, with a worker in the test's process."""
    from apus.testing import Node

    with Node(tmp_path_factory.mktemp("apus")) as node:
        monkeypatch.setenv("APUS_URL", node.url)
        yield node


apus_cluster = pytest.fixture(name="apus_cluster")(_cluster)
apus_node = pytest.fixture(name="apus_node")(_node)
