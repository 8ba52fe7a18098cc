"""No client harms the others on an HTTP/2 connection to a target, and gRPC clients resume what the proxy cuts."""

from __future__ import annotations

import contextlib
import socket
import time

import pytest
from rig import HOST, Cluster, free_port

from .harness import Proxy, Server, service
from .http2_roles import Client
from .http2_wire import DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, INITIAL_WINDOW, RST_STREAM, WHOLE, block, frame, word
from .stage import GET, Peer, RawTarget, Stage

POST = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi"
HEAD = block([(":status", "200")])
GRPC = ("content-type", "application/grpc")


@pytest.fixture
def stage(request, binary):
    mark = request.node.get_closest_marker("service")
    with contextlib.ExitStack() as stack:
        yield Stage(stack, binary, 'target_protocol = "http2"\n' + (mark.args[0] if mark else ""))


def bystander(stage: Stage) -> tuple[Peer, RawTarget]:
    """A client whose POST waits on stream 1 of the target."""
    client, target = stage.client(POST), RawTarget(stage)
    target.outcome(1)
    return client, target


def is_unharmed(client: Peer, target: RawTarget) -> bool:
    target.ping()
    target.send(frame(HEADERS, WHOLE, 1, HEAD))
    return client.status() == 200 and not any(each.code for each in target.sent(GOAWAY))


def http2_client(stage: Stage, window: int = 65535) -> Client:
    client = Client(stage.port)
    stage.stack.callback(client.close)
    client.greet()
    client.set((INITIAL_WINDOW, window))
    return client


