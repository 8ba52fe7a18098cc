"""The automatic certificates of many sites, from pebble on loopback. No test runs a proxy without naming that directory."""

import base64
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import HOST, Cluster, free_port

from .harness import Origin, Proxy, Response, fetch, service, until
from .layer4 import connect
from .pebble import ACCOUNT, ORDER, Forwarder, Pebble
from .test_acme import Machine, report, toml
from .test_services import Operator

NOWHERE = "127.0.0.9"


def sites(names):
    return "".join(service(name, None, [], f'hosts = "{name}.test"') for name in names)


def payload(request):
    encoded = json.loads(request.body)["payload"]
    return json.loads(base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4)))


def has_certificate(pebble, name):
    return pebble.serial(connect(pebble.tls_port), name)


def test_two_lines_give_a_site_https_and_all_sites_share_one_account(binary, folder):
    with Pebble() as pebble, Origin() as origin:
        pebble.lead("moved.test", NOWHERE)
        text = service("web", None, [origin.address], 'hosts = "web.test"') + sites(["moved", *(f"s{number}" for number in range(10))])
        with Proxy(binary, text, "--state", folder, *pebble.flags(), ports=[pebble.tls_port]) as proxy:
            until("they have certificates", lambda: all(has_certificate(pebble, f"{name}.test") for name in ["web", *(f"s{n}" for n in range(10))]))
            with pebble.trust.wrap_socket(connect(pebble.tls_port), server_hostname="web.test") as client:
                client.sendall(b"GET / HTTP/1.0\r\nHost: web.test\r\n\r\n")
                assert client.makefile("rb").read().endswith(b"origin")
            assert fetch(pebble.http_port, headers={"Host": "web.test"}).headers["Location"] == f"https://web.test:{pebble.tls_port}/"
            proxy.says("has failed for moved.test")
            assert (pebble.count(ACCOUNT), has_certificate(pebble, "moved.test")) == (1, None)


def test_a_name_that_fails_is_left_out_of_the_certificate_until_it_works(binary, folder):
    with Pebble() as pebble:
        pebble.lead("moved.test", NOWHERE)
        admin, acme = free_port(), pebble.acme("a.test", "b.test", "moved.test")
        start = lambda: Proxy(binary, service("web", pebble.tls_port, [], toml(acme)), "--state", folder, "--admin", f"{HOST}:{admin}")
        with start():
            until("the others have a certificate", lambda: has_certificate(pebble, "a.test"))
            found = report(admin)
            assert sorted(found["domains"]) == ["a.test", "b.test"] and "has failed for moved.test" in found["problem"]
            assert pebble.count(ORDER) == 3, "one for each challenge, and one without the name"
        pebble.lead("moved.test", None)
        file = folder / "acme" / "web.json"
        record = json.loads(file.read_text())
        record["failure"]["retry_at"], record["challenge"] = 0, "tls-alpn-01"
        file.write_text(json.dumps(record))
        with start():
            until("it has all names", lambda: has_certificate(pebble, "moved.test"))
            until("the problem is gone", lambda: not report(admin)["problem"])


def test_a_name_that_is_left_out_keeps_its_earlier_certificate(binary, folder):
    with Pebble() as pebble:
        text = lambda *hosts: service("web", None, [], f"hosts = {json.dumps(hosts)}")
        refusal = {"type": "urn:ietf:params:acme:error:rejectedIdentifier", "detail": 'Cannot issue for "b.test"', "status": 400}
        with Proxy(binary, text("a.test", "b.test"), "--state", folder, *pebble.flags(), ports=[pebble.tls_port]) as proxy:
            first = until("it has a certificate", lambda: has_certificate(pebble, "b.test"))
            is_refused = lambda request: request.path == ORDER and "b.test" in str(payload(request))
            pebble.intercept = lambda request: Response(400, json.dumps(refusal).encode()) if is_refused(request) else pebble.forward(request)
            proxy.reconfigure(text("a.test", "b.test", "c.test"))
            second = until("the new name has a certificate", lambda: has_certificate(pebble, "c.test"))
            assert [has_certificate(pebble, name) for name in ("a.test", "b.test")] == [second, first]
        with Proxy(binary, text("a.test", "b.test", "c.test"), "--state", folder, *pebble.flags(), ports=[pebble.tls_port]):
            assert has_certificate(pebble, "b.test") == first


def test_failed_orders_do_not_use_up_the_limit_of_their_domain(binary, folder):
    with Pebble() as pebble:
        pebble.lead("moved.x.test", NOWHERE)
        moved, flags = service("moved", None, [], 'hosts = "moved.x.test"'), pebble.flags("orders_per_domain_max=2")
        with Proxy(binary, moved, "--state", folder, *flags, ports=[pebble.tls_port]) as proxy:
            proxy.says("has failed for moved.x.test", times=2)
            proxy.reconfigure(moved + service("good", None, [], 'hosts = "good.x.test"'))
            until("the other site has a certificate", lambda: has_certificate(pebble, "good.x.test"))


