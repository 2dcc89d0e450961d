"""What `declare` and `check` report: name collisions, schedules, invalid options, and Django projects that are not set up."""

import pytest
from harness import Node, until
from test_typed_declare import SHOP, declare

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A separate node, because declarations outlive a test."""
    node = Node(tmp_path_factory.mktemp("node"))
    yield node
    node.stop()


def test_two_apps_that_declare_one_name_are_warned(tmp_path, node):
    source = "import apus\n@apus.task(schedule=apus.every(86400))\ndef cleanup(): pass"
    code, output = declare(tmp_path, source, url=node.url, file="billing/tasks.py", module="billing.tasks")
    assert code == 0 and "warning" not in output, output
    for command in ("check", "declare", "declare"):
        code, output = declare(tmp_path, source, url=node.url, file="search/tasks.py", module="search.tasks", command=command)
        assert code == 0 and "app 'billing' also declares the task type 'cleanup'" in output and 'task_type="search.cleanup"' in output, output
        assert "app 'billing' also declares the schedule 'cleanup'" in output and "app 'search' also" not in output, output


def test_several_schedules_keep_their_names_when_reordered(tmp_path, node):
    schedules = ['apus.cron("0 6 * * *", args=("eu",))', 'apus.cron("0 6 * * *", kwargs={"region": "us"})', 'apus.every(1, args=["x"], name="often")']

    def deploy(schedules, command="declare"):
        source = f"import apus\n@apus.task(schedule=[{', '.join(schedules)}])\ndef digest(region: str): pass"
        code, output = declare(tmp_path, source, url=node.url, file="news/tasks.py", module="news.tasks", command=command)
        assert code == 0, output
        return output

    assert deploy(schedules).endswith("news: 4 added, 0 unchanged\n")
    assert deploy(schedules[::-1]) == "news: no changes, 4 unchanged\n"
    assert deploy(schedules, "check").count(", next at ") == 3
    fired = until(lambda: [firing["task_id"] for firing in node.request("GET", "/api/schedules/often")["recent"]], "the schedule fires")
    assert node.task(fired[0])["payload"] == {"region": "x"}
    assert deploy(schedules[:2]).endswith("news: 1 removed, 3 unchanged\n")


INVALID_OPTIONS = {
    'schedule=apus.cron("0 25 * * *")': '"25"',
    'schedule=apus.cron("0 6 * * *", "Europe/Zuerich")': "unknown time zone",
    'schedule=apus.cron("0 6 * * *", "Europe")': "time zone",
    "schedule=apus.every(0.1)": "interval",
    'schedule=apus.every(60, overlap="never")': "overlap",
    'schedule=apus.every(60, name="Not Valid")': "lowercase letters",
    'schedule=apus.every(60), idempotency_key="k"': "idempotency_key",
    'schedule=apus.every(60, args=["x" * 9000])': "payload",
    "timeout=-1": "timeout",
    'priority="soon"': "priority",
    "max_retries=-1": "max_retries",
    'queue="My Queue"': "queue",
    'retry={"backoff": "sometimes"}': "backoff",
    "concurrency=0": "concurrency",
    'queue=apus.Queue("q", max_bytes=-1)': "max_bytes",
    f'task_type="{"x" * 64}"': "bytes",
    'task_type="apus.mine"': "name",
}


def test_offline_check_rejects_the_same_options_as_a_node(tmp_path, node):
    source = "import apus\n" + "".join(
        f"@apus.task({options})\ndef f{number}(text: str = ''): pass\n" for number, options in enumerate(INVALID_OPTIONS)
    )
    code, output = declare(tmp_path, source, url="", command="check")
    assert code == 78 and len(output.splitlines()) == len(INVALID_OPTIONS), output
    for number, (options, expected) in enumerate(INVALID_OPTIONS.items()):
        if "task_type" not in options and "max_bytes" not in options:
            assert any(f" f{number}:" in line and expected in line for line in output.splitlines()), (options, output)
        code, rejection = declare(tmp_path, f"import apus\n@apus.task({options})\ndef f(text: str = ''): pass", "--dry-run", url=node.url)
        assert code == 78 and expected in rejection and expected in output, (options, rejection)
    valid = SHOP + "@apus.task(queue=apus.Queue('full', max_bytes=1000000, max_length=0))\ndef limited(): pass"
    assert declare(tmp_path, valid, url="", command="check")[0] == 0


def django_project(directory, name):
    (directory / name).mkdir()
    (directory / name / "__init__.py").touch()
    (directory / name / "settings.py").write_text(f"INSTALLED_APPS = ['django.contrib.contenttypes', '{name}']")
    return {"file": f"{name}/tasks.py", "DJANGO_SETTINGS_MODULE": f"{name}.settings"}


@pytest.mark.parametrize("command", ["check", "declare", "worker"])
def test_a_django_module_without_setup_gets_a_hint(tmp_path, command):
    pytest.importorskip("django")
    project, source = django_project(tmp_path, "store"), "import django.contrib.contenttypes.models"
    for settings, error in [("store.settings", "AppRegistryNotReady"), ("", "ImproperlyConfigured")]:
        code, output = declare(tmp_path, source, module="store.tasks", command=command, **project | {"DJANGO_SETTINGS_MODULE": settings})
        assert code == 78 and error in output and "manage.py apus_worker" in output and "`apus.django_tasks`" in output, output


def test_a_second_django_project_is_not_advised_to_replace_the_first(tmp_path, node):
    pytest.importorskip("django")
    first, second = (django_project(tmp_path, name) | {"url": node.url, "module": "apus.django_tasks"} for name in ("blog", "forum"))
    code, output = declare(tmp_path, "import apus\n@apus.task\ndef publish(): pass", **first)
    assert code == 0 and output.endswith("apus: 1 added, 0 unchanged\n"), output
    code, output = declare(tmp_path, "import apus\n@apus.task\ndef moderate(): pass", **second)
    assert code == 78 and "--app forum" in output and "--app apus" not in output, output


def test_check_needs_no_descriptor_directory(tmp_path, node):
    source = """
import sys, apus
def hide(event, arguments):
    if event == "os.listdir" and arguments[0] == "/dev/fd":
        raise FileNotFoundError(arguments[0])
sys.addaudithook(hide)
@apus.task
def portable(): pass
"""
    code, output = declare(tmp_path, source, url=node.url, command="check")
    assert code == 0, output
