"""RFC 9113, sections 3 to 7: the preface, frames, streams and flow control. A title starts with its section."""

from __future__ import annotations

from collections.abc import Callable

from .http2_roles import ALL, CLIENTS, TARGETS, Client, End, Target, rule
from .http2_wire import (
    ACK, CANCEL, COMPRESSION_ERROR, CONTINUATION, DATA, ENABLE_PUSH, END_HEADERS, END_STREAM, FLOW_CONTROL_ERROR, FRAME_SIZE_ERROR, GOAWAY,
    HAS_PRIORITY, HEADERS, INITIAL_WINDOW, MAX_FRAME, MAX_LIST, MAX_STREAMS, PADDED, PING, PREFACE, PRIORITY, PROTOCOL_ERROR, PUSH_PROMISE,
    REFUSED_STREAM, RST_STREAM, SETTINGS, STREAM_CLOSED, TABLE_SIZE, WHOLE, WINDOW_MAX, WINDOW_UPDATE, block, frame, settings, word,
)

UNKNOWN, IDLE = 0x5A, End.idle
PROMISE = word(2) + block([(":method", "GET"), (":scheme", "http"), (":authority", "localhost"), (":path", "/")])
#: Makes frames from a stream on which a head is due, and that head.
Make = Callable[[int, bytes], bytes]


def opened(stream: int, head: bytes) -> bytes:
    return frame(HEADERS, END_HEADERS, stream, head)


def fatal(title: str, make: Make | bytes, code: int = PROTOCOL_ERROR, ends: tuple[str, ...] = ALL) -> None:
    @rule(f"{title} is a connection error", ends)
    def _(end: End) -> None:
        stream, head = end.fresh()
        end.send(make if isinstance(make, bytes) else make(stream, block(head)))
        end.expect_connection_error(code)


def spoils(title: str, make: Make, *codes: int, ends: tuple[str, ...] = ALL) -> None:
    @rule(f"{title} is a stream error", ends)
    def _(end: End) -> None:
        stream, head = end.fresh()
        end.send(make(stream, block(head)))
        end.expect_stream_error(stream, *codes)


def accepted(title: str, make: Make, body: bytes = b"", ends: tuple[str, ...] = ALL) -> None:
    @rule(f"{title} is accepted", ends)
    def _(end: End) -> None:
        stream, head = end.fresh()
        end.send(make(stream, block(head)))
        assert end.arrived(stream).body == body
        end.ping()


def harmless(title: str, frames: bytes) -> None:
    accepted(title, lambda s, h: frames + frame(HEADERS, WHOLE, s, h))


@rule("3.4 the proxy sends its preface, and acknowledges that of its peer")
def _(end: End) -> None:
    assert [each.flags for each in end.sent(SETTINGS)] == [0, ACK]
    end.works()


@rule("3.4 a preface may come byte by byte", CLIENTS)
def _(silent: Client) -> None:
    for byte in PREFACE:
        silent.send(bytes([byte]))
    silent.set()
    silent.works()


def bad_preface(what: str, sent: bytes) -> None:
    @rule(f"3.4 {what} in place of the preface closes the connection, without an answer in HTTP/1.1", CLIENTS)
    def _(silent: Client) -> None:
        silent.send(sent)
        silent.expect_connection_error()


bad_preface("a line of other words", b"NOT THE PREFACE\r\n\r\n")
bad_preface("a wrong ending", PREFACE.replace(b"SM", b"XX") + settings())
bad_preface("a wrong version", PREFACE.replace(b"2.0", b"2.1") + settings())
bad_preface("a frame", settings() + frame(PING, 0, 0, bytes(8)))
bad_preface("PING after the magic", PREFACE + frame(PING, 0, 0, bytes(8)))
bad_preface("an acknowledgment after the magic", PREFACE + frame(SETTINGS, ACK, 0))


@rule("3.4 PING in place of the preface is a connection error", TARGETS)
def _(silent: Target) -> None:
    silent.take(len(PREFACE))
    silent.send(frame(PING, 0, 0, bytes(8)))
    silent.expect_connection_error()


