"""The processes of a cluster, and the faults that affect a whole process."""

import contextlib
import os
import shutil
import signal
import subprocess
import time

from harness import BINARY, until

from .client import send

#: Covers the 30 s of a cold start and the 15 s of a repair's warning, on a busy machine.
RECOVERY_SECONDS = 90


class Cluster:
    """Node `NAME` has the data directory `NAME` and the log `NAME.log`. Leaving the context kills all nodes."""

    def __init__(self, directory, network, history, options=(), zones=None, disks=None):
        self.directory, self.network, self.history, self.options = directory, network, history, options
        self.zones, self.disks = zones or {}, disks
        self.names = list(network.http)
        self.processes = {}
        self.paused = set()
        self.copy_count = 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.wait()

    @property
    def running(self):
        return [name for name in self.names if name in self.processes and name not in self.paused]

    @property
    def stopped(self):
        return [name for name in self.names if name not in self.processes]

    def others(self, *names):
        return [name for name in self.names if name not in names]

    def command(self, name):
        address = lambda pair: f"{pair[0]}:{pair[1]}"
        seeds = ",".join(map(address, self.network.peer.values()))
        addresses = ["--http", address(self.network.http[name]), "--peer", address(self.network.peer[name]), "--seeds", seeds]
        node = [BINARY, "node", "--name", name, "--data", self.directory / name, "--slots", "2", *addresses, *self.options]
        zone = ["--zone", self.zones[name]] if self.zones else []
        return [*self.network.command_prefix(name), *node, *zone]

    def start(self, *names):
        """Returns when the nodes answer HTTP requests, which may be long before they are ready."""
        self._note("start", names)
        for name in names:
            environment = os.environ | (self.disks.environment(name) if self.disks else {})
            with open(self.directory / f"{name}.log", "ab") as log:
                self.processes[name] = subprocess.Popen(self.command(name), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
        for name in names:
            until(lambda name=name: self.get(name, "/livez") is not None, f"{name} answers /livez", RECOVERY_SECONDS)

    def kill(self, *names):
        """Stops all the nodes before it kills the first, so that none of them can react to the death of another."""
        self._note("kill", names)
        self._freeze(names)
        for name in names:
            self.processes[name].kill()
        for name in names:
            self.processes.pop(name).wait()
        self.paused.difference_update(names)

    def stop(self, name):
        """Shuts the node down gracefully."""
        self._note("stop", [name])
        process = self.processes[name]
        process.terminate()
        until(lambda: process.poll() is not None, f"{name} exits", RECOVERY_SECONDS)
        assert self.processes.pop(name).returncode == 0, f"{name} exited with {process.returncode}: {self.log_tail(name)}"

    def set_sync_time(self, seconds, *names):
        self._note(f"add {seconds} s to each disk sync of", names)
        for name in names:
            self.disks.set_sync_time(name, seconds)

    def pause(self, *names):
        self._note("pause", names)
        self._freeze(names)
        self.paused.update(names)

    def resume(self, *names):
        self._note("resume", names)
        for name in names:
            self.processes[name].send_signal(signal.SIGCONT)
        self.paused.difference_update(names)

    def copy_directory(self, name):
        """Returns a copy of a running node's data directory, as a file system snapshot would record it."""
        self._note("copy the directory of", [name])
        self.copy_count += 1
        with self.frozen(name):
            return shutil.copytree(self.directory / name, self.directory / f"{name}.copy-{self.copy_count}")

    @contextlib.contextmanager
    def frozen(self, name):
        """Keeps a running node from changing its files."""
        self._freeze([name])
        try:
            yield
        finally:
            self.processes[name].send_signal(signal.SIGCONT)

    def get(self, name, path):
        """Returns the body of a 200 response, or None. The request is not part of the history."""
        self.check_no_node_exited()
        response = send(self.network.http[name], "GET", path)
        return response.body if response.code == 200 else None

    def wait_until_replicated(self, seconds=RECOVERY_SECONDS):
        """Waits until every node reports that all nodes are members and all ledgers are fully replicated. Returns the last report."""
        return self.wait_for_reports("fully replicated", self._is_replicated, seconds)

    def wait_until_healthy(self, seconds=RECOVERY_SECONDS):
        return self.wait_for_reports("healthy", lambda report: self._is_replicated(report) and report["status"] == "healthy", seconds)

    def wait_for_reports(self, state, is_reached, seconds=RECOVERY_SECONDS):
        name = report = None

        def all_report_it():
            nonlocal name, report
            for name in self.names:
                if not ((report := self.get(name, "/api/cluster")) and is_reached(report)):
                    # Each report makes the node query all its peers, so frequent polls would be most of the test's load.
                    time.sleep(0.2)
                    return False
            return True

        until(all_report_it, lambda: f"the cluster is {state}; {name} reports {summarize(report)}", seconds)
        self.history.note(f"the cluster is {state} in view {report['view']['number']}")
        return report

    def check_no_node_exited(self):
        for name, process in self.processes.items():
            assert process.poll() is None, f"{name} exited with {process.returncode}: {self.log_tail(name)}"

    def log_tail(self, name):
        return "\n".join((self.directory / f"{name}.log").read_text(errors="replace").splitlines()[-3:])

    def _is_replicated(self, report):
        alive = {member["name"] for member in report["members"] if member["state"] == "alive" and member["may_start"] and not member.get("impaired")}
        ledgers_are_complete = all(ledger["available"] and (ledger["fully_replicated"] or len(self.names) == 1) for ledger in report["ledgers"])
        return alive == set(self.names) and report["ledgers"] and ledgers_are_complete and report["view"]["agree"]

    def _freeze(self, names):
        """Returns when the processes have stopped, because a signal is delivered asynchronously."""
        self.check_no_node_exited()
        processes = [self.processes[name] for name in names if name not in self.paused]
        for process in processes:
            os.kill(process.pid, signal.SIGSTOP)
        for process in processes:
            os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def _note(self, action, names):
        if names:
            self.history.note(f"{action} {', '.join(names)}")


def summarize(report):
    if report is None:
        return "nothing"
    members = {member["name"]: member["state"] for member in report["members"]}
    return {"members": members} | {field: report[field] for field in ("status", "view", "ledgers", "warnings")}
