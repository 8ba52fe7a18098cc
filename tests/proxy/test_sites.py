"""Many sites on one port: each has its own certificate, client check and fate."""

import base64
import collections
import contextlib
import http.client
import json
import ssl
import threading
import urllib.parse

import pytest
import rig
from rig import HOST, Authority, Cluster, free_port

from .harness import PATIENCE_S, Origin, Proxy, Response, fetch, service, until
from .layer4 import connect, read_all
from .test_services import Operator


def site(name, hosts, port, more=""):
    """It answers with its name."""
    listen = f'listen = "{HOST}:{port}"\n' if port else ""
    return f'[services.{name}]\nhosts = {json.dumps(hosts)}\n{listen}rules.answer.body = "{name}"\n{more}\n'


def files(ca, name):
    return f'tls.certificates = [{{ cert = "{ca.cert(name)}", key = "{ca.key(name)}" }}]\n'


def plain(port, host):
    answer = fetch(port, headers={"Host": host})
    return answer.body.decode() if answer.status == 200 else answer.status


def open_tls(port, name, context):
    client = http.client.HTTPConnection(name, timeout=PATIENCE_S)
    client.sock = context.wrap_socket(connect(port), server_hostname=name)
    return contextlib.closing(client)


def ask(client, host, path="/"):
    client.request("GET", path, headers={"Host": host})
    answer = client.getresponse()
    body = answer.read().decode()
    return body if answer.status == 200 else answer.status


def secure(port, name, context, host=None):
    try:
        with open_tls(port, name, context) as client:
            return ask(client, host or name)
    except OSError as error:
        return getattr(error, "reason", None) or "closed"


@pytest.fixture
def ca(folder):
    ca = Authority(folder / "ca", "sites")
    ca.issue("all", hosts="DNS:a.test,DNS:b.test,DNS:private.test,DNS:other.test")
    ca.issue("own", hosts="DNS:own.test")
    ca.issue("ann")
    ca.stranger = ssl.create_default_context(cafile=ca.cert())
    return ca


def test_a_host_chooses_its_site_and_a_service_without_hosts_gets_the_rest(binary):
    port = free_port()
    sites = site("a", ["a.test", "WWW.a.test"], port) + site("below", "*.a.test", port) + site("deep", "*.x.a.test", port)
    with Proxy(binary, sites) as proxy:
        hosts = ["A.test:80", "www.a.test.", "x.a.test", "y.z.a.test", "y.x.a.test", "b.test", HOST]
        assert [plain(port, host) for host in hosts] == ["a", "a", "below", "below", "deep", 404, 404]
        with contextlib.closing(http.client.HTTPConnection(HOST, port)) as client:
            assert [ask(client, "a.test"), ask(client, "x.a.test")] == ["a", "below"]
            proxy.reconfigure(site("below", "*.a.test", port) + service("rest", port, [], 'rules.answer.body = "rest"'))
            assert [ask(client, "a.test"), ask(client, "www.a.test")] == ["rest", "below"]


def test_a_request_must_fit_the_certificate_and_the_client_check_of_its_connection(binary, folder, ca):
    port, ann, stranger = free_port(), ca.client_context("ann"), ca.stranger
    others = Authority(folder / "others", "others")
    others.issue("bob")
    bob = ssl.create_default_context(cafile=ca.cert())
    bob.load_cert_chain(others.cert("bob"), others.key("bob"))
    text = site("a", "a.test", port, files(ca, "all")) + site("b", "b.test", port, files(ca, "all")) + site("own", "own.test", port, files(ca, "own"))
    text += site("private", "private.test", port, files(ca, "all") + f'tls.client_ca = "{ca.cert()}"')
    other = lambda authority: site("other", "other.test", port, files(ca, "all") + f'tls.client_ca = "{authority.cert()}"')
    with Proxy(binary, text + other(others)) as proxy:
        assert [secure(port, name, stranger) for name in ("a.test", "own.test", "nobody.test")] == ["a", "own", "TLSV1_UNRECOGNIZED_NAME"]
        assert [secure(port, "a.test", ann, host) for host in ("b.test", "own.test", "private.test", "nobody.test")] == ["b", 421, 421, 421]
        assert [secure(port, "private.test", client) == "private" for client in (ann, stranger, bob)] == [True, False, False]
        with open_tls(port, "other.test", bob) as first, open_tls(port, "other.test", bob) as second:
            assert [ask(first, "other.test"), ask(first, "private.test"), ask(second, "other.test")] == ["other", 421, "other"]
            proxy.reconfigure(text + other(ca))
            assert ask(second, "private.test") == 421, "it was checked against the CA of its time"
        assert secure(port, "other.test", ann, "private.test") == "private"


