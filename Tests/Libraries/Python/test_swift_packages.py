"""The Hummingbird example, and a program with all package traits. Both depend on Apus by a Git URL, as a user's package does."""

import concurrent.futures
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import urllib.request

import manual
import pytest
from harness import PROJECT, free_port, program_environment, start_session, until

pytestmark = pytest.mark.thorough

EXAMPLE = PROJECT / "Sources/Clients/swift/Examples/Shop"
TRAITS_TARGET = """
package.dependencies += [
    .package(url: "https://github.com/apple/swift-crypto", from: "4.0.0"),
    .package(url: "https://github.com/apple/swift-metrics", from: "2.13.0"),
]
package.targets.append(.executableTarget(name: "TraitsProgram", dependencies: [
    .product(name: "Apus", package: "apus"), .product(name: "Crypto", package: "swift-crypto"),
    .product(name: "MetricsTestKit", package: "swift-metrics"),
]))
"""


def manual_block(page, language, text):
    (block,) = (block for block in manual.blocks(page, language) if text in block)
    return block


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """Builds both programs in one package, which shares the build of their dependencies, and returns their directory."""
    directory = tmp_path_factory.mktemp("packages")
    repository, package = directory / "apus", directory / "Shop"
    shutil.copytree(PROJECT / "Sources", repository / "Sources", ignore=shutil.ignore_patterns(".build"))
    shutil.copy(PROJECT / "Package.swift", repository)
    for command in ("init --initial-branch main", "add .", "commit --message release"):
        subprocess.run(
            ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", *command.split()], cwd=repository, capture_output=True, check=True
        )
    shutil.copytree(EXAMPLE, package, ignore=shutil.ignore_patterns(".build", "Package.resolved"))
    manifest, count = re.subn(
        r'\.package\(name: "apus".*\)',
        manual_block("SwiftReference", "swift", "https://HOST/apus").strip().replace("https://HOST/apus", f"file://{repository}"),
        (package / "Package.swift").read_text(),
    )
    assert count == 1
    (package / "Package.swift").write_text(manifest + TRAITS_TARGET)
    shutil.copytree(PROJECT / "Tests/Support/TraitsProgram", package / "Sources/TraitsProgram")
    (package / "Sources/TraitsProgram/Codec.swift").write_text(manual_block("PayloadEncryption", "swift", "func makeCodec"))
    for product in ("Shop", "TraitsProgram"):
        command = [PROJECT / "scripts/packaging/swift-build", "--product", product, "-debug-info-format", "none", "--disable-index-store"]
        subprocess.run(command, cwd=package, check=True)
    return package / ".build/debug"


class Shops:
    """Three copies of the example, and no other server."""

    def __init__(self, executable, directory):
        self.executable, self.directory = executable, directory
        self.ports = [{name: free_port() for name in ("web", "http", "peer")} for _ in range(3)]
        self.processes = {}

    def start(self, index):
        ports = self.ports[index]
        environment = {key: value for key, value in os.environ.items() if not key.startswith("APUS_")} | {
            "PORT": f"{ports['web']}",
            "APUS_NAME": f"shop-{index}",
            "APUS_HTTP": f"127.0.0.1:{ports['http']}",
            "APUS_PEER": f"127.0.0.1:{ports['peer']}",
            "APUS_SEEDS": ",".join(f"127.0.0.1:{each['peer']}" for each in self.ports),
            "APUS_SLOTS": "16",
        }
        with open(self.directory / f"{index}.log", "ab") as log:
            self.processes[index] = start_session([self.executable], cwd=self.directory, env=environment, stdout=log, stderr=log)

    def request(self, index, path, body=None, port="web"):
        """Returns None if the request fails."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.ports[index][port]}{path}", body and json.dumps(body).encode())
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return response.read().decode()
        except (OSError, http.client.HTTPException):
            return None

    def is_healthy(self, index):
        metrics = self.request(index, "/metrics", port="http") or ""
        return 'apus_members{state="alive"} 3\n' in metrics and 'apus_ledgers{copies="short"} 0\n' in metrics

    def order(self, index):
        response = self.request(index, "/orders", {"item": "lamp"})
        return response and json.loads(response)["id"]

    def receipt(self, id):
        return json.loads(until(lambda: self.request(2, f"/orders/{id}"), f"order {id} is complete", 120))["receipt"]

    def logged(self, message, indices=(0, 1, 2)):
        """The task ID of each log line with this message."""
        lines = [line for index in indices for line in (self.directory / f"{index}.log").read_text().splitlines() if line.endswith(message)]
        return [re.search(r"task=(\S+)", line)[1] for line in lines]


@pytest.fixture
def shops(programs, tmp_path):
    shops = Shops(f"{programs}/Shop", tmp_path)
    try:
        for index in range(3):
            shops.start(index)
        until(lambda: all(map(shops.is_healthy, range(3))), "the copies form a cluster", 90)
        yield shops
    finally:
        for process in shops.processes.values():
            process.kill()
            process.wait()


def test_sigterm_finishes_running_jobs(shops):
    ids = [shops.order(0) for _ in range(60)]
    assert all(ids)
    until(lambda: set(shops.logged("charging", [0])) - set(shops.logged("shipping")), "the first copy is running a job")
    shops.processes[0].terminate()
    assert shops.processes[0].wait(60) == 0
    assert len({shops.receipt(id) for id in ids}) == 60
    assert sorted(shops.logged("charging")) == sorted(shops.logged("shipping")) == sorted(ids)


def test_killing_a_copy_under_load_loses_no_job(shops):
    ids, is_done = [], threading.Event()

    def keep_ordering(index):
        while not is_done.wait(0.05):
            ids.extend(filter(None, [shops.order(index)]))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        try:
            customers = [pool.submit(keep_ordering, index) for index in range(3)]
            until(lambda: len(ids) >= 150 and shops.logged("shipping", [0]), "the first copy is busy", 90)
            shops.processes[0].kill()
            count = len(ids)
            until(lambda: len(ids) >= count + 100, "the other copies accept orders", 90)
        finally:
            is_done.set()
    for customer in customers:
        customer.result()
    assert len({shops.receipt(id) for id in ids}) == len(ids)
    charges = shops.logged("charging")
    assert len(charges) > len(set(charges)), "the kill interrupted no job"


def test_a_worker_is_a_service_reports_metrics_and_shares_a_cipher_with_python(programs, node):
    worker = start_session([f"{programs}/TraitsProgram"], env=os.environ | {"APUS_URL": node.url}, stdout=subprocess.PIPE, text=True)
    source = f"""{manual_block("PayloadEncryption", "python", "def use_key")}
use_key(bytes([7]) * 32)
client = apus.Client("{node.url}")
client.call("PUT", "/api/apps/traits", {{"types": {{"shout": {{}}}}}})
print(client.result(client.submit("shout", {{"text": "swordfish"}})))"""
    with worker, start_session([sys.executable, "-c", source], env=program_environment(), stdout=subprocess.PIPE, text=True) as client:
        try:
            assert worker.stdout.readline() == "started\n"
            worker.terminate()
            assert client.communicate(timeout=60)[0] == "SWORDFISH\n"
            assert (worker.communicate(timeout=60)[0], worker.returncode) == ("1 1 1 [3.0, 0.0] [1.0, 0.0]\n", 0)
        finally:
            worker.kill()
            client.kill()


def test_the_example_is_short():
    assert len((EXAMPLE / "Sources/Shop/Shop.swift").read_text().splitlines()) < 120
