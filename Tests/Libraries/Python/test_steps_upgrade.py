"""A task with steps that moves between workers of an earlier release and of this one."""

# ruff: noqa: F811  Imported fixtures are shadowed by the parameters that request them.

import collections

import apus
import pytest
from harness import LIBRARY, until
from test_released import RELEASES, library  # noqa: F401

pytestmark = [pytest.mark.second_tier, pytest.mark.parametrize("library", list(RELEASES)[-2:], indirect=True)]

WORKER = """
    import pathlib, sys
    import apus

    def effect(directory, name, size=1):
        pathlib.Path(directory, f"{name} {apus.current.attempt}").touch()
        return name * size

    def card(directory, size):
        effect(directory, "card")
        raise LookupError("x" * size)

    @apus.task
    def order(directory: str, size: int) -> list[object]:
        sizes = []
        for stage in "abc":
            sizes.append(len(apus.step(f"outer {stage}", lambda: apus.step(stage, effect, directory, stage, size))))
            try:
                apus.step(f"card {stage}", card, directory, size)
            except LookupError:
                apus.step(f"invoice {stage}", effect, directory, f"invoice-{stage}")
            apus.sleep(f"pause {stage}", 0)
            if stage != "c":
                apus.current.wait(f"{apus.current.id} {stage}")
        return sizes

    apus.work(sys.argv[1], slots=1)
    """


@pytest.mark.parametrize("size", [1, 5000])
@pytest.mark.parametrize("versions", ["old new old", "new old new"])
def test_each_version_resumes_the_checkpoint_of_the_other(run, node, library, tmp_path, versions, size):
    client, id = apus.Client(node.url), None
    for stage, version in zip("abc", versions.split()):
        worker = run(WORKER, library=library if version == "old" else LIBRARY)
        body = {"task_type": "order", "payload": {"directory": f"{tmp_path}", "size": size}, "max_retries": 0}
        id = id or until(lambda body=body: submit(client, body), "a worker serves the type")
        until(lambda stage=stage: any(tmp_path.glob(f"invoice-{stage} *")), f"stage {stage} runs")
        until(lambda id=id: client.task(id)["status"] in ("blocked", "completed", "failed"), f"stage {stage} has ended")
        worker.process.terminate()
        assert worker.wait_for_exit() == 0
        client.signal(f"{id} {stage}")
    effects = collections.Counter(path.name.split()[0] for path in tmp_path.iterdir())
    del effects["card"]
    assert (client.result(id), effects) == ([size] * 3, dict.fromkeys(["a", "b", "c", "invoice-a", "invoice-b", "invoice-c"], 1))


def submit(client, body):
    try:
        return client.call("POST", "/api/tasks", body)["id"]
    except apus.Refused:
        return None
