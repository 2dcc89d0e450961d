"""The explanations that `/api/tasks/{id}/why` gives for a waiting task."""

import pytest
from harness import until

pytestmark = pytest.mark.second_tier

SLOW = """
    import sys, threading
    import apus

    @apus.task("slow")
    def slow(_, context):
        context.sleep(600)

    apus.work(sys.argv[1], slots=1, queues=sys.argv[2:])
    """


def test_why_explains_a_missing_or_busy_worker(run, node):
    def wait_for_reason(task, text):
        until(lambda: text in node.request("GET", f"/api/tasks/{task}/why")["detail"], text)

    worker = run(SLOW, "quick")
    task = node.submit("slow", queue="reports")
    wait_for_reason(task, 'No worker for type "slow" serves queue "reports".')
    worker.kill()
    wait_for_reason(task, 'No worker is running for type "slow". Start one.')
    run(SLOW)
    until(lambda: node.task(task)["status"] == "processing", "the task runs")
    wait_for_reason(node.submit("slow"), 'The only worker for type "slow" is busy.')


def test_why_names_the_step_that_a_workflow_waits_for(node):
    workflow = node.request("POST", "/api/workflows", {"tasks": [{"ref": "approve", "task_type": "apus.wait"}]})
    step = workflow["tasks"][0]["id"]
    assert node.request("GET", f"/api/tasks/{workflow['id']}/why")["detail"] == f'Waiting for approval of step "approve" (task {step}).'
