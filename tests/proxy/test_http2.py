"""Tests the MUSTs of RFC 9113 and RFC 7541 against the proxy, as a server in clear text and over TLS, and as the client of a target.

`-k 6.9` selects the tests of a section. With `--haproxy`, HAProxy takes the proxy's place, as a second opinion on the tests.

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

import contextlib
import inspect
import socket
import ssl
from pathlib import Path

import pytest
from rig import HOST, free_port
from rig.pki import RSA, Authority

from . import http2_frames, http2_hpack, http2_messages  # noqa: F401
from .harness import Haproxy, Proxy, service
from .http2_roles import RULES, Client, End, Target
from .recorder import Recorder

#: Tests that the proxy fails, with the reason. Each is an expected failure. When one passes, remove it here and from the manual.
DEVIATIONS = {
    "7541/6.2.3, 7.1.3 a field that is never to be indexed stays so in a forwarded response [target]": "h2's decoder does not report the mark",
    "7541/6.2.3, 7.1.3 a field that is never to be indexed stays so in a forwarded request [target]": "h2's decoder does not report the mark",
    "8.3 a response with :path is malformed [target]": "h2 drops the field, and the rest is forwarded",
    "8.1, 8.3 a response with :status in its trailers is malformed [target]": "h2 drops the field, and the rest is forwarded",
    "8.1, 8.3 a request with a pseudo-header field in its trailers, from the dynamic table, is malformed [clear]": "h2 drops the field",
    "8.3.1 a request without an authority gets no :authority [target]": "servers refuse such a request, so it gets the target's address",
}

#: Each rule at each of its ends, by title.
CASES = {f"{claim} [{end}]": (end, check) for claim, ends, check in RULES for end in ends}
HAPROXY = """
global
    maxconn 2000
    nbthread 1
defaults
    mode http
    retries 0
    http-reuse always
    timeout connect 9s
    timeout client 60s
    timeout server 60s
"""


class Ends:
    """Connects a test to the proxy. `toml` and `haproxy` configure the same services: three for all clients, and one for each target."""

    def __init__(self, ca: Authority, origin: Recorder) -> None:
        self.ca, self.origin = ca, origin
        cert, key = ca.cert("proxy"), ca.key("proxy")
        Path(f"{cert}.key").write_bytes(key.read_bytes())  # where HAProxy looks
        self.client_tls = ssl.create_default_context(cafile=ca.cert())
        self.client_tls.set_alpn_protocols(["h2"])
        self.target_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.target_tls.load_cert_chain(cert, key)
        self.target_tls.set_alpn_protocols(["h2c", "h2"])
        self.target_tls.sni_callback = lambda connection, name, _: setattr(connection, "indicated_name", name)
        self.ports = {end: free_port() for end in ("clear", "tls", "impatient")}
        self.targets: dict[str, tuple[int, socket.socket]] = {}

        clear, tls, impatient = self.ports.values()
        self.toml = "[proxy]\nthreads = 1\n"  # so that all requests of a service share one connection to its target
        self.toml += service("clear", clear, [origin.address])
        self.toml += service("impatient", impatient, [origin.address], 'timeouts = { idle = "100ms" }')
        self.toml += service("tls", tls, [origin.address], f'tls = {{ certificates = [{{ cert = "{cert}", key = "{key}" }}] }}')
        self.haproxy = f"{HAPROXY}listen web\n bind {HOST}:{clear}\n bind {HOST}:{tls} ssl crt {cert} alpn h2,http/1.1\n server a {origin.address}\n"
        for title, (end, _) in CASES.items():
            if end.endswith("target"):
                self.add_target(title, end)

    def add_target(self, title: str, end: str) -> None:
        port, listener = free_port(), socket.create_server((HOST, 0))
        address = f"{HOST}:{listener.getsockname()[1]}"
        self.targets[title] = port, listener
        self.toml += service(f"s{port}", port, [address], 'target_protocol = "http2"\nretries = 0')
        if end == "tls target":
            self.toml += f'target_tls = {{ ca = "{self.ca.cert()}", server_name = "localhost" }}\n'
        self.haproxy += f"listen s{port}\n bind {HOST}:{port}\n server a {address} proto h2\n"

    def connect(self, title: str, end: str) -> End:
        if end.endswith("target"):
            return Target(*self.targets[title], self.target_tls if end == "tls target" else None)
        return Client(self.ports[end], self.origin, self.client_tls if end == "tls" else None)


@pytest.fixture(scope="module")
def ends(pytestconfig, binary, module_folder):
    ca = Authority(module_folder / "ca", "ca", RSA)
    ca.issue("proxy")
    with Recorder() as origin:
        ends = Ends(ca, origin)
        with Haproxy(ends.haproxy) if pytestconfig.getoption("haproxy") else Proxy(binary, ends.toml):
            yield ends


def test_no_title_hides_another_and_each_deviation_names_one():
    assert len(CASES) == sum(len(ends) for _, ends, _ in RULES)
    assert set(DEVIATIONS) <= set(CASES)


@pytest.mark.parametrize("title", CASES, ids=str)
def test_rule(request, ends, title):
    kind, check = CASES[title]
    is_haproxy = request.config.getoption("haproxy")
    if is_haproxy and kind in ("impatient", "tls target"):
        pytest.skip("HAProxy is not configured for this end")
    with contextlib.closing(ends.connect(title, kind)) as end:
        if "silent" not in inspect.signature(check).parameters:
            end.greet()
        if title in DEVIATIONS and not is_haproxy:  # only now, since a deviation does not excuse the greeting
            request.applymarker(pytest.mark.xfail(raises=AssertionError, reason=DEVIATIONS[title]))
        check(end)
