"""Running a Django project's own tests with the outbox: `TestCase`, `TransactionTestCase` and pytest-django."""

import pytest
from django_projects import SQLITE, postgres_database, postgres_fixture, project_fixture  # noqa: F401

pytestmark = pytest.mark.second_tier

FILES = {
    "shop/models.py": """
        from django.db import models

        class Order(models.Model):
            visits = models.IntegerField(default=0)
    """,
    "shop/tasks.py": """
        import apus
        from django.db import connection, transaction
        from django.db.models import F
        from shop.framework import task
        from shop.models import Order

        @task
        def visit(order_id):
            with transaction.atomic():
                Order.objects.filter(id=order_id).update(visits=F("visits") + 1)
                visit_async.enqueue(order_id)

        @task
        async def visit_async(order_id):
            await Order.objects.filter(id=order_id).aupdate(visits=F("visits") + 10)

        @apus.task
        def visit_typed(order_id: int) -> None:
            Order.objects.filter(id=order_id).update(visits=F("visits") + 100)

        @apus.task(max_retries=0)
        def leave_transaction_open() -> None:
            transaction.atomic().__enter__()
            Order.objects.all().delete()

        def place_order():
            with transaction.atomic(), connection.cursor() as cursor:
                order = Order.objects.create()
                visit.enqueue(order.id)
                visit_typed.submit_in(cursor, order.id)
            return order
    """,
    "shop/scenario.py": """
        from django.db import transaction
        from shop import tasks

        def check(cluster):
            assert cluster.tasks == []
            with transaction.atomic():
                tasks.place_order()
                cluster.run()
                transaction.set_rollback(True)
            order = tasks.place_order()
            assert cluster.submitted(tasks.visit_typed) == [tasks.visit_typed.call(order.id)]
            assert [payload["args"] for payload in cluster.submitted(tasks.visit)] == [[order.id]]
            tasks.leave_transaction_open.submit()
            cluster.run()
            order.refresh_from_db()
            assert (order.visits, cluster.failures, len(cluster.tasks)) == (111, [], 4)
            with transaction.atomic():
                accepted, rejected = tasks.visit.enqueue(0), tasks.visit.using(queue_name="not a name").enqueue(0)
            cluster.run()
            accepted.refresh(), rejected.refresh()
            assert (accepted.status, rejected.status) == ("SUCCESSFUL", "FAILED")
            # The next test must not see these rows.
            tasks.place_order()
    """,
    "shop/tests.py": """
        import apus.testing
        from asgiref.sync import sync_to_async
        from django.test import SimpleTestCase, TestCase, TransactionTestCase
        from shop import scenario, tasks

        class Scenario:
            def test_first(self):
                with apus.testing.Cluster() as cluster:
                    scenario.check(cluster)

            test_second = test_first

            async def test_async(self):
                with apus.testing.Cluster() as cluster:
                    order = await sync_to_async(tasks.place_order)()
                    assert len(cluster.tasks) == 2
                    await sync_to_async(cluster.run)()
                    await order.arefresh_from_db()
                    assert order.visits == 111

        class InTransaction(Scenario, TestCase):
            def test_query_count(self):
                with apus.testing.Cluster() as cluster:
                    tasks.visit_typed.submit(0)
                    with self.assertNumQueries(1):
                        cluster.run()

        class WithCommits(Scenario, TransactionTestCase):
            pass

        class WithoutDatabase(SimpleTestCase):
            def test_run(self):
                with apus.testing.Cluster() as cluster:
                    assert cluster.client.result(cluster.client.submit("echo", 1)) == 1
    """,
    "test_shop.py": """
        import asyncio, gc
        import apus
        import pytest
        from shop import scenario, tasks

        # Connections must be closed explicitly, not by the garbage collector.
        gc.disable()

        @apus.task
        def double(number: int) -> int:
            return 2 * number

        @pytest.mark.parametrize("database", ["db", "db", "transactional_db", "transactional_db"])
        def test_scenario(database, request, apus_cluster):
            request.getfixturevalue(database)
            scenario.check(apus_cluster)

        @pytest.mark.parametrize("database", ["db", "transactional_db"])
        def test_on_a_loop_in_the_main_thread(database, request, apus_cluster):
            request.getfixturevalue(database)
            order = tasks.place_order()
            asyncio.run(apus_cluster.arun())
            order.refresh_from_db()
            assert (order.visits, apus_cluster.failures) == (111, [])

        def test_without_database(apus_cluster):
            assert double.submit(2).result() == 4

        def test_node(transactional_db, apus_node):
            order = tasks.Order.objects.create()
            tasks.visit_typed.submit(order.id).result()
            apus.Client().result(tasks.visit_async.enqueue(order.id).id)
            order.refresh_from_db()
            assert order.visits == 110
    """,
    # Without the app, a project creates the table in a migration of its own.
    "shop/migrations/__init__.py": "",
    "shop/migrations/0001_initial.py": """
        import apus
        from django.db import migrations, models

        class Migration(migrations.Migration):
            operations = [
                migrations.CreateModel("Order", [("id", models.BigAutoField(primary_key=True)), ("visits", models.IntegerField(default=0))]),
                migrations.RunPython(lambda apps, editor: apus.create_outbox(editor.connection.cursor())),
            ]
    """,
}
TASKS = {"default": {"BACKEND": "apus.django.Backend", "QUEUES": [], "OUTBOX": "default"}}


@pytest.fixture(params=["postgresql", "postgresql without the app", "sqlite"])
def shop(request, project, postgres):
    database = SQLITE if request.param == "sqlite" else postgres_database(postgres, CONN_MAX_AGE=600)
    apps = ["shop"] if "without" in request.param else ["apus.django", "shop"]
    project.create(FILES, INSTALLED_APPS=apps, DATABASES={"default": database}, TASKS=TASKS, APUS={"URL": "http://production.invalid"})
    return project


def test_project_tests_pass_with_the_django_test_runner(shop):
    assert "Ran 8 tests" in shop.manage("test", "shop", "--noinput")


def test_project_tests_pass_with_pytest_django(shop, request):
    # The model alone must give a usable table.
    flags = [] if "without" in request.node.name else ["--nomigrations"]
    output = shop.run("-m", "pytest", "-q", "--disable-plugin-autoload", "-p", "pytest_django.plugin", "-p", "apus.fixtures", *flags, "test_shop.py")
    # pytest-django only warns if it cannot drop the test database.
    assert "8 passed" in output and "teardown test databases" not in output, output