harmless("4.1, 5.5 a frame of an unknown type", frame(UNKNOWN, 0xFF, 0, b"?" * 9) + frame(UNKNOWN, 0, IDLE))
accepted("4.1 a message with unused flags", lambda s, h: frame(HEADERS, END_HEADERS | 0xD2, s, h) + frame(DATA, 0xF7, s, b"a"), b"a")
accepted("4.1 a message with the reserved bit", lambda s, h: frame(HEADERS, WHOLE, s | 1 << 31, h))
accepted("4.2 DATA of 16,384 bytes", lambda s, h: opened(s, h) + frame(DATA, END_STREAM, s, b"a" * 16384), b"a" * 16384)


@rule("4.1 PING with unused flags and the reserved bit is answered")
def _(end: End) -> None:
    end.send(frame(PING, 0xFE, 1 << 31, b"unusual!"))
    end.until("the answer", lambda: [each for each in end.sent(PING) if each.payload == b"unusual!"])


@rule("4.1, 6.5.2 frames stay within the size that the peer allows")
def _(end: End) -> None:
    assert len(end.outcome(end.download(60000)).body) == 60000


@rule("4.2 DATA above the announced size is an error")
def _(end: End) -> None:
    stream = end.open()
    end.send(frame(DATA, END_STREAM, stream, bytes(end.theirs[MAX_FRAME] + 1)))
    end.expect_stream_error(stream, FRAME_SIZE_ERROR)


@rule("4.2 HEADERS above the announced size is a connection error")
def _(end: End) -> None:
    stream, head = end.fresh()
    end.send(frame(HEADERS, WHOLE, stream, block([*head, ("x-long", "a" * end.theirs[MAX_FRAME])])))
    end.expect_connection_error(FRAME_SIZE_ERROR)


fatal("4.2 HEADERS too short for its priority", lambda s, _: frame(HEADERS, WHOLE | HAS_PRIORITY, s, b"\0\0"), FRAME_SIZE_ERROR)
fatal("4.2 GOAWAY too short for its code", frame(GOAWAY, 0, 0, bytes(7)), FRAME_SIZE_ERROR)
spoils("4.2 DATA too short for its pad length", lambda s, h: opened(s, h) + frame(DATA, PADDED, s), FRAME_SIZE_ERROR)
fatal("4.3 a field block that ends within a field", lambda s, h: frame(HEADERS, WHOLE, s, h + b"\x40"), COMPRESSION_ERROR)
for name, between in {
    "DATA": lambda s: frame(DATA, 0, s, b"a"),
    "HEADERS of another stream": lambda s: frame(HEADERS, WHOLE, s + 2, b"\x82"),
    "PRIORITY": lambda s: frame(PRIORITY, 0, s, bytes(5)),
    "PING": lambda _: frame(PING, 0, 0, bytes(8)),
    "a frame of an unknown type (5.5)": lambda s: frame(UNKNOWN, 0, s),
    "CONTINUATION of another stream": lambda s: frame(CONTINUATION, END_HEADERS, s + 2),
    "CONTINUATION of stream 0": lambda _: frame(CONTINUATION, END_HEADERS, 0),
}.items():
    fatal(f"4.3, 6.2 {name} after unfinished HEADERS", lambda s, h, between=between: frame(HEADERS, 0, s, h) + between(s))
    fatal(
        f"6.10, 8.1 {name} after an unfinished CONTINUATION",
        lambda s, h, between=between: frame(HEADERS, 0, s, h[:3]) + frame(CONTINUATION, 0, s, h[3:]) + between(s),
    )


def decoded_or_fatal(title: str, make: Make) -> None:
    @rule(f"4.3 the field block of {title} is decoded, or the connection ends", CLIENTS)
    def _(end: Client) -> None:
        stream, head = end.fresh()
        end.send(make(stream, block(head) + block([("x-kept", "yes")], b"\x40")))
        end.expect_stream_error(stream)
        if not end.is_closed:
            assert end.works(b"\xbe").values("x-kept") == ["yes"]


decoded_or_fatal("a malformed request", lambda s, h: frame(HEADERS, WHOLE, s, b"\x82" + h))
decoded_or_fatal("a stream that depends on itself", lambda s, h: frame(HEADERS, WHOLE | HAS_PRIORITY, s, word(s) + b"\0" + h))

