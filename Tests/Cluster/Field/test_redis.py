"""Redis in realistic states: password-protected, out of memory, read-only, unable to save, clustered, in protected mode, and flushed."""

import subprocess

import pytest
from machines import await_healthy, wait_until


class Redis:
    """A Redis server on its own machine."""

    def __init__(self, network, *options):
        self.network, self.machine = network, network.machine()
        with open(network.directory / "redis.log", "ab") as log:
            network.start(
                ["redis-server", "--port", "6379", "--bind", self.machine.address, "--dir", network.directory, "--save", "", *options],
                self.machine.namespace,
                stdout=log,
                stderr=log,
            )
        self.url = f"redis://{self.machine.address}:6379"
        wait_until(lambda: self.command("PING", check=False).returncode == 0, "Redis responds")

    def command(self, *arguments, check=True):
        result = subprocess.run(
            ["ip", "netns", "exec", self.machine.namespace, "redis-cli", "-h", self.machine.address, *arguments],
            capture_output=True,
            text=True,
            check=False,
        )
        assert not check or result.stdout.strip() == "OK", f"{arguments}: {result.stdout}{result.stderr}"
        return result


def start_nodes(network, url, count=2):
    return [network.machine().node("--registry", url) for _ in range(count)]


@pytest.mark.parametrize(
    ("options", "change", "error"),
    [
        (["--protected-mode", "no", "--requirepass", "secret"], (), "NOAUTH"),
        ([], (), "protected mode"),
        (["--protected-mode", "no"], ("CONFIG", "SET", "maxmemory", "1"), "OOM"),
        (["--protected-mode", "no"], ("REPLICAOF", "127.0.0.1", "1"), "READONLY"),
    ],
    ids=["password", "protected", "full", "read-only"],
)
def test_warning_quotes_the_redis_error(network, options, change, error):
    redis = Redis(network, *options)
    first = network.machine().node("--registry", redis.url)
    if change:
        wait_until(lambda: first.request("GET", "/readyz")[0] == 200, "the cluster is founded")
        redis.command(*change)
    first.await_warning(error)


def test_warning_reports_that_redis_cannot_save(network):
    redis = Redis(network, "--protected-mode", "no", "--enable-protected-configs", "yes")
    pair = start_nodes(network, redis.url)
    await_healthy(pair)
    # Saving fails, because the snapshot cannot replace a directory.
    (network.directory / "taken").mkdir()
    (network.directory / "taken" / "file").touch()
    redis.command("CONFIG", "SET", "dbfilename", "taken")
    redis.command("CONFIG", "SET", "save", "3600 1")
    redis.command("BGSAVE", check=False)
    pair[0].await_warning("MISCONF")


def test_cluster_forms_with_password_protected_redis_in_cluster_mode(network):
    redis = Redis(network, "--protected-mode", "no", "--cluster-enabled", "yes")
    redis.command("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
    redis.command("CONFIG", "SET", "requirepass", "secret")
    await_healthy(start_nodes(network, redis.url.replace("//", "//:secret@"), 3))


def test_new_node_finds_the_cluster_after_redis_is_flushed(network):
    redis = Redis(network, "--protected-mode", "no")
    pair = start_nodes(network, redis.url)
    await_healthy(pair)
    redis.command("FLUSHALL")
    await_healthy([*pair, *start_nodes(network, redis.url, 1)])
