"""Tests the MUSTs of RFC 9113 and RFC 7541 against the proxy, as a server in clear text and over TLS, and as the client of a target.

`http2.py BINARY [WORD...]` runs the tests whose titles contain one of the words. With `--haproxy`, HAProxy takes the proxy's place, as a
second opinion on the tests; it fails some of them.

The rules are in http2_frames.py, http2_hpack.py and http2_messages.py; those for every frame that the proxy sends are in `Peer.audit`.
These MUSTs have no test:

| section              | rule                                              | why                                                          |
|----------------------|---------------------------------------------------|--------------------------------------------------------------|
| 4.3.1                | require a size update after lowering the limit    | the proxy never lowers SETTINGS_HEADER_TABLE_SIZE            |
| 5.1, 6.6, 8.4, 10.4  | reserved streams, promised requests, their caches | the proxy never pushes, and forbids its targets to push      |
| 5.5                  | how an extension is negotiated                    | the proxy uses none                                          |
| 6.1, 6.2, 6.6, 10.7  | padding is zero                                   | the proxy never pads, which the audit checks                 |
| 6.8                  | safeguards for stored debug data                  | the proxy does not store it                                  |
| 8.5                  | frames and errors of a tunnel                     | the proxy refuses CONNECT                                    |
| 9.1.1                | a reused connection fits the certificate          | a target is chosen and verified by the service, not by a URI |
| 9.2.1                | sizes of DHE keys, and curves of 224 bits         | rustls has no DHE, and no curve below 256 bits               |
| 9.2.3                | a client refuses a later CertificateRequest       | OpenSSL sends it only to clients that offer it; rustls never |
| 10.6                 | do not compress secrets with foreign content      | the proxy does not compress content                          |
| 11, 7541/Appendix    | registrations                                     | they bind authors of specifications                          |
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import os
import socket
import ssl
import tempfile
from collections.abc import Callable
from pathlib import Path

import http2_frames  # noqa: F401
import http2_hpack  # noqa: F401
import http2_messages  # noqa: F401
from harness import HOST, Haproxy, Proxy, Skip, free_port, run, service
from http2_roles import RULES, Client, End, Target
from pki import RSA, Authority
from recorder import Recorder

#: Tests that the proxy fails, with the reason. They count as skipped, and as failed once they pass.
DEVIATIONS = {
    "7541/6.2.3, 7.1.3 a field that is never to be indexed stays so in a forwarded response [target]": "h2's decoder does not report the mark",
    "7541/6.2.3, 7.1.3 a field that is never to be indexed stays so in a forwarded request [target]": "h2's decoder does not report the mark",
    "8.3 a response with :path is malformed [target]": "h2 drops the field, and the rest is forwarded",
    "8.1, 8.3 a response with :status in its trailers is malformed [target]": "h2 drops the field, and the rest is forwarded",
    "8.1, 8.3 a request with a pseudo-header field in its trailers, from the dynamic table, is malformed [clear]": "h2 drops the field",
    "8.3.1 a request without an authority gets no :authority [target]": "servers refuse such a request, so it gets the target's address",
}


def check(title: str, test: Callable[..., object], connect: Callable[[], End]) -> None:
    with contextlib.closing(connect()) as end:
        if test.__code__.co_varnames[0] != "silent":
            end.greet()
        try:
            test(end)
        except AssertionError:
            if title in DEVIATIONS:
                raise Skip(f"a known deviation: {DEVIATIONS[title]}") from None
            raise
    assert title not in DEVIATIONS, "this passes now: remove it from DEVIATIONS and from the docs"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("words", nargs="*")
    parser.add_argument("--haproxy", action="store_true")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        authority = Authority(Path(folder, "ca"), "ca", RSA)
        authority.issue("proxy")
        cert, key = authority.cert("proxy"), authority.key("proxy")
        Path(f"{cert}.key").write_bytes(key.read_bytes())  # where HAProxy looks
        tls = ssl.create_default_context(cafile=authority.cert())
        tls.set_alpn_protocols(["h2"])
        target_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        target_tls.load_cert_chain(cert, key)
        target_tls.set_alpn_protocols(["h2c", "h2"])
        target_tls.sni_callback = lambda connection, name, _: setattr(connection, "indicated_name", name)
        origin, clear, secure, impatient = Recorder(), free_port(), free_port(), free_port()
        ours = service("clear", clear, [origin.address])
        ours += service("impatient", impatient, [origin.address], 'timeouts = { idle = "100ms" }')
        ours += service("tls", secure, [origin.address], f'tls = {{ certificates = [{{ cert = "{cert}", key = "{key}" }}] }}')
        theirs = "global\n maxconn 2000\n nbthread 1\ndefaults\n mode http\n retries 0\n http-reuse always\n"
        theirs += " timeout connect 9s\n timeout client 60s\n timeout server 60s\n"
        theirs += f"listen web\n bind {HOST}:{clear}\n bind {HOST}:{secure} ssl crt {cert} alpn h2,http/1.1\n server a {origin.address}\n"
        checks = {}
        for claim, ends, test in RULES:
            for end in ends:
                title = f"{claim} [{end}]"
                assert title not in checks, title
                if args.words and not any(word in title for word in args.words):
                    continue
                if args.haproxy and end in ("impatient", "tls target"):
                    continue
                connect = functools.partial(Client, {"tls": secure, "impatient": impatient}.get(end, clear), origin, tls if end == "tls" else None)
                if end.endswith("target"):
                    port, listener = free_port(), socket.create_server((HOST, 0))
                    address = f"{HOST}:{listener.getsockname()[1]}"
                    ours += service(f"s{port}", port, [address], 'target_protocol = "http2"\nretries = 0')
                    if end == "tls target":
                        ours += f'target_tls = {{ ca = "{authority.cert()}", server_name = "localhost" }}\n'
                    theirs += f"listen s{port}\n bind {HOST}:{port}\n server a {address} proto h2\n"
                    connect = functools.partial(Target, port, listener, target_tls if end == "tls target" else None)
                checks[title] = functools.partial(check, title, test, connect)
        if args.haproxy:
            DEVIATIONS.clear()
        # With one thread, all requests of a service share one connection to its target.
        with Haproxy(theirs) if args.haproxy else Proxy(args.binary, "[proxy]\nthreads = 1\n" + ours):
            try:
                run("http2", checks, at_once=4)
            except SystemExit as status:
                failed = status.code
    raise SystemExit(failed)


if __name__ == "__main__":
    main()