def test_a_session_of_a_public_site_cannot_be_resumed_at_a_private_one(binary, ca):
    port, context = free_port(), ca.stranger
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    text = site("a", "a.test", port, files(ca, "all")) + site("private", "private.test", port, files(ca, "all") + f'tls.client_ca = "{ca.cert()}"')
    with Proxy(binary, text):
        with open_tls(port, "a.test", context) as client:
            assert ask(client, "a.test") == "a"
            session = client.sock.session
        with context.wrap_socket(connect(port), server_hostname="a.test", session=session) as again:
            assert again.session_reused
        with pytest.raises(OSError):
            context.wrap_socket(connect(port), server_hostname="private.test", session=session).close()


def test_a_site_without_listen_has_https_and_the_redirect_and_no_way_round_its_client_check(binary, ca):
    https, http = free_port(), free_port()
    private = files(ca, "all") + f'tls.client_ca = "{ca.cert()}"\nroutes = [{{ path = "/open", rules.redirect_to_https = false }}]'
    text = site("a", "a.test", None, files(ca, "all")) + site("private", "private.test", None, private)
    text += site("b", "b.test", None, files(ca, "all") + "rules.redirect_to_https = false")
    with Proxy(binary, text, f"--https={HOST}:{https}", f"--http={HOST}:{http}", ports=[https, http]):
        for name in ("a.test", "private.test"):
            assert fetch(http, "/x?y", headers={"Host": name}).headers["Location"] == f"https://{name}:{https}/x?y"
        assert [secure(https, "a.test", ca.stranger), plain(http, "b.test"), plain(http, "nobody.test")] == ["a", "b", 404]
        assert fetch(http, "/open", headers={"Host": "private.test"}).status == 403


def test_an_optional_certificate_is_passed_on_and_cannot_be_claimed(binary, folder, ca):
    port, others = free_port(), Authority(folder / "others", "others")
    others.issue("bob")
    bob = ssl.create_default_context(cafile=ca.cert())
    bob.load_cert_chain(others.cert("bob"), others.key("bob"))
    more = files(ca, "ann") + f'tls.client_ca = "{ca.cert()}"\ntls.client_certificates = "optional"\n'
    more += 'rules.request_headers = { X-Der = "{certificate}", X-Pem = "{certificate_pem}", X-Verified = "{verified}" }'
    with Origin() as origin, Proxy(binary, service("web", port, [origin.address], more)):
        for client in (ca.client_context("ann"), ca.stranger):
            assert fetch(port, headers={"X-Der": "forged", "X-Verified": "SUCCESS"}, tls=client).status == 200
        with pytest.raises(OSError):
            fetch(port, tls=bob)
        ann, stranger = (request.headers for request in origin.requests)
        pem = ca.cert("ann").read_text()
        assert (ann["X-Verified"], urllib.parse.unquote(ann["X-Pem"]), base64.b64decode(ann["X-Der"])) == ("SUCCESS", pem, ssl.PEM_cert_to_DER_cert(pem))
        assert (stranger.get_all("X-Verified"), stranger["X-Der"] or "") == (["NONE"], "")


