"""The FastAPI and Flask example applications, with three nodes, PostgreSQL, their web servers, a worker and a relay."""

import contextlib
import os
import signal
import subprocess
import sys

import psycopg
import pytest
from harness import LIBRARY, free_port, start_session, until
from postgres import Postgres

with contextlib.suppress(ModuleNotFoundError):
    import httpx

pytestmark = pytest.mark.second_tier

EXAMPLES = LIBRARY / "examples"
#: For each example: the SQLAlchemy driver, and the Python arguments that create the tables and start the web server.
COMMANDS = {
    "fastapi_shop": ("asyncpg", "shop.py", "-m uvicorn shop:app --host 127.0.0.1 --port {port}"),
    "flask_shop": ("psycopg", "-m flask --app shop create-tables", "-m gunicorn shop:app --bind 127.0.0.1:{port} --workers 2 --preload"),
}


def stop(process):
    process.terminate()
    try:
        process.wait(20)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize("example", COMMANDS)
def test_the_example_handles_commits_rollbacks_and_a_database_restart(example, nodes, tmp_path):
    driver, create_tables, serve = COMMANDS[example]
    port, log = free_port(), tmp_path / "log"
    with Postgres() as postgres, contextlib.ExitStack() as stack:
        url = f"{postgres.server}/postgres".replace("postgresql", f"postgresql+{driver}", 1)
        # gunicorn puts its control socket below HOME.
        environment = os.environ | {"DATABASE_URL": url, "APUS_URL": ",".join(nodes.urls), "PYTHONPATH": f"{LIBRARY}", "HOME": f"{tmp_path}"}
        output = stack.enter_context(open(log, "ab"))
        stack.callback(lambda: print(log.read_text()))
        web = stack.enter_context(httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=30, trust_env=False))

        def start(arguments):
            process = start_session(
                [sys.executable, "-B", *arguments.split()],
                cwd=EXAMPLES / example,
                env=environment,
                stdout=output,
                stderr=output,
            )
            stack.callback(stop, process)
            return process

        def is_serving():
            with contextlib.suppress(httpx.TransportError):
                return web.get("/orders/0").status_code == 404

        def place_order(reference, quantity):
            return web.post("/orders", json={"reference": reference, "items": [{"price": "19.90", "quantity": quantity}]})

        def place_and_wait(prefix):
            ids = [place_order(f"{prefix}-{number}", 3).raise_for_status().json()["id"] for number in range(6)]
            for id in ids:
                until(lambda id=id: web.get(f"/orders/{id}").json() == {"id": id, "status": "invoiced", "total": "59.70"}, f"order {id} is invoiced")
            return ids

        def task_ids():
            return [task["id"] for task in nodes.call("GET", "/api/tasks?task_type=invoice&limit=100")["tasks"]]

        earlier_tasks = set(task_ids())
        assert start(create_tables).wait(60) == 0
        processes = [start(serve.format(port=port)), start("-m apus worker shop --slots 2"), start(f"-m apus relay {url}")]
        until(is_serving, "the web server is up")

        assert place_order("more than the stock", 101).status_code == 409
        assert place_order("invalid", 0).status_code == 422
        ids = place_and_wait("before")
        assert place_order("before-0", 1).status_code == 409
        postgres.restart()
        ids += place_and_wait("after")

        tasks = [nodes.wait_for_task(id) for id in task_ids() if id not in earlier_tasks]
        # The rolled-back orders have no task, and no task needed a retry after the restart.
        assert sorted((task["payload"]["order_id"], task["status"], task["attempt"]) for task in tasks) == [(id, "completed", 1) for id in ids]
        with psycopg.connect(f"{postgres.server}/postgres") as connection:
            assert [id for (id,) in connection.execute("SELECT id FROM orders ORDER BY id")] == ids
            until(lambda: not connection.execute("SELECT id FROM apus_outbox").fetchall(), "the outbox is empty")
        assert [process.poll() for process in processes] == [None] * 3


@pytest.mark.parametrize("example", COMMANDS)
def test_the_example_is_short_and_passes_strict_type_checks(example, tmp_path, tmp_path_factory):
    source = EXAMPLES / example / "shop.py"
    assert len(source.read_text().splitlines()) < 150
    result = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", "--cache-dir", tmp_path_factory.getbasetemp() / "mypy", source],
        cwd=tmp_path,
        env=os.environ | {"MYPYPATH": f"{LIBRARY}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
