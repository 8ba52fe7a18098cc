"""Budgets for what a request costs a node. They count, and need no clock."""

import socket
import struct

import h2.connection
import h2.events
from rig import Cluster

#: Where Linux's `tcp_info` has `tcpi_data_segs_in`. On loopback, each small write of the other side is one segment.
DATA_SEGMENTS_IN = struct.Struct("152xI")
GET = b"\0\0\0\0\x03\x0a\x01k"
VALUE = "v" * 300


class Caller:
    """Sends calls of gRPC in one write."""

    def __init__(self, node):
        self.socket = socket.create_connection(tuple(node.address.rsplit(":", 1)), timeout=60)
        self.connection = h2.connection.H2Connection()
        self.connection.initiate_connection()

    def ranges(self, count, *headers):
        """The bytes of all answers, and each one's status."""
        head = [(":method", "POST"), (":scheme", "http"), (":authority", "node"), (":path", "/etcdserverpb.KV/Range")]
        for _ in range(count):
            stream = self.connection.get_next_available_stream_id()
            self.connection.send_headers(stream, [*head, ("content-type", "application/grpc"), *headers])
            self.connection.send_data(stream, GET, end_stream=True)
        self.socket.sendall(self.connection.data_to_send())
        answers, statuses = b"", []
        while len(statuses) < count:
            data = self.socket.recv(1 << 16)
            assert data, "the node has closed the connection"
            for event in self.connection.receive_data(data):
                answers += event.data if isinstance(event, h2.events.DataReceived) else b""
                statuses += [int(value) for name, value in getattr(event, "headers", ()) if name == b"grpc-status"]
        return answers, statuses

    def segments(self):
        return DATA_SEGMENTS_IN.unpack(self.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, DATA_SEGMENTS_IN.size))[0]


def test_gets_that_come_together_are_answered_in_a_few_writes(binary, folder):
    node = Cluster(binary, folder, 1).up()[0]
    node.etcdctl("put", "k", VALUE)
    caller = Caller(node)
    assert caller.ranges(1, ("grpc-encoding", "gzip")) == (b"", [12])
    before = caller.segments()
    answers, statuses = caller.ranges(48, ("grpc-encoding", "identity"))
    assert (answers.count(VALUE.encode()), statuses) == (48, [0] * 48)
    assert 1 <= caller.segments() - before <= 6
