"""A stand-in for a node, which asks another node a question at its port for nodes."""

from __future__ import annotations

import json
import socket
import ssl
import struct

from rig import PATIENCE_S, Node


def ask(node: Node, question: object, as_node: int | None, context: ssl.SSLContext | None) -> str:
    """Returns the answer or the TLS alert."""
    sender = b"\0" if as_node is None else b"\1" + short(node.cluster.name) + bytes([as_node])
    with socket.create_connection((node.host, node.port + 1), timeout=PATIENCE_S) as plain:
        try:
            with context.wrap_socket(plain, server_hostname=node.host) if context else plain as connection:
                connection.sendall(question_frame(sender + short(json.dumps(question))))
                return connection.recv(4096)[12:].decode(errors="replace")
        except ssl.SSLError as error:
            return str(error)


def certificate(node: Node) -> str:
    return ssl.get_server_certificate((node.host, node.port + 1))


def short(text: str) -> bytes:
    assert len(text) < 128, "the length takes one byte"
    return bytes([len(text)]) + text.encode()


def question_frame(payload: bytes) -> bytes:
    """See `model/codec/frame`."""
    head = struct.pack("<BBI", 1, 7, len(payload))
    rotated = (crc32c(head) << 7 | crc32c(head) >> 25) & 0xFFFFFFFF
    return b"Qr" + head + struct.pack("<I", crc32c(payload) ^ rotated) + payload


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def without_certificate() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
