"""A real node with TLS exports every metric of the alerts and the dashboard, reports to systemd's socket, and describes its RPCs."""

import json
import re
import secrets
import socket
import urllib.parse

import pytest
from rig import HOST, PATIENCE_S, ROOT, Client, Cluster, Process, RefusedError, free_port, run, until
from rig.programs import from_conda, from_debian
from workflows.states import ARN, sequence, task

FILES = ROOT / "packaging/monitoring"
QUERIES = [target["expr"] for panel in json.loads((FILES / "dashboard.json").read_text())["panels"] for target in panel["targets"]]


@pytest.fixture
def probe(binary):
    """The node's port for metrics."""
    return Client(binary, f"{HOST}:{free_port()}")


@pytest.fixture
def systemd(folder):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
        notifications.bind(f"{folder}/notify")
        notifications.settimeout(PATIENCE_S)
        yield notifications


@pytest.fixture
def node(binary, folder, ca, probe, systemd):
    """It uses each feature that has metrics of its own."""
    settings = f"""
        listen_metrics = ["{probe.address}"]
        peer_tls.secret = "{secrets.token_hex(32)}"
        backup = {{ to = "{folder}/backups", interval_ms = "2s" }}
        bounds.quota_bytes = 1000000000
    """
    [node] = cluster = Cluster(binary, folder, 1, settings=settings)
    node.environment = {"NOTIFY_SOCKET": systemd.getsockname()}
    node.use_tls(ca)
    cluster.up()
    until("it has a feature level", lambda: probe.metric("quorate_feature_level"))
    node.do("POST /v1/keyspaces", {"name": "orders", "prefix": "orders/", "replication": "chain", "nodes": 1})
    return node


@pytest.fixture
def workflow(node, folder):
    """An execution of which a worker has done the task."""
    (folder / "one.json").write_text(json.dumps(sequence(task("one"))))
    node.quorate("workflow", "create", "one", folder / "one.json")
    node.quorate("workflow", "start", "one")
    taken = node.do("POST /", {"activityArn": f"{ARN}:activity:one"}, {"X-Amz-Target": "AWSStepFunctions.GetActivityTask"}).json()
    node.do("POST /", {"taskToken": taken["taskToken"], "output": "{}"}, {"X-Amz-Target": "AWSStepFunctions.SendTaskSuccess"})


def test_a_node_tells_systemd_that_it_serves(node, systemd):
    until("it says so", lambda: systemd.recv(1024) == b"READY=1\nWATCHDOG=1\nSTATUS=serving\n")


@pytest.mark.usefixtures("workflow")
def test_a_node_exports_every_metric_of_the_alerts_and_the_dashboard(node, probe):
    expressions = QUERIES + re.findall(r"expr: (.*)", (FILES / "rules.yml").read_text())
    for name in sorted(set(re.findall(r"\b(?:quorate|etcd|process|grpc_server)_\w+", " ".join(expressions)))):
        until(f"it exports {name}", lambda name=name: re.search(rf"^{name}\b", probe.do("GET /metrics").text, re.MULTILINE))


@pytest.mark.long
def test_the_alerts_fire_as_their_own_tests_say():
    run(from_debian("promtool", "prometheus"), "test", "rules", FILES / "rules.test.yml")


@pytest.mark.long
@pytest.mark.usefixtures("workflow")
def test_prometheus_finds_data_for_each_query_of_the_dashboard(folder, node, probe):
    prometheus = Client("", f"{HOST}:{free_port()}")
    job = {"job_name": "quorate", "scrape_interval": "1s", "static_configs": [{"targets": [probe.address]}]}
    (folder / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address={prometheus.address}"]
    Process(folder / "prometheus.log").spawn(from_debian("prometheus", "prometheus"), *flags, cwd=folder)
    for query in QUERIES:
        request = "GET /api/v1/query?query=" + urllib.parse.quote(query.replace("$job", "quorate").replace("$__rate_interval", "1m"))
        until(f"{query} has data", lambda request=request: prometheus.do(request).json()["data"]["result"], despite=(RefusedError,))


@pytest.mark.long
def test_grpcurl_calls_a_node_with_what_it_learns_from_reflection(node, ca):
    grpcurl = [from_conda("grpcurl", "grpcurl"), "-cacert", ca.cert()]
    run(*grpcurl, node.address, "describe")
    run(*grpcurl, "-d", '{"key": "YQ==", "value": "Yg=="}', node.address, "etcdserverpb.KV/Put")
    assert node.do("GET /v1/kv/a").text == "b"
