"""A client that openapi-python-client generates from a node's OpenAPI document works against that node."""

import collections.abc
import importlib
import io
import json
import pathlib
import re
import subprocess
import sys
import types
import typing
import uuid

import pytest

pytestmark = pytest.mark.second_tier

#: The generator does not support NDJSON. Except for the export, these operations also take JSON.
NDJSON_OPERATIONS = ["GET /api/export", "POST /api/import", "POST /api/tasks/batch", "POST /tasks/batch"]


class GeneratedClient:
    def __init__(self, directory: pathlib.Path, url: str, document: dict) -> None:
        self.document = document
        (directory / "openapi.json").write_text(json.dumps(document))
        # The hooks only format the code.
        (directory / "config.json").write_text('{"post_hooks": []}')
        options = "--path", "openapi.json", "--config", "config.json", "--meta", "none", "--output-path", "generated"
        generator = subprocess.run(
            [sys.executable, "-m", "openapi_python_client", "generate", *options],
            cwd=directory,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        assert generator.returncode == 0, generator.stderr
        self.warnings = generator.stderr
        sys.path.insert(0, f"{directory}")
        self.client = importlib.import_module("generated").Client(url, raise_on_unexpected_status=True, timeout=90)
        self._modules = {
            path.stem.replace("_", ""): f"generated.api.{path.parent.name}.{path.stem}" for path in directory.glob("generated/api/*/*.py")
        }

    def __call__(self, operation_id: str, *arguments: object, fails_with: int = 0, **named: object) -> typing.Any:
        """Calls the generated function, and returns the parsed response."""
        response = importlib.import_module(self._modules[operation_id.lower()]).sync_detailed(*arguments, client=self.client, **named)
        assert response.status_code == fails_with if fails_with else response.status_code < 300, (operation_id, response.content)
        assert (type(response.parsed).__name__ == "Problem") == bool(fails_with), operation_id
        assert_is_typed(response.parsed, operation_id)
        return response.parsed


def assert_is_typed(value: typing.Any, path: str) -> None:
    """If no member of a union matches a response, the generated code returns the raw JSON without an error."""
    if isinstance(value, list):
        for element in value:
            assert_is_typed(element, path)
    assert not isinstance(value, dict), f"{path} does not match its schema: {value}"
    for field in getattr(value, "__attrs_attrs__", ()):
        if "Any" not in f"{field.type}":
            member = getattr(value, field.name)
            assert_is_typed(list(member.values()) if field.name == "additional_properties" else member, f"{path}.{field.name}")


@pytest.fixture(scope="module")
def api(node, tmp_path_factory) -> collections.abc.Iterator[GeneratedClient]:
    api = GeneratedClient(tmp_path_factory.mktemp("client"), node.url, node.request("GET", "/openapi.json"))
    with api.client:
        yield api


@pytest.fixture
def models(api) -> types.ModuleType:
    return importlib.import_module("generated.models")


def test_the_generator_warns_only_about_ndjson(api) -> None:
    ndjson = r"(?ms)^WARNING parsing (\w+ \S+) within \w+\.\n\n[^\n]*Unsupported content.type application/x-ndjson[^\n]*\n\n\{$.*?^\}$"
    assert sorted(re.findall(ndjson, api.warnings)) == NDJSON_OPERATIONS, api.warnings
    assert re.sub(ndjson + r"|^(Warning\(s\) encountered|If you believe this was a mistake)[^\n]*", "", api.warnings).strip() == ""


def test_a_task_from_submission_to_result(api, models) -> None:
    def lease() -> str:
        (leased,) = api("lease", body=models.LeaseRequest(worker="generated", task_types=["crop"], wait=30)).leases
        assert (leased.task.id, leased.task.payload) == (id, {"width": 640})
        return leased.lease

    api("declareApp", "photos", body=models.AppDraft.from_dict({"types": {"crop": {"queue": "photos", "max_retries": 1, "priority": 7}}}))
    id = api("submitTask", body=models.Submission(task_type="crop", payload={"width": 640})).id
    task = api("getTask", id)
    # A default in the schema would be sent, and would override the declaration.
    assert (type(task), task.status, task.queue, task.max_retries, task.priority) == (models.Task, "pending", "photos", 1, 7)
    api("noteProgress", first := lease(), body=models.LeaseProgress(progress=0.5, checkpoint={"page": 3}))
    assert api("getTask", id).status == "processing"
    api("failLease", first, body=models.LeaseError(type_="busy", message="try later", retry_after=3600, logs=["one", "two"]))
    task = api("getTask", id)
    assert (task.status, task.retries_used, task.error.logs) == ("scheduled", 1, ["one", "two"])
    api("changeTask", id, body=models.Change(run_at=None))
    error = models.LeaseOutcomesItemError.from_dict({"message": "broken", "logs": {"apus:encoded": "AAAA"}})
    assert api("endLeases", body=[models.LeaseOutcomesItem(lease=lease(), error=error)]).outcomes[0].status == "failed"
    assert api("getTask", id).error.logs.to_dict() == {"apus:encoded": "AAAA"}
    assert next(event.error.logs for event in api("getTaskEvents", id).events if event.error) == ["one", "two"]
    api("retryTask", id, body=models.TaskRetry())
    api("waitLease", lease(), body=models.LeaseWait(signals=["approved"]))
    assert api("getTask", id).status == "blocked"
    api("sendSignal", "approved", body=True)
    assert api("completeLease", lease(), body=models.LeaseResult(result={"height": 320})).recorded
    assert api("getTask", id).result == {"height": 320}
    assert [(task.id, task.status) for task in api("listTasks", queue="photos").tasks] == [(id, "completed")]


def test_batches_and_errors(api, models) -> None:
    valid, invalid = models.Submission(task_type="echo", delay=3600), models.Submission(task_type="echo", priority=11)
    accepted, rejected = api("submitBatch", body=[valid, invalid]).results
    assert (api("cancelTask", accepted.id).status, rejected.error.status) == ("cancelled", 422)
    assert api("submitTask", body=invalid, fails_with=422).errors[0].pointer == "/priority"
    assert api("getTask", uuid.uuid4(), fails_with=404).detail


def test_a_file_is_stored_and_read(api) -> None:
    stored = api("storeFile", body=importlib.import_module("generated.types").File(payload=io.BytesIO(b"\xff\0data")))
    assert api("getFile", stored.id).payload.read() == b"\xff\0data"


def test_every_json_resource_is_parsed(api, models) -> None:
    steps = [models.WorkflowTask(ref="a", task_type="echo", payload=7), models.WorkflowTask(ref="b", task_type="echo", depends_on=["a"])]
    workflow = api("getTask", api("submitWorkflow", body=models.Workflow(tasks=steps)).id, wait=30)
    retried, failed = (
        api("submitTask", body=models.Submission(task_type="fail", max_retries=0, queue=queue), wait=30) for queue in ("again", "shop")
    )
    assert (workflow.status, failed.status) == ("completed", "failed")
    api("declareApp", "shop", body=models.AppDraft.from_dict({"queues": {"shop": {"concurrency": 2}}}))
    api("putSchedule", "shop", body=models.ScheduleDraft(task=models.ScheduleDraftTask(task_type="echo"), interval=3600))
    api("subscribe", "shop", body=models.NewSubscription(task=models.NewSubscriptionTask(task_type="echo"), topic="orders"))
    api("addToken", "shop", body=models.TokenDraft.from_dict({"scopes": ["read"]}))
    retry = api("retryDeadLetters", body=models.LetterFilter(queue=retried.queue)).id
    parsed = {}
    for path, methods in api.document["paths"].items():
        if "get" in methods and "application/json" in methods["get"]["responses"]["200"]["content"]:
            values = {"id": workflow.id if "workflows" in path else failed.id, "retry": retry}
            query = {"ids": [workflow.id]} if path == "/api/results" else {}
            parsed[path] = api(methods["get"]["operationId"], *(values.get(name, "shop") for name in re.findall(r"\{(\w+)\}", path)), **query)
    assert "shop" in [queue.name for queue in parsed["/api/queues"].queues]
    assert len(parsed["/api/cluster"].members) == 1 and len(parsed["/api/workflows/{id}"].tasks) == 2
