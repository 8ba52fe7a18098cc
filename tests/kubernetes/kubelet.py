"""Runs the pods of a real kube-apiserver without a container engine. It stands in for the controllers, the kubelet and the DNS of Kubernetes.

A pod is the first process of its own namespaces, in the read-only files of the container image, as the image's user. It gets the arguments,
variables, Secrets and token that its template names, a new address at each start, and its name only some seconds later. Needs root.
"""

from __future__ import annotations

import base64
import itertools
import json
import os
import shlex
import shutil
import signal
import threading
import time
from pathlib import Path
from typing import Any

from rig import ROOT, Client, Cluster, Network, Process, attempt, run, until
from rig.kubernetes import start_api_server
from rig.network import ip
from rig.process import output
from rig.programs import from_conda

CHART = ROOT / "packaging/helm/quorate"
NAMESPACE, USER = "shop", 65532
API_HOST, IPV6_PREFIX = "192.0.2.1", "2001:db8::"
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
#: Until then, the name of a pod has no address, or that of its last start.
NAME_DELAY_S = 3
ZONES = ["north", "east", "west"]
POD_COUNT_MAX = 9


class Kubernetes:
    """The API server, with Quorate as its store. Call it within `own_namespaces`, so that its addresses are its own."""

    def __init__(self, binary: str, folder: Path, network: Network) -> None:
        self.folder, self.network, self.image = folder, network, folder / "image"
        ip("addr", "add", f"{API_HOST}/32", "dev", network.bridge)
        store = Cluster(binary, folder / "store", 1).up()
        self.api = start_api_server(folder, f"--etcd-servers={store[0].url}", host=API_HOST)
        self.ca = folder / "certificates/apiserver.crt"
        run(ROOT / "packaging/container/rootfs.sh", binary, self.image)
        self.hosts, self.guard = folder / "hosts", threading.Lock()
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.names: dict[str, str] = {}
        self.pods: dict[str, Pod] = {}
        self.addresses = itertools.count(20)
        #: The user and group that a policy gives to pods which name none, and whether pods have only IPv6.
        self.user, self.is_ipv6 = USER, False
        ip("addr", "add", f"{IPV6_PREFIX}1/64", "dev", network.bridge, "nodad")
        self.send("POST /api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        self.send(f"POST /api/v1/namespaces/{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})
        for zone in ZONES:
            self.send("POST /api/v1/nodes", {"metadata": {"name": f"in-{zone}", "labels": {"topology.kubernetes.io/zone": zone}}})

    def send(self, request: str, body: Any = None, kind: str = "application/json") -> Any:
        answer = self.api.request(request, body, {"content-type": kind})
        assert answer.status in (200, 201), f"{request}: {answer}"
        return answer.json()

    def get(self, resource: str) -> Any:
        group = "apis/apps/v1" if resource.startswith(("statefulsets", "deployments")) else "api/v1"
        return self.send(f"GET /{group}/namespaces/{NAMESPACE}/{resource}")

    def helm(self, *words: object) -> str:
        server = [f"--kube-apiserver={self.api.url}", "--kube-token=secret", f"--kube-ca-file={self.ca}", f"--namespace={NAMESPACE}"]
        return helm(self.folder, *words, *server)

    def scale(self, name: str, replicas: int) -> None:
        """What `kubectl scale` sends."""
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{name}/scale"
        self.send(f"PATCH {path}", {"spec": {"replicas": replicas}}, "application/merge-patch+json")

    def wanted(self) -> dict[str, Any]:
        """The StatefulSet or Deployment of each pod that should run."""
        owners = [*self.get("statefulsets")["items"], *self.get("deployments")["items"]]
        return {f"{owner['metadata']['name']}-{at}": owner for owner in owners for at in range(owner["spec"]["replicas"])}

    def reconcile(self) -> None:
        """Stops and starts pods all at once, waits until they are ready, and then replaces those of an older template one by one."""
        wanted = self.wanted()
        surplus = [pod for name, pod in self.pods.items() if name not in wanted]
        for pod in surplus:
            pod.terminate()
        for pod in surplus:
            pod.wait_for_end()
        for name in sorted(wanted.keys() - self.pods.keys()):
            self.start(name)
        self.wait_until_ready()
        for name in sorted(wanted, reverse=True):
            if self.pods[name].template != wanted[name]["spec"]["template"]:
                self.pods[name].delete()
                self.start(name)
                self.wait_until_ready()

    def start(self, name: str) -> Pod:
        self.pods[name] = Pod(self, name, self.wanted()[name])
        return self.pods[name]

    def wait_until_ready(self) -> None:
        for pod in self.pods.values():
            until(f"{pod.name} is ready", pod.is_ready, pause_s=0.1)

    def volume(self, claim: str) -> Path:
        folder = self.folder / "volumes" / claim
        folder.mkdir(0o770, parents=True, exist_ok=True)
        os.chown(folder, 0, self.user)
        folder.chmod(0o2770)
        return folder

    def lose_volume(self, name: str) -> None:
        """The pod's machine is gone."""
        self.pods.pop(name).kill()
        shutil.rmtree(self.volume(f"data-{name}"))

    def publish(self, name: str, address: str) -> None:
        with self.guard:
            self.names[name] = address
            if self.hosts.exists():
                with self.hosts.open("r+") as hosts:  # in place and never empty, since the pods have it mounted
                    hosts.write("127.0.0.1 localhost\n" + "".join(f"{address:<15} {name}\n" for name, address in self.names.items()))


