"""A change that a proxy of a cluster cannot take: what the command says, and who gets in meanwhile."""

from __future__ import annotations

import json

import pytest
from rig import free_port

from .harness import Origin, fetch

BROKEN = {"error_pages": {"403": {"file": "/absent/403.html"}}}
OUTSIDE, INSIDE = {"allow": ["10.0.0.0/8"]}, {"allow": ["127.0.0.0/8"]}
LOCKED = {"basic_auth": {"file": "/absent/users"}}
PATHS = ("/", "/admin", "/open")


@pytest.mark.parametrize(
    ("before", "refused", "statuses"),
    [
        ({}, {"rules": OUTSIDE}, [403, 403, 403]),
        ({}, {"rules": INSIDE}, [200, 200, 200]),
        ({}, {"rules": {"deny": ["127.0.0.1"]}}, [403, 403, 403]),
        ({}, {"rules": LOCKED}, [401, 401, 401]),
        ({"rules": INSIDE}, {"rules": OUTSIDE}, [403, 403, 403]),
        ({"rules": OUTSIDE}, {}, [403, 403, 403]),
        ({}, {"routes": [{"path": "/admin", "rules": OUTSIDE}]}, [200, 403, 200]),
        ({"routes": [{"path": "/open"}, {}]}, {"routes": [{"path": "/open"}, {"rules": OUTSIDE}]}, [403, 403, 200]),
        ({"routes": [{"path": "/"}]}, {"routes": [{"path": "/admin", "rules": LOCKED}, {"path": "/"}]}, [200, 403, 200]),
        ({"rules": OUTSIDE, "routes": [{"path": "/open", "rules": {"skip": ["allow"]}}]}, {"rules": OUTSIDE}, [403, 403, 403]),
        ({}, {"routes": [{"path": "/admin", "to": "inner"}]}, [200, 403, 200]),
        ({"routes": [{"path": "/admin"}]}, {"routes": [{"path": "/admin", "to": "inner"}]}, [200, 403, 200]),
        ({}, {"routes": [{"path": "/admin", "rules": {"answer": {"status": 404}}}]}, [200, 403, 200]),
        ({}, {"tls": {"certificates": [{"cert": "/absent/cert", "key": "/absent/key"}], "client_ca": "/absent/ca"}}, [403, 403, 403]),
    ],
    ids=json.dumps,
)
def test_a_refused_change_fails_its_command_and_its_guards_hold(operator, folder, before, refused, statuses):
    port, origin, file = free_port(), operator.enter_context(Origin()), folder / "web.json"

    def change(verb, settings):
        file.write_text(json.dumps({"listen": f"127.0.0.1:{port}", **settings}))
        return operator.attempt(f"service {verb} web --file", file)

    operator.proxy()
    operator.do('service create inner --set rules.allow=["10.0.0.0/8"]')
    assert change("create", before).returncode == 0
    operator.do("target add web", origin.address)
    at_first = [fetch(port, path).status for path in PATHS]
    done = change("update", {**refused, "rules": {**refused.get("rules", {}), **BROKEN}})
    assert done.returncode == 1 and "refuses it" in done.stderr and "/absent/" in done.stderr and not done.stdout
    assert [fetch(port, path).status for path in PATHS] == statuses
    assert change("update", before).returncode == 0
    assert [fetch(port, path).status for path in PATHS] == at_first


def test_a_refused_change_raises_no_rate(operator):
    operator.proxy()
    port = operator.web(Origin(), flags="--set rules.rate_limit.rate=1/m")
    operator.refuses("service update web --set rules.rate_limit.rate=1000/s --set rules.error_pages.403.file=/absent/403.html", "refuses it")
    assert [fetch(port).status for _ in range(3)][1:] == [429, 429]


def test_a_command_names_the_proxy_that_does_not_confirm_its_change(operator):
    proxy = operator.proxy()
    name = json.loads(operator.do("proxy list --output json"))["proxies"][0]["name"]
    with proxy.paused():
        done = operator.attempt(f"service create web --listen 127.0.0.1:{free_port()} -o json")
    assert f"the proxy {name} has not confirmed" in done.stderr and json.loads(done.stdout)["unconfirmed"] == [name]


def test_a_target_that_a_proxy_refuses_fails_only_its_own_command(operator):
    operator.proxy()
    operator.do(f"service create web --listen 127.0.0.1:{free_port()}")
    operator.refuses("target add web unix:/absent/socket", "--socket-dirs")
    operator.do("target add web 127.0.0.1:9")
    operator.do("service update web --policy least-connections")