def test_slow_readers_of_tiny_messages_cost_their_windows_and_lose_nothing(stage):
    client, target = bystander(stage)
    reader, before = http2_client(stage, window=0), stage.proxy.memory_bytes()
    streams = [reader.request() for _ in range(5)]
    target.until("the requests", lambda: target.newest == 11)
    body = bytes(range(256)) * (target.theirs[INITIAL_WINDOW] // 256)
    for stream in range(3, 13, 2):  # 1.3 million frames, which h2 would count as 330 MB
        target.send(frame(HEADERS, END_HEADERS, stream, HEAD), b"".join(frame(DATA, 0, stream, bytes([byte])) for byte in range(256)) * (len(body) // 256))
        target.send(frame(HEADERS, WHOLE, stream, block([("sum", "1")])))
    assert is_unharmed(client, target)
    assert stage.proxy.memory_bytes() - before < 50 << 20
    for stream in (0, *streams):
        reader.grant(stream, 1 << 24)
    assert all(reader.outcome(stream).body == body and reader.streams[stream].blocks[1] == [("sum", "1")] for stream in streams)


def test_tiny_frames_of_an_upload_wait_for_a_slow_target_and_are_joined(stage):
    client = http2_client(stage)
    stream, target = client.request("POST", flags=END_HEADERS), RawTarget(stage, window=0)
    client.send(frame(DATA, 0, stream, b"a") * 60_000, frame(DATA, END_STREAM, stream))
    client.ping()
    target.grant(1, 60_000)
    assert target.outcome(1).body == b"a" * 60_000 and len(target.sent(DATA)) < 1000


def test_empty_frames_of_one_response_do_not_end_the_connection(stage):
    client, target = bystander(stage)
    other = stage.client(GET)
    target.outcome(3)
    target.send(frame(HEADERS, END_HEADERS, 3, HEAD), frame(DATA, 0, 3) * 1000, frame(DATA, END_STREAM, 3, b"end"))
    other.read(b"end\r\n0\r\n\r\n")
    assert is_unharmed(client, target)


def test_an_upload_that_the_target_does_not_read_holds_up_no_other_body(stage):
    stage.client(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 65535\r\n\r\n" + bytes(65_535))
    assert RawTarget(stage).outcome(1).ended  # which takes all of the connection's window
    assert is_unharmed(*bystander(stage))


def test_cancelled_requests_reach_the_target_slowly_and_retire_the_connection(stage):
    client, target = bystander(stage)
    canceller = http2_client(stage)
    streams = [canceller.request() for _ in range(60)]
    target.until("the requests", lambda: target.newest == 121)
    began = time.monotonic()
    canceller.send(*(frame(RST_STREAM, 0, stream, word(8)) for stream in streams))
    target.until("the resets", lambda: len(target.sent(RST_STREAM)) == 60)
    assert time.monotonic() - began > 0.5
    assert is_unharmed(*bystander(stage)) and is_unharmed(client, target)


def test_late_frames_on_a_cancelled_stream_get_no_further_resets(stage):
    client, target = bystander(stage)
    canceller = http2_client(stage)
    stream = canceller.request()
    target.outcome(3)
    canceller.send(frame(RST_STREAM, 0, stream, word(8)))
    target.until("the reset", lambda: target.sent(RST_STREAM))
    target.send(frame(HEADERS, END_HEADERS, 3, HEAD), frame(DATA, 0, 3, b"a") * 5000)
    assert is_unharmed(client, target) and len(target.sent(RST_STREAM)) < 3


def test_a_head_that_makes_the_target_end_the_connection_ends_no_other_request(stage):
    client, target = bystander(stage)
    large = stage.client(POST.replace(b"Host", b"Cookie: " + b"a" * 20_000 + b"\r\nHost"))
    own = RawTarget(stage)
    own.outcome(1)
    own.send(frame(GOAWAY, 0, 0, word(1) + word(11)))
    own.socket.shutdown(socket.SHUT_RDWR)
    assert large.status() == 502 and is_unharmed(client, target)


@pytest.mark.service('timeouts = { body = "500ms", response_head = "500ms" }')
def test_each_way_in_which_a_grpc_call_is_cut_says_unavailable(stage):
    client, unread = http2_client(stage), http2_client(stage, window=0)

    def call(caller: Client, flags: int, *answer: bytes) -> str:
        number = target.newest + 2
        stream = caller.request("POST", "/", GRPC, flags=flags)
        target.until("the call", lambda: target.newest == number)
        target.send(*(each[:5] + word(number) + each[9:] for each in answer))
        return dict(caller.outcome(stream).blocks[-1])["grpc-status"]

    first, target = client.request("POST", "/", GRPC, flags=END_HEADERS), RawTarget(stage)
    assert client.outcome(first).head["grpc-status"] == "14", "a stream that is quiet before its head"
    target.until("the first call", lambda: target.newest)
    head, message = frame(HEADERS, END_HEADERS, 0, HEAD), frame(DATA, 0, 0, bytes(5))
    assert call(client, END_HEADERS, head, message) == "14", "a quiet watch"
    assert call(unread, WHOLE, head, message) == "14", "a client that does not read"
    assert call(client, WHOLE, head, message, frame(RST_STREAM, 0, 0, word(8))) == "14", "a target that cancels"
    assert call(client, WHOLE) == "14", "a call that waits, like one for a lock"


def test_a_waiting_lock_and_a_watch_of_etcdctl_outlive_silence_a_dead_target_and_a_drain(binary, folder):
    outer, inner = free_port(), free_port()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(binary, folder, 1).up()
        stack.callback(cluster.kill)
        node = cluster[0]

        def proxy(port: int, target: str, more: str = "") -> Proxy:
            text = '[proxy]\ndrain_timeout = "200ms"\naccess_log = "-"\n' + service("store", port, [target], f'target_protocol = "http2"\n{more}')
            return stack.enter_context(Proxy(binary, text, "--threads", 1))

        def etcdctl(address: str, *words: object) -> Server:
            process = stack.enter_context(Server("etcdctl"))
            process.start(["etcdctl", "--endpoints", address, *words], [])
            return process

        def watch_sees(value: str) -> None:
            node.etcdctl("put", "k", value)
            watch.says(value)

        target, front = proxy(inner, node.address), proxy(outer, f"{HOST}:{inner}", 'timeouts.body = "1s"')
        holder = etcdctl(node.address, "lock", "--ttl=60", "job")
        holder.says("job/")
        waiter, watch = etcdctl(f"{HOST}:{outer}", "lock", "--ttl=60", "job"), etcdctl(f"{HOST}:{outer}", "watch", "--rev=1", "k")
        front.says('"path":"/etcdserverpb.Watch/Watch"', times=4)
        watch_sees("after-silence")
        target.kill()
        proxy(inner, node.address)
        watch_sees("after-death")
        assert front.stop() == 0
        proxy(outer, f"{HOST}:{inner}")
        watch_sees("after-drain")
        assert "job/" not in waiter.said()
        holder.stop()
        waiter.says("job/")
