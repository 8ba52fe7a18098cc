"""Continues the trace of an execution in a worker, if the program has OpenTelemetry. This package does not depend on it."""

from __future__ import annotations

import contextlib
import functools
import importlib
from collections.abc import Iterator
from typing import Any


@functools.cache
def _modules() -> tuple[Any, Any] | None:
    try:
        return importlib.import_module("opentelemetry.trace"), importlib.import_module("opentelemetry.trace.propagation.tracecontext")
    except ImportError:
        return None


@contextlib.contextmanager
def span_below(trace_parent: str | None) -> Iterator[None]:
    """Makes a new span the current one. Of an exception it records only the type, since the text may quote the task's input."""
    modules = _modules() if trace_parent else None
    if modules is None:
        yield
        return
    trace, w3c = modules
    parent = w3c.TraceContextTextMapPropagator().extract({"traceparent": trace_parent})
    start = trace.get_tracer("quorate").start_as_current_span
    with start("work", parent, trace.SpanKind.SERVER, record_exception=False, set_status_on_exception=False) as span:
        try:
            yield
        except BaseException as error:
            span.set_status(trace.Status(trace.StatusCode.ERROR, type(error).__name__))
            raise
