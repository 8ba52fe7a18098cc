"""The configurations of the migration page: each one of nginx and HAProxy does the same as its translation, and every translation loads."""

import base64
import ssl

import pytest
from rig import run

from .harness import Response, until
from .scene import ALWAYS_ADDED, CDN, FILES, OFFICE, Scene, without_additions

#: `forward_auth` sends the headers of all conventions.
TOLD_TO_LOGIN = {"x-forwarded-method", "x-original-method", "x-original-uri", "x-original-url"}


def password(text):
    return {"Authorization": "Basic " + base64.b64encode(text.encode()).decode()}


def site(scene):
    def answer(request):
        kind = "image/png" if request.path.endswith(".png") else "application/json"
        return Response(body=b"[1]" * (1000 if "large" in request.path else 1), headers={"Content-Type": kind})

    scene.target("/run/app.sock", answer)
    scene.start()
    scene.ask(301, 80, "GET example.com/a%20b?c=d")
    scene.ask(301, 80, "HEAD www.example.com/")
    scene.ask(301, 443, "GET www.example.com/a?b", tls="www.example.com")
    scene.ask(200, 443, 'GET example.com/q?query=up{job="node"}', {"X-Real-IP": "192.0.2.1", "X-Forwarded-For": "192.0.2.1"}, tls="example.com")
    assert scene.ask(200, 443, "GET example.com/large", {"Accept-Encoding": "gzip"}, tls="example.com").headers["content-encoding"] == ["gzip"]
    scene.ask(200, 443, "GET example.com/large", tls="example.com")
    scene.ask(200, 443, "GET example.com/large.png", {"Accept-Encoding": "gzip"}, tls="example.com")
    scene.ask(200, 443, "PUT example.com/upload", body=b"x" * (1 << 20), tls="example.com")
    scene.ask(413, 443, "PUT example.com/upload", {"Content-Length": str((1 << 20) + 1)}, tls="example.com")


def gateway(scene):
    first, _, pages = (scene.target(address) for address in ("10.0.0.1:9000", "10.0.0.2:9000", "10.0.0.3:3000"))
    scene.start()
    for path in ("/", "/health", "/health/more", "/api/", "/api/a/b?c=d", "/apis", "/users/17?full=1", "/users/ann", "/users/17/more"):
        scene.ask(200, 8080, f"GET example.com{path}")
    scene.ask(403, 8080, "GET example.com/metrics")
    scene.ask(403, 8080, "GET example.com/%6Detrics", {"X-Forwarded-For": OFFICE})
    scene.ask(200, 8080, "GET example.com/metrics", source=OFFICE)
    for status in (200, 200, 200, 429):
        scene.ask(status, 8080, "POST example.com/login", body=b"user=ann")
    scene.ask(200, 8080, "POST example.com/login", body=b"user=bob", source=OFFICE)
    first.stop()
    assert scene.ask(200, 8080, "GET example.com/api/a").body == b"10.0.0.2:9000"
    pages.stop()
    assert scene.ask(502, 8080, "GET example.com/").body == b"<h1>Back soon</h1>"


def tools(scene):
    def login(request):
        status = {"session=ann": 202, "session=bob": 403}.get(request.headers["Cookie"], 401)
        return Response(status, headers={"X-User": "ann"} if status == 202 else {})

    scene.target("10.0.0.1:9090")
    scene.target("10.0.0.2:4180", login)
    scene.target("10.0.0.3:3000")
    scene.start()
    scene.ask(401, 8080, "GET prometheus.example.com/graph")
    scene.ask(401, 8080, "GET alerts.example.com/", password("ann:wrong"))
    scene.ask(401, 8080, "GET alerts.example.com/", password("bob:secret"))
    scene.ask(200, 8080, "GET alerts.example.com/", password("ann:secret"))
    scene.ask(401, 8080, "GET wiki.example.com/page?a", {"X-User": "ann"})
    scene.ask(403, 8080, "GET wiki.example.com/page", {"Cookie": "session=bob"})
    passed = scene.ask(200, 8080, "POST wiki.example.com/page?a", {"Cookie": "session=ann", "X-User": "root"}, b"text")
    assert passed.arrivals[-1].headers["x-user"] == ["ann"]


def cdn(scene):
    targets = [scene.target(f"10.0.0.{number}:8000", name="app") for number in (1, 2)]
    scene.start()
    scene.ask(200, 8080, "GET example.com/a?b")
    scene.ask(204, 8080, "OPTIONS example.com/a")
    scene.ask(403, 8080, "GET example.com/", {"X-Forwarded-For": "203.0.113.7"}, source=CDN)
    scene.ask(403, 8080, "GET example.com/", {"X-Forwarded-For": f"198.51.100.1, 203.0.113.7, {CDN}"}, source=CDN)
    # Quorate adds the CDN to X-Forwarded-For, which nginx passes on as it is.
    passed = scene.look(8080, "GET example.com/", {"X-Forwarded-For": "203.0.113.7, 198.51.100.1"}, source=CDN)
    assert passed.arrivals[0].headers["x-real-ip"] == ["198.51.100.1"]
    clients = [f"198.51.100.{number}" for number in range(10, 40)]
    for client in clients * 3:
        scene.look(8080, "GET example.com/", {"X-Forwarded-For": client}, source=CDN)
    first, second = ({request.headers["X-Real-IP"] for request in target.requests} & {*clients} for target in targets)
    assert first and second and not first & second