fatal("5.1 DATA on an idle stream", frame(DATA, END_STREAM, IDLE, b"a"), STREAM_CLOSED)
fatal("5.1, 6.4 RST_STREAM on an idle stream", frame(RST_STREAM, 0, IDLE, word(CANCEL)))
fatal("5.1 WINDOW_UPDATE on an idle stream", frame(WINDOW_UPDATE, 0, IDLE, word(1)))
fatal("5.1, 6.10 CONTINUATION on an idle stream", lambda _, h: frame(CONTINUATION, END_HEADERS, IDLE, h))
fatal("5.1, 5.1.1 HEADERS on an even stream", lambda _, h: frame(HEADERS, WHOLE, 2, h))
fatal("5.1 a response on an idle stream", lambda _, h: frame(HEADERS, WHOLE, IDLE, h), ends=TARGETS)
fatal("5.1.1 a stream below an earlier one", lambda _, h: opened(5, h) + opened(3, h), ends=CLIENTS)


def half_closed(end: End) -> int:
    """A stream that this end has ended, and the proxy has not."""
    if isinstance(end, Client):
        return end.request("GET", "/hold")
    stream = end.next_request(lambda: end.front.request("POST", flags=END_HEADERS))
    end.front.set((INITIAL_WINDOW, 0))  # The proxy would cancel the request once it had passed on the whole response.
    end.send(opened(stream, b"\x88"), frame(DATA, 0, stream, b"a"), frame(DATA, END_STREAM, stream, b"b"))
    return stream


def closed(end: End) -> int:
    stream, head = end.fresh()
    end.send(frame(HEADERS, WHOLE, stream, block(head)))
    end.arrived(stream)
    return stream


def cancelled(end: End) -> int:
    stream = end.open()
    end.send(frame(RST_STREAM, 0, stream, word(CANCEL)))
    return stream


def in_state(state: str, reach: Callable[[End], int]) -> None:
    for name, kind, flags in (("DATA", DATA, END_STREAM), ("HEADERS", HEADERS, WHOLE), ("CONTINUATION", CONTINUATION, END_HEADERS)):

        @rule(f"5.1, 6.1 {name} on a {state} stream is an error")
        def _(end: End, kind: int = kind, flags: int = flags) -> None:
            stream = reach(end)
            end.send(frame(kind, flags, stream, block([("x-late", "1")])))
            end.expect_stream_error(stream, STREAM_CLOSED)

    @rule(f"5.1, 6.3, 6.9 PRIORITY and WINDOW_UPDATE on a {state} stream are no error")
    def _(end: End) -> None:
        stream = reach(end)
        end.send(frame(PRIORITY, 0, stream, bytes(5)), frame(WINDOW_UPDATE, 0, stream, word(1)))
        end.ping()
        assert end.streams[stream].reset in (None, CANCEL)


in_state("half-closed", half_closed)
in_state("closed", closed)
in_state("reset", cancelled)


@rule("5.1, 5.4.2, 6.4, 6.9 after its own RST_STREAM the proxy discards DATA, counts it for the connection, and decodes trailers")
def _(end: End) -> None:
    size, stream = 0, end.open(("content-length", "1"))
    end.send(frame(DATA, 0, stream, b"too long"), frame(HEADERS, WHOLE, stream, block([("x-kept", "yes")], b"\x40")))
    end.expect_stream_error(stream)
    assert end.works(b"\xbe").values("x-kept") == ["yes"]
    window = 65535 + end.streams[0].granted
    while size <= window:
        end.until("the window of the connection", lambda size=size: 65535 + end.streams[0].granted >= size + 16384 + 8)
        end.send(frame(DATA, 0, stream, bytes(16384)))
        size += 16384
    end.ping()


@rule("5.1.2, 8.7 a stream above the announced number is refused, and is not forwarded", CLIENTS)
def _(end: Client) -> None:
    end.set((INITIAL_WINDOW, 0))
    for _ in range(end.theirs[MAX_STREAMS] + 1):
        stream = end.request()
    end.expect_stream_error(stream, REFUSED_STREAM)
    assert not end.recorded(stream) and [each.stream for each in end.sent(RST_STREAM)] == [stream]


@rule("5.1.2 the proxy opens no more streams than its target allows", TARGETS)
def _(end: Target) -> None:
    end.set((MAX_STREAMS, 1))
    stream = end.open()
    end.front.request()
    for _ in range(20):
        end.front.ping()
        end.ping()
    assert end.newest == stream


@rule("5.2.2, 6.9 frames are read and answered while a stream waits for its window")
def _(end: End) -> None:
    end.set((INITIAL_WINDOW, 0))
    stream = end.download(5)
    end.until("the head", lambda: end.streams[stream].head)
    end.ping()
    end.send(frame(PRIORITY, 0, stream, bytes(5)))
    end.grant(stream, 5)
    assert end.outcome(stream).body == b"xxxxx"


