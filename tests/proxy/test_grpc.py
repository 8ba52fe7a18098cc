"""gRPC through the proxy, with grpcio as the client and as the target, in clear text and with TLS on both sides."""

from __future__ import annotations

import concurrent.futures
import os
import queue
import threading
from collections.abc import Iterator

import grpc
import pytest
from rig import HOST, free_port
from rig.pki import Authority

from .harness import PATIENCE_S, Proxy, service

HTTP2 = 'target_protocol = "http2"\n'
DIRECT = [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]
cancelled: dict[bytes, threading.Event] = {}


def echo(request: bytes, context: grpc.ServicerContext) -> bytes:
    context.send_initial_metadata([(name, value) for name, value in context.invocation_metadata() if name.startswith("x-test")])
    context.set_trailing_metadata([("x-size", str(len(request))), ("x-raw-bin", b"\0\xff")])
    return request


def count(request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
    yield from (b"%d" % number for number in range(int(request)))
    if int(request) == 3:
        context.abort(grpc.StatusCode.DATA_LOSS, "three is too many")


def chat(requests: Iterator[bytes], _: grpc.ServicerContext) -> Iterator[bytes]:
    yield b"hello"
    yield from (request.upper() for request in requests)


def wait(request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
    context.add_callback(cancelled[request].set)
    yield b"%f" % context.time_remaining()
    cancelled[request].wait()


METHODS = {
    "Echo": grpc.unary_unary_rpc_method_handler(echo),
    "Fail": grpc.unary_unary_rpc_method_handler(lambda _, context: context.abort(grpc.StatusCode.NOT_FOUND, "no ü here: 100 %")),
    "Count": grpc.unary_stream_rpc_method_handler(count),
    "Sum": grpc.stream_unary_rpc_method_handler(lambda requests, _: b"%d" % sum(map(len, requests))),
    "First": grpc.stream_unary_rpc_method_handler(lambda requests, _: next(requests)),
    "Chat": grpc.stream_stream_rpc_method_handler(chat),
    "Wait": grpc.unary_stream_rpc_method_handler(wait),
}


@pytest.fixture(scope="module", params=["clear", "tls"])
def channel(request, binary, module_folder):
    """A channel through the proxy to a server that has METHODS."""
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("t", METHODS)])
    port, target, settings = free_port(), f"{HOST}:{free_port()}", HTTP2
    if request.param == "tls":
        authority = Authority(module_folder / "ca", "ca")
        authority.issue("server")
        ca, cert, key = authority.cert(), authority.cert("server"), authority.key("server")
        server.add_secure_port(target, grpc.ssl_server_credentials([(key.read_bytes(), cert.read_bytes())]))
        settings += f'tls = {{ certificates = [{{ cert = "{cert}", key = "{key}" }}] }}\ntarget_tls = {{ ca = "{ca}" }}'
        channel = grpc.secure_channel(f"{HOST}:{port}", grpc.ssl_channel_credentials(ca.read_bytes()), DIRECT)
    else:
        server.add_insecure_port(target)
        channel = grpc.insecure_channel(f"{HOST}:{port}", DIRECT)
    server.start()
    with Proxy(binary, service("grpc", port, [target], settings)), channel:
        yield channel
    server.stop(None)


def error_of(call: grpc.Future) -> tuple[grpc.StatusCode, str]:
    error = call.exception()
    return error.code(), error.details()


def test_a_call_carries_metadata_and_trailers(channel):
    metadata = [("x-test", "1"), ("x-test", "2"), ("x-test-bin", b"\0\r\n")]
    answer, call = channel.unary_unary("/t/Echo").with_call(b"abc", PATIENCE_S, metadata)
    assert answer == b"abc"
    assert [tuple(each) for each in call.initial_metadata() if each[0].startswith("x-test")] == metadata
    assert dict(call.trailing_metadata()) == {"x-size": "3", "x-raw-bin": b"\0\xff"}


def test_a_message_may_be_larger_than_every_window(channel):
    message = os.urandom(3_000_000)
    assert channel.unary_unary("/t/Echo")(message, PATIENCE_S) == message


def test_an_error_keeps_its_code_and_text(channel):
    assert error_of(channel.unary_unary("/t/Fail").future(b"", PATIENCE_S)) == (grpc.StatusCode.NOT_FOUND, "no ü here: 100 %")
    assert error_of(channel.unary_unary("/t/Missing").future(b"", PATIENCE_S))[0] == grpc.StatusCode.UNIMPLEMENTED


def test_the_server_streams(channel):
    assert list(channel.unary_stream("/t/Count")(b"2000", PATIENCE_S)) == [b"%d" % number for number in range(2000)]


def test_an_error_may_follow_messages(channel):
    call = channel.unary_stream("/t/Count")(b"3", PATIENCE_S)
    assert [next(call) for _ in range(3)] == [b"0", b"1", b"2"]
    assert error_of(call) == (grpc.StatusCode.DATA_LOSS, "three is too many")


def test_the_client_streams(channel):
    assert channel.stream_unary("/t/Sum")(iter([b"a"] * 2000), PATIENCE_S) == b"2000"


def test_the_server_may_answer_before_the_client_has_finished(channel):
    requests: queue.Queue[bytes | None] = queue.Queue()
    requests.put(b"a")
    try:
        assert channel.stream_unary("/t/First")(iter(requests.get, None), PATIENCE_S) == b"a"
    finally:
        requests.put(None)


def test_both_stream_in_turns_and_the_server_speaks_first(channel):
    requests: queue.Queue[bytes | None] = queue.Queue()
    call = channel.stream_stream("/t/Chat")(iter(requests.get, None), PATIENCE_S)
    try:
        assert next(call) == b"hello"
        for message in (b"a", b"b", b"c"):
            requests.put(message)
            assert next(call) == message.upper()
    finally:
        requests.put(None)
    assert (list(call), call.code()) == ([], grpc.StatusCode.OK)


def test_the_deadline_and_a_cancellation_reach_the_server(channel):
    name = os.urandom(8)
    cancelled[name] = threading.Event()
    call = channel.unary_stream("/t/Wait")(name, 1000)
    assert 900 < float(next(call)) < 1100
    call.cancel()
    assert cancelled[name].wait(PATIENCE_S)


def test_many_calls_share_a_connection(channel):
    calls = [channel.unary_unary("/t/Echo").future(b"%d" % number, PATIENCE_S) for number in range(300)]
    assert [call.result() for call in calls] == [b"%d" % number for number in range(300)]


def test_a_dead_target_is_unavailable(binary):
    port = free_port()
    with Proxy(binary, service("dead", port, [f"{HOST}:{free_port()}"], HTTP2)), grpc.insecure_channel(f"{HOST}:{port}", DIRECT) as channel:
        assert error_of(channel.unary_unary("/t/Echo").future(b"", PATIENCE_S))[0] == grpc.StatusCode.UNAVAILABLE
