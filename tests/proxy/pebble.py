"""Debian's `pebble` as a CA on loopback, with a DNS server that gives 127.0.0.1 for every name, and a relay in front that sees each request."""

from __future__ import annotations

import contextlib
import json
import socket
import ssl
import threading
from collections.abc import Callable
from typing import Any

from rig import HOST, Authority, free_port, new_folder

from .harness import Origin, Request, Response, Server, fetch, program

#: OpenSSL's X509_V_FLAG_NO_CHECK_TIME. On a slow machine, a certificate of a few seconds expires before the test looks at it.
NO_CHECK_TIME = 0x200000
#: The headers that the relay passes back.
KEPT = ("Content-Type", "Location", "Replay-Nonce", "Retry-After")
#: How pebble's paths begin.
ACCOUNT, ORDER, AUTHORIZATION, CHALLENGE, FINALIZE = "/sign-me-up", "/order-plz", "/authZ/", "/chalZ/", "/finalize-order/"


class Pebble(contextlib.ExitStack):
    """It checks challenges at `http_port` and `tls_port`. `settings` are those of pebble's file."""

    def __init__(self, refused_nonces_percent: int = 0, **settings: object) -> None:
        super().__init__()
        self.port, management, dns, self.dns_management, self.http_port, self.tls_port = (free_port() for _ in range(6))
        self.ca = Authority(new_folder("pebble") / "ca", "pebble's servers")
        self.ca.issue("server")
        self.client = ssl.create_default_context(cafile=self.ca.cert())
        #: The path of each request that the CA has done.
        self.done: list[str] = []
        #: May answer in place of the CA, or call `forward`. With None, the request gets no answer.
        self.intercept: Callable[[Request], Response | None] = self.forward

        unused = [f"-{name}=" for name in ("http01", "https01", "tlsalpn01", "defaultIPv6")]
        command = [program("pebble-challtestsrv"), f"-dns01={HOST}:{dns}", f"-management={HOST}:{self.dns_management}", *unused]
        self.enter_context(Server("dns")).start(command, [dns, self.dns_management])
        server = self.enter_context(Server("pebble.json"))
        files = {"certificate": str(self.ca.cert("server")), "privateKey": str(self.ca.key("server"))}
        addresses = {"listenAddress": f"{HOST}:{self.port}", "managementListenAddress": f"{HOST}:{management}"}
        server.write(json.dumps({"pebble": {**files, **addresses, "httpPort": self.http_port, "tlsPort": self.tls_port, **settings}}))
        environment = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": "0", "PEBBLE_WFE_NONCEREJECT": str(refused_nonces_percent)}
        command = [program("pebble"), "-strict", "-config", server.file, "-dnsserver", f"{HOST}:{dns}"]
        server.start(command, [self.port, management], environment=environment)

        self.trust = ssl.create_default_context(cadata=fetch(management, "/roots/0", tls=self.client).body.decode())
        self.trust.verify_flags = NO_CHECK_TIME  # type: ignore[assignment]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.ca.cert("server"), self.ca.key("server"))
        self.relay = self.enter_context(Origin("relay", lambda request: self.intercept(request), tls=context))

    def forward(self, request: Request) -> Response:
        """Pebble makes its URLs from `Host`, so they lead to the relay."""
        answer = fetch(self.port, request.path, request.method, dict(request.headers), request.body or None, self.client)
        if answer.status < 300:
            self.done.append(request.path)
        return Response(answer.status, answer.body, {name: answer.headers[name] for name in KEPT if name in answer.headers})

    def count(self, prefix: str) -> int:
        return sum(path.startswith(prefix) for path in self.done)

    def acme(self, *domains: str, **more: object) -> dict[str, Any]:
        """The value of `tls.acme`."""
        return {"domains": domains, "directory": f"https://{self.relay.address}/dir", "ca": str(self.ca.cert()), **more}

    def flags(self, *more: str) -> list[str]:
        """Make a proxy order from this CA for its sites, and serve them on the ports that it checks."""
        acme = [f"directory=https://{self.relay.address}/dir", f"ca={self.ca.cert()}", *more]
        return [f"--https={HOST}:{self.tls_port}", f"--http={HOST}:{self.http_port}", *(f"--acme={setting}" for setting in acme)]

    def lead(self, domain: str, address: str | None) -> None:
        """Gives a name another address on loopback, or the usual one again."""
        request = {"host": f"{domain}.", "addresses": [address]}
        assert fetch(self.dns_management, "/add-a" if address else "/clear-a", "POST", body=json.dumps(request).encode()).status == 200

    def serial(self, connection: socket.socket, domain: str) -> str | None:
        """Of the certificate that the server shows for the domain, if that is from this CA. It closes the connection."""
        with connection, contextlib.suppress(OSError), self.trust.wrap_socket(connection, server_hostname=domain) as tls:
            return str((tls.getpeercert() or {})["serialNumber"])
        return None


class Forwarder:
    """Listens in the network of the thread that makes it, and joins each client with what `dial` returns."""

    def __init__(self, port: int, dial: Callable[[], socket.socket]) -> None:
        self.listener, self.dial = socket.create_server((HOST, port)), dial

    def __enter__(self) -> Forwarder:  # noqa: PYI034
        threading.Thread(target=self.accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.join, args=(self.listener.accept()[0],), daemon=True).start()

    def join(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, self.dial() as server:
            for one in (client, server):
                one.settimeout(None)
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            back = threading.Thread(target=copy, args=(server, client), daemon=True)
            back.start()
            copy(client, server)
            back.join()


def copy(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_WR)
