"""Helm installs the chart into a real kube-apiserver, and `kubelet.py` runs its pods."""

import base64
import contextlib
import itertools
import json
import ssl
import threading
import time

import pytest
import yaml
from rig import ROOT, Client, Network, Process, RefusedError, run, until
from rig.namespaces import own_namespaces
from rig.programs import from_conda

from .kubelet import CHART, NAME_DELAY_S, NAMESPACE, POD_COUNT_MAX, Kubernetes, helm

pytestmark = [pytest.mark.long, pytest.mark.root]
FOUNDERS = ["quorate-0", "quorate-1", "quorate-2"]
EVERYTHING = [
    "workflowNodes.replicas=3", "proxies.replicas=1", "monitoring.prometheusOperator=true", "monitoring.dashboard=true", "monitoring.labels.team=a",
    "backup.s3.url=s3://bucket/backups", "backup.s3.endpoint=http://127.0.0.1:9", "backup.s3.secret=s3", "nodes.nodeSelector.disk=ssd",
    "tls.peerSecret=mine", "zones.whenUnsatisfiable=DoNotSchedule", "labels.team=a", "nodes.podLabels.tier=data", "service.type=NodePort",
    "service.annotations.owner=ann", f"image.digest=sha256:{'a' * 64}", "networkPolicy.enabled=true", "networkPolicy.clientsFrom[0].podSelector.matchLabels.app=shop",
    "nodes.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=rack", "tls.users={shop}", "tls.hosts={db.example.org,192.0.2.7}",
]


@pytest.fixture
def kubernetes(binary, folder):
    for name, package in (("kube-apiserver", "kubernetes-server"), ("helm", "kubernetes-helm")):
        from_conda(name, package)  # the test's own network reaches no registry
    with own_namespaces(), Network(POD_COUNT_MAX) as network:
        yield Kubernetes(binary, folder, network)


def install(kubernetes, *values):
    kubernetes.helm("upgrade", "--install", "quorate", CHART, "--reuse-values", "--force-conflicts", *(f"--set={value}" for value in values))
    kubernetes.reconcile()
    return kubernetes.pods["quorate-0"]


def members(pod):
    """The nodes that are in the cluster and alive, each with its zone."""
    rows = pod.json("node", "list")["nodes"]
    return {row["node"]: row["zone"] for row in rows if row["standing"] == "alive" and row.get("wanted") == "in service"}


def holders(pod):
    return {row["name"]: set(row["nodes"]) for row in pod.json("keyspace", "list")["keyspaces"]}


def client_of(kubernetes, pod, volume="client"):
    files = kubernetes.folder / "pods" / pod.name / volume
    client = Client("", f"{pod.host}:2379")
    client.context = ssl.create_default_context(cafile=files / "ca.crt")
    client.context.check_hostname = False  # the certificate has names, and only pods can look them up
    client.context.load_cert_chain(files / "tls.crt", files / "tls.key")
    return client


@contextlib.contextmanager
def writing(kubernetes, prefixes):
    """Puts new keys through the pods by turns, as the Service does, and repeats a put that fails. All are there in the end."""
    stop, written, turns = threading.Event(), [], itertools.count()

    def write():
        while not stop.wait(0.03):
            pods = [pod for pod in list(kubernetes.pods.values()) if pod.pid]
            key = f"{prefixes[len(written) % len(prefixes)]}{len(written)}"
            with contextlib.suppress(OSError):  # the pod's files are being replaced
                if client_of(kubernetes, pods[next(turns) % len(pods)]).request(f"PUT /v1/kv/{key}", "x", timeout=1).status == 200:
                    written.append(key)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert len(written) > 100
    for pod in kubernetes.pods.values():
        assert set(written) <= set(pod.quorate("get", "--prefix", "", "--keys-only").split())


