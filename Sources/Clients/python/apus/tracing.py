"""Spans of OpenTelemetry."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import sys
import typing

from apus.transport.http import quote_header
from apus.version import __version__


@contextlib.contextmanager
def trace_span(operation: str, task_type: str, about: dict[str, typing.Any], carrier: dict[str, str]) -> collections.abc.Iterator[None]:
    """One trace goes from a submission, whose headers are `carrier`, to the attempts, where these are in the metadata."""
    if "opentelemetry" not in sys.modules:
        yield
        return
    from opentelemetry import propagate, trace

    is_sent = operation == "send"
    about = {"messaging.system": "apus", "messaging.operation.type": operation, "messaging.destination.name": task_type} | about
    with trace.get_tracer("apus", __version__).start_as_current_span(
        f"{'submit' if is_sent else operation} {task_type}", None if is_sent else propagate.extract(carrier),
        trace.SpanKind.PRODUCER if is_sent else trace.SpanKind.CONSUMER, about,
    ):
        if is_sent:
            propagate.inject(carrier)
        yield


@contextlib.contextmanager
def submission_headers(task_types: collections.abc.Iterable[str], *, are_declared: bool = True) -> collections.abc.Iterator[dict[str, str]]:
    """The headers of a submission. `are_declared`: the cluster takes the types before it has seen a worker that serves them."""
    names = sorted(set(task_types))
    headers = {"Apus-Declared": ", ".join(map(quote_header, names))} if are_declared else {}
    with trace_span("send", ", ".join(names), {}, headers):
        yield headers
