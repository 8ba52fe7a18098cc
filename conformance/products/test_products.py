"""Kubernetes' API server, Vault, Traefik and SeaweedFS from conda-forge keep their data in three of our nodes.

Each is set up as the manual's page on products says, is used, and has to go on when the node at its first endpoint is killed. Everything
listens on loopback.
"""

import http.server
import threading

import pytest
from rig import HOST, Authority, Client, Cluster, Dev, Process, free_port, until
from rig.kubernetes import CONFIG_MAPS, start_api_server
from rig.pki import RSA
from rig.programs import from_conda

pytestmark = pytest.mark.long

JSON = {"content-type": "application/json"}


@pytest.fixture
def dev(binary, folder):
    """It restarts a node that is killed."""
    return Dev(binary, folder).up()


def client_of(port):
    return Client("", f"{HOST}:{port}")


def start_like_kubeadm(binary, folder):
    """Starts the nodes with the files, names, usages and TLS flags that kubeadm gives to etcd."""
    ca = Authority(folder / "pki/etcd", "etcd-ca", RSA)
    for name in ("server", "peer"):
        ca.issue(name, "control-plane", "DNS:control-plane,DNS:localhost,IP:127.0.0.1,IP:::1")
    ca.issue("../apiserver-etcd-client", "kube-apiserver-etcd-client", hosts="", usages="clientAuth")
    flags = [*ca.server_flags("server"), "--client-cert-auth=true", *ca.server_flags("peer", "--peer-"), "--peer-client-cert-auth=true"]
    cluster = Cluster(binary, folder, flags=flags)
    probes = [client_of(free_port()) for _ in cluster]
    for node, probe in zip(cluster, probes):
        node.found(f"--listen-metrics-urls={probe.url}")
    until("the probes pass", lambda: all(probe.request(f"GET {path}").status == 200 for probe in probes for path in ("/livez", "/readyz")))
    return cluster


def test_the_api_server_of_kubernetes_keeps_objects_and_reads_them_in_pages(binary, folder):
    cluster, maps = start_like_kubeadm(binary, folder), CONFIG_MAPS
    api = start_api_server(
        folder,
        f"--etcd-servers={','.join(f'https://{address}' for address in cluster.addresses)}",
        "--etcd-cafile=pki/etcd/ca.crt",
        "--etcd-certfile=pki/apiserver-etcd-client.crt",
        "--etcd-keyfile=pki/apiserver-etcd-client.key",
    )

    def make(name):
        return api.request(f"POST {maps}", {"metadata": {"name": name}, "data": {"a": "1"}}, JSON).status in (201, 409)

    for at in range(60):
        assert make(f"m{at}")
    page = api.do(f"GET {maps}?limit=20").json()
    assert len(page["items"]) == 20 and page["metadata"]["remainingItemCount"] >= 40
    cluster[0].kill()
    until("it takes writes again", lambda: make("after"))
    assert len(api.do(f"GET {maps}").json()["items"]) >= 61


def start_vault(folder, dev):
    port = free_port((0, 1))
    config, api = folder / f"vault-{port}.hcl", client_of(port)
    config.write_text(f"""
disable_mlock = true
api_addr = "{api.url}"
storage "etcd" {{
  address = "{",".join(node.url for node in dev)}"
  etcd_api = "v3"
  ha_enabled = "true"
}}
listener "tcp" {{
  address = "{api.address}"
  tls_disable = true
}}
""")
    server = Process(config.with_suffix(".log")).spawn(from_conda("vault", "vault"), "server", f"-config={config}", cwd=folder)
    server.wait_until("Vault listens", lambda: api.request("GET /v1/sys/init").status == 200)
    return server, api


def test_a_secret_is_read_at_the_vault_that_took_over(folder, dev):
    first_server, first = start_vault(folder, dev)
    made = first.do("PUT /v1/sys/init", {"secret_shares": 1, "secret_threshold": 1}, JSON).json()
    first.do("PUT /v1/sys/unseal", {"key": made["keys"][0]}, JSON)
    _, second = start_vault(folder, dev)
    second.do("PUT /v1/sys/unseal", {"key": made["keys"][0]}, JSON)
    token, secret = {"x-vault-token": made["root_token"], **JSON}, "/v1/cubbyhole/secret"
    until("a secret is kept", lambda: first.request(f"POST {secret}", {"a": "1"}, token).status == 204)
    until("the second one stands by", lambda: second.request("GET /v1/sys/health?standbyok=true").status == 200)
    dev[0].crash()
    until("it is read again", lambda: '"a":"1"' in first.request(f"GET {secret}", None, token).text)
    first_server.kill()
    until("the second one takes over", lambda: '"a":"1"' in second.request(f"GET {secret}", None, token).text)


class SaysItsPort(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(self.server.server_address[1]).encode())


def test_traefik_follows_a_change_that_was_made_after_a_node_was_killed(request, folder, dev):
    servers = [http.server.ThreadingHTTPServer((HOST, 0), SaysItsPort) for _ in range(2)]
    for server in servers:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        request.addfinalizer(server.shutdown)
    first, second = (str(server.server_address[1]) for server in servers)
    proxy = client_of(free_port())

    def write(key, value):
        until("a key is written", lambda: any(node.request(f"PUT /v1/kv/traefik/http/{key}", value).status == 200 for node in dev))

    write("routers/all/rule", "PathPrefix(`/`)")
    write("routers/all/service", "one")
    write("services/one/loadbalancer/servers/0/url", f"http://{HOST}:{first}")
    Process(folder / "traefik.log").spawn(
        from_conda("traefik", "traefik"),
        f"--entrypoints.web.address={proxy.address}",
        f"--providers.etcd.endpoints={dev.endpoints}",
        "--providers.etcd.rootkey=traefik",
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        cwd=folder,
    )
    until("it routes to the first server", lambda: proxy.request("GET /").text == first)
    dev[0].crash()
    write("services/one/loadbalancer/servers/0/url", f"http://{HOST}:{second}")
    until("it routes to the second server", lambda: proxy.request("GET /").text == second)


def test_seaweedfs_lists_and_reads_its_files(folder, dev):
    (folder / "filer.toml").write_text(f"""
[leveldb2]
enabled = false
[etcd]
enabled = true
servers = "{dev.endpoints}"
key_prefix = "seaweedfs."
timeout = "3s"
""")
    (folder / "weed").mkdir()
    ports = {f"{part}.port{kind}": free_port() for part in ("master", "volume", "filer") for kind in ("", ".grpc")}
    flags = ["-dir=weed", f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false", "-filer"]
    flags += [f"-{name}={port}" for name, port in ports.items()]
    Process(folder / "weed.log").spawn(from_conda("weed", "seaweedfs=4.18"), "server", *flags, cwd=folder)
    filer = client_of(ports["filer.port"])

    def put(name):
        return filer.request(f"PUT /docs/{name}", "hello", {"content-type": "text/plain"}).status in (200, 201)

    until("it takes a file", lambda: put("one"))
    dev[0].crash()
    until("it takes another one", lambda: put("two"))
    listed = filer.do("GET /docs/", None, {"accept": "application/json"}).text
    assert "/docs/one" in listed and "/docs/two" in listed
    assert filer.do("GET /docs/one").text == "hello"
