"""gRPC through the proxy, with grpcio as the client and as the target, in clear text and with TLS on both sides."""

from __future__ import annotations

import concurrent.futures
import functools
import os
import queue
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import grpc
from harness import HOST, PATIENCE_S, Proxy, free_port, run, service
from pki import Authority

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


def error_of(call: grpc.Future) -> tuple[grpc.StatusCode, str]:
    error = call.exception()
    return error.code(), error.details()


def a_call_carries_metadata_and_trailers(channel: grpc.Channel) -> None:
    metadata = [("x-test", "1"), ("x-test", "2"), ("x-test-bin", b"\0\r\n")]
    answer, call = channel.unary_unary("/t/Echo").with_call(b"abc", PATIENCE_S, metadata)
    assert answer == b"abc"
    assert [tuple(each) for each in call.initial_metadata() if each[0].startswith("x-test")] == metadata
    assert dict(call.trailing_metadata()) == {"x-size": "3", "x-raw-bin": b"\0\xff"}


def a_message_may_be_larger_than_every_window(channel: grpc.Channel) -> None:
    message = os.urandom(3_000_000)
    assert channel.unary_unary("/t/Echo")(message, PATIENCE_S) == message


def an_error_keeps_its_code_and_text(channel: grpc.Channel) -> None:
    assert error_of(channel.unary_unary("/t/Fail").future(b"", PATIENCE_S)) == (grpc.StatusCode.NOT_FOUND, "no ü here: 100 %")
    assert error_of(channel.unary_unary("/t/Missing").future(b"", PATIENCE_S))[0] == grpc.StatusCode.UNIMPLEMENTED


def the_server_streams(channel: grpc.Channel) -> None:
    assert list(channel.unary_stream("/t/Count")(b"2000", PATIENCE_S)) == [b"%d" % number for number in range(2000)]


def an_error_may_follow_messages(channel: grpc.Channel) -> None:
    call = channel.unary_stream("/t/Count")(b"3", PATIENCE_S)
    assert [next(call) for _ in range(3)] == [b"0", b"1", b"2"]
    assert error_of(call) == (grpc.StatusCode.DATA_LOSS, "three is too many")


def the_client_streams(channel: grpc.Channel) -> None:
    assert channel.stream_unary("/t/Sum")(iter([b"a"] * 2000), PATIENCE_S) == b"2000"


def the_server_may_answer_before_the_client_has_finished(channel: grpc.Channel) -> None:
    requests: queue.Queue[bytes | None] = queue.Queue()
    requests.put(b"a")
    try:
        assert channel.stream_unary("/t/First")(iter(requests.get, None), PATIENCE_S) == b"a"
    finally:
        requests.put(None)


def both_stream_in_turns_and_the_server_speaks_first(channel: grpc.Channel) -> None:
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


def the_deadline_and_a_cancellation_reach_the_server(channel: grpc.Channel) -> None:
    name = os.urandom(8)
    cancelled[name] = threading.Event()
    call = channel.unary_stream("/t/Wait")(name, 1000)
    assert 900 < float(next(call)) < 1100
    call.cancel()
    assert cancelled[name].wait(PATIENCE_S)


def many_calls_share_a_connection(channel: grpc.Channel) -> None:
    calls = [channel.unary_unary("/t/Echo").future(b"%d" % number, PATIENCE_S) for number in range(300)]
    assert [call.result() for call in calls] == [b"%d" % number for number in range(300)]


def a_dead_target_is_unavailable(channel: grpc.Channel) -> None:
    assert error_of(channel.unary_unary("/t/Echo").future(b"", PATIENCE_S))[0] == grpc.StatusCode.UNAVAILABLE


CHECKS = [
    a_call_carries_metadata_and_trailers,
    a_message_may_be_larger_than_every_window,
    an_error_keeps_its_code_and_text,
    the_server_streams,
    an_error_may_follow_messages,
    the_client_streams,
    the_server_may_answer_before_the_client_has_finished,
    both_stream_in_turns_and_the_server_speaks_first,
    the_deadline_and_a_cancellation_reach_the_server,
    many_calls_share_a_connection,
]


def main(binary: str, folder: str) -> None:
    authority = Authority(Path(folder, "ca"), "ca")
    authority.issue("server")
    ca, cert, key = authority.cert(), authority.cert("server"), authority.key("server")
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("t", METHODS)])
    clear_target = server.add_insecure_port(f"{HOST}:{free_port()}")
    tls_target = server.add_secure_port(f"{HOST}:{free_port()}", grpc.ssl_server_credentials([(key.read_bytes(), cert.read_bytes())]))
    server.start()
    clear, tls, dead, http2 = free_port(), free_port(), free_port(), 'target_protocol = "http2"\n'
    secure = f'tls = {{ certificates = [{{ cert = "{cert}", key = "{key}" }}] }}\ntarget_tls = {{ ca = "{ca}" }}'
    toml = service("clear", clear, [f"{HOST}:{clear_target}"], http2) + service("tls", tls, [f"{HOST}:{tls_target}"], http2 + secure)
    toml += service("dead", dead, [f"{HOST}:{free_port()}"], http2)
    direct = [("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]
    with Proxy(binary, toml):
        channels = {
            "clear": grpc.insecure_channel(f"{HOST}:{clear}", direct),
            "tls": grpc.secure_channel(f"{HOST}:{tls}", grpc.ssl_channel_credentials(ca.read_bytes()), direct),
        }
        checks = {f"{check.__name__} [{name}]": functools.partial(check, channel) for name, channel in channels.items() for check in CHECKS}
        checks[a_dead_target_is_unavailable.__name__] = lambda: a_dead_target_is_unavailable(grpc.insecure_channel(f"{HOST}:{dead}", direct))
        try:
            run("grpc", checks)
        except SystemExit as status:
            failed = status.code
    server.stop(None)
    sys.exit(failed)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(os.path.abspath(sys.argv[1]), temporary)
