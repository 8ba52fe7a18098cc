"""`quorate proxy import`: with each file of `configurations`, nginx, HAProxy or Caddy does the same as our proxy with its import."""

import base64
import json
import ssl
import subprocess

import pytest
from rig import attempt, run

from .harness import Response, until
from .scene import ALWAYS_ADDED, CDN, FILES, OFFICE, Scene, without_additions

#: `forward_auth` sends the headers of all conventions.
TOLD_TO_LOGIN = {"x-forwarded-method", "x-forwarded-uri", "x-original-method", "x-original-uri", "x-original-url"}
#: In the office, and kept out all the same.
BANNED = "127.168.0.6"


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


def three_targets(scene):
    for number in (1, 2, 3):
        scene.target(f"10.0.0.{number}:8000")
    scene.start()


def asks(scene, host, statuses, **way):
    """Sends each request, like `/a` or `POST /a`, and expects its status."""
    for request, status in statuses.items():
        method, _, path = request.rpartition(" ")
        scene.ask(status, 8080, f"{method or 'GET'} {host}{path}", body=b"text" if method in ("POST", "PUT") else None, **way)


def judge(request):
    is_known = request.headers["Cookie"] == "session=ann"
    return Response(200, headers={"X-Auth-User": "ann"}) if is_known else Response(401)


def hosts_of_nginx(scene):
    three_targets(scene)
    asks(scene, "WWW.shop.example.com", {"/a?b": 200, "/cart/items?all": 200, "/cart?a": 301, "/cart": 301, "/carts": 200})
    for host in ("own.example.com", "unknown.test", "example.com", "a.b.example.com"):
        asks(scene, host, {"/a/b?c": 200, "/": 200})
    for host in ("example.org", "www.example.org"):
        asks(scene, host, {"/a/b?c=d": 301, "/": 301})


def locations(scene):
    three_targets(scene)
    paths = ("/", "/docs", "/docs/a", "/docsy", "/docs/a.PNG", "/assets/a.png", "/exact?a", "/exact/more", "/app/a", "/app/a.png", "/a.css")
    asks(scene, "a.example.com", {**dict.fromkeys(paths, 200), "/app/a.css": 410, "/assets": 301})
    paths = ("/old/a?b", "/new/a", "/strip/a/b?c", "/jump/a?b", "/u/ann?a=1", "/u/ann", "/u/ann/more", "/missing")
    asks(scene, "b.example.com", {**dict.fromkeys(paths, 200), "/inner/a": 404})


def guards_of_nginx(scene):
    three_targets(scene)
    asks(scene, "intranet.example.com", {"/": 403, "/public/a": 200, "/publicity": 403, "/ping": 200})
    asks(scene, "intranet.example.com", {"/": 200}, source=OFFICE)
    asks(scene, "unknown.test", {"/": 403}, source=BANNED)
    asks(scene, "files.example.com", {"/a": 401, "/shared/a": 200, "HEAD /shared/a": 200, "PUT /shared/a": 403, "/shared/.git/a": 403})
    asks(scene, "files.example.com", {"/shared/moved/a": 401, "PUT /shared/moved/a": 403})
    asks(scene, "files.example.com", {"/a": 200, "/.env": 403, "/.well": 403, "/.well-known/a": 200, "/.well-known/.a": 403}, headers=password("ann:secret"))
    asks(scene, "staff.example.com", {"/": 403})
    asks(scene, "staff.example.com", {"/": 200}, source=OFFICE)
    asks(scene, "staff.example.com", {"/": 403}, source=OFFICE, headers={"User-Agent": "A Spider"})


def maps(scene):
    scene.target("10.0.0.3:4180", judge)
    three_targets(scene)
    for cookie in ("a=b", "release=canary", "release=other"):
        asks(scene, "app.example.com", {"/a?b": 200}, headers={"Cookie": cookie})
    for kind in ("text/html", "application/activity+json"):
        asks(scene, "social.example.com", {"/a": 200, "POST /a": 200}, headers={"X-Kind": kind})
    asks(scene, "sso.example.com", {"/": 401, "/auth": 404})
    passed = scene.look(8080, "GET sso.example.com/", {"Cookie": "session=ann", "X-User": "root", "X-Auth-User": "root"})
    assert passed.arrivals[-1].headers["x-user"] == ["ann"]


def certbot(scene):
    scene.target("10.0.0.1:8000", lambda request: Response(302, headers={"Location": f"http://{request.headers['Host']}/in", "Set-Cookie": "a=b; Path=/"}))
    scene.target("10.0.0.2:8000")
    scene.start()
    scene.ask(301, 80, "GET blog.example.com/a?b")
    scene.ask(404, 80, "GET other.example.com/")
    assert scene.ask(302, 443, "GET blog.example.com/wiki/a", tls="blog.example.com").headers["set-cookie"] == ["a=b; Path=/wiki/"]
    scene.ask(200, 80, "GET api.example.com/")
    scene.ask(200, 443, "GET api.example.com/", tls="api.example.com")
    scene.ask(413, 443, "PUT api.example.com/", body=b"x" * 1025, tls="api.example.com")


def hosts_of_haproxy(scene):
    three_targets(scene)
    for host in ("shop.example.com", "STORE.example.com", "api.example.org", "a.apps.example.com"):
        asks(scene, host, {"/": 200, "/api/a?b": 200, "/apis": 200})
    upgrade = {"Upgrade": "WebSocket", "Connection": "Upgrade", "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Version": "13"}
    assert scene.look(8080, "GET shop.example.com/", upgrade).body == b"10.0.0.3:8000"
    asks(scene, "a.apps.example.com", {"DELETE /a": 503})
    asks(scene, "www.example.com", {"/a?b": 301})
    asks(scene, "apps.example.com", {"/": 503})


