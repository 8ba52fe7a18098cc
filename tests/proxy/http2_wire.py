"""One end of an HTTP/2 connection that sends raw frames, and audits every frame that the proxy sends.

Most of the rules for a sender in RFC 9113 and RFC 7541 hold for all frames, so `Peer.audit` checks them in every test, and names the
section when one is broken. Field blocks are written by `block`, which allows any bytes, and read by the `hpack` package.
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import socket
import ssl
import struct
from collections.abc import Callable, Sequence

import hpack

DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(10)
END_STREAM, ACK, END_HEADERS, PADDED, HAS_PRIORITY = 1, 1, 4, 8, 32
WHOLE = END_STREAM | END_HEADERS
NO_ERROR, PROTOCOL_ERROR, INTERNAL_ERROR, FLOW_CONTROL_ERROR = range(4)
STREAM_CLOSED, FRAME_SIZE_ERROR, REFUSED_STREAM, CANCEL, COMPRESSION_ERROR = range(5, 10)
TABLE_SIZE, ENABLE_PUSH, MAX_STREAMS, INITIAL_WINDOW, MAX_FRAME, MAX_LIST = range(1, 7)
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
WINDOW_MAX = 2**31 - 1
CONNECTION_FIELDS = ("connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade")
#: The flags that the proxy may set. It neither pads nor prioritizes, so `audit` need not read such frames.
FLAGS = {DATA: END_STREAM, HEADERS: WHOLE, SETTINGS: ACK, PING: ACK, CONTINUATION: END_HEADERS}
LENGTHS = {PRIORITY: 5, RST_STREAM: 4, PING: 8, WINDOW_UPDATE: 4}
Fields = Sequence[tuple[str, str]]


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def word(number: int) -> bytes:
    return number.to_bytes(4, "big")


def settings(*pairs: tuple[int, int]) -> bytes:
    return frame(SETTINGS, 0, 0, b"".join(struct.pack(">HI", *pair) for pair in pairs))


def integer(value: int, bits: int, pattern: int = 0) -> bytes:
    """RFC 7541, section 5.1."""
    full = (1 << bits) - 1
    if value < full:
        return bytes([pattern | value])
    octets, value = [pattern | full], value - full
    while value >= 128:
        octets.append(value % 128 + 128)
        value //= 128
    return bytes([*octets, value])


def string(text: str) -> bytes:
    return integer(len(text), 7) + text.encode("latin-1")


def block(fields: Fields, pattern: bytes = b"\0") -> bytes:
    """Literal fields, by default without indexing."""
    return b"".join(pattern + string(name) + string(value) for name, value in fields)


@dataclasses.dataclass
class Frame:
    kind: int
    flags: int
    stream: int
    payload: bytes

    @property
    def code(self) -> int:
        """The error code of RST_STREAM or GOAWAY."""
        return int.from_bytes(self.payload[4:8] if self.kind == GOAWAY else self.payload, "big")


@dataclasses.dataclass
class Stream:
    """What the proxy has sent on a stream. `credit` is what it may still send, without the initial window."""

    blocks: list[Fields] = dataclasses.field(default_factory=list)
    body: bytes = b""
    ended: bool = False
    reset: int | None = None
    credit: int = 0
    granted: int = 0

    @property
    def head(self) -> dict[str, str]:
        return next((dict(fields) for fields in self.blocks if not dict(fields).get(":status", "").startswith("1")), {})


class Peer:
    """The proxy's client, or with `is_server` its target."""

    is_server = False

    def __init__(self, connection: socket.socket) -> None:
        self.socket, self.unread, self.is_closed = connection, b"", False
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.frames: list[Frame] = []
        self.streams: dict[int, Stream] = collections.defaultdict(Stream)
        self.streams[0].credit = 65535
        self.theirs = {INITIAL_WINDOW: 65535, MAX_FRAME: 16384}
        self.ours = dict(self.theirs)
        self.unacknowledged: list[Sequence[tuple[int, int]]] = []
        self.decoder = hpack.Decoder(max_header_list_size=1 << 20)
        self.unfinished: Frame | None = None
        self.never_indexed: list[str] = []
        self.newest = self.pings = 0

    def send(self, *frames: bytes) -> None:
        """The proxy may close the connection before it has read everything."""
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            self.socket.sendall(b"".join(frames))

    def greet(self) -> None:
        """Exchanges the prefaces."""
        self.send(b"" if self.is_server else PREFACE)
        assert not self.is_server or self.take(len(PREFACE)) == PREFACE, "3.4: a client starts with the preface"
        self.set()

    def set(self, *pairs: tuple[int, int]) -> None:
        """Sends settings, and waits until they are acknowledged."""
        self.unacknowledged.append(pairs)
        self.send(settings(*pairs))
        self.until("6.5.3: an acknowledgment of SETTINGS", lambda: not self.unacknowledged)

    def grant(self, stream: int, amount: int) -> None:
        self.streams[stream].credit += amount
        self.send(frame(WINDOW_UPDATE, 0, stream, word(amount)))

    def room(self, stream: int) -> int:
        """How many bytes the proxy has allowed on the stream so far, if no other stream sends."""
        return min(65535 + self.streams[0].granted, self.theirs[INITIAL_WINDOW] + self.streams[stream].granted)

    def ping(self) -> None:
        """Shows that the connection lives, and that the proxy has read what was sent before."""
        self.pings += 1
        payload = self.pings.to_bytes(8, "big")
        self.send(frame(PING, 0, 0, payload))
        self.until("6.7: an answer to PING", lambda: Frame(PING, ACK, 0, payload) in self.frames)

    def sent(self, kind: int) -> list[Frame]:
        return [each for each in self.frames if each.kind == kind]

    def until(self, what: str, is_so: Callable[[], object]) -> None:
        while not is_so():
            assert not self.is_closed, f"closed before {what}; the last frames: {self.frames[-3:]}"
            try:
                self.read()
            except socket.timeout:
                raise AssertionError(f"waited in vain for {what}; the last frames: {str(self.frames[-3:])[:600]}") from None

    def outcome(self, number: int) -> Stream:
        """Waits until the stream or the connection is over."""
        stream = self.streams[number]
        self.until(f"the end of stream {number}", lambda: stream.ended or stream.reset is not None or self.is_closed)
        return stream

    def expect_connection_error(self, *codes: int) -> None:
        """5.4 allows PROTOCOL_ERROR in place of any code, and 5.4.1 requires the close, but only recommends GOAWAY."""
        self.until("5.4.1: the close", lambda: self.is_closed)
        assert all(each.code in (PROTOCOL_ERROR, *codes) for each in self.sent(GOAWAY)[:1]), self.sent(GOAWAY)

    def expect_stream_error(self, number: int, *codes: int) -> None:
        """5.4.1 allows a connection error in its place."""
        stream = self.streams[number]
        self.until(f"an error on stream {number}", lambda: stream.reset is not None or self.is_closed)
        if stream.reset is None:
            self.expect_connection_error(COMPRESSION_ERROR, *codes)
        else:
            assert stream.reset in (PROTOCOL_ERROR, *codes), f"reset with {stream.reset}"

    def take(self, count: int) -> bytes:
        while len(self.unread) < count and not self.is_closed:
            try:
                more = self.socket.recv(1 << 16)
            except (ConnectionError, ssl.SSLError):
                more = b""
            self.unread, self.is_closed = self.unread + more, not more
        assert len(self.unread) >= count or not self.unread, f"not a whole frame: {self.unread[:60]!r}"
        taken, self.unread = self.unread[:count], self.unread[count:]
        return taken

    def read(self) -> None:
        if head := self.take(9):
            length = int.from_bytes(head[:3], "big")
            assert length <= self.ours[MAX_FRAME], f"4.1: a frame above SETTINGS_MAX_FRAME_SIZE: {head!r}"
            self.frames.append(Frame(*struct.unpack(">BBI", head[3:]), self.take(length)))
            self.audit(self.frames[-1])

    def audit(self, got: Frame) -> None:
        kind, stream = got.kind, self.streams[got.stream]
        assert len(self.frames) > 1 or (kind, got.flags) == (SETTINGS, 0), "3.4: the first frame is SETTINGS"
        assert not got.flags & ~FLAGS.get(kind, 0) and got.stream <= WINDOW_MAX, "4.1: unused flags and the reserved bit are unset"
        assert (kind == CONTINUATION) == bool(self.unfinished), "4.3: a field block is contiguous"
        assert kind <= CONTINUATION and kind != PUSH_PROMISE, "5.5, 8.4: no extension and no push"
        assert kind == WINDOW_UPDATE or (got.stream == 0) == (kind in (SETTINGS, PING, GOAWAY)), "6: the stream fits the type of frame"
        assert len(got.payload) == LENGTHS.get(kind, len(got.payload)), "6: the length fits the type of frame"
        if kind in (DATA, HEADERS):
            assert not stream.ended and stream.reset is None, "5.1: nothing follows the end of a stream"
        if kind == DATA:
            assert stream.head, "8.1: DATA follows a head"
            stream.body += got.payload
            stream.credit -= len(got.payload)
            self.streams[0].credit -= len(got.payload)
            assert not got.payload or min(self.streams[0].credit, stream.credit + self.ours[INITIAL_WINDOW]) >= 0, "6.9.1: both windows are kept"
            stream.ended = bool(got.flags & END_STREAM)
        elif kind in (HEADERS, CONTINUATION):
            first = self.unfinished or Frame(kind, got.flags, got.stream, b"")
            assert first.stream == got.stream, "6.10: CONTINUATION stays on its stream"
            first.payload += got.payload
            self.unfinished = None if got.flags & END_HEADERS else first
            if not self.unfinished:
                self.audit_block(first, stream)
        elif kind == RST_STREAM and stream.reset is None:
            stream.reset = got.code
        elif kind == WINDOW_UPDATE:
            assert 0 < got.code <= WINDOW_MAX, "6.9: the range of an increment"
            stream.granted += got.code
        elif kind == PING and not got.flags:
            self.send(frame(PING, ACK, 0, got.payload))
        elif kind == GOAWAY:
            assert all(got.payload[:4] <= earlier.payload[:4] for earlier in self.sent(GOAWAY)), "6.8: the last stream never grows"
        elif kind == SETTINGS and got.flags:
            assert not got.payload, "6.5: an acknowledgment is empty"
            self.ours.update(self.unacknowledged.pop(0) if self.unacknowledged else ())
            self.decoder.max_allowed_table_size = self.ours.get(TABLE_SIZE, 4096)
        elif kind == SETTINGS:
            self.theirs.update(struct.iter_unpack(">HI", got.payload))
            assert self.theirs.get(ENABLE_PUSH, 0) == 0, "6.5.2: push is not enabled"
            assert 2**14 <= self.theirs[MAX_FRAME] < 2**24 and self.theirs[INITIAL_WINDOW] <= WINDOW_MAX, "6.5.2: the ranges of settings"
            if self.unacknowledged or len(self.frames) > 1:
                self.send(frame(SETTINGS, ACK, 0))

    def audit_block(self, got: Frame, stream: Stream) -> None:
        """The decoder raises an error if the block breaks RFC 7541, or the limit of the table (4.3.1)."""
        decoded = self.decoder.decode(got.payload, raw=True)
        self.never_indexed = [field[0].decode() for field in decoded if not field.indexable]
        fields = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in decoded]
        pseudo = [name for name, _ in fields if name.startswith(":")]
        for name, value in fields:
            assert all(" " < letter < "\x7f" for letter in name) and name == name.lower() and ":" not in name[1:], f"8.2.1: the name {name!r}"
            assert value == value.strip(" \t") and not set(value) & set("\0\r\n"), f"8.2.1: the value {value!r}"
            assert name not in CONNECTION_FIELDS and (name != "te" or value == "trailers"), f"8.2.2: {name} belongs to a connection"
        assert pseudo == [name for name, _ in fields[: len(pseudo)]], "8.3: pseudo-header fields come first"
        if stream.head:
            assert not pseudo and got.flags & END_STREAM, "8.1: trailers end the stream, and have no pseudo-header fields"
        elif self.is_server:
            assert got.stream % 2 and got.stream > self.newest, "5.1.1: the streams of a client are odd and grow"
            assert sorted(pseudo) in ([":method", ":path", ":scheme"], [":authority", ":method", ":path", ":scheme"]), f"8.3.1: {pseudo}"
            assert dict(fields)[":path"] and "@" not in dict(fields).get(":authority", ""), "8.3.1: a path, and no userinfo"
            self.newest = got.stream
        else:
            assert pseudo == [":status"] and fields[0][1] != "101", f"8.3.2, 8.6: {fields}"
        stream.blocks.append(fields)
        stream.ended = bool(got.flags & END_STREAM)
