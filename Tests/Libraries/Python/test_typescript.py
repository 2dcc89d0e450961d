"""The TypeScript library, installed from its archive into a project outside the checkout, with real nodes."""

import collections
import json
import random
import re
import signal
import subprocess

import apus
import manual
import pytest
from harness import BINARY, PROJECT, start_session, until
from npm_projects import ENVIRONMENT, NO_TOOLS_REASON, NODE, lacks_tools, make_project, run_tool
from pki import Authority
from recording_proxy import recording_proxy
from test_swift_interop import random_json
from test_tls import Node as TLSNode

pytestmark = pytest.mark.second_tier

GUIDE = manual.page("TypeScript")


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    if lacks_tools():
        pytest.skip(NO_TOOLS_REASON)
    return make_project(tmp_path_factory.mktemp("typescript") / "project")


@pytest.fixture
def start(project, tmp_path):
    """Returns a function that starts a program of the project in the test's directory."""
    processes = []

    def start(urls, file, *arguments, **options):
        environment = ENVIRONMENT | {"APUS_URL": ",".join(urls)}
        processes.append(start_session([NODE, project / file, *arguments], cwd=tmp_path, env=environment, **options))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()


def starts(directory):
    """The task number and the process ID of each start that the `numbered` workers have logged."""
    path = directory / "started"
    return [tuple(map(int, line.split())) for line in path.read_text().split("\n")[:-1]] if path.exists() else []


def run_javascript_tests(node, name, project, nodes):
    output = run_tool(node, "--test-reporter=spec", f"{name}.test.mjs", directory=project, APUS_URL=",".join(nodes.urls))
    assert re.search(r" pass [1-9]", output) and "Warning" not in output, output


@pytest.mark.parametrize("name", ["values", "client", "worker"])
def test_the_javascript_tests_pass(project, nodes, name):
    run_javascript_tests(NODE, name, project, nodes)


@pytest.mark.parametrize("name", ["values", *(pytest.param(name, marks=pytest.mark.thorough) for name in ("client", "worker"))])
def test_the_javascript_tests_pass_with_the_newest_node(project, nodes, name):
    prefix = PROJECT / ".build/node-newest"
    run_tool(PROJECT / "scripts/testing/conda-environment", prefix, "nodejs=26", directory=project)
    run_javascript_tests(prefix / "bin/node", name, project, nodes)


def test_the_guide_compiles_and_runs(project, nodes, start):
    files = {name: source for source, name in re.findall(r"```ts\n(// (\S+)\n.*?)```", GUIDE, re.DOTALL)}
    for name, source in files.items():
        (project / name).write_text(source)
    assert len(files["main.mts"].splitlines()) < 20
    compiler = re.search(r"\$ (tsc .*) main\.mts", GUIDE)[1].split()
    # `types.mts` has the calls that must be compile errors.
    run_tool(*compiler, *files, "types.mts", directory=project)
    url = ",".join(nodes.urls)
    assert run_tool(NODE, "main.mjs", directory=project, APUS_URL=url) == "height: 320\n"
    worker = start(nodes.urls, "worker.mjs")
    assert run_tool(NODE, "submit.mjs", directory=project, APUS_URL=url) == "2\n5\n"
    worker.terminate()
    assert worker.wait(60) == 0


def test_the_archive_has_the_version_of_the_executable_and_no_dependencies(project):
    package = json.loads((project / "node_modules/apus/package.json").read_text())
    assert package["version"] == run_tool(BINARY, "--version", directory=project).split()[1]
    assert f"npm install ./apus-{package['version']}.tgz" in GUIDE
    assert not [key for key in package if key.lower().endswith("dependencies")]


def test_a_certificate_is_verified(project, tmp_path):
    authority = Authority(tmp_path)
    pair = authority.pair()
    node = TLSNode(tmp_path, ["--http-certificate", pair.certificate, "--http-certificate-key", pair.key], authority.context())
    try:
        until(node.responds, "the node is ready")
        command, variables = (NODE, "programs.mjs", "echo"), {"directory": project, "APUS_URL": node.url}
        assert run_tool(*command, **variables, SSL_CERT_FILE=f"{authority.root}") == "hello\n"
        assert "issuer certificate" in run_tool(*command, **variables, check=False, SSL_CERT_FILE="", APUS_TIMEOUT="2")
        assert "APUS_TIMEOUT must be" in run_tool(*command, **variables, check=False, APUS_TIMEOUT="3s")
    finally:
        node.process.kill()
        node.process.wait()