spoils("5.3.2 HEADERS that depends on itself (RFC 7540)", lambda s, h: frame(HEADERS, WHOLE | HAS_PRIORITY, s, word(s) + b"\0" + h))
spoils("5.3.2 PRIORITY that depends on itself (RFC 7540)", lambda s, _: frame(PRIORITY, 0, s, word(s) + b"\0"))


@rule("5.4, 5.4.1, 8.7 a connection error is reported with GOAWAY, which covers the forwarded requests", CLIENTS)
def _(end: Client) -> None:
    stream = closed(end)
    end.send(frame(PING, 0, stream, bytes(8)))
    end.expect_connection_error()
    assert end.sent(GOAWAY)[0].payload[:4] >= word(stream)


@rule("5.4.2, 6.4 nothing answers or follows RST_STREAM")
def _(end: End) -> None:
    end.set((INITIAL_WINDOW, 1))
    stream = end.download(5)
    end.until("the first byte", lambda: end.streams[stream].body)
    before = len(end.frames)
    end.send(frame(RST_STREAM, 0, stream, word(CANCEL)))
    end.set((INITIAL_WINDOW, 100))
    end.ping()
    assert not [each for each in end.frames[before:] if each.stream == stream]


fatal("6.1 DATA on stream 0", frame(DATA, 0, 0, b"a"))
fatal("6.1 DATA with as much padding as payload", lambda s, h: opened(s, h) + frame(DATA, PADDED, s, b"\x03ab"))
accepted("6.1 DATA with padding", lambda s, h: opened(s, h) + frame(DATA, PADDED | END_STREAM, s, b"\x03ab\0\0\0"), b"ab")
accepted("6.1 a body in several frames", lambda s, h: opened(s, h) + frame(DATA, 0, s, b"a") + frame(DATA, 0, s, b"b") + frame(DATA, 1, s), b"ab")
fatal("6.2 HEADERS on stream 0", lambda _, h: frame(HEADERS, WHOLE, 0, h))
fatal("6.2 HEADERS with as much padding as payload", lambda s, h: frame(HEADERS, WHOLE | PADDED, s, bytes([len(h) + 1]) + h))
accepted("6.2 HEADERS with padding", lambda s, h: frame(HEADERS, WHOLE | PADDED, s, b"\x02" + h + b"\0\0"))
accepted("6.2 HEADERS with padding and a priority", lambda s, h: frame(HEADERS, WHOLE | PADDED | HAS_PRIORITY, s, b"\1\x80\0\0\0\xff" + h + b"\0"))
fatal("6.3 PRIORITY on stream 0", frame(PRIORITY, 0, 0, word(1) + b"\0"))
spoils("6.3 PRIORITY of 4 bytes", lambda s, h: opened(s, h) + frame(PRIORITY, 0, s, bytes(4)), FRAME_SIZE_ERROR)
harmless("6.3 PRIORITY on a higher, idle stream", b"".join(frame(PRIORITY, 0, IDLE, each) for each in (bytes(5), b"\x80\0\0\3\xff")))
fatal("6.4 RST_STREAM on stream 0", frame(RST_STREAM, 0, 0, word(CANCEL)))
fatal("6.4 RST_STREAM of 3 bytes", lambda s, h: opened(s, h) + frame(RST_STREAM, 0, s, bytes(3)), FRAME_SIZE_ERROR)
fatal("6.5 an acknowledgment with a payload", frame(SETTINGS, ACK, 0, bytes(6)), FRAME_SIZE_ERROR)
fatal("6.5 SETTINGS on a stream", frame(SETTINGS, 0, 1))
fatal("6.5 SETTINGS of 7 bytes", frame(SETTINGS, 0, 0, bytes(7)), FRAME_SIZE_ERROR)
fatal("6.5.2 SETTINGS_ENABLE_PUSH of 2", settings((ENABLE_PUSH, 2)))
fatal("6.5.2 SETTINGS_ENABLE_PUSH of 1 from a server", settings((MAX_STREAMS, 9), (ENABLE_PUSH, 1)), ends=TARGETS)
fatal("6.5.2 SETTINGS_INITIAL_WINDOW_SIZE of 2^31", settings((INITIAL_WINDOW, 2**31)), FLOW_CONTROL_ERROR)
fatal("6.5.2 SETTINGS_MAX_FRAME_SIZE below 2^14", settings((MAX_FRAME, 2**14 - 1)))
fatal("6.5.2 SETTINGS_MAX_FRAME_SIZE of 2^24", settings((MAX_FRAME, 2**24)))