def test_a_site_of_a_file_whose_certificate_is_missing_holds_up_no_other(binary, folder, ca):
    port = free_port()
    broken = site("own", "own.test", port, files(ca, "later"))
    with Proxy(binary, site("a", "a.test", port, files(ca, "all")) + broken) as proxy:
        proxy.says("later.crt")
        assert "later.crt" in rig.attempt(binary, "proxy", "--check", "--config", proxy.file).stderr
        text = site("b", "b.test", port, files(ca, "all")) + broken
        proxy.reconfigure(text)
        assert [secure(port, name, ca.stranger) for name in ("b.test", "own.test")] == ["b", "TLSV1_UNRECOGNIZED_NAME"]
        ca.issue("later", hosts="DNS:own.test")
        proxy.reconfigure(text)
        assert secure(port, "own.test", ca.stranger) == "own"


def test_the_hosts_of_a_refused_site_do_not_fall_to_another_service(binary, ca):
    port = free_port()
    text = service("rest", port, [], files(ca, "all") + 'rules.answer.body = "rest"') + site("b", "b.test", port, files(ca, "missing"))
    with Proxy(binary, text + site("private", "private.test", port, files(ca, "all") + 'tls.client_ca = "missing.crt"')):
        assert [secure(port, name, ca.stranger) for name in ("a.test", "b.test", "private.test")] == ["rest", *["TLSV1_UNRECOGNIZED_NAME"] * 2]
        assert secure(port, "a.test", ca.stranger, "private.test") == 421
    with Proxy(binary, service("rest", port, []) + site("b", "b.test", port, 'rules.error_pages.5xx.file = "missing.html"')) as proxy:
        assert b"has a problem" in fetch(port, headers={"Host": "b.test"}).body
        assert "missing.html" in rig.attempt(binary, "proxy", "explain", f"http://b.test:{port}/", "--config", proxy.file).stderr


def test_neither_a_route_nor_a_mirror_leads_round_the_checks_of_a_site(binary, folder, ca):
    port, others = free_port(), Authority(folder / "others", "others")
    with Origin() as target, Origin() as open_mirror:
        optional = f'hosts = "b.test"\n{files(ca, "all")}tls.client_ca = "{others.cert()}"\ntls.client_certificates = "optional"'
        text = service("b", port, [target.address], optional) + service("closed", None, [target.address], 'rules.deny = ["127.0.0.0/8"]')
        routes = '{ path = "/b", to = "b" }, { path = "/closed", rules.mirror.to = "closed" }, { rules.mirror.to = "open" }'
        text += service("a", port, [open_mirror.address], f'hosts = "a.test"\n{files(ca, "all")}tls.client_ca = "{ca.cert()}"\nroutes = [{routes}]')
        text += service("open", None, [open_mirror.address]) + service("through", free_port(), [], 'routes = [{ to = "closed" }]')
        with Proxy(binary, text) as proxy, open_tls(port, "a.test", ca.client_context("ann")) as client:
            assert [ask(client, "a.test", path) for path in ("/b", "/closed", "/")] == [403, "origin", "origin"]
            until("the last one is copied", lambda: len(open_mirror.requests) == 3)
            assert not target.requests and "mirror sends nothing" in proxy.said()


