"""Workers run a task that is declared on another backend and sent to Apus with `using(backend=...)`."""

import importlib.util

import pytest
from django_projects import project_fixture  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.portable]

TASK = """
    import apus.django
    from shop.framework import task

    @task(takes_context=True)
    def where(context):
        return [__name__, context.task_result.backend, context.task_result.task.backend]
"""
FILES = {
    "shop/apps.py": """
        from django.apps import AppConfig

        class Shop(AppConfig):
            name = "shop"

            def ready(self):
                import shop.early
    """,
    "shop/early.py": TASK,
    "shop/listed.py": TASK,
    "shop/named.py": TASK,
    "shop/unlisted.py": TASK + "\n    open('imported', 'w').close()",
    "shop/tasks.py": TASK
    + """
    urgent = where.using(backend="apus", priority=90)

    @task
    async def coroutine():
        return "done"

    @task
    @apus.django.options(schedule=apus.every(60), timeout=7)
    def scheduled(): ...

    @task
    def before(): ...

    @task(backend="apus")
    @apus.django.options(former=("shop.tasks.before", "shop.tasks.after"))
    def renamed():
        return "renamed"

    @task
    def after(): ...
    """,
}
WORKERS = {
    "command": ("manage.py", "apus_worker", "shop.named", "--slots", "1"),
    "without the app": ("-m", "apus", "worker", "apus.django_tasks", "shop.named", "--slots", "1"),
    "threads": ("-c", "import apus, django; django.setup(); import shop.tasks, shop.listed, shop.named; apus.work(slots=1)"),
}


def create(project, node, apps):
    package = "django.tasks" if importlib.util.find_spec("django.tasks") else "django_tasks"
    backends = {"default": {"BACKEND": f"{package}.backends.immediate.ImmediateBackend"}, "apus": {"BACKEND": "apus.django.Backend"}}
    project.create(FILES, INSTALLED_APPS=apps, TASKS=backends, APUS={"URL": node.url, "MODULES": ["shop.listed"]})


@pytest.mark.parametrize("worker", WORKERS)
def test_workers_serve_the_imported_tasks_of_other_backends(project, node, worker):
    create(project, node, ["shop"] if worker == "without the app" else ["shop", "apus.django"])
    project.start(*WORKERS[worker])
    project.script("""
        import apus
        from shop import early, listed, named, tasks

        client = apus.Client()
        for module in (early, listed, named, tasks):
            result = module.where.using(backend="apus").enqueue()
            client.result(result.id, timeout=30)
            result.refresh()
            assert result.return_value == [module.__name__, "apus", "apus"]
            assert module.where.using(backend="apus").get_result(result.id).task == result.task
            assert module.where.enqueue().return_value == [module.__name__, "default", "default"]
        assert client.result(tasks.coroutine.using(backend="apus").enqueue().id) == "done"
        assert client.result(client.submit("shop.tasks.where", {"task": "shop.unlisted.where"}))[0] == "shop.tasks"
        assert [client.result(client.submit(f"shop.tasks.{name}")) for name in ("before", "after")] == ["renamed"] * 2
    """)
    assert not (project.directory / "imported").exists()


def test_tasks_of_other_backends_are_declared_without_their_schedules(project, node):
    create(project, node, ["apus.django", "shop"])
    rows = [line.split() for line in project.manage("apus_declare", "--dry-run").splitlines()]
    assert ["added", "type", "shop.tasks.scheduled", "timeout=7"] in rows
    assert "schedule" not in [row[1] for row in rows]