@rule("5.5, 6.5, 6.5.2, 6.5.3 every defined setting and an unknown one are acknowledged")
def _(end: End) -> None:
    end.set((TABLE_SIZE, 4096), (ENABLE_PUSH, int(not end.is_server)), (MAX_STREAMS, 7), (INITIAL_WINDOW, WINDOW_MAX))
    end.set((MAX_FRAME, 2**24 - 1), (MAX_LIST, 9999), (0xABCD, 1))
    end.works()


def sends_exactly(end: End, stream: int, size: int) -> None:
    """More than that would fail the audit."""
    end.until(f"{size} bytes", lambda: len(end.streams[stream].body) == size)
    end.ping()


@rule("6.5.3 of two values of a setting, the last one holds")
def _(end: End) -> None:
    end.set((INITIAL_WINDOW, 50), (INITIAL_WINDOW, 1))
    sends_exactly(end, end.download(9), 1)


fatal("6.6, 8.4 PUSH_PROMISE", lambda s, h: opened(s, h) + frame(PUSH_PROMISE, END_HEADERS, s, PROMISE))
fatal("6.6 PUSH_PROMISE on stream 0", frame(PUSH_PROMISE, END_HEADERS, 0, PROMISE))
fatal("6.6 PUSH_PROMISE on an idle stream", frame(PUSH_PROMISE, END_HEADERS, IDLE, PROMISE))
fatal("6.6 PUSH_PROMISE of an odd stream", lambda s, _: frame(PUSH_PROMISE, END_HEADERS, s, word(s) + PROMISE[4:]))
fatal("6.6 PUSH_PROMISE with as much padding as payload", lambda s, _: frame(PUSH_PROMISE, END_HEADERS | PADDED, s, b"\xff" + PROMISE))
fatal("6.6 PING after an unfinished PUSH_PROMISE", lambda s, _: frame(PUSH_PROMISE, 0, s, PROMISE) + frame(PING, 0, 0, bytes(8)))
fatal("6.7 PING on a stream", frame(PING, 0, 1, bytes(8)))
fatal("6.7 PING of 9 bytes", frame(PING, 0, 0, bytes(9)), FRAME_SIZE_ERROR)


@rule("6.7 PING is answered with its payload, and an answer is not")
def _(end: End) -> None:
    end.send(frame(PING, ACK, 0, b"answered"))
    end.ping()
    assert b"answered" not in [each.payload for each in end.sent(PING)]


fatal("6.8 GOAWAY on a stream", frame(GOAWAY, 0, 1, bytes(8)))


@rule("6.8, 7 after GOAWAY, also with an unknown code, the proxy ends its stream, and opens the next on a new connection", TARGETS)
def _(end: Target) -> None:
    stream, head = end.fresh()
    end.send(frame(GOAWAY, 0, 0, word(stream) + word(0xABC) + b"why"))
    end.ping()
    end.front.request()
    end.listener.accept()[0].close()
    end.send(frame(HEADERS, WHOLE, stream, block(head)))
    end.arrived(stream)
    assert end.newest == stream


@rule("6.8, 8.7 a stream above the last one of the proxy's GOAWAY is decoded, and is not forwarded", ("impatient",))
def _(silent: Client) -> None:
    silent.send(PREFACE, settings(), frame(SETTINGS, ACK, 0))
    silent.until("the first GOAWAY", lambda: silent.sent(GOAWAY))
    stream = silent.open(("trailer", "x-kept"))
    silent.until("the second GOAWAY", lambda: len(silent.sent(GOAWAY)) == 2)
    assert silent.sent(GOAWAY)[1].payload[:4] == word(stream)
    late, head = silent.fresh()
    silent.send(opened(late, block(head) + block([("x-kept", "yes")], b"\x40")), frame(DATA, END_STREAM, late, b"a"))
    silent.send(frame(HEADERS, WHOLE, stream, b"\xbe"))
    assert silent.arrived(stream).trailers == [("x-kept", "yes")] and not silent.recorded(late)


@rule("6.8, 7 GOAWAY with an unknown code is no error", CLIENTS)
def _(end: Client) -> None:
    end.send(frame(GOAWAY, 0, 0, word(0) + word(0xABC)), frame(PING, 0, 0, bytes(8)))
    end.until("an answer or the close", lambda: end.is_closed or end.sent(PING))
    assert not any(each.code for each in end.sent(GOAWAY))


