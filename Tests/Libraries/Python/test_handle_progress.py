"""`TaskHandle.progress`, with a real node and with the in-memory cluster."""

import asyncio
import datetime
import threading

from faulty_servers import apus
from harness import until


def test_a_handle_reports_the_progress_of_the_running_attempt(node, monkeypatch):
    monkeypatch.setenv("APUS_URL", node.url)
    worker, may_finish = apus.Worker(node.url), threading.Event()

    @worker.task
    def convert() -> None:
        apus.current.progress(0.25, "page 3")
        may_finish.wait(30)

    task = convert.submit()
    assert task.progress() is None
    with worker.running():
        try:
            progress = until(task.progress, "the attempt reports progress")
            assert asyncio.run(task.aprogress()) == progress == apus.Progress(0.25, "page 3", progress.at)
            assert progress.at.utcoffset() == datetime.timedelta(0)
        finally:
            may_finish.set()
        assert task.wait() == "completed" and task.progress() is None


def test_the_in_memory_cluster_reports_progress():
    from apus.testing import Cluster

    with Cluster() as cluster:

        @cluster.task("convert")
        def convert():
            apus.current.progress(1)
            progress = apus.TaskHandle(apus.current.id).progress()
            return [progress.fraction, progress.note]

        assert cluster.client.result(cluster.client.submit("convert")) == [1, None]
