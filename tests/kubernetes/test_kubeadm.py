"""kubeadm writes etcd's static pod and its certificates, and checks an external etcd."""

import json

import pytest
import yaml
from rig import Client, Process, attempt, run, until
from rig.kubernetes import CONFIG_MAPS, start_api_server
from rig.namespaces import own_namespaces
from rig.programs import from_conda

pytestmark = [pytest.mark.long, pytest.mark.root]
ADDRESS = "192.0.2.1"


class Kubeadm:
    """It writes only into `folder`, and knows no container runtime."""

    def __init__(self, folder):
        self.program, self.folder, self.pki = from_conda("kubeadm", "kubernetes-server"), folder, folder / "pki"

    def phase(self, etcd, *words):
        version, api = run(self.program, "version", "-o", "short").partition("-")[0], {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        node = {"name": "control", "criSocket": f"unix://{self.folder}/no-runtime.sock", "imagePullPolicy": "Never"}
        init = {**api, "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": ADDRESS}, "nodeRegistration": node}
        cluster = {**api, "kind": "ClusterConfiguration", "kubernetesVersion": version, "certificatesDir": str(self.pki), "etcd": etcd}
        (self.folder / "kubeadm.yaml").write_text(yaml.safe_dump_all([init, cluster]))
        return attempt(self.program, "init", "phase", *words, "--config", self.folder / "kubeadm.yaml")

    def static_pod(self):
        local = {"local": {"dataDir": str(self.folder / "etcd")}}
        for name in ("etcd-ca", "etcd-server", "etcd-peer", "apiserver-etcd-client"):
            assert self.phase(local, "certs", name).returncode == 0
        printed = self.phase(local, "etcd", "local", "--dry-run")
        assert printed.returncode == 0, printed.stderr
        [manifest] = self.folder.glob("dry/**/etcd.yaml")
        return yaml.safe_load(manifest.read_text())["spec"]["containers"][0]


def test_the_static_pod_of_kubeadm_runs_an_api_server_and_passes_as_external_etcd(binary, folder, monkeypatch):
    kubeadm = Kubeadm(folder)
    monkeypatch.setenv("KUBEADM_INIT_DRYRUN_DIR", str(folder / "dry"))
    (folder / "etcd-program").mkdir()
    (folder / "etcd-program/etcd").symlink_to(binary)
    with own_namespaces():
        run("ip", "address", "add", f"{ADDRESS}/32", "dev", "lo")
        pod = kubeadm.static_pod()
        member = Process(folder / "etcd.log").spawn("env", f"PATH={folder}/etcd-program", *pod["command"])
        for probe in (pod[kind]["httpGet"] for kind in ("startupProbe", "livenessProbe", "readinessProbe")):
            client = Client("", f"{probe['host']}:{pod['ports'][0]['containerPort']}")
            member.wait_until(probe["path"], lambda client=client, probe=probe: client.request(f"GET {probe['path']}").status == 200)

        files = {"caFile": "etcd/ca.crt", "certFile": "apiserver-etcd-client.crt", "keyFile": "apiserver-etcd-client.key"}
        files = {name: str(kubeadm.pki / path) for name, path in files.items()}
        external = {"external": {"endpoints": [f"https://{ADDRESS}:2379"], **files}}
        assert "ExternalEtcd" not in complaints(kubeadm.phase(external, "preflight"))

        spare = start_spare(binary, folder, kubeadm.pki / "etcd")
        flags = [f"--etcd-{name.lower()}={path}" for name, path in files.items()]
        api = start_api_server(folder, f"--etcd-servers={spare},https://127.0.0.1:2379", *flags)
        for number in range(20):
            assert api.request(f"POST {CONFIG_MAPS}", {"metadata": {"name": f"map-{number}"}}, {"content-type": "application/json"}).status == 201
        assert len(api.do(f"GET {CONFIG_MAPS}").json()["items"]) == 20

        assert member.stop() == 0
        Process(folder / "older.log").spawn("env", f"PATH={folder}/etcd-program", *pod["command"], "--etcd-version=3.4.0")
        until("kubeadm refuses an older version", lambda: "only supports external etcd version" in complaints(kubeadm.phase(external, "preflight")))


def complaints(done):
    assert "Running pre-flight checks" in done.stdout, done.stderr
    return done.stderr


def start_spare(binary, folder, pki):
    """A node that holds no copy. Returns its URL."""
    own = [f"--{side}{flag}={pki / file}" for side, name in (("", "server"), ("peer-", "peer"))
           for flag, file in (("cert-file", f"{name}.crt"), ("key-file", f"{name}.key"), ("trusted-ca-file", "ca.crt"))]
    client = [f"--cacert={pki}/ca.crt", f"--cert={pki}/server.crt", f"--key={pki}/server.key", "--endpoints=https://127.0.0.1:2379"]
    run(binary, "node", "join", "--data", folder / "spare", "--client=127.0.0.1:22379", "--peer=127.0.0.1:22380", *own, *client)
    spare = Process(folder / "spare.log").spawn(binary, "serve", "--config", folder / "spare/quorate.toml")
    spare.wait_until("it serves", lambda: attempt(binary, "get", "a", *client[:-1], "--endpoints=https://127.0.0.1:22379").returncode == 0)
    [default] = json.loads(run(binary, "keyspace", "list", "--output=json", *client))["keyspaces"]
    assert default["nodes"] == [1]
    return "https://127.0.0.1:22379"