def test_a_site_without_tls_has_its_own_timeouts_and_does_not_take_the_protocol_of_another_service(binary):
    port = free_port()
    with Proxy(binary, service("grpc", port, [], 'protocol = "http2"') + site("a", "a.test", port, 'timeouts.idle = "100ms"')), connect(port) as client:
        client.sendall(b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n")
        assert read_all(client).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize(("text", "said"), [
    (site("a", "a.test", 1) + site("b", "A.test", 1), "proxy.toml:7: services.b.hosts: the site a already has a.test"),
    (site("a", "a.test", None), "set acme.accept_terms = true in [proxy]"),
    (site("a", "a.test", 1, 'routes = [{ host = "admin.test", rules.deny = ["0.0.0.0/0"] }]'), "it never gets a request for admin.test"),
    (site("a", "https://a.test", 1), "is not a host"),
    (site("a", "a.test", 1, 'undecided = ["line 3: auth_ldap"]'), '"line 3: auth_ldap" is not translated'),
])
def test_a_check_says_what_a_site_lacks(binary, folder, text, said):
    (folder / "proxy.toml").write_text(text)
    done = rig.attempt(binary, "proxy", "--check", "--config", folder / "proxy.toml", "--state", folder)
    assert done.returncode != 0 and said in done.stderr


def test_a_check_warns_of_what_is_valid_and_hardly_meant(binary, folder, ca):
    text = site("plain", "a.test", 443) + site("lacking", "b.test", 1, files(ca, "own"))
    text += service("twice", 2, [f"{HOST}:3"], 'rules.mirror.to = "twice"\nhealth.command = "/bin/sh -c true"')
    text += service("ordered", 4, [], f'tls.acme = {{ domains = ["a.test"], directory = "https://{HOST}:1/" }}\nroutes = [{{ host = "c.test", to = "twice" }}]')
    (folder / "proxy.toml").write_text(text)
    done = rig.attempt(binary, "proxy", "--check", "--config", folder / "proxy.toml", "--state", folder)
    expected = ["443 without TLS", "is valid for b.test", "each request twice", "without arguments", "will lack c.test"]
    assert done.returncode == 0 and [said for said in expected if said not in done.stderr] == []


def test_in_a_cluster_each_site_has_its_own_owner_and_fate(binary, folder):
    with Operator(Cluster(binary, folder, 1).up()) as operator, Origin("ann") as of_ann, Origin("bob") as of_bob:
        port, root, bob = free_port(), "--user=root:root", "--user=bob:bob"
        operator.cluster.enable_auth()
        operator.cluster[0].user = ""  # each command names its user
        for line in ("user create bob:bob", "role create bob", "user grant-role bob bob", "role grant-permission bob readwrite quorate/services/bob/ --prefix"):
            operator.do(line, root)
        proxy = operator.proxy(root)
        operator.do(f"service create zoe --hosts ann.test --listen {HOST}:{port} --to {of_ann.address}", root)
        operator.do(f"service create bob --hosts bob.test --listen {HOST}:{port} --to {of_bob.address}", bob)
        until("both are served", lambda: [plain(port, "ann.test"), plain(port, "bob.test")] == ["ann", "bob"])
        operator.refuses(f"service update zoe --hosts x.test {bob}", "permission denied")
        operator.refuses(f"service update bob --hosts ann.test {root}", "already has ann.test")
        for change, said in [("--hosts bob.test,ann.test", "the site zoe already has ann.test"), ("--hosts bob.test --set accept_proxy_protocol=true", "do the same")]:
            operator.attempt(f"service update bob {change}", bob)
            proxy.says(said)
            assert [plain(port, "ann.test"), plain(port, "bob.test")] == ["ann", "bob"]
        operator.attempt("service update bob --hosts bob.test,ann.test --unset accept_proxy_protocol", bob)
        proxy.kill()
        proxy = operator.proxy(root, "--state", folder / "new")
        assert plain(port, "ann.test") == "ann", "a proxy that knows nothing decides in the same way"
        operator.do("service update zoe --hosts ann.test,www.ann.test", root)
        assert plain(port, "www.ann.test") == "ann"
        assert "for ann.test,www.ann.test" in operator.do("service list", root)
        assert of_ann.address in operator.do(f"proxy explain http://www.ann.test:{port}/", root)


def test_a_route_splits_its_requests_by_weight_and_each_service_keeps_its_guards(binary):
    port, others = free_port(), ""
    for name, rule in (("old", ""), ("new", 'rules.deny = ["127.0.0.0/8"]'), ("off", "")):
        others += service(name, None, [], f'rules.answer.body = "{name}"\n{rule}')
    with Proxy(binary, service("web", port, [], "routes = [{ split = { old = 3, new = 1, off = 0 } }]") + others):
        with contextlib.closing(http.client.HTTPConnection(HOST, port)) as client:
            counts = collections.Counter(ask(client, "a.test") for _ in range(800))
        assert set(counts) == {"old", 403} and 520 < counts["old"] < 680


def test_a_mirror_gets_what_the_target_gets_and_the_client_does_not_wait_for_it(binary):
    port, may_answer = free_port(), threading.Event()
    with Origin() as origin, Origin("mirror", lambda _: may_answer.wait(PATIENCE_S) and Response(500)) as mirror:
        rules = 'rules = { mirror.to = "next", rewrite = "/v2{path}", request_headers = { X-Added = "1", X-Real-IP = false } }\n'
        rules += 'routes = [{ path = "/closed", rules.deny = ["127.0.0.0/8"] }, { path = "/quiet", rules.mirror = { to = "next", percent = 0 } }]'
        with Proxy(binary, service("web", port, [origin.address], rules) + service("next", None, [mirror.address])):
            assert [fetch(port, path).status for path in ("/closed", "/quiet")] == [403, 200]
            assert fetch(port, "/large", "PUT", body=b"x" * ((1 << 20) + 1)).body == b"origin"
            for count, (method, body) in enumerate([("GET", None), ("POST", b""), ("POST", b"x" * 200_000), ("PUT", iter([b"in ", b"chunks"]))], 1):
                assert fetch(port, "/a?b", method, {"X-Own": "2", "X-Forwarded-For": "192.0.2.1"}, body).body == b"origin"
                until("the copy arrives", lambda count=count: len(mirror.requests) == count)
                original, copy = ((it.method, it.path, sorted(it.headers.items()), it.body) for it in (origin.requests[-1], mirror.requests[-1]))
                assert copy == original and copy[1] == "/v2/a?b"
            may_answer.set()


def test_a_target_with_any_certificate_is_reached_only_on_request(binary, ca):
    context, ports = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), [free_port(), free_port()]
    context.load_cert_chain(ca.cert("own"), ca.key("own"))
    with Origin(tls=context) as origin:
        text = service("strict", ports[0], [origin.address], "target_tls = {}") + service("lax", ports[1], [origin.address], "target_tls.unverified = true")
        with Proxy(binary, text):
            assert [fetch(port).status for port in ports] == [502, 200]


