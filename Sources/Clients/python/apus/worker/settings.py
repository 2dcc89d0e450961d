"""The data that the supervisor and its children exchange at startup."""

from __future__ import annotations

import dataclasses
import typing

#: The roles of a child process. The template only imports the application, and forks the others.
TEMPLATE, SYNC, ASYNC = "T", "S", "A"


@dataclasses.dataclass
class Settings:
    """The options of `python -m apus worker`."""

    modules: list[str]
    nodes: list[str]
    slots: int = 4
    async_slots: int = 100
    name: str = ""
    queues: list[str] = dataclasses.field(default_factory=list)
    stop_seconds: float = 25
    lease_seconds: float = 30
    #: 0 means no limit, for both.
    max_tasks: int = 0
    max_memory_bytes: int = 0
    #: Empty: the application's, or else INFO.
    log_level: str = ""
    #: A port, HOST:PORT or a file.
    health: str = ""
    reload: bool = False
    app: str = ""
    capture_logs: bool = False


class TypeGroup(typing.TypedDict):
    """Task types that share slots, and so one lease session."""

    #: Appended to the worker's name.
    suffix: str
    role: str
    task_types: list[str]
    #: The size of a chunk, or 0 if each task runs alone.
    chunk: int
    chunk_seconds: float


class Application(typing.TypedDict):
    """What the imported modules define."""

    groups: list[TypeGroup]
    scheduled_types: list[str]
    #: What makes it unsafe to fork the process.
    fork_hazards: list[str]
    #: A note on hooks that do not wrap every function.
    skipped_hooks: str
    #: `sys.path` after the import, which may have extended it.
    path: list[str]