def guards_of_haproxy(scene):
    three_targets(scene)
    until("the backup stands in", lambda: scene.look(8080, "GET ops.example.com/status").status == 200)
    assert {scene.look(8080, "GET ops.example.com/status").body for _ in range(6)} == {b"10.0.0.3:8000"}
    asks(scene, "ops.example.com", {"/status": 200, "/": 403})
    asks(scene, "ops.example.com", {"/": 200}, source=OFFICE)
    asks(scene, "ops.example.com", {"/": 403, "/status": 403}, source=BANNED)
    asks(scene, "wiki.example.com", {"/a": 200, "POST /a": 401, "/a.bak": 403})
    asks(scene, "wiki.example.com", {"POST /a": 200}, headers=password("ann:secret"))
    asks(scene, "wiki.example.com", {"POST /a": 401}, headers=password("ann:wrong"))
    assert scene.look(8080, "GET unknown.test/alive", source=BANNED).status == 200


def hosts_of_caddy(scene):
    three_targets(scene)
    for host in ("shop.example.com", "store.example.com"):
        asks(scene, host, {"/": 200, "/api/a?b": 200, "/API/a": 200, "/api": 200, "/Health": 200, "/old": 301, "/old/a": 200})
    asks(scene, "a.example.com", {"/a?b": 200})
    asks(scene, "example.org", {"/": 404})


def handles(scene):
    three_targets(scene)
    asks(scene, "a.example.com", dict.fromkeys(("/", "/api", "/api/", "/api/a?b", "/API/v1/a", "/api/v1", "/api/docs/a"), 200))
    asks(scene, "b.example.com", dict.fromkeys(("/", "/u/ann?a", "/U/ann", "POST /u/ann", "POST /drafts/a", "PUT /a"), 200))


def guards_of_caddy(scene):
    scene.target("10.0.0.3:4180", judge)
    three_targets(scene)
    asks(scene, "admin.example.com", {"/": 403})
    asks(scene, "admin.example.com", {"/": 200}, source=OFFICE)
    asks(scene, "files.example.com", {"/a": 200, "/private/a": 401, "/PRIVATE/a": 401, "/a.BAK": 404, "/private/a.bak": 401})
    asks(scene, "files.example.com", {"/private/a": 200, "/private/a.bak": 404}, headers=password("ann:secret"))
    asks(scene, "sso.example.com", {"/": 401})
    passed = scene.look(8080, "GET sso.example.com/", {"Cookie": "session=ann", "X-Auth-User": "root"})
    assert passed.arrivals[-1].headers["x-auth-user"] == ["ann"]


def tls_of_caddy(scene):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(scene.ca.cert("site"), scene.ca.key("site"))
    scene.target("10.0.0.2:8443", tls=context)
    three_targets(scene)
    scene.ask(308, 8080, "GET a.example.com/a?b")
    for host in ("a.example.com", "b.example.com"):
        scene.ask(200, 443, f"GET {host}/a", tls=host)


STORIES = {
    "site.conf": site, "gateway.conf": gateway, "tools.conf": tools, "cdn.conf": cdn, "hosts.conf": hosts_of_nginx,
    "locations.conf": locations, "guards.conf": guards_of_nginx, "maps.conf": maps, "certbot.conf": certbot,
    "shop.cfg": shop, "acls.cfg": acls, "patroni.cfg": patroni, "sni.cfg": sni, "hosts.cfg": hosts_of_haproxy, "guards.cfg": guards_of_haproxy,
    "hosts.caddy": hosts_of_caddy, "handles.caddy": handles, "guards.caddy": guards_of_caddy, "tls.caddy": tls_of_caddy,
}


@pytest.mark.parametrize("original", FILES)
def test_clients_and_targets_see_the_same_as_with_the_original(binary, folder, original):
    scene = Scene(binary, folder)
    expected = scene.play(original, STORIES[original], Scene.original)
    seen = scene.play(original, STORIES[original], Scene.imported)
    assert len(seen) == len(expected)
    for ours, theirs in zip(seen, expected):
        assert without_additions(ours, theirs, ALWAYS_ADDED | TOLD_TO_LOGIN) == theirs


def test_a_guard_that_is_not_translated_fails_the_command_and_the_check(binary, folder):
    def quorate(*arguments):
        return subprocess.run([binary, "proxy", *arguments], cwd=folder, capture_output=True, text=True, check=False)

    text = "server {\r\n listen 8080;\r\n access_by_lua_file a.lua;\r\n location / { proxy_pass http://127.0.0.1:1; }\r\n}\r\n"
    (folder / "a.conf").write_text(text, encoding="utf-16")
    imported = quorate("import", "a.conf")
    assert imported.returncode != 0 and "undecided: 1" in imported.stderr
    (folder / "a.toml").write_text(imported.stdout)
    checked = quorate("--config", "a.toml", "--check")
    assert checked.returncode != 0 and "a.conf:3: access_by_lua_file" in checked.stderr
    report = json.loads(quorate("import", "a.conf", "--from", "nginx", "--output", "json").stdout)
    assert report["toml"] == imported.stdout
    assert [(note["verdict"], note["line"]) for note in report["notes"]] == [("undecided", 3)]


def test_a_template_of_nginx_is_filled_in_or_refused(binary, folder):
    file = folder / "site.conf.template"
    file.write_text("server { listen 8080; location ${CLOSED} { deny all; } location / { proxy_pass http://127.0.0.1:${APP_PORT}; } }")
    assert "needs the variable CLOSED" in attempt(binary, "proxy", "import", file).stderr
    text = run("env", "CLOSED=/admin", "APP_PORT=3000", binary, "proxy", "import", file)
    assert "^/admin" in text and "127.0.0.1:3000" in text