def test_explain_says_what_the_proxy_does(binary):
    port = free_port()
    with Origin("pages") as pages, Origin("api") as api:
        routes = """routes = [
          { path = "/old", rules.redirect = { to = "/new", status = 301 } },
          { path = "/api", methods = "POST", to = "api" },
          { cookie_patterns = { beta = "^1$" }, query = { v = "2" }, to = "api" },
          { pattern = '[.]php$', rules.answer.status = 410 },
        ]"""
        text = service("shop", port, [pages.address], f'hosts = ["shop.test", "*.shop.test"]\n{routes}') + service("api", None, [api.address])
        with Proxy(binary, text + service("empty", port, [], 'hosts = "empty.test"')) as proxy:
            explain = lambda url, *flags: rig.run(binary, "proxy", "explain", url, "--config", proxy.file, *flags)
            outcomes = set()
            for request in [
                "GET shop.test/", "GET a.SHOP.test/old/x", "POST shop.test/api/a", "GET shop.test/api/a", "POST shop.test//api/./a",
                "POST shop.test/api%2Fa", "GET shop.test/?v=2", "GET shop.test/?v=1", "GET shop.test/a.php", "GET other.test/", "GET empty.test/",
            ]:
                method, host, path = request.replace("/", " /", 1).split()
                [way] = json.loads(explain(f"http://{host}:{port}{path}", "-X", method, "-H", "Cookie: beta=1", "--output=json"))["ways"]
                answer = fetch(port, path, method, {"Host": host, "Cookie": "beta=1"})
                outcome = way["answer"]["status"] if way["answer"] else way["destinations"][0]["targets"][0]
                assert outcome == {b"pages": pages.address, b"api": api.address}.get(answer.body, answer.status), request
                outcomes.add(outcome)
            assert outcomes == {pages.address, api.address, 301, 400, 404, 410, 503}
            lines = [" ".join(line.split()) for line in explain(f"http://a.shop.test:{port}//api", "-X", "POST").splitlines()]
            assert lines[1:] == [
                "site shop, by its host *.shop.test", "path /api, its normal form", 'route 2: methods ["POST"], path /api', "to api", f"targets {api.address}",
            ]
            assert f"There is http on {HOST}:{port}" in rig.attempt(binary, "proxy", "explain", "https://shop.test/", "--config", proxy.file).stderr
