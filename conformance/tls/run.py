#!/usr/bin/env python3
"""run.py BINARY [WORD...]: TLS for clients and safe defaults, with certificates from openssl. Runs the tests that have a WORD in their name.

Each test starts its own node on loopback, on ports from 11000 on.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import resource
import socket
import ssl
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

from node import WAIT_S, Authority, Node, run, until
from pki import LOOPBACK, P256, P384, P521

FIRST_PORT = 11000
HANDSHAKES_MAX = 1024
DAYS_LEFT = 'certificate_expiry_days{certificate="server"}'


def is_served(connection: socket.socket) -> bool:
    """Whether an open connection gets an answer."""
    try:
        connection.sendall(b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n")
        answer = http.client.HTTPResponse(connection)
        answer.begin()
        return b"etcdserver" in answer.read()
    except (OSError, http.client.HTTPException):
        return False


def is_refused(node: Node, context: ssl.SSLContext) -> bool:
    try:
        return not is_served(node.handshake(context))
    except ssl.SSLError:
        return True


def test_one_port_serves_all_protocols_and_commands(node: Node) -> None:
    node.start(*node.ca.server_flags("server"))
    for offered, chosen in [(["http/1.1", "h2"], "h2"), (["http/1.1"], "http/1.1"), ([], None)]:
        context = node.ca.client_context("client")
        context.set_alpn_protocols(offered)
        connection = node.handshake(context)
        assert connection.selected_alpn_protocol() == chosen and (chosen == "h2" or is_served(connection))
    variables = {"ETCDCTL_CACERT": str(node.ca.cert()), "ETCDCTL_CERT": str(node.ca.cert("client")), "ETCDCTL_KEY": str(node.ca.key("client"))}
    for words, says in [
        ("put a hello", "OK"), ("get a", "hello"), ("status", "alone"), ("node list", "node1"), ("lock jobs -- echo held", "held"),
        ("bench put --count 8 --clients 2 --value-bytes 500000 --output json", '"errors":{}'), (f"snapshot save {node.folder}/saved", ""),
    ]:
        node.cli(words, says=says, **variables)
    run(["etcdctl", f"--endpoints=https://{node.address}", "member", "list"], f"https://{node.address}", **variables)
    node.cli("get a", fails="speaks only TLS")
    assert [node.get(path, node.port + 2)[0] for path in ("/livez", "/v1/kv/a", "/debug/vars")] == [200, 404, 404]


def test_bad_client_certificates_are_refused_with_advice(node: Node) -> None:
    ca, foreign = node.ca, Authority(node.folder / "foreign", "another CA")
    foreign.issue("client")
    ca.issue("expired", days=(-9, -1))
    ca.issue("early", days=(1, 9))
    ca.issue("revoked")
    ca.issue("elsewhere", hosts="DNS:elsewhere.example")
    ca.issue("server-only", usages="serverAuth")
    ca.self_sign("self-signed")
    node.start(*ca.server_flags("server"), f"--client-crl-file={ca.revoke('revoked')}", "--client-cert-allowed-hostname=app.example,localhost")
    trusts = f"--cacert={ca.cert()}"
    for flags, told, logged in [
        (ca.client_flags("expired"), "renew it", "expired on"),
        (ca.client_flags("early"), "check the clocks", "is not valid before"),
        (ca.client_flags("revoked"), "was revoked: issue a new one", "was revoked"),
        (ca.client_flags("elsewhere"), "check its CA, names and usages", "made for another name"),
        (ca.client_flags("server-only"), "check its CA, names and usages", "usage clientAuth"),
        (ca.client_flags("self-signed"), "use a certificate from its CA", "is self-signed or"),
        ([trusts, *foreign.client_flags("client")[1:]], "use a certificate from its CA", "a CA that is not trusted"),
        ([trusts], "name one with --cert and --key", "sent no certificate"),
    ]:
        node.log.write_text("")
        node.cli("get a", *flags, fails=told)
        node.logs(logged)
        node.serves()
    assert node.metric("handshake_failures_total") >= 8


def test_clients_refuse_a_node_with_another_name_or_ca(node: Node) -> None:
    node.ca.issue("server", hosts="DNS:elsewhere.example")
    node.start(ETCD_CERT_FILE=str(node.ca.cert("server")), ETCD_KEY_FILE=str(node.ca.key("server")))
    node.logs("clients that dial 127.0.0.1 will refuse the certificate")
    node.cli("get a", f"--cacert={node.ca.cert()}", fails="made for another name than 127.0.0.1")
    node.cli("get a", f"--endpoints=https://{node.address}", fails="a CA that is not trusted")
    node.cli("put a 1", "--insecure-skip-tls-verify", says="OK")


def test_a_node_does_not_start_with_bad_files_or_settings(node: Node) -> None:
    ca = node.ca
    ca.issue("expired", days=(-9, -1))
    ca.issue("early", days=(1, 9))
    cert, key, trusted = ca.server_flags("server")
    for flags, why in [
        (ca.server_flags("expired"), "renew it"),
        (ca.server_flags("early"), "check the clocks"),
        (ca.server_flags("missing"), "Check the path"),
        ([cert, f"--key-file={ca.key('client')}"], "the key does not match the certificate"),
        ([cert, f"--key-file={ca.cert()}"], "there is no complete private key"),
        ([cert], "name both"),
        ([trusted], "does nothing without TLS"),
        ([cert, key, "--client-cert-auth"], "name it in `trusted_ca_file`"),
        ([cert, key, trusted, f"--client-crl-file={ca.cert()}"], "there is no complete revocation list"),
        ([cert, key, "--tls-min-version=TLS1.1"], "use TLS1.2 or TLS1.3"),
        ([cert, key, "--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"], "exclude each other"),
        ([cert, key, "--cipher-suites=TLS_RSA_WITH_RC4_128_SHA"], "no listed cipher suite is supported"),
    ]:
        run([*node.serve, *flags], fails=why)
        run([*node.serve, *flags, "--check"], fails=why)
    ca.cert("server").write_bytes(b"\xef\xbb\xbf" + ca.cert("server").read_bytes().replace(b"\n", b"\r\n    "))
    ca.key("server").chmod(0o644)
    node.configure('[client_tls]\ncert_file = "~/server.crt"\nkey_file = "~/server.key"')
    [warning] = json.loads(run([*node.serve, "--check", "--output=json"], HOME=str(ca.folder)))["warnings"]
    assert "can read a private key" in warning
    node.configure(f'[peer_tls]\nsecret = "{"1" * 64}"')
    warnings = " ".join(json.loads(run([*node.serve, "--check", "--output=json", "--listen-metrics-urls=http://0.0.0.0:1"]))["warnings"])
    assert "can read the metrics" in warnings and "can read the secrets of the configuration" in warnings
    node.configure("")
    run([*node.serve, "--check", "--auto-tls"], "only with TLS")
    assert not node.data.exists()
    node.data.mkdir(0o755)
    node.start("--auto-tls", "--peer-auto-tls")
    assert node.data.stat().st_mode & 0o077 == 0


def test_half_written_files_leave_the_old_certificate_in_use(node: Node) -> None:
    ca = node.ca
    ca.issue("renewed", days=(-1, 200))
    node.start(*ca.server_flags("server"))
    opened_before = node.handshake(ca.client_context("client"))
    assert is_served(opened_before)
    cert, key = ca.cert("renewed").read_text(), ca.key("renewed").read_text()
    for path, text, logged in [
        (ca.cert("server"), cert[:200], "cut off or damaged: write the whole file"),
        (ca.cert("server"), cert, "the key does not match"),
        (ca.key("server"), key[:100], "write the whole key"),
    ]:
        path.write_text(text)
        node.logs(logged)
        node.serves()
        assert round(node.metric(DAYS_LEFT)) == 90 and node.metric("reload_failing") == 1
    ca.key("server").write_text(key)
    until("the new certificate is in use", lambda: round(node.metric(DAYS_LEFT)) == 200 and node.metric("reload_failing") == 0)
    assert node.handshake(ca.client_context("client")).getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(cert)
    assert is_served(opened_before)


def test_a_revocation_ends_open_connections_and_sessions(node: Node) -> None:
    ca = node.ca
    for name in ("first", "second"):
        ca.issue(name)
    ca.self_sign("pinned")
    node.start(*ca.server_flags("server"), f"--client-crl-file={ca.revoke('first')}")
    context = ca.client_context("second")
    revoked, other = node.handshake(context), node.handshake(ca.client_context("client"))
    assert is_served(revoked) and is_served(other)
    session = revoked.session
    ca.cert().write_text(ca.cert().read_text() + ca.cert("pinned").read_text())
    ca.revoke("second")
    until("the connection ends", lambda: not is_served(revoked))
    with context.wrap_socket(node.connect(), server_hostname="localhost", session=session) as resumed:
        assert not is_served(resumed)
    assert is_served(other)
    node.serves("pinned")


def test_a_trusted_leaf_or_a_revoked_ca_admits_nobody_else(node: Node) -> None:
    ca, trusted = node.ca, node.folder / "trusted.crt"
    ca.sign_with("ca", "intermediate", "CA:TRUE")
    ca.sign_with("intermediate", "of-intermediate")
    ca.sign_with("client", "of-leaf")
    trusted.write_text(ca.cert("client").read_text() + ca.cert("intermediate").read_text())
    node.start(*ca.server_flags("server")[:2], f"--trusted-ca-file={trusted}", f"--client-crl-file={ca.revoke('server')}")
    node.serves("of-intermediate")
    node.cli("get a", *ca.client_flags("of-leaf"), fails="does not trust the CA")
    ca.revoke("intermediate")
    until("the revocation counts", lambda: is_refused(node, ca.client_context("of-intermediate")))
    node.serves()


def test_certificates_that_etcd_accepts_are_accepted(node: Node) -> None:
    named = ("-addext", f"subjectAltName={LOOPBACK}")
    for number, key_kind in enumerate([P256, P384, P521]):
        ca = node.ca = Authority(node.folder / f"ca-{number}", "CA", key_kind)
        for digest in ("sha256", "sha384", "sha512"):
            ca.sign_with("ca", digest, "CA:FALSE", f"-{digest}", *named)
        ca.sign_with("ca", "marked-as-ca", "CA:TRUE", *named)
        ca.sign_with("ca", "policy", "CA:FALSE", "-addext", "certificatePolicies=critical,1.2.3.4")
        ca.issue("any-usage", usages="anyExtendedKeyUsage")
        ca.issue_without_extensions("v1")
        ca.sign_with("ca", "intermediate", "CA:TRUE", "-addext", "extendedKeyUsage=anyExtendedKeyUsage")
        ca.sign_with("intermediate", "chained")
        ca.cert("chained").write_text(ca.cert("chained").read_text() + ca.cert("intermediate").read_text())
        server = ["any-usage", "marked-as-ca", "sha512"][number]
        flags = [*ca.server_flags(server), *ca.server_flags(server, "--peer-")]
        run([*node.serve, *flags, "--check"], "is valid")
        node.start(*flags)
        for client in ("sha256", "sha384", "sha512", "marked-as-ca", "policy", "any-usage", "v1", "chained"):
            node.serves(client)
            run(["etcdctl", f"--endpoints=https://{node.address}", *ca.client_flags(client), "put", "a", "1"], "OK")
        if server != "any-usage":  # which OpenSSL does not take for a server
            context = ca.client_context("v1")
            context.maximum_version = ssl.TLSVersion.TLSv1_2
            assert is_served(node.handshake(context))
        node.stop()


def test_lenience_with_the_form_of_a_certificate_admits_no_forgery(node: Node) -> None:
    ca, twin = node.ca, Authority(node.folder / "twin", "our CA")
    node.start(*ca.server_flags("server"))
    twin.issue_without_extensions("v1")
    twin.sign_with("ca", "marked-as-ca", "CA:TRUE", "-sha512")
    twin.issue("any-usage", usages="anyExtendedKeyUsage")
    for forged in ("v1", "marked-as-ca", "any-usage"):
        node.cli("get a", f"--cacert={ca.cert()}", *twin.client_flags(forged)[1:], fails="does not trust the CA")
    ca.issue_without_extensions("v1")
    ca.sign_with("v1", "of-v1", "CA:FALSE", "-addext", "subjectKeyIdentifier=hash", "-config", "ca.cnf")
    ca.cert("of-v1").write_text(ca.cert("of-v1").read_text() + ca.cert("v1").read_text())
    ca.issue("for-servers", usages="serverAuth")
    ca.sign_with("ca", "unknown-demand", "CA:TRUE", "-addext", "1.2.3.4=critical,DER:0500")
    for client in ("of-v1", "for-servers", "unknown-demand"):
        assert is_refused(node, ca.client_context(client)), client


def test_the_check_refuses_what_a_handshake_would_refuse(node: Node) -> None:
    ca, other, weak = node.ca, Authority(node.folder / "other", "other"), Authority(node.folder / "weak", "weak", ("-newkey", "rsa:1024"))
    ca.issue("for-clients", usages="clientAuth")
    ca.issue("for-servers", usages="serverAuth")
    ca.issue("elsewhere", hosts="DNS:elsewhere")
    ca.sign_with("ca", "sha1", "CA:FALSE", "-sha1", "-addext", f"subjectAltName={LOOPBACK}")
    only_rsa = ["--tls-max-version=TLS1.2", "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]
    for flags, why in [
        (ca.server_flags("for-clients"), "is made for another purpose"),
        (ca.server_flags("sha1"), "has a signature that is not supported"),
        ([*ca.server_flags("server"), *only_rsa], "no TLS version or cipher suite in common"),
        ([*ca.server_flags("server")[:2], f"--trusted-ca-file={weak.cert()}"], "has a key that is not supported"),
        (ca.server_flags("for-clients", "--peer-"), "as a server: its certificate is made for another purpose"),
        (ca.server_flags("for-servers", "--peer-"), "as a client: its certificate is made for another purpose"),
        (ca.server_flags("sha1", "--peer-"), "unsupported signature"),
        (ca.server_flags("elsewhere", "--peer-"), "the subjectAltName 127.0.0.1"),
        ([*ca.server_flags("server", "--peer-")[:2], f"--peer-trusted-ca-file={other.cert()}"], "a CA that is not trusted"),
    ]:
        run([*node.serve, *flags, "--check"], fails=why)
    node.start(*ca.server_flags("for-clients"))
    node.logs("TLS for clients will fail")


def test_handshakes_that_never_finish_lock_nobody_out(node: Node) -> None:
    node.start(*node.ca.server_flags("server"))
    stalled = [node.connect() for _ in range(HANDSHAKES_MAX + 5)]
    for connection in stalled[-500:]:
        connection.sendall(b"\x16\x03\x01\x02\x00\x01")  # the beginning of a ClientHello
    node.serves()
    node.logs("the oldest of too many")
    for connection in stalled:
        with contextlib.suppress(ConnectionResetError):
            assert connection.recv(1) == b""
    node.logs("did not finish its handshake in time")
    until("all are counted", lambda: node.metric("handshake_failures_total") == len(stalled))


def test_versions_and_cipher_suites_can_be_limited(node: Node) -> None:
    context = node.ca.client_context("client")
    node.start(*node.ca.server_flags("server"), "--tls-max-version=TLS1.2", "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305")
    assert node.handshake(context).cipher()[:2] == ("ECDHE-ECDSA-CHACHA20-POLY1305", "TLSv1.2")
    context.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
    assert is_refused(node, context)
    node.stop()
    node.start(*node.ca.server_flags("server"), "--tls-min-version=TLS1.3")
    assert not is_refused(node, context)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    assert is_refused(node, context)


def test_clients_move_to_tls_one_by_one(node: Node) -> None:
    node.start()
    node.cli("put a before")
    node.cli("get a", "--insecure-skip-tls-verify", fails="does not speak TLS")
    node.stop()
    node.start("--auto-tls", "--client-allow-plain")
    pinned = node.folder / "pinned.crt"
    pinned.write_text((node.data / "fixtures/client/cert.pem").read_text())
    for url in (f"http://{node.address}", f"https://{node.address}"):
        node.cli("get a", f"--endpoints={url}", f"--cacert={pinned}", says="before")
        run(["etcdctl", f"--endpoints={url}", f"--cacert={pinned}", "member", "list"], url)
    run(["curl", "-s", "--noproxy", "*", "--cacert", str(pinned), "-d", "{}", f"{url}/v3/cluster/member/list"], url)
    with node.connect() as plain:
        assert is_served(plain) and node.metric("plain_connections") >= 1
    until("all plain clients are gone", lambda: node.metric("plain_connections") == 0)
    node.stop()
    assert not [path for path in (node.data, *node.data.rglob("*")) if path.stat().st_mode & 0o077]
    node.start("--auto-tls")
    node.cli("get a", f"--cacert={pinned}", says="before")
    node.cli("get a", fails="speaks only TLS")


def test_other_addresses_than_loopback_need_tls_or_consent(node: Node) -> None:
    node.start()
    node.stop()
    check = [*node.serve, "--check"]  # the same check as at a start, without opening a port
    for key, prefix, remedy in [("listen_peer", "--peer-", "[peer_tls]"), ("listen_client", "--", "[client_tls]")]:
        node.configure(f'{key} = "0.0.0.0:{node.port + 3}"')
        run(check, fails=remedy)
        run(check, fails="insecure = true")
        run([*check, "--insecure"], "other machines can reach")
        assert "other machines can reach" not in run([*check, *node.ca.server_flags("server", prefix)])
    run([*check, "--auto-tls", "--client-allow-plain"], fails="remove `allow_plain`")
    (node.data / "safe-defaults").unlink()  # as the earlier release leaves its folders
    run(check, "other machines can reach")


def test_plain_http_checks_host_and_origin(node: Node) -> None:
    def statuses(**headers: str) -> set[int]:
        return {node.get("/v3/kv/put", headers=headers, body='{"key":"YQ=="}')[0], node.get("/v1/kv/a", headers=headers)[0]}

    node.start("--host-whitelist=store.example")
    assert statuses() == statuses(host="localhost:1") == statuses(host="[::1]:1") == statuses(host="Store.example:1") == {200}
    assert statuses(host="other.example") == {421} and statuses(origin="http://other.example") == {403}
    node.stop()
    node.start()
    assert statuses(host="other.example") == {421}
    node.stop()
    (node.data / "safe-defaults").unlink()
    node.start()
    assert statuses(host="other.example") == {200} and statuses(host="other.example", origin="http://other.example") == {421}


def test_commands_log_in_by_password_or_certificate(node: Node) -> None:
    node.ca.issue("root")
    secret = node.ca.key("root")  # any bytes serve as the secret
    node.start(*node.ca.server_flags("server"), "--client-cert-auth", "--bcrypt-cost=4", f"--auth-token=jwt,sign-method=HS256,priv-key={secret},ttl=3s")
    flags = node.ca.client_flags("client")
    node.cli("put a hello --user root:secret", *flags, says="OK")  # no login is needed yet
    for words in ("user add root:secret", "auth enable"):
        run(["etcdctl", f"--endpoints=https://{node.address}", f"--command-timeout={WAIT_S}s", *flags, *words.split()])
    node.cli("get a", *flags, fails="permission denied")
    node.serves("root")
    node.spawn([node.binary, "watch", "a", "--rev=1", f"--endpoints={node.address}", "--user=root", "--password=secret", *flags])
    node.logs("hello")
    for words, says in [
        ("put a 1", "OK"), ("status", "alone"), ("keyspace list", "default"), ("bench login --count 4 --clients 1 --output json", '"errors":{}'),
        ("bench put --duration 4s --rate 20 --clients 1 --output json", '"errors":{}'),  # outlives its first token
    ]:
        node.cli(words, *flags, says=says, ETCDCTL_USER="root:secret")
    node.cli("get a --user root:wrong", *flags, fails="invalid user ID or password")


def test_dev_prints_how_to_use_its_certificates(node: Node) -> None:
    node.spawn([node.binary, "dev", "--tls", "--nodes=1", f"--port={node.port}", f"--data={node.folder}/with space"])
    node.logs("Ctrl-C stops")
    printed = re.findall(r"^  ((?:export|curl) .*)$", node.log.read_text(), re.MULTILINE)
    script = "\n".join([*printed, "etcdctl put a hello", f"'{node.binary}' get a"])
    assert '"health":"true"' in run(["bash", "-ec", script], "hello")


def main() -> int:
    if len(sys.argv) < 2:
        raise SystemExit(__doc__)
    binary, words = str(Path(sys.argv[1]).resolve()), sys.argv[2:] or [""]
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    tests = [test for name, test in globals().items() if name.startswith("test_") and any(word in name for word in words)]
    failed = 0
    for number, test in enumerate(tests):
        with tempfile.TemporaryDirectory(prefix="quorate-tls-") as folder, contextlib.ExitStack() as cleanup:
            node = Node(binary, Path(folder), FIRST_PORT + 5 * number, cleanup)
            try:
                test(node)
                print(f"ok     {test.__name__}", flush=True)
            except (AssertionError, OSError, ValueError, http.client.HTTPException, subprocess.SubprocessError):
                failed += 1
                print(f"FAILED {test.__name__}\n{traceback.format_exc()}{node.log.read_text()[-1500:]}", flush=True)
    print(f"tls: {len(tests) - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
