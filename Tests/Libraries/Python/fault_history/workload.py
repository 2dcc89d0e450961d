"""The clients of a run. Each node has its own threads, so that a paused node does not delay the requests to the others."""

import collections
import concurrent.futures
import contextlib
import itertools
import random
import threading
import time

from harness import until

from .client import Client
from .history import Outcome

#: Larger than the 64 KiB up to which a result is stored in the journal.
LARGE_RESULT_BYTES = 70_000
#: Around the size from which a restarted node leaves a payload on disk.
LARGE_PAYLOAD_BYTES = range(2_000, 20_000)
#: Keeps a long run below the limits on schedules, queues and tokens.
MAX_SETTINGS = 300
#: The acknowledged changes that `wait_for_changes` waits for.
CHANGES_PER_STEP = collections.Counter({"submit": 6, "cancel": 2, "write setting": 2})


def pick_recent(items, generator):
    """Prefers the newest items, because a fault is most likely to lose the latest changes."""
    return generator.choice(items[-generator.choice([5, 20, 80, len(items)]) :])


def make_payload(number, size, key=None, delivery="at_least_once"):
    """Returns a unique payload. It repeats the task's options, so that a lease can be checked even if the submission was not acknowledged."""
    return {"key": key, "delivery": delivery, "number": number, "data": random.Random(number).randbytes(size // 2).hex()}


class Workload:
    def __init__(self, cluster, seed):
        self.history, self.seed = cluster.history, seed
        self.clients = {name: Client(name, address, self.history) for name, address in cluster.network.http.items()}
        self.workers = {name: Worker(client) for name, client in self.clients.items()}
        self.numbers = itertools.count(1)
        #: The IDs of acknowledged tasks. A task appears again when it is cancelled, so that it is read again soon.
        self.tasks = []
        self.delayed_tasks = []
        self.keyed_submissions = []
        #: The paths of schedules, queues and tokens, in the order of their changes.
        self.settings = []
        self.secrets = {}
        self.permanent_secret = None
        self.settings_locks = {name: threading.Lock() for name in self.clients}
        self.is_stopping = threading.Event()

    def create_permanent_token(self):
        """Nodes validate tokens only while at least one exists."""
        client = next(iter(self.clients.values()))
        self.permanent_secret = until(lambda: client.create_token(f"/api/tokens/permanent-{next(self.numbers)}"), "a token is created")

    @contextlib.contextmanager
    def running(self, with_settings=True):
        actions = {self._change_task: 0.12, self._work: 0.3, self._read: 0.1} | ({self._change_setting: 0.7} if with_settings else {})
        self.is_stopping.clear()
        with concurrent.futures.ThreadPoolExecutor(len(actions) * len(self.clients)) as pool:
            try:
                threads = [pool.submit(self._repeat, client, *action) for client in self.clients.values() for action in actions.items()]
                yield
            finally:
                self.is_stopping.set()
        for thread in threads:
            thread.result()

    @contextlib.contextmanager
    def without_settings_changes(self):
        with contextlib.ExitStack() as stack:
            for lock in self.settings_locks.values():
                stack.enter_context(lock)
            yield

    def wait_for_changes(self, seconds):
        """Waits until changes of each kind have been acknowledged. Gives up after `seconds`, because a cluster may rightly refuse all."""
        first, start = len(self.history.operations), self.history.now()
        while True:
            recent = self.history.operations[first:]
            counts = collections.Counter(each.kind for each in recent if each.is_acknowledged and each.start >= start)
            if counts >= CHANGES_PER_STEP or self.history.now() > start + seconds:
                return self.history.note("acknowledged: " + ", ".join(f"{counts[kind]} x {kind}" for kind in CHANGES_PER_STEP))
            time.sleep(0.05)

    def read_back(self, newest=0):
        """Reads all tasks and settings, or the `newest` of each, from the nodes in turn. Repeats a read until the answer is definite."""
        reads = [(Client.read_task, task) for task in dict.fromkeys(self.tasks[-newest:])]
        reads += [(self._read_setting, path) for path in dict.fromkeys(self.settings[-newest:])]
        for client, (read, subject) in zip(itertools.cycle(self.clients.values()), reads):

            def is_answered(client=client, read=read, subject=subject):
                operation = read(client, subject)
                return operation.is_acknowledged or operation.code in (404, 410)

            until(is_answered, lambda: f"a healthy cluster answers {self.history.operations[-1]}")

    def _repeat(self, client, action, mean_interval):
        generator = random.Random(f"{self.seed} {client.node} {action.__name__} {len(self.tasks)}")
        while not self.is_stopping.wait(generator.uniform(0, 2 * mean_interval)):
            action(client, generator)

    def _change_task(self, client, generator):
        choice = generator.random()
        if choice < 0.25 and self.tasks:
            task = pick_recent(self.delayed_tasks if self.delayed_tasks and choice < 0.2 else self.tasks, generator)
            if client.cancel(task).outcome is not Outcome.REFUSED:
                self.tasks.append(task)
        elif choice < 0.35 and self.keyed_submissions:
            self._submit(client, pick_recent(self.keyed_submissions, generator))
        else:
            self._submit(client, self._new_task(generator))

    def _new_task(self, generator):
        key = f"key-{next(self.numbers)}" if generator.random() < 0.3 else None
        delivery = "at_most_once" if generator.random() < 0.3 else "at_least_once"
        payload = make_payload(next(self.numbers), generator.choice(LARGE_PAYLOAD_BYTES) if generator.random() < 0.1 else 0, key, delivery)
        # A short delay ends during the run, which reveals a cancellation that was lost.
        fields = {"payload": payload, "delivery": delivery, "delay": generator.choice([0, 0, 2, 4, 8, 3600])}
        return fields | ({"idempotency_key": key} if key else {})

    def _submit(self, client, fields):
        operation = client.submit(fields)
        if "idempotency_key" in fields and operation.outcome is not Outcome.REFUSED:
            self.keyed_submissions.append(fields)
        if operation.is_acknowledged:
            self.tasks.append(operation.subject)
            if fields["delay"]:
                self.delayed_tasks.append(operation.subject)

    def _work(self, client, generator):
        self.workers[client.node].poll_and_complete(generator)

    def _change_setting(self, client, generator):
        """Most changes create a setting, because overwriting one would hide the loss of its previous value."""
        number = next(self.numbers)
        is_new = not self.settings or (generator.random() < 0.6 and len(self.settings) < MAX_SETTINGS)
        path = f"/api/{generator.choice(['schedules', 'queues', 'tokens'])}/s{number}" if is_new else pick_recent(self.settings, generator)
        with self.settings_locks[client.node]:
            if "/queues/" in path:
                may_have_changed = client.change_queue(path, number).outcome is not Outcome.REFUSED
            elif "/schedules/" in path and (is_new or number % 3 == 0):
                may_have_changed = client.put_schedule(path, number).outcome is not Outcome.REFUSED
            elif is_new:
                self.secrets[path] = client.create_token(path)
                may_have_changed = self.secrets[path] is not None
            else:
                may_have_changed = client.delete_setting(path).outcome is not Outcome.REFUSED
        if may_have_changed:
            self.settings.append(path)

    def _read(self, client, generator):
        if self.settings and generator.random() < 0.3:
            self._read_setting(client, pick_recent(self.settings, generator))
        elif self.tasks:
            task = pick_recent(self.tasks, generator)
            # The checker needs to know for how long a node calls itself healthy while the task is unavailable.
            while client.read_task(task).code == 503 and (client.read_status().value or [None])[0] == "healthy":
                if self.is_stopping.wait(0.2):
                    return

    def _read_setting(self, client, path):
        return client.use_token(path, self.secrets[path]) if path in self.secrets else client.read_setting(path, self.permanent_secret)


class Worker:
    """Leases tasks from one node, and completes each of them a few polls later."""

    def __init__(self, client):
        self.client = client
        self.name_count = 1
        #: The task ID, worker name and result for each lease whose completion has not been answered.
        self.leases = {}

    def poll_and_complete(self, generator):
        name = f"{self.client.node}-worker-{self.name_count}"
        operation, leases = self.client.poll(name, [lease for lease, (_, holder, _) in self.leases.items() if holder == name])
        if operation.code is None and operation.outcome is Outcome.UNKNOWN:
            # The node may process this poll after later ones. It would then release their leases, which the poll does not list.
            self.name_count += 1
        for lease in leases:
            result = lease["lease"].ljust(LARGE_RESULT_BYTES if generator.random() < 0.08 else 0, ".")
            self.leases[lease["lease"]] = lease["task"]["id"], name, result
        for lease, (task, _, result) in list(self.leases.items()):
            if generator.random() < 0.5:
                code = self.client.complete(task, lease, result).code
                if code is None or code >= 500:
                    return
                del self.leases[lease]
