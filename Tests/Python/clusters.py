"""Clusters of several real nodes, which tests kill and start again."""

import json
import subprocess
import urllib.error
import urllib.parse
import urllib.request

from conftest import BINARY, free_port, until

ENDS = ("completed", "failed", "cancelled", "expired")


class Nodes:
    """Nodes without Redis, each in a folder of its name."""

    def __init__(self, folder, names):
        self.folder = folder
        self.names = names
        self.http = {name: free_port() for name in names}
        self.peer = {name: free_port() for name in names}
        self.processes = {}
        self.workers = 0

    def start(self, *names, options=(), binary=BINARY):
        seeds = ",".join(f"127.0.0.1:{port}" for port in self.peer.values())
        for name in names:
            with open(self.folder / f"{name}.log", "ab") as log:
                self.processes[name] = subprocess.Popen(
                    [binary, "node", "--name", name, "--http", f"127.0.0.1:{self.http[name]}", "--peer", f"127.0.0.1:{self.peer[name]}",
                     "--seeds", seeds, "--data", self.folder / name, "--slots", "4", *options], stdout=log, stderr=log)

    def settle(self):
        """Until all nodes that run are members, and each ledger has its copies."""

        def is_whole():
            try:
                for name in self.processes:
                    self.ask(name, "/readyz")
                    metrics = self.ask(name, "/metrics")
                    if f'apus_members{{state="alive"}} {len(self.processes)}\n' not in metrics:
                        return False
                    if len(self.processes) > 1 and 'apus_ledgers{copies="short"} 0\n' not in metrics:
                        return False
                return True
            except OSError:
                return False

        until(is_whole, "the cluster is whole", 90)

    def kill(self, *names):
        ending = [self.processes.pop(name) for name in names]
        for process in ending:
            process.kill()
        for process in ending:
            process.wait()

    def stop(self, name):
        self.processes[name].terminate()
        self.processes[name].wait(60)
        del self.processes[name]

    def ask(self, name, path, body=None, method=None, headers=None, **query):
        data = None if body is None else json.dumps(body).encode()
        url = f"http://127.0.0.1:{self.http[name]}{path}" + (f"?{urllib.parse.urlencode(query)}" if query else "")
        request = urllib.request.Request(url, data, {"Content-Type": "application/json", **(headers or {})}, method=method)
        with urllib.request.urlopen(request, timeout=90) as answer:
            return json.load(answer) if "json" in answer.headers.get("Content-Type", "") else answer.read().decode()

    @property
    def urls(self):
        return [f"http://127.0.0.1:{port}" for port in self.http.values()]

    def send(self, method, path, body=None, *, at=None, headers=None):
        """Status, body and headers of the first answer that is no "try again". Bytes are sent as they are."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()

        def answer():
            url = f"http://127.0.0.1:{self.http[at or next(iter(self.processes))]}{path}"
            request = urllib.request.Request(url, data, headers or {"Content-Type": "application/json"}, method=method)
            try:
                response = urllib.request.urlopen(request, timeout=90)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                content = response.read()
            is_json = "json" in response.headers.get("Content-Type", "") and "Content-Disposition" not in response.headers
            self.last = response.status, json.loads(content) if is_json else content, response.headers
            return response.status < 503 and not (response.status == 409 and "Retry-After" in response.headers) and self.last

        try:
            return until(answer, f"an answer to {method} {path}", 60)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.last[:2]}") from None

    def call(self, method, path, body=None, *, at=None):
        status, answer, _ = self.send(method, path, body, at=at)
        assert status < 300, answer
        return answer

    def refusal(self, method, path, body=None):
        """The status, and all that the problem says."""
        status, answer, _ = self.send(method, path, body)
        assert status >= 400, answer
        return status, " ".join([answer["type"], answer["detail"], *(f"{each['pointer']}: {each['detail']}" for each in answer.get("errors", []))])

    def submit(self, task_type, payload=None, *, at=None, **fields):
        return self.call("POST", "/api/tasks", {"task_type": task_type, "payload": payload, **fields}, at=at)

    def task(self, id):
        return self.call("GET", f"/api/tasks/{id}")

    def end(self, id):
        """The task, once it has ended."""
        return self._when(f"/api/tasks/{id}?wait=5", ENDS)

    def workflow(self, id, *statuses):
        """The workflow, once it has one of these statuses, or has ended."""
        if not statuses:
            self.end(id)
        return self._when(f"/api/workflows/{id}", statuses + ENDS)

    def _when(self, path, statuses):
        try:
            return until(lambda: (answer := self.call("GET", path))["status"] in statuses and answer, f"{path} is one of {statuses}", 60)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.last[1]}") from None

    def lease(self, task_type, wait=20):
        """The lease and the task of one attempt, as a worker gets them; with `wait=0` None if there is none."""
        request = {"task_types": [task_type], "max": 1, "wait": min(wait, 2)}

        def leased():
            # A lease that the request does not name is given up, so each has a worker of its own.
            self.workers += 1
            leases = self.call("POST", "/api/leases", request | {"worker": f"test-{self.workers}"})["leases"]
            return (leases[0]["lease"], leases[0]["task"]) if leases else None

        return until(leased, f"a task of the type {task_type}") if wait else leased()

    def restart(self, name):
        self.start(name)
        self.settle()