def test_the_chart_passes_lint_and_refuses_wrong_values(folder):
    for values in ([], EVERYTHING):
        assert "0 chart(s) failed" in helm(folder, "lint", "--strict", CHART, *(f"--set={value}" for value in values))
    made = helm(folder, "template", CHART, "--set=image.tag=20260101,service.type=NodePort,service.nodePort=32379")
    assert ":20260101" in made
    assert "nodePort: 32379" in made
    wrong = [("nodes.replicas=2", "minimum"), ("replicas=5", "replicas"), ("restoreFrom=old", "backup.claim"), ("tls.serverSecret=a", "both")]
    for value, why in [*wrong, ("nodes.storage.size=50GB", "size"), ("backup.interval=daily", "interval"), ("image.pullSecrets={mine}", "pullSecrets")]:
        with pytest.raises(RefusedError, match=why):
            helm(folder, "template", CHART, f"--set={value}")


def test_the_api_server_accepts_all_that_the_chart_can_make(kubernetes):
    for kind in ("PodMonitor", "PrometheusRule"):  # these stand in for the operator's definitions, and check no field
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": f"{kind.lower()}s"}}
        spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        name = f"{kind.lower()}s.monitoring.coreos.com"
        kubernetes.send("POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": name}, "spec": spec})
    rules = f"GET /apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}/prometheusrules"
    until("the definitions are served", lambda: kubernetes.api.request(rules).status == 200)
    kubernetes.helm("install", "my", CHART, *(f"--set={value}" for value in EVERYTHING))
    assert "QuorateNoLeader" in json.dumps(kubernetes.send(rules))
    assert json.loads(kubernetes.get("configmaps/my-quorate-dashboard")["data"]["quorate.json"])["panels"]
    assert len(kubernetes.wanted()) == 7
    pod, service = kubernetes.wanted()["my-quorate-0"]["spec"]["template"], kubernetes.get("services/my-quorate")
    assert pod["spec"]["containers"][0]["image"] == f"quorate@sha256:{'a' * 64}"
    assert {"team", "tier"} <= set(pod["metadata"]["labels"]) and pod["spec"]["affinity"]["podAntiAffinity"]
    assert (service["spec"]["type"], service["metadata"]["annotations"]["owner"], service["metadata"]["labels"]["team"]) == ("NodePort", "ann", "a")
    assert len(kubernetes.send(f"GET /apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/networkpolicies/my-quorate")["spec"]["ingress"]) == 3


def test_it_can_be_off_and_leave_its_certificates_to_cert_manager(folder):
    assert helm(folder, "template", CHART, *(f"--set={value}" for value in [*EVERYTHING, "enabled=false"])) == ""
    objects = list(yaml.safe_load_all(helm(folder, "template", "quorate", CHART, "--set=tls.certManager=true,tls.users={shop},proxies.replicas=1")))
    names = {kind: {it["metadata"]["name"] for it in objects if it["kind"] == kind} for kind in ("Secret", "Issuer")}
    certificates = {it["spec"]["secretName"]: it["spec"] for it in objects if it["kind"] == "Certificate"}
    volumes = [volume for it in objects if it["kind"] in ("StatefulSet", "Deployment") for volume in it["spec"]["template"]["spec"]["volumes"]]
    assert {volume["secret"]["secretName"] for volume in volumes if "secret" in volume} - set(certificates) == names["Secret"] == {"quorate-config"}
    assert {it["issuerRef"]["name"] for it in certificates.values()} == names["Issuer"]
    assert certificates["quorate-client-shop"]["commonName"] == "shop"


def client_with(kubernetes, pod, secret):
    files = pod.files("application", {name: base64.b64decode(text) for name, text in kubernetes.get(f"secrets/{secret}")["data"].items()})
    return client_of(kubernetes, pod, files.name)


