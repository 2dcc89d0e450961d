"""What one task costs its nodes: processor time, turns, syncs, context switches and system calls. For `scripts/bench cost`."""

import dataclasses
import os
import pathlib
import re
import selectors
import shutil
import signal
import socket
import statistics
import subprocess
import time
import urllib.request

BODY = b'{"task_type":"noop","payload":"' + b"x" * 100 + b'"}'
REQUEST = b"POST /api/tasks HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(BODY), BODY)


@dataclasses.dataclass
class Nodes:
    """The first one gets the tasks, and all are counted."""

    ports: list[int]
    pids: list[int]

    def load(self, connections: int, seconds: float) -> list[float]:
        """Each connection submits one task after the other. Returns the time until each 202."""
        delays: list[float] = []
        end = time.perf_counter() + seconds
        sent: dict[socket.socket, float] = {}
        with selectors.DefaultSelector() as selector:
            for _ in range(connections):
                client = socket.create_connection(("127.0.0.1", self.ports[0]))
                selector.register(client, selectors.EVENT_READ, client)
                sent[client] = time.perf_counter()
                client.sendall(REQUEST)
            while sent:
                if not (events := selector.select(30)):
                    raise SystemExit("bench: a node has not responded for 30 s")
                for key, _ in events:
                    client = key.data
                    # An answer of this size is one packet.
                    if not (answer := client.recv(4096)).startswith(b"HTTP/1.1 202"):
                        raise SystemExit(f"bench: a task was not accepted: {answer!r}")
                    now = time.perf_counter()
                    delays.append(now - sent.pop(client))
                    if now < end:
                        sent[client] = now
                        client.sendall(REQUEST)
                    else:
                        selector.unregister(client)
                        client.close()
        return delays

    def counts(self) -> dict[str, float]:
        """Since the nodes began."""
        metrics = "".join(urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10).read().decode() for port in self.ports)
        threads = "".join(path.read_text() for pid in self.pids for path in pathlib.Path(f"/proc/{pid}/task").glob("*/status"))
        ticks = sum(int(word) for pid in self.pids for word in pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13])

        def total(pattern: str, text: str) -> float:
            return sum(map(float, re.findall(pattern + r"\s+(\S+)$", text, re.MULTILINE)))

        return {"us": ticks / os.sysconf("SC_CLK_TCK") * 1e6, "turns": total("^apus_turns_total", metrics),
                "syncs": total("^apus_journal_sync_seconds_count", metrics), "switches": total("voluntary_ctxt_switches:", threads)}

    def system_calls(self, connections: int) -> float:
        """For a task, in a run of their own: strace slows the nodes down. Not a number where it is missing, or may not attach."""
        if not shutil.which("strace"):
            return float("nan")
        command = ["strace", "--follow-forks", "--summary-only", "--summary-columns=calls", *(f"--attach={pid}" for pid in self.pids)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
            assert tracer.stderr
            try:
                for _ in self.pids:
                    tracer.stderr.readline()
                tasks = len(self.load(connections, 2))
            finally:
                tracer.send_signal(signal.SIGINT)
            found = re.search(r"(\d+) total", tracer.stderr.read())
        return int(found[1]) / tasks if found else float("nan")

    def measure(self, connections: int) -> dict[str, float]:
        seconds = 2
        before = self.counts()
        delays = self.load(connections, seconds)
        each = {name: (count - before[name]) / len(delays) for name, count in self.counts().items()}
        return {"tasks/s": len(delays) / seconds, "latency in us": statistics.median(delays) * 1e6} | each


def report(clusters: dict[str, Nodes]) -> None:
    """Medians of five rounds. Several clusters are loaded in turns, so that each meets the same machine."""
    for nodes in clusters.values():
        # From 10,000 kept outcomes on, a ledger forgets one for each task.
        nodes.load(64, 3)
    for connections in (1, 4, 64):
        rounds = [{name: nodes.measure(connections) for name, nodes in clusters.items()} for _ in range(5)]
        for name, nodes in clusters.items():
            figures = {what: statistics.median(one[name][what] for one in rounds) for what in rounds[0][name]}
            figures["system calls"] = nodes.system_calls(connections)
            shown = ", ".join(f"{what} {value:,.{0 if value > 50 else 2}f}" for what, value in figures.items())
            print(f"{connections:2} connections, {name}: {shown}", flush=True)
