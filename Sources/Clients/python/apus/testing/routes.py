"""The HTTP API of the in-memory cluster."""

from __future__ import annotations

import collections.abc
import json
import urllib.parse

from .problems import NotInMemory, Problem
from .records import dumped
from .route_base import Response
from .search_routes import SearchRoutes
from .setting_routes import SettingRoutes
from .task_routes import TaskRoutes
from .topic_routes import TopicRoutes
from .waiting_routes import WaitingRoutes


class Routes(TaskRoutes, SearchRoutes, SettingRoutes, TopicRoutes, WaitingRoutes):
    def respond(self, method: str, target: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
        """Returns the status and the body."""
        path, _, text = target.partition("?")
        parts = [urllib.parse.unquote(part) for part in path.strip("/").split("/")]
        try:
            query = dict(pairs := urllib.parse.parse_qsl(text, keep_blank_values=True))
            if len(query) < len(pairs):
                raise NotInMemory("repeated query parameters")
            route, parameters = self._find(method, parts[parts[0] == "api" :], path)
            self.headers = headers
            status, document = route(*parameters, query, (body or b"") if route == self.POST_files else json.loads(body) if body else None)
        except Problem as problem:
            status, document = problem.status, problem.document
        return status, document if isinstance(document, bytes) else b"" if document is None else dumped(document).encode()

    def _find(self, method: str, parts: list[str], path: str) -> tuple[collections.abc.Callable[..., Response], list[str]]:
        names = [part.replace("-", "_") if part != "x" else "" for part in parts]
        for pattern in (names, [*names[:1], "x", *names[2:]]):
            route = getattr(self, f"{method}_{'_'.join(pattern)}", None)
            if route:
                return route, parts[1:2] if pattern != names else []
        raise NotInMemory(f"{method} {path}")
