"""Settings without effect: a restriction is enforced or refused, and what is merely redundant gets a warning."""

from __future__ import annotations

import json
import ssl

import pytest
from rig import HOST, attempt, free_port

from .harness import Origin, Proxy, fetch, service, until

ROUTE = 'routes = [{ path = "/admin", to = "admin" }]\n'


def tls_of(ca, client_ca=None) -> dict:
    demand = {"client_ca": str(client_ca)} if client_ca else {}
    return {"certificates": [{"cert": str(ca.cert("server")), "key": str(ca.key("server"))}], **demand}


def toml_of(ca, client_ca=None) -> str:
    certificates = f'tls.certificates = [{{ cert = "{ca.cert("server")}", key = "{ca.key("server")}" }}]\n'
    return certificates + (f'tls.client_ca = "{client_ca}"\n' if client_ca else "")


def client(ca, name: str | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=ca.cert())
    if name:
        context.load_cert_chain(ca.cert(name), ca.key(name))
    return context


def test_only_a_port_with_the_same_client_ca_leads_to_a_service_that_has_one(binary, ca):
    plain, open_tls, other, same, own = (free_port() for _ in range(5))
    copy = ca.cert().with_name("other.pem")
    copy.write_text(ca.cert().read_text())
    with Origin() as origin:
        text = service("admin", own, [origin.address], toml_of(ca, ca.cert()))
        text += service("plain", plain, [], ROUTE) + service("open", open_tls, [], ROUTE + toml_of(ca))
        text += service("other", other, [], ROUTE + toml_of(ca, copy)) + service("same", same, [], ROUTE + toml_of(ca, ca.cert()))
        with Proxy(binary, text) as proxy:
            refused = [fetch(plain, "/admin"), fetch(open_tls, "/admin", tls=client(ca, "client")), fetch(other, "/admin", tls=client(ca, "client"))]
            assert [answer.status for answer in refused] == [403] * 3 and not origin.requests
            assert [fetch(port, "/admin", tls=client(ca, "client")).status for port in (same, own)] == [200] * 2
            proxy.says("each client of this route is refused", times=3)


def test_stored_services_fail_closed_too(operator, ca):
    port = free_port()
    with Origin() as origin:
        operator.do(f"service create admin --to {origin.address}")
        operator.do("service create web --file -", text=f'listen = "{HOST}:{port}"\n{ROUTE}')
        operator.proxy()
        guarded = {"listen": f"{HOST}:{free_port()}", "routes": [{"path": "/admin", "rules": {"allow": ["10.0.0.0/8"]}}]}
        assert operator.api("PATCH /v1/services/admin", guarded)[0] == 409
        for settings, why in [({"tls": tls_of(ca, ca.cert())}, "tls.client_ca"), (guarded, "round the guards")]:
            operator.do("put quorate/services/admin/settings {}")
            until("it is open", lambda: fetch(port, "/admin").status == 200)
            operator.do("put quorate/services/admin/settings", json.dumps(settings))
            until("it is closed", lambda: fetch(port, "/admin").status == 403)
            assert why in operator.api("GET /v1/services/web")[1]["warnings"][0]


def test_a_redundant_file_loads_with_a_warning_at_the_check_the_start_and_a_reload(binary):
    port = free_port()
    with Origin() as origin:
        text = service("web", port, [origin.address], '[[services.web.routes]]\npath = "/a"\n[[services.web.routes]]\npath = "/a/b"')
        with Proxy(binary, text) as proxy:
            warning = f"{proxy.file}:6: services.web.routes.2: route 1 takes all its requests"
            checked = attempt(binary, "proxy", "--config", proxy.file, "--check")
            assert (checked.returncode, checked.stdout) == (0, "the configuration is valid\n") and f"warning: {warning}" in checked.stderr
            proxy.says(warning)
            proxy.write(text + service("lost", None, [origin.address]))
            proxy.says("proxy.toml:8: services.lost: no port and no route")
            proxy.write(text + 'rules.deny = ["10.0.0.0/8"]')
            proxy.says("the rules of route 2 would keep nobody out")
            assert fetch(port, "/a/b").status == 200


ALLOW = 'rules.allow = ["10.0.0.0/8"]'
JUDGED = 'rules.forward_auth = { service = "auth", copy_headers = ["X-User"] }'


@pytest.mark.parametrize(
    ("routes", "why"),
    [
        (
            f'{{ host = "a.test", path = "/admin", {ALLOW} }}, {{ host = "b.test" }}, {{ host = ["a.test", "b.test"], path = "/admin", {ALLOW} }}',
            "the rules of route 3 would keep nobody out, since route 2 takes its requests for b.test",
        ),
        (f'{{ headers = {{ x-user = "root" }}, {JUDGED} }}', "any client could choose it by sending x-user"),
        ('{ headers = { x-user = "root" }, to = "app" }', "any client could choose it by sending x-user"),
    ],
)
def test_a_route_whose_condition_misleads_about_access_is_refused(binary, folder, routes, why):
    others = service("app", None, ["127.0.0.1:2"], JUDGED) + service("auth", None, ["127.0.0.1:3"])
    (folder / "proxy.toml").write_text(service("web", 1, ["127.0.0.1:2"], f"routes = [{routes}]") + others)
    checked = attempt(binary, "proxy", "--config", folder / "proxy.toml", "--check")
    assert checked.returncode == 1 and why in checked.stderr


def test_a_change_in_a_cluster_is_answered_with_its_warnings(operator):
    proxy = operator.proxy()
    done = operator.attempt("service create web --set accept_proxy_protocol=true")
    warning = "services.web.accept_proxy_protocol: it has no effect without `listen`"
    assert done.returncode == 0 and f"warning: {warning}" in done.stderr
    for shown in (operator.do("service list"), operator.do("service show web --over 50ms"), str(operator.api("GET /v1/services"))):
        assert warning in shown
    proxy.says(warning)
    assert operator.attempt("service create other --policy random").stderr == ""
    assert "warnings" not in operator.api("PATCH /v1/services/web", {"listen": f"{HOST}:{free_port()}"})[1]


def test_a_guard_on_admin_is_warned_of_until_it_covers_other_spellings(binary, folder):
    def said(condition):
        (folder / "proxy.toml").write_text(service("web", 80, ["10.0.0.1:80"], f'routes = [{{ {condition}, rules.allow = ["10.0.0.0/8"] }}]'))
        checked = attempt(binary, "proxy", "--config", folder / "proxy.toml", "--check")
        assert checked.returncode == 0
        return checked.stdout + checked.stderr

    advice = r"pattern = '(?i)^/admin(/|\.|$)'"
    assert "lets /ADMIN and /admin.php pass" in said('path = "/admin"') and advice in said('path = "/admin/"')
    assert "lets" not in said(advice) + said('path = "/api"')
