"""Tasks that are not a plain call of a handler, and attempts that neither complete nor fail."""

from dashboard import Cluster, Page, wait_until


def test_placeholder_of_an_incomplete_workflow_cannot_be_approved(cluster: Cluster, page: Page) -> None:
    id = cluster.request("node-1", "/api/workflows", {"more": True, "tasks": [{"ref": "review", "task_type": "apus.wait"}]})["id"]
    page.open_task(cluster, id, "Blocked (awaiting its steps)")
    assert page.buttons().isdisjoint({"Duplicate", "Change priority"})
    page.click("View workflow", ".panel")
    page.await_row("Blocked (awaiting approval) review", "Approve")
    assert "Approve" not in page.await_row("(more)", "Waiting for the last part")
    page.click("(more)", "tbody")
    page.await_text(".panel", "Waiting for the last part")
    assert "Approve" not in page.text(".panel")
    cluster.request("node-1", f"/api/workflows/{id}", method="DELETE")
    assert page.errors() == []


def test_nested_workflow_is_linked_and_uses_no_retry(cluster: Cluster, page: Page) -> None:
    task = {"task_type": "apus.workflow", "payload": {"tasks": [{"ref": "inner", "task_type": "noop", "delay": 3600}]}}
    id = cluster.request("node-1", "/api/tasks", task)["id"]
    page.open_task(cluster, id, "Nested workflow")
    page.await_text(".attempts", "suspended")
    page.await_text(".panel", "Retries 0 of 3")
    page.click("Workflow", ".blockers")
    page.await_row("Scheduled inner")
    cluster.request("node-1", f"/api/tasks/{id}", method="DELETE")


def test_returned_lease_is_no_attempt_and_a_cancellation_request_is_shown(cluster: Cluster, page: Page) -> None:
    (id,) = cluster.submit([{"task_type": "returned", "queue": "kinds"}])
    cluster.request("node-1", "/api/leases/outcomes", [{"lease": cluster.lease("returned").split("/")[-1], "release": True, "started": False}])
    page.open_task(cluster, id, "Returned to the queue 1 time")
    assert not page.find(".attempt")
    cluster.request("node-1", "/api/leases/outcomes", [{"lease": cluster.lease("returned").split("/")[-1], "release": True, "started": True}])
    page.await_text(".attempts", "interrupted")
    page.await_text(".panel", "Retries 0 of 3")
    lease = cluster.lease("returned")
    cluster.request("node-1", f"/api/tasks/{id}", method="DELETE")
    page.await_text(".panel h2", "Running (cancelling)")
    page.await_text(".panel", "2 attempts")
    cluster.request("node-1", lease + "/release", {})


def test_at_most_once_task_shows_manual_retries_and_is_duplicated_as_such(cluster: Cluster, page: Page) -> None:
    task = {"task_type": "once", "queue": "kinds", "delivery": "at_most_once"}
    (id,) = cluster.submit([task])
    cluster.request("node-1", cluster.lease("once") + "/fail", {"message": "no"})
    cluster.request("node-1", f"/api/tasks/{id}/retry", {})
    page.open_task(cluster, id, "Manual retries 1")
    assert "of 3" not in page.text(".panel")
    page.click("Duplicate", ".panel")
    page.await_text("dialog", '"delivery":"at_most_once"')
    cluster.request("node-1", f"/api/tasks/{id}", method="DELETE")


def test_file_and_merged_submissions_are_explained(cluster: Cluster, page: Page) -> None:
    id = cluster.request("node-1", "/api/files?name=bird.json", ["swift"])["id"]
    page.open_task(cluster, id, f"apus download {id}")
    # The task's expiry time is only the deadline of the upload.
    assert "Expires" not in page.text(".panel")
    task = {"task_type": "echo", "queue": "kinds", "delay": 3600, "unique": {"key": "words", "on_repeat": "append"}}
    (id,) = {cluster.request("node-1", "/api/tasks", task | {"payload": n})["id"] for n in range(2)}
    page.open_task(cluster, id, "Deduplication key words (2 submissions merged)")


def test_steps_name_the_key_that_blocks_them(cluster: Cluster, page: Page) -> None:
    keys = [{"ordering_key": "account-7"}, {"unique": {"key": "rebuild"}}]
    tasks = [{"task_type": "echo", "queue": "kinds"} | key for key in keys]
    holders = [cluster.request("node-1", "/api/tasks", task | {"delay": 3600})["id"] for task in tasks]
    workflow = cluster.request("node-1", "/api/workflows", {"tasks": [task | {"ref": ref} for task, ref in zip(tasks, "ab")]})
    ordered, merged = (step["id"] for step in workflow["tasks"])
    page.open_task(cluster, ordered, 'Waiting for 1 earlier task with ordering key "account-7"')
    page.await_text(".panel", "Ordering key account-7")
    page.open_task(cluster, merged, 'Merged by deduplication key "rebuild"')
    page.await_text(".panel", "Merged into")
    cluster.request("node-1", f"/api/workflows/{workflow['id']}", method="DELETE")
    for id in holders:
        cluster.request("node-1", f"/api/tasks/{id}", method="DELETE")
    assert page.errors() == []


def test_node_list_counts_tasks_where_they_ran(cluster: Cluster, page: Page) -> None:
    def counts(field: str) -> list[str]:
        return [f"{member[field]:,}" for member in cluster.request("node-1", "/api/cluster")["members"]]

    cluster.submit([{"task_type": "sleep", "queue": "stolen", "payload": {"seconds": 0.2}}] * 24)
    page.open(cluster.address["node-1"], "#nodes")
    wait_until(lambda: page.rows("td[data-label=Ran]") == counts("ran") != counts("completed"), "the list shows `ran` instead of the owners' counts")
