"""Follows the manual's migration guide, with a real Celery worker and its Redis broker beside an Apus worker."""

import contextlib
import os
import re
import signal
import subprocess
import sys

import manual
import pytest
from harness import free_port, program_environment, start_session, until

pytestmark = pytest.mark.second_tier

RESIZE, CHARGE, STATUS, SCHEDULE, FINAL = manual.blocks("Migration", "python")
WORKER, DECLARE = (block.removeprefix("$ python3").split() for block in manual.blocks("Migration", "console"))
CELERY_WORKER = ["-m", "celery", "--app", "shop", "worker", "--pool", "solo", "--without-mingle", "--without-gossip"]

#: The application before the migration, apart from the guide's tasks. Each order fails once.
APPLICATION = """
import os, pathlib, uuid
import celery

app = celery.Celery("shop", broker=os.environ["BROKER"], backend=os.environ["BROKER"])

def charge_order(order, key):
    with open(f"order-{order}", "a") as attempts:
        print(key, file=attempts)
    if len(pathlib.Path(f"order-{order}").read_text().split()) == 1:
        raise ConnectionError("the bank is down")
    return key
"""
#: The same line must work for Celery's other decorator, and for its automatic retries.
SHARED_TASK = """
@celery.shared_task(autoretry_for=(ConnectionError,), default_retry_delay=0)
def renew(order: int) -> str:
    return charge_order(order, "renewed")

renew.submit = apus.task(renew.run).submit
"""
CELERY_CALLERS = """
calls = [resize.delay("a"), resize.apply_async(("a",), countdown=0.1), resize.s("a").delay(), (resize.si("a", 8) | resize.si("a")).delay()]
assert [call.get(60) for call in calls] == [320] * 4
"""


class Shop:
    def __init__(self, directory, stack, node):
        self.directory, self.stack = directory, stack
        port = free_port()
        self.environment = program_environment() | {"APUS_URL": node.url, "BROKER": f"redis://127.0.0.1:{port}/0"}
        self.start("redis-server", "--bind", "127.0.0.1", "--port", f"{port}", "--save", "")
        until(lambda: subprocess.run(["redis-cli", "-p", f"{port}", "ping"], capture_output=True, check=False).stdout == b"PONG\n", "Redis responds")

    def start(self, *command):
        with open(self.directory / "log", "ab") as log:
            process = start_session(command, cwd=self.directory, env=self.environment, stdout=log, stderr=log)
        self.stack.callback(self.kill, process)
        return process

    @staticmethod
    def kill(process):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    @contextlib.contextmanager
    def running(self, *commands):
        workers = [self.start(sys.executable, "-B", *command) for command in commands]
        yield
        for worker in workers:
            worker.terminate()
        assert [worker.wait(60) for worker in workers] == [0] * len(workers)

    def deploy(self, *sources):
        (self.directory / "shop.py").write_text("\n".join(sources))

    def run(self, *arguments):
        result = subprocess.run(
            [sys.executable, "-B", *arguments], cwd=self.directory, env=self.environment, capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, f"{result.stderr}\n{(self.directory / 'log').read_text()}"
        return result.stdout.strip()

    def call(self, code):
        return self.run("-c", f"from shop import *\n{code}")


def test_both_systems_work_at_every_step(tmp_path, node):
    with contextlib.ExitStack() as stack:
        shop = Shop(tmp_path, stack, node)
        shop.deploy(APPLICATION, re.sub(r".*apus.*\n", "", RESIZE))
        queued_in_celery = shop.call('print(resize.delay("a").id)')

        shop.deploy(APPLICATION, RESIZE, CHARGE, SHARED_TASK, STATUS)
        queued_in_apus = shop.call('print(resize.submit("a").id)')
        both = f'print([is_finished(id) for id in ("{queued_in_celery}", "{queued_in_apus}")])'
        assert shop.call(both) == "[False, False]"
        with shop.running(CELERY_WORKER, WORKER):
            shop.call(f"""{CELERY_CALLERS}
assert app.AsyncResult("{queued_in_celery}").get(60) == apus.TaskHandle("{queued_in_apus}").result() == 320
old, new, renewals = charge.delay(1), charge.submit(2), (renew.delay(3), renew.submit(4))
assert (old.get(60), new.result()) == (old.id, new.id)
assert (renewals[0].get(60), renewals[1].result()) == ("renewed", "renewed")
assert (app.AsyncResult(old.id).state, apus.Client().task(new.id)["attempt"]) == ("SUCCESS", 2)
""")
            assert shop.call(both) == "[True, True]"

        shop.deploy(APPLICATION, RESIZE, CHARGE, SCHEDULE)
        with shop.running(CELERY_WORKER):
            shop.run(*DECLARE)
            assert node.request("GET", "/api/schedules/send_report")["cron"] == "0 6 * * 1-5"
            queued_in_apus = shop.call(f'{CELERY_CALLERS}print(resize.submit("a").id)')

        shop.deploy("import apus", FINAL)
        with shop.running(WORKER):
            assert shop.call(f'print(resize.handle("{queued_in_apus}").result(), resize.submit("a", 8).result())') == "320 4"
