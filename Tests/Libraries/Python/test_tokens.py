"""Clients and workers with API tokens. A node verifies every token that it receives, even if it does not require one."""

import apus
import pytest
from test_process_worker import Worker

pytestmark = pytest.mark.second_tier

TASKS = """
    import apus

    @apus.task("tokens.double")
    def double(payload):
        return 2 * payload["number"]
    """


@pytest.fixture
def token(node):
    # Keep a second token: a node that requires no token and has none would ignore a revoked one.
    node.request("POST", "/api/tokens/other", {"scopes": ["watch"]})
    yield node.request("POST", "/api/tokens/shop", {"scopes": ["submit", "work"], "queues": ["shop"]})["token"]
    for left in node.request("GET", "/api/tokens")["tokens"]:
        node.request("DELETE", f"/api/tokens/{left['name']}")


def test_clients_and_workers_send_their_token(node, run, token):
    program = run(
        """
        import asyncio, os, sys
        import apus

        url, token = sys.argv[1:]
        worker = apus.Worker(url, token=token, queues=["shop"])

        @worker.task("tokens.who")
        def who(payload):
            return apus.Client(url, token=token).call("GET", "/api/whoami")["name"]

        with worker.running():
            client = apus.Client(url, token=token)
            print("result", client.result(client.submit("tokens.who", queue="shop")))
        print("async", asyncio.run(apus.AsyncClient(url, token=token).call("GET", "/api/whoami"))["name"])
        os.environ["APUS_TOKEN"] = token + "\\n"
        try:
            apus.Client(url).submit("echo")
        except apus.Refused as error:
            print("refused", error.status)
        """,
        token,
    )
    assert program.wait_for_exit() == 0, program.output
    assert all(line in program.output for line in ("result shop", "async shop", "refused 403")), program.output


def test_a_restricted_token_shares_unique_keys_only_with_steps_in_its_queues(node, token):
    client, unique = apus.Client(node.url, token=token), {"key": "report", "until": 600}
    steps = [{"ref": queue, "task_type": "echo", "queue": queue, "payload": queue, "unique": unique} for queue in ("private", "shop")]
    _, step = (task["id"] for task in node.request("POST", "/api/workflows", {"tasks": steps})["tasks"])
    assert client.submit("echo", queue="shop", unique=unique) == step
    duplicate = client.submit("echo", queue="shop", unique=unique, depends_on=[client.submit("echo", queue="shop")])
    assert client.result(duplicate) == "shop" and client.task(duplicate)["unique"]["merged_into"] == step
    with pytest.raises(apus.Refused) as refused:
        client.submit("echo", queue="private", unique=unique)
    assert refused.value.status == 403


def test_a_worker_reads_its_token_from_the_environment_and_exits_when_it_is_revoked(node, token, tmp_path):
    worker = Worker(tmp_path, TASKS, node.url, "--queues", "shop", "--slots", "1", before=("env", f"APUS_TOKEN={token}"))
    try:
        assert node.wait_for_task(node.submit("tokens.double", {"number": 21}, queue="shop"))["result"] == 42
        node.request("DELETE", "/api/tokens/shop")
        assert worker.wait_for_exit() != 0 and "token shop was revoked" in worker.output and "Traceback" not in worker.output, worker.output
    finally:
        worker.kill()
