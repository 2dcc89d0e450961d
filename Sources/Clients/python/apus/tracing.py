"""OpenTelemetry spans for submissions and attempts."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import functools
import sys
import typing

from apus.process_state import process_state
from apus.transport.http import quote_header
from apus.version import __version__


def is_tracing() -> bool:
    """Whether the application uses OpenTelemetry."""
    return "opentelemetry" in sys.modules


@contextlib.contextmanager
def trace_span(
    operation: str, task_type: str, attributes: dict[str, typing.Any], carrier: dict[str, str]
) -> collections.abc.Iterator[dict[str, str]]:
    """Opens a span, and yields `carrier`: a submission's request headers, or an attempt's metadata. Requires `is_tracing`."""
    from opentelemetry import propagate, trace

    is_producer = operation == "send"
    attributes = {"messaging.system": "apus", "messaging.operation.type": operation, "messaging.destination.name": task_type} | attributes
    with trace.get_tracer("apus", __version__).start_as_current_span(
        f"{'submit' if is_producer else operation} {task_type}",
        None if is_producer else propagate.extract(carrier),
        trace.SpanKind.PRODUCER if is_producer else trace.SpanKind.CONSUMER,
        attributes,
    ):
        if is_producer:
            propagate.inject(carrier)
        yield carrier


def submission_headers(task_types: collections.abc.Iterable[str], *, are_declared: bool = True) -> contextlib.AbstractContextManager[dict[str, str]]:
    """Traces a submission, and yields its headers. With `are_declared`, the cluster accepts types that no worker has served yet."""
    names, replaced = frozenset(task_types), process_state.replaced_types
    plain, quoted = _join_task_types(names, replaced)
    headers = {"Apus-Declared": quoted} if are_declared or names & replaced else {}
    return trace_span("send", plain, {}, headers) if is_tracing() else contextlib.nullcontext(headers)


def declared_header(task_types: collections.abc.Iterable[str]) -> str:
    """The value of `Apus-Declared`. The parameter `handler` tells nodes to stop running their built-in type of that name."""
    return _join_task_types(frozenset(task_types), process_state.replaced_types)[1]


@functools.lru_cache(maxsize=256)
def _join_task_types(task_types: frozenset[str], replaced: frozenset[str]) -> tuple[str, str]:
    names = sorted(task_types)
    return ", ".join(names), ", ".join(quote_header(name) + (";handler" if name in replaced else "") for name in names)