@apus.task
def typescript_mirror(value: object, note: str = "default") -> dict[str, object]:
    raise NotImplementedError


def test_a_typescript_worker_returns_what_python_submits(nodes, start, monkeypatch):
    rng = random.Random(91)
    values = [json.loads(random_json(rng, has_decimals=False)) for _ in range(500)]
    start(nodes.urls, "programs.mjs", "mirror")
    monkeypatch.setenv("APUS_URL", ",".join(nodes.urls))
    handles = [typescript_mirror.with_options(idempotency_key=f"mirror-{index}").submit(value) for index, value in enumerate(values)]
    # JavaScript has no separate type for 1.0, so it returns 1. Python compares integers and floats exactly.
    assert [handle.result() for handle in handles] == [{"value": value, "note": "default"} for value in values]


def test_a_python_worker_returns_what_typescript_submits(project, node, run):
    source = """
        import sys, apus

        @apus.task
        def python_mirror(value: object) -> object:
            return value

        apus.work(sys.argv[1])
        """
    run(source)
    assert run_tool(NODE, "programs.mjs", "submitToPython", directory=project, APUS_URL=node.url) == ""


def test_neither_a_duplicate_signal_nor_another_worker_cuts_a_shutdown_short(project, node):
    run_tool(NODE, "programs.mjs", "twoWorkers", directory=project, APUS_URL=node.url)
    id = node.submit("patient", delivery="at_most_once", idempotency_key="patient")
    assert node.task(id)["status"] == "completed"


def test_a_blocked_event_loop_keeps_its_task_and_returns_the_prefetched_ones(nodes, start, tmp_path):
    with recording_proxy(nodes.urls[0]) as proxy:
        blocked = start([proxy.url], "programs.mjs", "numbered", "100")
        tasks = [{"task_type": "numbered", "payload": number} for number in range(300)]
        _, batch, _ = nodes.send("POST", "/api/tasks/batch", tasks, headers={"Apus-Declared": "numbered", "Content-Type": "application/json"})
        until(lambda: (100, blocked.pid) in starts(tmp_path), "the handler blocks")
        start(nodes.urls, "programs.mjs", "numbered")
        until(lambda: len(starts(tmp_path)) == 300, "the other worker runs all other tasks")
        (tmp_path / "gate").touch()
        tasks = [nodes.wait_for_task(result["id"]) for result in batch["results"]]
    assert {(task["status"], task["attempt"]) for task in tasks} == {("completed", 1)} and len(starts(tmp_path)) == 300
    assert any("Apus-Prefetch" in head for head, _ in proxy.requests)


def test_no_task_is_lost_through_a_node_kill_and_a_sigterm(nodes, start, tmp_path):
    count = 20_000
    workers = [start(nodes.urls, "programs.mjs", "numbered") for _ in range(3)]
    submitter = start(nodes.urls, "programs.mjs", "submitNumbered", f"{count}", stdout=subprocess.PIPE, text=True)
    until(lambda: len(starts(tmp_path)) > 1000, "tasks start", 120)
    nodes.kill("a")
    assert (started := len(starts(tmp_path))) < count / 2
    until(lambda: len(starts(tmp_path)) > started + 2000, "tasks start after the failover", 120)
    busiest = collections.Counter(pid for _, pid in starts(tmp_path)[-500:]).most_common()[0][0]
    (stopped,) = [worker for worker in workers if worker.pid == busiest]
    stopped.send_signal(signal.SIGTERM)
    assert len(starts(tmp_path)) < count and stopped.wait(60) == 0

    interrupted = set(map(int, submitter.communicate(timeout=300)[0].split()))
    counts = collections.Counter(number for number, _ in starts(tmp_path))
    assert submitter.returncode == 0 and set(counts) | interrupted == set(range(count))
    assert [number for number in range(1, count, 2) if counts[number] > 1] == []
    # An at-most-once task is interrupted only if the killed node had granted it in a response that never arrived.
    assert len(interrupted) < 100
    print(f"{len(interrupted)} at-most-once tasks were interrupted, and {counts.total() - len(counts)} others started twice")
