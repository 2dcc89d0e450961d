"""Why a task of a worker waits, in the words of the node."""

from conftest import until

SLOW = """
    import sys, threading
    import apus

    @apus.task("slow")
    def slow(_, context):
        context.sleep(600)

    apus.work(sys.argv[1], slots=1, queues=sys.argv[2:])
    """


def test_why_names_what_is_missing(run, node):
    def says(task, text):
        until(lambda: text in node.ask("GET", f"/api/tasks/{task}/why")["detail"], text)

    worker = run(SLOW, "quick")
    task = node.submit("slow", queue="patient")
    says(task, 'No worker for type "slow" serves queue "patient".')
    worker.kill()
    says(task, 'No worker is running for type "slow". Start one.')
    run(SLOW)
    until(lambda: node.task(task)["status"] == "processing", "it runs")
    says(node.submit("slow"), 'The only worker for type "slow" is busy.')


def test_a_workflow_waits_for_its_steps(node):
    workflow = node.ask("POST", "/api/workflows", {"tasks": [{"ref": "approve", "task_type": "apus.wait"}]})
    step = workflow["tasks"][0]["id"]
    assert node.ask("GET", f"/api/tasks/{workflow['id']}/why")["detail"] == f'Waiting for approval of step "approve" (task {step}).'