def test_one_pod_grows_to_three_with_only_ipv6_and_an_assigned_user(kubernetes):
    kubernetes.user, kubernetes.is_ipv6 = 1_000_680_000, True
    first = install(kubernetes, "nodes.replicas=1", "assignedUser=true")
    assert first.user == kubernetes.user
    first.quorate("put", "kept", "yes")

    kubernetes.publish(f"quorate.{NAMESPACE}.svc.cluster.local", first.host.strip("[]"))
    [hook] = yaml.safe_load_all(kubernetes.helm("get", "hooks", "quorate"))
    kubernetes.send(f"POST /api/v1/namespaces/{NAMESPACE}/pods?dryRun=All", hook)
    first.quorate(*hook["spec"]["containers"][0]["args"])

    first = install(kubernetes, "nodes.replicas=3")
    until("all have the keys", lambda: holders(first)["default"] == {1, 2, 3} and len(members(first)) == 3)
    with pytest.raises(RefusedError, match="no majority"):
        install(kubernetes, "nodes.replicas=1")
    until("all vote", lambda: sorted(client_of(kubernetes, first).do("GET /v1/chains").json()["system"]) == [1, 2, 3])
    kubernetes.lose_volume("quorate-0")
    last = kubernetes.pods["quorate-2"]
    until("the others serve", lambda: last.quorate("get", "kept", "--print-value-only") == "yes", despite=(RefusedError,))

    kubernetes.publish(f"quorate.{NAMESPACE}.svc.cluster.local", last.host.strip("[]"))
    install(kubernetes, "proxies.replicas=1")


def test_an_installation_of_the_last_release_keeps_its_certificates_and_gets_one_for_an_application(kubernetes):
    run("git", "archive", "--output", kubernetes.folder / "old.tar", "dbda395", "packaging", cwd=ROOT)
    run("tar", "-xf", "old.tar", cwd=kubernetes.folder)
    kubernetes.helm("install", "quorate", kubernetes.folder / "packaging/helm/quorate")
    kubernetes.reconcile()
    earlier = client_of(kubernetes, kubernetes.pods["quorate-0"])
    first = install(kubernetes, "tls.users={shop}")
    first.quorate("user", "add", "root", "--no-password")
    first.quorate("user", "add", "shop", "--no-password")
    first.quorate("role", "add", "root")
    first.quorate("user", "grant-role", "root", "root")
    first.quorate("auth", "enable")
    earlier.address = f"{first.host}:2379"
    assert earlier.do("GET /v1/whoami").json()["user"] == "root"
    assert client_with(kubernetes, first, "quorate-client-shop").do("GET /v1/whoami").json()["user"] == "shop"

    before = {name: kubernetes.get(f"secrets/quorate-{name}")["data"] for name in ("server", "client-shop", "peer")}
    install(kubernetes, "tls.users={shop,billing}")
    assert before == {name: kubernetes.get(f"secrets/quorate-{name}")["data"] for name in before}
    assert client_with(kubernetes, first, "quorate-client-billing").request("GET /livez").status == 200
    with pytest.raises(RefusedError, match="cannot change"):
        install(kubernetes, "tls.certManager=true")


def test_one_command_line_founds_grows_shrinks_returns_and_upgrades(kubernetes):
    began = time.monotonic()
    first = install(kubernetes)
    until("each node knows the others", lambda: members(first) == {1: "north", 2: "east", 3: "west"})
    print(f"\nthe cluster was complete {time.monotonic() - began:.1f} s after `helm install` began; names resolve after {NAME_DELAY_S} s")
    for name in "abcd":
        first.quorate("keyspace", "create", name, "--prefix", f"{name}/")

    with writing(kubernetes, ["", "a/", "b/", "c/", "d/"]):
        install(kubernetes, "nodes.replicas=5")
        until("the pods have their numbers", lambda: members(first) == {1: "north", 2: "east", 3: "west", 4: "north", 5: "east"})
        assert "admit node 4 with a pod's certificate" in first.quorate("auth", "audit", "--event", "admin")
        until("the new nodes have their share", lambda: {4, 5} <= set().union(*holders(first).values()), pause_s=1)

        assert kubernetes.pods["quorate-4"].delete() < 5, "a restart drains nothing"
        kubernetes.reconcile()
        until("it is the same node", lambda: len(members(first)) == 5 and 5 in members(first))

        kubernetes.scale("quorate", 3)
        kubernetes.reconcile()
        assert all(nodes == {1, 2, 3} for nodes in holders(first).values()), "the pods have ended only after they had handed over"
        assert sorted(client_of(kubernetes, first).do("GET /v1/chains").json()["system"]) == [1, 2, 3]

        kubernetes.scale("quorate", 4)  # with the volume of the node that has left
        kubernetes.reconcile()
        until("the pod is a new node", lambda: set(members(first)) == {1, 2, 3, 6})

        for name in ("quorate-0", "quorate-3"):
            kubernetes.lose_volume(name)
            kubernetes.reconcile()
        until("both are the nodes that they were", lambda: set(members(kubernetes.pods["quorate-0"])) == {1, 2, 3, 6})

        certificates = kubernetes.get("secrets/quorate-peer")["data"]
        first = install(kubernetes, "nodes.replicas=4", "image.tag=next", 'config=auto_compaction_retention = "1h"')
        assert "1h" in first.quorate("settings", "show") and kubernetes.get("secrets/quorate-peer")["data"] == certificates