fatal("6.9 an increment of 0 for the connection", frame(WINDOW_UPDATE, 0, 0, word(0)))
spoils("6.9 an increment of 0 for a stream", lambda s, h: opened(s, h) + frame(WINDOW_UPDATE, 0, s, word(0)))
fatal("6.9 WINDOW_UPDATE of 3 bytes", frame(WINDOW_UPDATE, 0, 0, b"\0\0\1"), FRAME_SIZE_ERROR)
fatal("6.9.1 a window of the connection above 2^31-1", frame(WINDOW_UPDATE, 0, 0, word(WINDOW_MAX)), FLOW_CONTROL_ERROR)


def blocked(end: End) -> int:
    """A stream on which the proxy has sent 3 bytes, and has more to send."""
    end.set((INITIAL_WINDOW, 3))
    stream = end.download(9)
    sends_exactly(end, stream, 3)
    return stream


@rule("6.9.1 a window of a stream above 2^31-1 is a stream error")
def _(end: End) -> None:
    stream = end.open() if isinstance(end, Client) else end.next_request(lambda: end.front.request("POST", flags=END_HEADERS))
    end.send(frame(WINDOW_UPDATE, 0, stream, word(WINDOW_MAX)))
    end.expect_stream_error(stream, FLOW_CONTROL_ERROR)


@rule("5.2.1, 6.9.1 the window of a stream is kept")
def _(end: End) -> None:
    stream = blocked(end)
    end.grant(stream, 2)
    sends_exactly(end, stream, 5)


@rule("5.2.1, 6.9.1 the window of the connection is kept, and SETTINGS does not change it")
def _(end: End) -> None:
    end.set((INITIAL_WINDOW, 1 << 20))
    stream = end.download(65540)
    sends_exactly(end, stream, 65535)
    end.grant(0, 5)
    sends_exactly(end, stream, 65540)


@rule("6.9.2 a new initial window changes that of an open stream")
def _(end: End) -> None:
    stream = blocked(end)
    end.set((INITIAL_WINDOW, 4))
    sends_exactly(end, stream, 4)


@rule("6.9.2 a negative window is tracked")
def _(end: End) -> None:
    stream = blocked(end)
    end.set((INITIAL_WINDOW, 1))
    end.grant(stream, 2)
    sends_exactly(end, stream, 3)
    end.grant(stream, 1)
    sends_exactly(end, stream, 4)


@rule("6.9.2 an initial window that lifts that of a stream above 2^31-1 is a connection error")
def _(end: End) -> None:
    stream = end.open() if isinstance(end, Client) else end.next_request(lambda: end.front.request("POST", flags=END_HEADERS))
    end.send(frame(WINDOW_UPDATE, 0, stream, word(WINDOW_MAX - 65535)), settings((INITIAL_WINDOW, 65536)))
    end.expect_connection_error(FLOW_CONTROL_ERROR)


@rule("6.9.3 a client may use the default window before it has read the settings", CLIENTS)
def _(silent: Client) -> None:
    silent.unacknowledged.append(())
    silent.send(PREFACE, settings())
    stream = silent.open()
    silent.send(frame(DATA, 0, stream, bytes(13107)) * 5, frame(DATA, END_STREAM, stream))
    assert len(silent.arrived(stream).body) == 65535


accepted(
    "6.10 a field block in three frames",
    lambda s, h: frame(HEADERS, END_STREAM, s, h[:1]) + frame(CONTINUATION, 0, s, h[1:9]) + frame(CONTINUATION, END_HEADERS, s, h[9:]),
)
fatal("6.10 CONTINUATION after finished HEADERS", lambda s, h: opened(s, h) + frame(CONTINUATION, END_HEADERS, s))
fatal("6.10 CONTINUATION after a finished one", lambda s, h: frame(HEADERS, 0, s, h) + frame(CONTINUATION, END_HEADERS, s) * 2)
fatal("6.10 CONTINUATION after DATA", lambda s, h: opened(s, h) + frame(DATA, 0, s, b"a") + frame(CONTINUATION, END_HEADERS, s))


@rule("5.5, 7 RST_STREAM with an unknown code ends only its stream")
def _(end: End) -> None:
    end.send(frame(RST_STREAM, 0, end.open(), word(0xABC)))
    end.works()
