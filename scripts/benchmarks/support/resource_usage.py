"""Measures the nodes' CPU time, event loop iterations, disk syncs, context switches and system calls per task."""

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
    """The nodes of a cluster. Tasks are submitted to the first node, and resource usage is summed over all nodes."""

    ports: list[int]
    pids: list[int]

    def generate_load(self, connections: int, seconds: float) -> list[float]:
        """Submits tasks sequentially on each connection for `seconds`. Returns the latency of each 202 response."""
        latencies: list[float] = []
        deadline = time.perf_counter() + seconds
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
                    # A response of this size arrives in one packet.
                    if not (response := client.recv(4096)).startswith(b"HTTP/1.1 202"):
                        raise SystemExit(f"bench: a task was not accepted: {response!r}")
                    now = time.perf_counter()
                    latencies.append(now - sent.pop(client))
                    if now < deadline:
                        sent[client] = now
                        client.sendall(REQUEST)
                    else:
                        selector.unregister(client)
                        client.close()
        return latencies

    def counters(self) -> dict[str, float]:
        """Returns the cumulative resource counters of all nodes."""
        metrics = "".join(urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10).read().decode() for port in self.ports)
        threads = "".join(path.read_text() for pid in self.pids for path in pathlib.Path(f"/proc/{pid}/task").glob("*/status"))
        ticks = sum(int(word) for pid in self.pids for word in pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13])

        def total(pattern: str, text: str) -> float:
            return sum(map(float, re.findall(pattern + r"\s+(\S+)$", text, re.MULTILINE)))

        return {
            "us": ticks / os.sysconf("SC_CLK_TCK") * 1e6,
            "turns": total("^apus_turns_total", metrics),
            "syncs": total("^apus_journal_sync_seconds_count", metrics),
            "switches": total("voluntary_ctxt_switches:", threads),
        }

    def system_calls(self, connections: int) -> float:
        """Returns the system calls per task, or NaN if strace is missing or cannot attach.

        This needs a separate run, because strace slows the nodes down.
        """
        if not shutil.which("strace"):
            return float("nan")
        command = ["strace", "--follow-forks", "--summary-only", "--summary-columns=calls", *(f"--attach={pid}" for pid in self.pids)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
            assert tracer.stderr
            try:
                for _ in self.pids:
                    tracer.stderr.readline()
                tasks = len(self.generate_load(connections, 2))
            finally:
                tracer.send_signal(signal.SIGINT)
            match = re.search(r"(\d+) total", tracer.stderr.read())
        return int(match[1]) / tasks if match else float("nan")

    def measure(self, connections: int) -> dict[str, float]:
        seconds = 2
        before = self.counters()
        latencies = self.generate_load(connections, seconds)
        per_task = {name: (count - before[name]) / len(latencies) for name, count in self.counters().items()}
        return {"tasks/s": len(latencies) / seconds, "latency in us": statistics.median(latencies) * 1e6} | per_task
