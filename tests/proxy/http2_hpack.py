"""RFC 7541, and section 4.3.1 of RFC 9113. The `hpack` package decodes what the proxy encodes, in every test."""

from __future__ import annotations

from hpack.huffman import HuffmanEncoder
from hpack.huffman_constants import REQUEST_CODES, REQUEST_CODES_LENGTH

from .http2_frames import fatal
from .http2_roles import TARGETS, Client, End, Target, rule
from .http2_wire import COMPRESSION_ERROR, HEADERS, TABLE_SIZE, WHOLE, block, frame, integer, string

INDEXED, REMEMBER, RESIZE, NEVER = 0x80, 0x40, 0x20, 0x10
NEWEST, ACCEPT_ENCODING, USER_AGENT = 62, 16, 58


def huffman(text: str, more: bytes = b"") -> bytes:
    coded = HuffmanEncoder(REQUEST_CODES, REQUEST_CODES_LENGTH).encode(text.encode()) + more
    return integer(len(coded), 7, 0x80) + coded


def remember(name: str, value: str) -> bytes:
    return block([(name, value)], bytes([REMEMBER]))


def indexed(index: int) -> bytes:
    return integer(index, 7, INDEXED)


def resize(size: int) -> bytes:
    return integer(size, 5, RESIZE)


def undecodable(title: str, after: bytes, before: bytes = b"") -> None:
    fatal(f"7541/{title}", lambda s, h: frame(HEADERS, WHOLE, s, before + h + after), COMPRESSION_ERROR)


def decodes(title: str, after: bytes, name: str, values: list[str], before: bytes = b"") -> None:
    @rule(f"7541/{title}")
    def _(end: End) -> None:
        stream, head = end.fresh()
        end.send(frame(HEADERS, WHOLE, stream, before + block(head) + after))
        assert end.arrived(stream).values(name) == values


decodes("2.1, 3.1, 3.2 fields of one name keep their order", block([("x-a", "2"), ("x-b", "0"), ("x-a", "1")]), "x-a", ["2", "1"])
decodes("2.3.2 the table may hold an entry twice", remember("x-a", "1") * 2 + indexed(NEWEST + 1), "x-a", ["1"] * 3)
undecodable("2.3.3 an index beyond both tables", indexed(NEWEST))
undecodable("2.3.3 the index of a name beyond both tables", integer(NEWEST, 6, REMEMBER) + string("a"))
undecodable("4.2 a size update after a field", resize(100))
decodes("4.2 two size updates may start a block", remember("x-a", "1") + indexed(NEWEST), "x-a", ["1"] * 2, resize(0) + resize(4096))
undecodable("4.4 the index of an evicted entry", remember("x-a", "1") + remember("x-b", "2") + indexed(NEWEST + 1), resize(71))
decodes("4.1 an entry takes 32 bytes more than its text", remember("x-a", "1") * 2 + indexed(NEWEST + 1), "x-a", ["1"] * 3, resize(72))
undecodable("4.4 an index after an entry above the size", remember("x-a", "1") + remember("x-b", "2" * 99) + indexed(NEWEST), resize(99))
decodes("4.4 an evicted entry may lend its name", remember("x-a", "1") + b"\x7e\x012" + indexed(NEWEST), "x-a", ["1", "2", "2"], resize(40))
decodes("5.1 an integer may take several bytes", block([("x-a", "a" * 1337)]), "x-a", ["a" * 1337])
undecodable("5.1 an integer above every limit", b"\xff" * 12 + b"\x01")
undecodable("5.2 a string longer than its block", b"\0\x03x-a\x09a")
undecodable("5.2 Huffman padding of more than 7 bits", b"\0" + string("x-a") + huffman("a", b"\xff"))
undecodable("5.2 Huffman padding of zeros", b"\0" + string("x-a") + b"\x81\x18")
undecodable("5.2 the Huffman symbol EOS", b"\0" + string("x-a") + b"\x84\xff\xff\xff\xff")
undecodable("6.1 the index 0", indexed(0))
decodes("6.1 an index of the static table is decoded", indexed(ACCEPT_ENCODING), "accept-encoding", ["gzip, deflate"])
for section, bits, pattern in (("6.2.1", 6, REMEMBER), ("6.2.2", 4, 0), ("6.2.3", 4, NEVER)):
    for coding, write in (("plain", string), ("Huffman", huffman)):
        decodes(f"{section} a {coding} literal with an indexed name", integer(USER_AGENT, bits, pattern) + write("a b"), "user-agent", ["a b"])
        decodes(f"{section} a {coding} literal with a new name", bytes([pattern]) + write("x-a") + write("a b"), "x-a", ["a b"])
    if pattern != REMEMBER:
        undecodable(f"{section} the index of a field that was not to be remembered", block([("x-a", "1")], bytes([pattern])) + indexed(NEWEST))
undecodable("6.3 a size update above the limit", b"", resize(1 << 20))


@rule("7541/2.2, 4.3 the table lasts from block to block, until a size update evicts its entries")
def _(end: End) -> None:
    end.works(remember("x-a", "1"))
    assert end.works(indexed(NEWEST)).values("x-a") == ["1"]
    stream, head = end.fresh()
    end.send(frame(HEADERS, WHOLE, stream, resize(0) + block(head) + indexed(NEWEST)))
    end.expect_connection_error(COMPRESSION_ERROR)


@rule("4.3.1, 7541/4.2 after a lower limit, the next block starts with the smallest size since the last block")
def _(end: End) -> None:
    end.works()
    end.set((TABLE_SIZE, 0))
    end.set((TABLE_SIZE, 100))
    end.works()
    assert end.sent(HEADERS)[-1].payload.startswith(resize(0))
    end.works()


@rule("7541/6.2.3, 7.1.3 a field that is never to be indexed stays so in a forwarded response", TARGETS)
def _(end: Target) -> None:
    end.works(block([("x-secret", "1")], bytes([NEVER])))
    assert "x-secret" in end.front.never_indexed


@rule("7541/6.2.3, 7.1.3 a field that is never to be indexed stays so in a forwarded request", TARGETS)
def _(end: Target) -> None:
    def ask(front: Client) -> int:
        stream, head = front.fresh()
        front.send(frame(HEADERS, WHOLE, stream, block(head) + block([("x-secret", "1")], bytes([NEVER]))))
        return stream

    end.next_request(lambda: ask(end.front))
    assert "x-secret" in end.never_indexed
