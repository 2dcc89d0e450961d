"""Fixtures that start real nodes and user programs, and that isolate the test modules of one process from each other.

    APUS_TEST_BINARY=.build/debug/apus python3 -m pytest Tests/Libraries/Python

Tests poll for conditions instead of sleeping, with timeouts long enough for a busy machine. Every module must be importable with the
dependency group `test` or `python-versions` alone, so it imports other packages under `contextlib.suppress(ModuleNotFoundError)`.
A selected test that lacks its package then fails instead of being skipped.
"""

import compileall
import contextlib
import gc
import logging
import os
import subprocess
import sys
import unittest.mock

import pytest
from apus import logs, operations
from apus.process_state import process_state
from apus.registry import default_registry
from apus_pytest import INTERRUPT_CALLBACKS
from clusters import Nodes
from harness import BINARY, LIBRARY, PROJECT, RESERVED_SOCKETS, Node, Program, kill_sessions, only_tasks

#: The `definitions` and `handlers` that a test module registered when it was imported.
REGISTERED_TASKS = pytest.StashKey()


def pytest_configure():
    # Otherwise each program of each test would compile the library, which doubles its start-up time.
    assert compileall.compile_dir(LIBRARY / "apus", quiet=1)
    INTERRUPT_CALLBACKS.append(kill_sessions)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Sets aside each module's `@apus.task` functions, because pytest imports all modules before it runs the first test."""
    with only_tasks():
        report = yield
        if isinstance(collector, pytest.Module):
            # A module may be collected again, but it is imported only once.
            collector.stash.setdefault(REGISTERED_TASKS, (dict(default_registry.definitions), dict(default_registry.handlers)))
    return report


@contextlib.contextmanager
def restored_logging():
    """A worker that runs in this process installs a record factory, and may configure the root logger."""
    root = logging.getLogger()
    factory, level, handlers = logging.getLogRecordFactory(), root.level, list(root.handlers)
    yield
    logging.setLogRecordFactory(factory)
    logs.add_task_id_to_records.cache_clear()
    root.setLevel(level)
    for handler in set(root.handlers) - set(handlers):
        if isinstance(handler, logs._DefaultHandler):
            root.removeHandler(handler)


@pytest.fixture(scope="module", autouse=True)
def isolated_module(request):
    """Registers the module's own tasks, and undoes its changes to the process afterwards."""
    reserved_count = len(RESERVED_SOCKETS)
    with (
        only_tasks(*request.node.stash[REGISTERED_TASKS]),
        # Otherwise `apus.testing.Node` would run an installed executable, or the newest build.
        unittest.mock.patch.dict(os.environ, APUS_PROGRAM=BINARY),
        unittest.mock.patch.object(sys, "path", list(sys.path)),
        unittest.mock.patch.multiple(process_state, codec=None, replaced_types=frozenset()),
        restored_logging(),
    ):
        yield
    while len(RESERVED_SOCKETS) > reserved_count:
        RESERVED_SOCKETS.pop().close()
    # Closes the idle connections of the module's clients.
    operations._cached_operations.cache_clear()
    gc.collect()


@pytest.fixture
def long_attempts(monkeypatch):
    """Keeps a client from giving up on a healthy server that a busy machine delays, also in the single attempt of `timeout=0`."""
    monkeypatch.setattr("apus.transport.nodes.FAILOVER_SECONDS", 10)
    monkeypatch.setattr("apus.transport.nodes._SINGLE_ATTEMPT_SECONDS", 30)


@pytest.fixture(scope="session")
def single_file(tmp_path_factory):
    """A directory with the generated `apus.py`, for the `library` of a `Program`."""
    directory = tmp_path_factory.mktemp("single_file")
    subprocess.run([sys.executable, PROJECT / "scripts/bundle.py", directory / "apus.py"], check=True)
    assert compileall.compile_dir(directory, quiet=1)
    return directory


@pytest.fixture(scope="session")
def earlier_binary():
    """The executable of the previous release. Tests that use it have the marker `thorough`."""
    if not (binary := os.environ.get("APUS_TEST_EARLIER_BINARY")):
        pytest.skip("APUS_TEST_EARLIER_BINARY is not set")
    return os.path.abspath(binary)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("node"))
    yield node
    node.stop()


@pytest.fixture
def run(tmp_path_factory, node):
    """Returns a function that starts a program with the node's URL as its first argument."""
    programs = []

    def start(source, *arguments, url=None, **options):
        programs.append(Program(tmp_path_factory.mktemp("program"), source, url or node.url, *arguments, **options))
        return programs[-1]

    yield start
    node.cancel_all()
    for program in programs:
        program.kill()
    node.wait_for_polls_to_end({program.pid for program in programs})


@pytest.fixture(scope="module")
def module_nodes(tmp_path_factory):
    nodes = Nodes(tmp_path_factory.mktemp("nodes"), ["a", "b", "c"])
    yield nodes
    nodes.kill(*nodes.processes)


@pytest.fixture
def nodes(module_nodes):
    """The module's three-node cluster. Restarts any nodes that an earlier test killed."""
    module_nodes.start(*(name for name in module_nodes.names if name not in module_nodes.processes))
    module_nodes.wait_until_healthy()
    return module_nodes
