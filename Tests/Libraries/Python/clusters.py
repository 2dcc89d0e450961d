"""Multi-node clusters of real processes that tests can kill and restart."""

import json
import subprocess
import urllib.error
import urllib.parse
import urllib.request

from harness import BINARY, free_port, until

FINAL_STATUSES = ("completed", "failed", "cancelled", "expired")


class Nodes:
    """A cluster without Redis. Each node has a data directory named after it."""

    def __init__(self, directory, names):
        self.directory = directory
        self.names = names
        self.http = {name: free_port() for name in names}
        self.peer = {name: free_port() for name in names}
        self.processes = {}
        self.lease_request_count = 0

    def start(self, *names, options=(), binary=BINARY):
        seeds = ",".join(f"127.0.0.1:{port}" for port in self.peer.values())
        for name in names:
            with open(self.directory / f"{name}.log", "ab") as log:
                self.processes[name] = subprocess.Popen(
                    [
                        binary,
                        "node",
                        "--name",
                        name,
                        "--http",
                        f"127.0.0.1:{self.http[name]}",
                        "--peer",
                        f"127.0.0.1:{self.peer[name]}",
                        "--seeds",
                        seeds,
                        "--data",
                        self.directory / name,
                        "--slots",
                        "4",
                        *options,
                    ],
                    stdout=log,
                    stderr=log,
                )

    def wait_until_healthy(self):
        """Waits until all running nodes are members and every ledger is fully replicated."""

        def is_healthy():
            try:
                for name in self.processes:
                    self.request(name, "/readyz")
                    metrics = self.request(name, "/metrics")
                    if f'apus_members{{state="alive"}} {len(self.processes)}\n' not in metrics:
                        return False
                    if len(self.processes) > 1 and 'apus_ledgers{copies="short"} 0\n' not in metrics:
                        return False
                return True
            except OSError:
                return False

        until(is_healthy, "the cluster is healthy", 90)

    def kill(self, *names):
        processes = [self.processes.pop(name) for name in names]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def stop(self, name):
        self.processes[name].terminate()
        self.processes[name].wait(60)
        del self.processes[name]

    def request(self, name, path, body=None, method=None, headers=None, **query):
        data = None if body is None else json.dumps(body).encode()
        url = f"http://127.0.0.1:{self.http[name]}{path}" + (f"?{urllib.parse.urlencode(query)}" if query else "")
        request = urllib.request.Request(url, data, {"Content-Type": "application/json", **(headers or {})}, method=method)
        with urllib.request.urlopen(request, timeout=90) as response:
            return json.load(response) if "json" in response.headers.get("Content-Type", "") else response.read().decode()

    @property
    def urls(self):
        return [f"http://127.0.0.1:{port}" for port in self.http.values()]

    def send(self, method, path, body=None, *, at=None, headers=None):
        """Returns the status, body and headers of the first response that is not a retryable error. A `bytes` body is sent unchanged."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()

        def attempt():
            url = f"http://127.0.0.1:{self.http[at or next(iter(self.processes))]}{path}"
            request = urllib.request.Request(url, data, headers or {"Content-Type": "application/json"}, method=method)
            try:
                reply = urllib.request.urlopen(request, timeout=90)
            except urllib.error.HTTPError as error:
                reply = error
            with reply:
                content = reply.read()
            is_json = "json" in reply.headers.get("Content-Type", "") and "Content-Disposition" not in reply.headers
            self.last_response = reply.status, json.loads(content) if is_json else content, reply.headers
            return reply.status < 503 and not (reply.status == 409 and "Retry-After" in reply.headers) and self.last_response

        try:
            return until(attempt, f"a response to {method} {path}", 60)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.last_response[:2]}") from None

    def call(self, method, path, body=None, *, at=None):
        status, response, _ = self.send(method, path, body, at=at)
        assert status < 300, response
        return response

    def expect_rejection(self, method, path, body=None):
        """Sends a request that must fail. Returns the status, and the problem's type, detail and field errors as one string."""
        status, response, _ = self.send(method, path, body)
        assert status >= 400, response
        return status, " ".join(
            [response["type"], response["detail"], *(f"{each['pointer']}: {each['detail']}" for each in response.get("errors", []))]
        )

    def submit(self, task_type, payload=None, *, at=None, **fields):
        return self.call("POST", "/api/tasks", {"task_type": task_type, "payload": payload, **fields}, at=at)

    def task(self, id):
        return self.call("GET", f"/api/tasks/{id}")

    def wait_for_task(self, id):
        """Waits for the task to finish and returns it."""
        return self._wait_for_status(f"/api/tasks/{id}?wait=5", FINAL_STATUSES)

    def wait_for_workflow(self, id, *statuses):
        """Waits until the workflow has finished or has one of `statuses`, and returns it."""
        if not statuses:
            self.wait_for_task(id)
        return self._wait_for_status(f"/api/workflows/{id}", statuses + FINAL_STATUSES)

    def _wait_for_status(self, path, statuses):
        try:
            return until(lambda: (response := self.call("GET", path))["status"] in statuses and response, f"{path} is one of {statuses}", 60)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.last_response[1]}") from None

    def lease(self, task_type, wait=20):
        """Leases one task as a worker would, and returns (lease id, task). With `wait=0`, returns None if no task is available."""
        request = {"task_types": [task_type], "max": 1, "wait": min(wait, 2)}

        def try_lease():
            # A request releases the worker's leases that it does not list, so each request uses a new worker name.
            self.lease_request_count += 1
            leases = self.call("POST", "/api/leases", request | {"worker": f"test-{self.lease_request_count}"})["leases"]
            return (leases[0]["lease"], leases[0]["task"]) if leases else None

        return until(try_lease, f"a task of the type {task_type}") if wait else try_lease()

    def restart(self, name):
        self.start(name)
        self.wait_until_healthy()
