"""Spans by OTLP, decoded with OpenTelemetry's own protobuf files. The worker exports its spans with OpenTelemetry's SDK."""

from __future__ import annotations

import gzip
import json
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as otlp
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2_grpc as otlp_grpc
from proxy.harness import Proxy, fetch, service
from rig import HOST, ROOT, Cluster, Process, free_port, until

from .aws import Reply, Service
from .states import FICKLE, StepFunctions, sequence, task

PRIVATE = "card-4111"
WORKER = """
import sys
import quorate
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor

provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter(sys.argv[2])))
trace.set_tracer_provider(provider)
worker, calls = quorate.Worker(quorate.Client(sys.argv[1])), []

@worker.activity("reserve")
def reserve(data, task):
    calls.append(data)
    if len(calls) == 1:
        raise KeyError(data)
    return data

worker.activity("release")(lambda data, task: data)
worker.run()
"""


def spans_in(requests):
    """By their ids, since a span may be sent again."""
    return {span.span_id.hex(): span for request in requests for resource in request.resource_spans for scope in resource.scope_spans for span in scope.spans}


def received(collector):
    bodies = [gzip.decompress(it.body) if it.headers["Content-Encoding"] == "gzip" else it.body for it in list(collector.requests)]
    assert not any(PRIVATE.encode() in body for body in bodies)
    return spans_in(map(otlp.ExportTraceServiceRequest.FromString, bodies))


def traced(cluster, **variables):
    for node in cluster:
        node.environment = variables
    return cluster.up()


def test_one_trace_leads_from_the_proxy_through_retry_and_undo_to_the_worker_across_killed_nodes(binary, folder):
    port = free_port()
    with Service() as collector, Service() as callee:
        variables = {"OTEL_EXPORTER_OTLP_ENDPOINT": collector.url, "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip", "OTEL_EXPORTER_OTLP_HEADERS": "team=shop"}
        cluster = traced(Cluster(binary, folder, settings=f'[workflows]\nhttp_allowed = ["{callee.url}"]'), **variables)
        callee.replies.append(Reply(402, PRIVATE.encode()))
        reserve = task("reserve", Retry=[{"ErrorEquals": ["States.ALL"]}], Compensate={"Resource": task("release")["Resource"]})
        charge = task("http:invoke", Parameters={"ApiEndpoint": callee.url, "Method": "POST", "RequestBody.$": "$"})
        config = '[proxy]\naccess_log = "access.log"\n' + service("api", port, cluster.addresses)
        with StepFunctions(cluster) as api, Proxy(binary, config, environment=variables) as proxy:
            machine = api.create("order", sequence(reserve, charge), "reserve", "release")
            start = json.dumps({"stateMachineArn": machine, "input": json.dumps({"card": PRIVATE})}).encode()
            execution = json.loads(fetch(port, "/", "POST", {"X-Amz-Target": "AWSStepFunctions.StartExecution"}, start).body)["executionArn"]
            cluster.kill()
            cluster.up()
            Process(folder / "worker.log").spawn(
                sys.executable, "-c", WORKER, cluster.endpoints, f"{collector.url}/v1/traces", environment={"PYTHONPATH": str(ROOT / "clients/python")}
            )
            assert api.ended(execution)["status"] == "FAILED"
            until("all spans arrive", lambda: len(received(collector)) >= 12)
            log = until("the request is logged", (proxy.home / "access.log").read_text)
        spans = received(collector)

    def path(span):
        parent = spans.get(span.parent_span_id.hex())
        return (f"{path(parent)} > " if parent else "") + span.name + ("!" if span.status.code == span.status.STATUS_CODE_ERROR else "")

    [trace] = {span.trace_id.hex() for span in spans.values()}
    assert trace in log and cluster[0].do(f"GET /v1/executions/{execution}").json()["traceId"] == trace
    below = [
        "", " > state S0", " > state S0 > task activity:reserve!", " > state S0 > task activity:reserve! > work!",
        " > state S0 > task activity:reserve", " > state S0 > task activity:reserve > work", " > state S1!", " > state S1! > task http:invoke!",
        " > state S0 (compensation)", " > state S0 (compensation) > task activity:release", " > state S0 (compensation) > task activity:release > work",
    ]
    assert sorted(map(path, spans.values())) == sorted(["POST api", *(f"POST api > workflow order!{rest}" for rest in below)])
    _, called_trace, caller, _ = callee.requests[0].headers["traceparent"].split("-")
    assert (called_trace, spans[caller].name) == (trace, "task http:invoke")
    assert "shop" in {it.headers["team"] for it in collector.requests}


def test_spans_go_by_grpc_unless_the_caller_does_not_sample(binary, folder):
    requests, port = [], free_port()

    class Collector(otlp_grpc.TraceServiceServicer):
        def Export(self, request, context):
            requests.append(request)
            return otlp.ExportTraceServiceResponse()

    server = grpc.server(ThreadPoolExecutor(1))
    otlp_grpc.add_TraceServiceServicer_to_server(Collector(), server)
    server.add_insecure_port(f"{HOST}:{port}")
    server.start()
    cluster = traced(Cluster(binary, folder, 1), OTEL_EXPORTER_OTLP_ENDPOINT=f"http://{HOST}:{port}", OTEL_EXPORTER_OTLP_PROTOCOL="grpc")
    machine = StepFunctions(cluster).create("fickle", FICKLE)
    for trace, flags in (("a" * 32, "00"), ("b" * 32, "01")):
        headers = {"X-Amz-Target": "AWSStepFunctions.StartExecution", "traceparent": f"00-{trace}-{'c' * 16}-{flags}"}
        cluster[0].do("POST /", {"stateMachineArn": machine}, headers)
    until("the spans arrive", lambda: len(spans_in(requests)) >= 3)
    server.stop(None)
    assert {(it.trace_id.hex(), it.name) for it in spans_in(requests).values()} == {("b" * 32, name) for name in ("workflow fickle", "state Ask", "state Yes")}