def test_a_wildcard_is_proved_by_the_program_of_the_operator(binary, folder):
    with Pebble() as pebble:
        program, calls = folder / "dns", folder / "calls"
        program.write_text(f"""#!{sys.executable}
import http.client, json, os, sys
action, name, value = sys.argv[1:]
print(action, name, "QUORATE_PASSWORD" in os.environ, os.environ["DNS_TOKEN"], file=open("{calls}", "a"))
client = http.client.HTTPConnection("{HOST}", {pebble.dns_management})
client.request("POST", "/set-txt" if action == "present" else "/clear-txt", json.dumps({{"host": name, "value": value}}))
sys.exit(client.getresponse().status != 200)
""")
        program.chmod(0o755)
        pebble.lead("a.test", NOWHERE)
        text, flags = service("web", None, [], 'hosts = ["a.test", "*.a.test"]'), pebble.flags(f"dns_command={program}", "dns_wait=10ms")
        with Proxy(binary, text, "--state", folder, *flags, ports=[pebble.tls_port], environment={"QUORATE_PASSWORD": "x", "DNS_TOKEN": "t"}):
            assert until("it has a certificate", lambda: has_certificate(pebble, "any.a.test")) == has_certificate(pebble, "a.test")
            expected = [f"{action} _acme-challenge.a.test. False t" for action in ("present", "present", "cleanup", "cleanup")]
            until("the records are removed", lambda: calls.read_text().splitlines() == expected)


def test_the_ca_says_when_to_renew_and_hears_which_certificate_and_profile_are_meant(binary, folder):
    """Debian's pebble knows neither, so the relay adds them."""
    with Pebble(certificateValidityPeriod=1000) as pebble:
        asked, orders = [], []

        def intercept(request):
            if request.path.startswith("/advice/"):
                asked.append(request.path.rpartition("/")[2])
                start = time.time() + (-100 if len(asked) == 1 else 800)
                window = {key: time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(start + later)) for key, later in (("start", 0), ("end", 10))}
                return Response(200, json.dumps({"suggestedWindow": window}).encode(), {"Retry-After": 3600})
            answer = pebble.forward(request)
            if request.path == "/dir":
                more = {"renewalInfo": f"https://{pebble.relay.address}/advice", "meta": {"profiles": {"shortlived": ""}}}
                answer.body = json.dumps(json.loads(answer.body) | more).encode()
            elif request.path == ORDER and answer.status < 300:
                orders.append(payload(request))
                answer.body = json.dumps(json.loads(answer.body) | {"replaces": orders[-1].get("replaces")}).encode()
            return answer

        pebble.intercept, admin = intercept, free_port()
        with Proxy(binary, sites(["web"]), "--state", folder, "--admin", f"{HOST}:{admin}", *pebble.flags("profile=shortlived")):
            until("it has asked about its second certificate", lambda: len(asked) == 2)
            assert [(order["profile"], order.get("replaces")) for order in orders] == [("shortlived", None), ("shortlived", asked[0])]
            serial = int.from_bytes(base64.urlsafe_b64decode(asked[1].split(".")[1] + "=="), "big")
            until("that one is served", lambda: int(has_certificate(pebble, "web.test"), 16) == serial)
            later = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 750))
            until("it follows the advice", lambda: (report(admin)["next_order"] or "") > later)


def test_sites_beyond_the_limit_of_the_ca_wait_also_after_a_restart_and_go_on_when_it_is_raised(binary, folder):
    with Pebble() as pebble:
        names, admin = [f"s{number}" for number in range(6)], free_port()
        start = lambda limit: Proxy(binary, sites(names), "--state", folder, "--admin", f"{HOST}:{admin}", *pebble.flags(f"orders_max={limit}"))

        def settled():
            reports = [served["certificate"] for served in json.loads(fetch(admin, "/report").body)["services"].values()]
            waiting = sorted(it["next_order"] for it in reports if "4 new orders in three hours" in (it["problem"] or ""))
            return len(set(waiting)) == 2 and sum(it["state"] == "valid" for it in reports) == 4 and waiting

        with start(4):
            times = until("four have a certificate, and two wait", settled)
        with start(4):
            assert until("it knows that again", settled) == times
        assert pebble.count(ORDER) == 4
        with start(10_000):
            until("all have a certificate", lambda: all(has_certificate(pebble, f"{name}.test") for name in names))


@pytest.mark.parametrize("count", [20, pytest.param(1000, marks=pytest.mark.long)])
def test_three_proxies_get_the_certificates_of_many_new_sites_while_ten_names_fail(binary, folder, count):
    with Operator(Cluster(binary, folder, 1).up()) as operator, Pebble() as pebble:
        working, failing = [f"s{number}" for number in range(count)], [f"f{number}" for number in range(10)]
        for name in failing:
            pebble.lead(f"{name}.test", NOWHERE)
        try:
            machines = [operator.enter_context(Machine(operator, [operator.cluster[0].port], pebble.relay.port, [])) for _ in range(3)]
        except PermissionError:
            pytest.skip("network namespaces need root")
        checks = iter(range(1 << 30))
        for port in (pebble.http_port, pebble.tls_port):
            operator.enter_context(Forwarder(port, lambda port=port: machines[next(checks) % 3].connect(port)))
        with ThreadPoolExecutor(4) as pool:
            created = pool.map(lambda name: operator.api(f"PUT /v1/services/{name}", {"hosts": f"{name}.test"})[0], failing + working)
            assert set(created) == {200}
        began = time.monotonic()
        for machine in machines:
            machine.start(*pebble.flags())
        serials = {}
        for name in working:
            at_all = lambda name=name: {pebble.serial(machine.connect(pebble.tls_port), f"{name}.test") for machine in machines}
            until(f"{name} has a certificate", lambda at_all=at_all: None not in at_all(), patience_s=30 + count)
            [serials[name]] = at_all()
        print(f"{count} sites have their certificates at three proxies after {time.monotonic() - began:.0f} s and {pebble.count(ORDER)} orders")
        ordered = [payload(request)["identifiers"][0]["value"] for request in pebble.relay.requests if request.path == ORDER]
        assert (pebble.count(ACCOUNT), len(set(serials.values())), sum(name[0] == "s" for name in ordered)) == (1, count, count)
        assert all(ordered.count(f"{name}.test") <= 5 for name in failing)
