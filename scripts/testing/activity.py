"""What a tree of processes is doing, read from /proc."""

import collections
import contextlib
import dataclasses
import os
import pathlib

TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


@dataclasses.dataclass(frozen=True)
class Activity:
    #: CPU time of the processes, and of the children that they have waited for.
    cpu_seconds: float
    #: Whether any thread is running or waiting for a core.
    is_runnable: bool


def read_activity(root: int) -> Activity:
    """Sums up the process `root` and its descendants, which may be in other process groups and sessions."""
    processes = _read_stat_files(pathlib.Path("/proc"))
    children = collections.defaultdict(list)
    for pid, fields in processes.items():
        children[int(fields[1])].append(pid)
    tree = [root] if root in processes else []
    for pid in tree:
        tree.extend(children.pop(pid, []))
    ticks = sum(int(field) for pid in tree for field in processes[pid][11:15])
    states = {fields[0] for pid in tree for fields in _read_stat_files(pathlib.Path(f"/proc/{pid}/task")).values()}
    return Activity(ticks / TICKS_PER_SECOND, "R" in states)


def _read_stat_files(directory: pathlib.Path) -> dict[int, list[str]]:
    """Returns the fields of each process or thread, starting with its state; see proc_pid_stat(5)."""
    found = {}
    # Processes and threads exit at any time.
    with contextlib.suppress(OSError):
        for name in filter(str.isdecimal, os.listdir(directory)):
            with contextlib.suppress(OSError):
                found[int(name)] = (directory / name / "stat").read_text(errors="replace").rpartition(") ")[2].split()
    return found