def test_founders_that_have_lost_their_volumes_found_nothing_and_a_backup_brings_the_keys_back(kubernetes):
    first = install(kubernetes, "backup.claim=backups", "backup.interval=2s")
    first.quorate("put", "kept", "yes")
    revision = first.json("put", "last", "one")["header"]["revision"]
    until("a backup has the keys", lambda: any(f"{revision}.db" in path.name for path in kubernetes.volume("backups").iterdir()))

    kubernetes.scale("quorate", 0)
    kubernetes.reconcile()
    kubernetes.helm("uninstall", "quorate")
    first = install(kubernetes, "backup.claim=backups")
    assert first.quorate("get", "kept", "--print-value-only") == "yes", "a pause and a new installation keep the cluster"

    for name in FOUNDERS:
        kubernetes.lose_volume(name)
    for pod in [kubernetes.start(name) for name in FOUNDERS]:
        pod.says("This pod has had a volume before, so it founds nothing")
    for name in FOUNDERS:
        assert not kubernetes.pods[name].is_ready() and kubernetes.pods[name].delete() < 5

    kubernetes.scale("quorate", 0)
    install(kubernetes, "cluster=quorate-2", "restoreFrom=quorate")
    last = kubernetes.pods["quorate-2"]
    assert last.quorate("get", "kept", "--print-value-only") == "yes"
    assert int(last.json("put", "new", "one")["header"]["revision"]) > 1_000_000_000
    until("the chain has grown again", lambda: holders(last)["default"] == {1, 2, 3})
    assert {"quorate-2.0", "quorate-2.1", "quorate-2.2"} <= set(kubernetes.get("configmaps/quorate-founders")["data"])


def test_workflows_and_proxies_have_pods_of_their_own(kubernetes):
    first = install(kubernetes, "workflowNodes.replicas=3")
    kubernetes.publish(f"quorate.{NAMESPACE}.svc.cluster.local", first.host)
    until("all nodes are there", lambda: len(members(first)) == 6)
    definition = json.dumps({"StartAt": "End", "States": {"End": {"Type": "Succeed"}}})
    runner = kubernetes.pods["quorate-workflows-0"]
    machine = {"name": "first", "definition": definition, "roleArn": "arn:aws:iam::000000000000:role/any"}
    create = {"x-amz-target": "AWSStepFunctions.CreateStateMachine"}
    until("a node for workflows is in service", lambda: client_of(kubernetes, runner).request("POST /", machine, create).status == 200)
    assert runner.quorate("workflow", "start", "first", "--follow") == "{}"
    until("only those nodes have shards", lambda: {tuple(sorted(shard["nodes"])) for shard in runner.json("workflow", "shards")["shards"]} == {(4, 5, 6)})

    target = f"{kubernetes.network.subnet}.254"
    Process(kubernetes.folder / "target.log").spawn("python3", "-m", "http.server", "--bind", target, 8000, cwd=CHART)
    first.quorate("service", "create", "web", "--listen", ":8080", "--to", f"{target}:8000")
    install(kubernetes, "proxies.replicas=1")
    proxy = Client("", f"{kubernetes.pods['quorate-proxy-0'].host}:8080")
    until("the proxy serves", lambda: "name: quorate" in proxy.request("GET /Chart.yaml").text)
    assert "web" in first.quorate("proxy", "list")
    with pytest.raises(RefusedError, match="hold the workflows"):
        install(kubernetes, "workflowNodes.replicas=0")
