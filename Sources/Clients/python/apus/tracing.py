"""OpenTelemetry spans for submissions and attempts."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import sys
import typing

from apus.transport.http import quote_header
from apus.version import __version__


@contextlib.contextmanager
def trace_span(operation: str, task_type: str, attributes: dict[str, typing.Any], carrier: dict[str, str]) -> collections.abc.Iterator[None]:
    """Opens a span if the application uses OpenTelemetry. `carrier` is a submission's request headers, or an attempt's metadata."""
    if "opentelemetry" not in sys.modules:
        yield
        return
    from opentelemetry import propagate, trace

    is_producer = operation == "send"
    attributes = {"messaging.system": "apus", "messaging.operation.type": operation, "messaging.destination.name": task_type} | attributes
    with trace.get_tracer("apus", __version__).start_as_current_span(
        f"{'submit' if is_producer else operation} {task_type}", None if is_producer else propagate.extract(carrier),
        trace.SpanKind.PRODUCER if is_producer else trace.SpanKind.CONSUMER, attributes,
    ):
        if is_producer:
            propagate.inject(carrier)
        yield


@contextlib.contextmanager
def submission_headers(task_types: collections.abc.Iterable[str], *, are_declared: bool = True) -> collections.abc.Iterator[dict[str, str]]:
    """Traces a submission, and yields its headers. With `are_declared`, the cluster accepts types that no worker has served yet."""
    names = sorted(set(task_types))
    headers = {"Apus-Declared": ", ".join(map(quote_header, names))} if are_declared else {}
    with trace_span("send", ", ".join(names), {}, headers):
        yield headers