class Pod(Process):
    def __init__(self, kubernetes: Kubernetes, name: str, owner: Any) -> None:
        super().__init__(kubernetes.folder / f"{name}.log")
        self.kubernetes, self.name, self.template = kubernetes, name, owner["spec"]["template"]
        self.place = min(set(range(POD_COUNT_MAX)) - {pod.place for pod in kubernetes.pods.values()})
        self.spec, [self.container] = self.template["spec"], self.template["spec"]["containers"]
        self.user = self.spec["securityContext"].get("runAsUser", kubernetes.user)
        self.machine = f"in-{ZONES[int(name.rpartition('-')[2]) % len(ZONES)]}"
        claims = [{"name": it["metadata"]["name"], "persistentVolumeClaim": {"claimName": f"{it['metadata']['name']}-{name}"}}
                  for it in owner["spec"].get("volumeClaimTemplates", [])]
        self.volumes = {volume["name"]: volume for volume in [*self.spec["volumes"], *claims]}
        pod = {"metadata": {**self.template["metadata"], "name": name}, "spec": {**self.spec, "volumes": list(self.volumes.values())}}
        kubernetes.send(f"POST /api/v1/namespaces/{NAMESPACE}/pods?dryRun=All", pod)  # the namespace admits only restricted pods
        self.connect(owner["spec"].get("serviceName"))
        self.script = self.launcher()
        self.run()

    def connect(self, service: str | None) -> None:
        network, space = self.kubernetes.network, self.kubernetes.network.space(self.place)
        number = next(self.kubernetes.addresses)
        self.host = address = f"{network.subnet}.{number}"
        ip("-n", space, "addr", "flush", "dev", "eth0", "scope", "global")
        ip("-n", space, "addr", "add", f"{address}/{32 if self.kubernetes.is_ipv6 else 24}", "dev", "eth0")
        if self.kubernetes.is_ipv6:  # IPv4 then leads only to the API server
            address = f"{IPV6_PREFIX}{number}"
            self.host = f"[{address}]"
            ip("-n", space, "addr", "add", f"{address}/64", "dev", "eth0", "nodad")
        ip("-n", space, "route", "add", API_HOST, "dev", "eth0")
        if service:
            assert self.kubernetes.get(f"services/{service}")["spec"]["publishNotReadyAddresses"]
            threading.Timer(NAME_DELAY_S, self.kubernetes.publish, (f"{self.name}.{service}.{NAMESPACE}.svc.cluster.local", address)).start()

    def files(self, volume: str, files: dict[str, bytes]) -> Path:
        folder = self.kubernetes.folder / "pods" / self.name / volume
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        os.chown(folder, self.user, self.user)
        for name, content in files.items():
            (folder / name).write_bytes(content)
            os.chown(folder / name, 0, self.user)
            (folder / name).chmod(0o440)
        return folder

    def source_of(self, volume: Any) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            return self.kubernetes.volume(claim["claimName"])
        data = self.kubernetes.get(f"secrets/{volume['secret']['secretName']}")["data"] if "secret" in volume else {}
        return self.files(volume["name"], {name: base64.b64decode(text) for name, text in data.items()})

    def launcher(self) -> str:
        kubernetes, image = self.kubernetes, self.kubernetes.image
        mounts = {mount["mountPath"]: self.source_of(self.volumes[mount["name"]]) for mount in self.container["volumeMounts"]}
        if account := self.spec.get("serviceAccountName"):
            token = kubernetes.send(f"POST /api/v1/namespaces/{NAMESPACE}/serviceaccounts/{account}/token", {"spec": {}})["status"]["token"]
            mounts[ACCOUNT] = self.files("account", {"token": token.encode(), "namespace": NAMESPACE.encode(), "ca.crt": kubernetes.ca.read_bytes()})
        for path in [*mounts, "/proc", "/dev"]:
            Path(f"{image}{path}").mkdir(parents=True, exist_ok=True)
        (image / "etc/hosts").touch()
        self.variables = [f"{it['name']}={it.get('value', self.machine)}" for it in self.container["env"]]
        self.variables += [f"KUBERNETES_SERVICE_HOST={API_HOST}", f"KUBERNETES_SERVICE_PORT={kubernetes.api.address.rpartition(':')[2]}"]
        lines = [["hostname", self.name], ["mount", "--bind", "-o", "ro", image, image], ["mount", "-t", "proc", "proc", image / "proc"]]
        lines += [["mount", "--bind", source, f"{image}{path}"] for path, source in {**mounts, "/dev": "/dev", "/etc/hosts": kubernetes.hosts}.items()]
        lines += [["exec", "env", "-i", *self.variables, shutil.which("chroot"), f"--userspec={self.user}:{self.user}", image, "/usr/bin/quorate", *self.container["args"]]]
        return " && ".join(shlex.join(map(str, line)) for line in lines)

    def run(self) -> None:
        self.spawn(*self.kubernetes.network.prefix(self.place), "unshare", "--uts", "--mount", "--pid", "--fork", "sh", "-c", self.script)

    def probe(self, kind: str) -> bool:
        wanted = self.container[kind]["httpGet"]
        [port] = [it["containerPort"] for it in self.container["ports"] if it["name"] == wanted["port"]]
        return Client("", f"{self.host}:{port}").request(f"GET {wanted['path']}", timeout=self.container[kind]["timeoutSeconds"]).status == 200

    def is_ready(self) -> bool:
        if not self.pid:  # a container that ends is started again
            assert self.exit_status() == 0, self.said()[-2000:]
            self.run()
        return self.probe("readinessProbe") and ("livenessProbe" not in self.container or self.probe("livenessProbe"))

    def first_process(self) -> int:
        return int(Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text())

    def quorate(self, *words: object) -> str:
        """`kubectl exec POD -- quorate WORDS`."""
        enter = [shutil.which("nsenter"), "--all", "--root", "--wd", f"--setuid={self.user}", f"--setgid={self.user}", f"--target={self.first_process()}"]
        return run("env", "-i", *self.variables, *enter, "/usr/bin/quorate", *words)

    def json(self, *words: object) -> Any:
        return json.loads(self.quorate(*words, "--output", "json"))

    def terminate(self) -> None:
        self.terminated_at = time.monotonic()
        os.kill(self.first_process(), signal.SIGTERM)

    def wait_for_end(self) -> float:
        """Returns how long it took."""
        assert self.exit_status() == 0, self.said()[-2000:]
        del self.kubernetes.pods[self.name]
        return time.monotonic() - self.terminated_at

    def delete(self) -> float:
        self.terminate()
        return self.wait_for_end()


def helm(home: Path, *words: object) -> str:
    """It gets a home of its own, so that it finds none of the user's clusters."""
    variables = {"HOME": str(home), "KUBECONFIG": str(home / "no-kubeconfig")}
    return output(attempt(from_conda("helm", "kubernetes-helm"), *words, environment=variables))
