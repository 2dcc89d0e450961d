"""Clients and workers at a node that is sent tokens: it checks each one, also where it needs none."""

import pytest
from test_process_worker import Worker

TASKS = """
    import apus

    @apus.task("tokens.double")
    def double(payload):
        return 2 * payload["number"]
    """


@pytest.fixture
def token(node):
    # A node that needs no token, and knows none, would overlook one that was revoked.
    node.ask("POST", "/api/tokens/other", {"scopes": ["watch"]})
    yield node.ask("POST", "/api/tokens/shop", {"scopes": ["submit", "work"], "queues": ["shop"]})["token"]
    for left in node.ask("GET", "/api/tokens")["tokens"]:
        node.ask("DELETE", f"/api/tokens/{left['name']}")


def test_clients_and_a_worker_send_the_token_that_they_are_given(node, run, token):
    program = run("""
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
        """, token, beside=True)
    assert program.code() == 0, program.output
    assert all(line in program.output for line in ("result shop", "async shop", "refused 403")), program.output


def test_the_program_takes_it_from_its_environment_and_ends_when_it_is_revoked(node, token, tmp_path):
    worker = Worker(tmp_path, TASKS, node.url, "--queues", "shop", "--slots", "1", before=("env", f"APUS_TOKEN={token}"))
    try:
        assert node.ended(node.submit("tokens.double", {"number": 21}, queue="shop"))["result"] == 42
        node.ask("DELETE", "/api/tokens/shop")
        assert worker.code() != 0 and "token shop was revoked" in worker.output and "Traceback" not in worker.output, worker.output
    finally:
        worker.kill()
