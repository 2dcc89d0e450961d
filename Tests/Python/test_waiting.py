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
    says(task, 'the workers that serve "slow" take nothing of the queue "patient"')
    worker.kill()
    says(task, 'no worker that serves "slow" asks for tasks: start one')
    run(SLOW)
    until(lambda: node.task(task)["status"] == "processing", "it runs")
    says(node.submit("slow"), 'the only worker that serves "slow" is busy')


def test_a_workflow_waits_for_its_steps(node):
    workflow = node.ask("POST", "/api/workflows", {"tasks": [{"ref": "approve", "task_type": "apus.wait"}]})
    assert node.ask("GET", f"/api/tasks/{workflow['id']}/why")["detail"] == "it waits for its steps to finish"
