"""The example `django_shop` as it is deployed: three nodes, PostgreSQL, gunicorn, a worker and a relay."""

import json
import shutil
import urllib.error
import urllib.request

import pytest
from django_projects import postgres_database, postgres_fixture, project_fixture  # noqa: F401
from harness import LIBRARY, free_port, until

pytestmark = pytest.mark.second_tier

EXAMPLE = LIBRARY / "examples/django_shop"


def test_orders_are_shipped_across_a_rollback_a_database_restart_and_a_node_failure(project, postgres, nodes):
    assert sum(len(file.read_text().splitlines()) for file in EXAMPLE.rglob("*.py")) < 150
    shutil.copytree(EXAMPLE, project.directory, dirs_exist_ok=True)
    database = postgres_database(postgres)
    project.environment |= {f"PG{name}": str(database[name]) for name in ("HOST", "PORT", "USER", "PASSWORD")}
    project.environment |= {"PGDATABASE": database["NAME"], "APUS_URL": ",".join(nodes.urls)}
    address = f"127.0.0.1:{free_port()}"

    def request(path, data=None):
        try:
            with urllib.request.urlopen(f"http://{address}{path}", data, timeout=30) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, None
        except OSError:
            return None, None

    def place_orders(count):
        responses = [request("/orders", b"quantity=3") for _ in range(count)]
        assert [status for status, _ in responses] == [201] * count
        for _, order in responses:
            until(lambda order=order: request(f"/orders/{order['id']}")[1] == {"status": "shipped", "total": "29.70"}, "the order is shipped", 60)

    project.manage("migrate")
    project.manage("makemigrations", "--check")
    assert "shop: 2 added" in project.manage("apus_declare")
    project.start("-m", "gunicorn", "--preload", "--workers", "2", "--bind", address, "shop.wsgi")
    project.start("manage.py", "apus_worker", "--slots", "2")
    project.start("manage.py", "apus_relay")
    until(lambda: request("/orders/1")[0] == 404, "gunicorn is ready")

    assert request("/orders", b"quantity=11")[0] == 409
    place_orders(4)
    postgres.restart()
    place_orders(4)

    def completed():
        tasks = [task for name in ("charge", "ship") for task in nodes.call("GET", f"/api/tasks?task_type={name}")["tasks"]]
        return all(task["status"] == "completed" for task in tasks) and tasks

    # The rolled-back order has no task, and the restart has cost no attempt.
    assert [task["attempt"] for task in until(completed, "all tasks are completed")] == [1] * 16
    nodes.kill("a")
    place_orders(2)