def shop(scene):
    targets = [scene.target(f"10.0.0.{number}:8000", name="app") for number in (1, 2)]
    scene.target("10.0.0.3:8000", name="sorry")
    scene.start()

    def count(target):
        return sum(request.path == "/cart" for request in target.requests)

    scene.ask(301, 80, "GET example.com/cart?a")
    cookie = {"Cookie": scene.ask(200, 443, "GET example.com/cart", tls="example.com").headers["set-cookie"][0].partition(";")[0]}
    for _ in range(10):
        assert "set-cookie" not in scene.look(443, "GET example.com/cart", cookie, tls="example.com").headers
    other, own = sorted(targets, key=count)
    assert (count(other), count(own)) == (0, 11)
    own.stop()
    until("the session moves", lambda: scene.look(443, "GET example.com/cart", cookie, tls="example.com").status == 200)
    assert count(other) == 1
    other.stop()
    until("the backup answers", lambda: scene.look(443, "GET example.com/", tls="example.com").body == b"sorry")


def acls(scene):
    for address in ("10.0.0.1:9000", "10.0.0.2:9000", "10.0.0.3:3000"):
        scene.target(address)
    scene.start()
    for path in ("/", "/robots.txt", "/help/more", "/administration"):
        scene.ask(200, 8080, f"GET example.com{path}")
    scene.ask(302, 8080, "GET example.com/help")
    scene.ask(403, 8080, "GET example.com/admin", password("ann:secret"))
    scene.ask(401, 8080, "GET example.com/admin/users", source=OFFICE)
    scene.ask(200, 8080, "GET api.example.com/admin/users", password("ann:secret"), source=OFFICE)
    scene.ask(200, 8080, "DELETE API.example.org/orders/1?force", {"X-Client": "192.0.2.1"})
    scene.ask(200, 8080, "POST api.example.com/orders", body=b"{}")
    for status in (200, 200, 200, 200, 200, 429):
        scene.ask(status, 8080, "GET api.example.com/orders", {"X-Api-Key": "one"})
    scene.ask(200, 8080, "HEAD api.example.org/orders", {"X-Api-Key": "two"})


def patroni(scene):
    primary, checks = [1], []

    def reached():
        try:
            return scene.look(5000, "GET db/").body
        except OSError:
            return None

    for number in (1, 2):
        scene.target(f"10.0.0.{number}:5432", name=f"db{number}")
        checks.append(scene.target(f"10.0.0.{number}:8008", lambda _, number=number: Response(200 if number in primary else 503)))
    scene.start()
    until("the replica is out", lambda: len(checks[1].requests) > 4 and {reached() for _ in range(6)} == {b"db1"})
    scene.ask(200, 5000, "GET db/")
    session = scene.connect(5000)
    session.request("GET", "/")
    assert session.getresponse().read() == b"db1"
    primary.clear()
    try:
        assert session.sock.recv(1) == b""
    except ConnectionResetError:
        pass
    assert {reached() for _ in range(4)} == {None}
    primary.append(2)
    until("the promoted one is in", lambda: reached() == b"db2")
    scene.ask(200, 5000, "GET db/")


def sni(scene):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(scene.ca.cert("site"), scene.ca.key("site"))
    for number, name in enumerate(("git", "apps", "web"), 1):
        scene.target(f"10.0.0.{number}:8443", name=name, tls=context)
    scene.start()
    names = {"git.example.com": "git", "GIT.example.com": "git", "a.b.apps.example.com": "apps", "apps.example.com": "web", "": "web"}
    for name, target in names.items():
        assert scene.ask(200, 443, "GET example.com/", tls=name).body == target.encode()


STORIES = {
    "site.conf": site, "gateway.conf": gateway, "tools.conf": tools, "cdn.conf": cdn,
    "shop.cfg": shop, "acls.cfg": acls, "patroni.cfg": patroni, "sni.cfg": sni,
}


@pytest.mark.parametrize("original", [file for file in FILES if not file.endswith(".toml")])
def test_clients_and_targets_see_the_same_as_with_the_original(binary, folder, original):
    scene = Scene(binary, folder)
    expected = scene.play(original, STORIES[original])
    seen = scene.play(original.partition(".")[0] + ".toml", STORIES[original])
    assert len(seen) == len(expected)
    for ours, theirs in zip(seen, expected):
        assert without_additions(ours, theirs, ALWAYS_ADDED | (TOLD_TO_LOGIN if original == "tools.conf" else set())) == theirs


def test_each_translation_is_valid_and_has_no_setting_without_effect(binary, folder):
    Scene(binary, folder)
    translations = [file for file in FILES if file.endswith(".toml")]
    assert len(translations) == 12
    for file in translations:
        (folder / file).write_text(FILES[file])
        said = run("sh", "-c", '"$0" proxy --config "$1" --check 2>&1', binary, folder / file)
        assert said.strip() == "the configuration is valid", file
