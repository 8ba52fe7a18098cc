"""A real proxy counts responses by status, and exports every metric of its alerts and its dashboard."""

import json
import re
import urllib.parse

import pytest
from rig import HOST, ROOT, Client, Process, RefusedError, free_port, run, until
from rig.programs import from_debian

from .harness import Origin, Proxy, Response, fetch, service

FILES = ROOT / "packaging/monitoring"
QUERIES = [target["expr"] for panel in json.loads((FILES / "proxy-dashboard.json").read_text())["panels"] for target in panel["targets"]]


@pytest.fixture
def admin(operator, ca):
    """The admin port of a proxy that uses each feature with metrics of its own."""
    port, admin = operator.web(Origin()), free_port()
    acme = f'tls.acme = {{ domains = ["a.test"], directory = "https://{HOST}:{free_port()}/dir", ca = "{ca.cert()}" }}'
    operator.do(f"service create leader --election leader --listen {HOST}:{free_port()} --file -", text=acme)
    operator.proxy("--admin", f"{HOST}:{admin}")
    assert fetch(port).status == 200
    return admin


def test_responses_are_counted_by_the_status_that_the_client_got(binary):
    port, admin = free_port(), free_port()
    with Origin(answer=lambda request: Response(int(request.path.split("/")[-1]))) as origin:
        routes = 'routes = [{ path = "/api", to = "api" }, { path = "/dead", to = "dead" }]'
        text = service("front", port, [], routes) + service("api", None, [origin.address]) + service("dead", None, [f"{HOST}:{free_port()}"])
        with Proxy(binary, text, "--admin", f"{HOST}:{admin}"):
            for path in ("/api/200", "/api/200", "/api/418", "/api/799", "/dead", "/nowhere"):
                fetch(port, path)
            counts = re.findall(r'^quorate_proxy_responses_total\{service="(\w+)",code="(\w+)"\} ([1-9]\d*)', fetch(admin, "/metrics").body.decode(), re.MULTILINE)
    assert counts == [("api", "200", "2"), ("api", "418", "1"), ("api", "other", "1"), ("dead", "502", "1"), ("front", "404", "1")]


def test_a_proxy_exports_every_metric_of_the_alerts_and_the_dashboard(admin):
    expressions = QUERIES + re.findall(r"expr: (.*)", (FILES / "proxy-rules.yml").read_text())
    for name in sorted(set(re.findall(r"\bquorate_\w+", " ".join(expressions)))):
        until(f"it exports {name}", lambda name=name: re.search(rf"^{name}\b", fetch(admin, "/metrics").body.decode(), re.MULTILINE))


@pytest.mark.long
def test_the_alerts_fire_as_their_own_tests_say():
    run(from_debian("promtool", "prometheus"), "test", "rules", FILES / "proxy-rules.test.yml")


@pytest.mark.long
def test_prometheus_finds_data_for_each_query_of_the_dashboard(folder, admin):
    prometheus = Client("", f"{HOST}:{free_port()}")
    job = {"job_name": "quorate-proxy", "scrape_interval": "1s", "static_configs": [{"targets": [f"{HOST}:{admin}"]}]}
    (folder / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address={prometheus.address}"]
    Process(folder / "prometheus.log").spawn(from_debian("prometheus", "prometheus"), *flags, cwd=folder)
    for query in QUERIES:
        filled = query.replace("$job", "quorate-proxy").replace("$service", ".*").replace("$__rate_interval", "1m")
        request = "GET /api/v1/query?query=" + urllib.parse.quote(filled)
        until(f"{query} has data", lambda request=request: prometheus.do(request).json()["data"]["result"], despite=(RefusedError,))
