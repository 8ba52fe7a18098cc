#!/usr/bin/env python3
"""run.py BINARY PROGRAMS [NAME...]: Kubernetes' API server, Vault, Traefik and SeaweedFS keep their data in three nodes of BINARY.

PROGRAMS is a folder with kube-apiserver, vault, traefik and weed, as `micromamba create -p DIR -c conda-forge traefik seaweedfs vault
kubernetes-server` leaves them in DIR/bin. Each is set up as docs/migrate/products.md says, is used, and has to go on when the node at its first
endpoint is killed. Everything listens on loopback. Prints one line for each, and ends with 0 if all of them work.
"""

from __future__ import annotations

import contextlib
import http.client
import http.server
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path
from typing import Callable

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from cluster import Cluster
from pki import RSA, Authority

PORT = 2379
NODES = [f"127.0.0.1:{port}" for port in (PORT, PORT + 20000, PORT + 30000)]
URLS = [f"http://{node}" for node in NODES]
WAIT_S = 180


def ask(url: str, method: str = "GET", body: object = None, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Sends a request to a server on this machine, whose certificate is self-signed."""
    parts = urllib.parse.urlsplit(url)
    address = parts.netloc
    if parts.scheme == "https":
        connection: http.client.HTTPConnection = http.client.HTTPSConnection(
            address, timeout=30, context=ssl._create_unverified_context()
        )
    else:
        connection = http.client.HTTPConnection(address, timeout=30)
    data = body if isinstance(body, (bytes, type(None))) else json.dumps(body)
    path = parts.path + (f"?{parts.query}" if parts.query else "")
    try:
        connection.request(method, path, data, {"content-type": "application/json", **(headers or {})})
        answer = connection.getresponse()
        return answer.status, answer.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


def until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + WAIT_S
    while not holds():
        assert time.monotonic() < end, f"this does not come true: {what}"
        time.sleep(0.2)


class Programs:
    """Starts programs, keeps their logs, and kills them at the end."""

    def __init__(self, binary: str, programs: str, folder: Path) -> None:
        self.binary = str(Path(binary).resolve())
        self.programs, self.folder = Path(programs).resolve(), folder
        self.running: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, *arguments: str, cwd: Path | None = None) -> subprocess.Popen[bytes]:
        with (self.folder / f"{Path(name).name}-{len(self.running)}.log").open("w") as log:
            command = [str(self.programs / name), *arguments]
            program = subprocess.Popen(command, stdout=log, stderr=log, cwd=cwd or self.folder, start_new_session=True)
        self.running.append(program)
        return program

    def stop(self) -> None:
        for program in reversed(self.running):
            if program.args[0] == self.binary:  # `dev` has to stop its nodes
                program.terminate()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    program.wait(20)
            program.kill()
            program.wait()


def kill_first_node() -> None:
    """Kills the process that listens on the first node's port. `dev` restarts it."""
    listening = subprocess.run(["ss", "-Hltnp", f"sport = :{PORT}"], capture_output=True, text=True, check=True).stdout
    found = re.search(r"pid=(\d+)", listening)
    assert found, listening
    os.kill(int(found[1]), signal.SIGKILL)


def start_dev(programs: Programs) -> None:
    programs.start(programs.binary, "dev", "--data", "data", "--port", str(PORT))
    until("the nodes are ready", lambda: any("Quorate is ready" in log.read_text() for log in programs.folder.glob("*.log")))


def start_like_kubeadm(programs: Programs) -> None:
    """Starts the nodes with the files, names, usages and TLS flags that kubeadm gives to etcd."""
    ca = Authority(programs.folder / "pki/etcd", "etcd-ca", RSA)
    for name in ("server", "peer"):
        ca.issue(name, "control-plane", "DNS:control-plane,DNS:localhost,IP:127.0.0.1,IP:::1")
    ca.issue("../apiserver-etcd-client", "kube-apiserver-etcd-client", hosts="", usages="clientAuth")
    flags = [*ca.server_flags("server"), "--client-cert-auth=true", *ca.server_flags("peer", "--peer-"), "--peer-client-cert-auth=true"]
    cluster = Cluster("quorate", programs.folder, base=PORT, binary=programs.binary, extra=flags)
    probes = [f"http://127.0.0.1:{PORT + 2 + node}" for node in range(cluster.nodes)]
    for node, probe in enumerate(probes):
        programs.start(*cluster.command(node), f"--listen-metrics-urls={probe}")
    until("the probes pass", lambda: all(ask(probe + path)[0] == 200 for probe in probes for path in ("/livez", "/readyz")))


def kubernetes(programs: Programs) -> str:
    folder = programs.folder
    start_like_kubeadm(programs)
    subprocess.run(["openssl", "genrsa", "-out", "sa.key", "2048"], cwd=folder, check=True, capture_output=True)
    (folder / "tokens.csv").write_text("secret,admin,1,system:masters\n")
    programs.start(
        "kube-apiserver",
        f"--etcd-servers={','.join(URLS).replace('http:', 'https:')}",
        "--etcd-cafile=pki/etcd/ca.crt",
        "--etcd-certfile=pki/apiserver-etcd-client.crt",
        "--etcd-keyfile=pki/apiserver-etcd-client.key",
        "--bind-address=127.0.0.1",
        "--secure-port=6443",
        "--advertise-address=192.0.2.1",
        "--endpoint-reconciler-type=none",
        f"--cert-dir={folder}/certificates",
        "--service-cluster-ip-range=10.0.0.0/24",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=sa.key",
        "--service-account-signing-key-file=sa.key",
        "--token-auth-file=tokens.csv",
        "--authorization-mode=RBAC",
    )
    api, token = "https://127.0.0.1:6443", {"authorization": "Bearer secret"}
    until("the API server is ready", lambda: ask(f"{api}/readyz", headers=token)[0] == 200)
    maps = f"{api}/api/v1/namespaces/default/configmaps"
    until("the namespace is there", lambda: ask(maps, headers=token)[0] == 200)

    def make(name: str) -> bool:
        entry = {"metadata": {"name": name}, "data": {"a": "1"}}
        return ask(maps, "POST", entry, token)[0] in (201, 409)

    for at in range(60):
        assert make(f"m{at}"), f"m{at} is refused"
    page = json.loads(ask(f"{maps}?limit=20", headers=token)[1])
    assert len(page["items"]) == 20 and page["metadata"]["remainingItemCount"] >= 40, page["metadata"]
    programs.running[0].kill()
    until("it takes writes again", lambda: make("after"))
    count = len(json.loads(ask(maps, headers=token)[1])["items"])
    assert count >= 61, count
    return f"{count} objects, read in pages and whole"


def vault(programs: Programs) -> str:
    start_dev(programs)
    api = ["http://127.0.0.1:8200", "http://127.0.0.1:8210"]
    for number, address in enumerate(api):
        port = address.rsplit(":", 1)[1]
        config = programs.folder / f"vault{number}.hcl"
        config.write_text(f"""
disable_mlock = true
api_addr = "{address}"
storage "etcd" {{
  address = "{",".join(URLS)}"
  etcd_api = "v3"
  ha_enabled = "true"
}}
listener "tcp" {{
  address = "127.0.0.1:{port}"
  tls_disable = true
}}
""")
        programs.start("vault", "server", f"-config={config}")
        until("vault listens", lambda address=address: ask(f"{address}/v1/sys/init")[0] == 200)
        if number == 0:
            made = json.loads(ask(f"{address}/v1/sys/init", "PUT", {"secret_shares": 1, "secret_threshold": 1})[1])
        status, said = ask(f"{address}/v1/sys/unseal", "PUT", {"key": made["keys"][0]})
        assert status == 200, said
    token = {"x-vault-token": made["root_token"]}
    secret = "/v1/cubbyhole/secret"
    until("a secret is kept", lambda: ask(api[0] + secret, "POST", {"a": "1"}, token)[0] == 204)
    until("the second one stands by", lambda: ask(f"{api[1]}/v1/sys/health?standbyok=true")[0] == 200)
    kill_first_node()
    until("it is read again", lambda: '"a":"1"' in ask(api[0] + secret, headers=token)[1])
    programs.running[-2].kill()
    until("the second one takes over", lambda: '"a":"1"' in ask(api[1] + secret, headers=token)[1])
    return "a secret is read at the one that took over"


def traefik(programs: Programs) -> str:
    start_dev(programs)

    class Says(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(str(self.server.server_address[1]).encode())

        def log_message(self, *_: object) -> None:
            """Discards the request log."""

    servers = [http.server.ThreadingHTTPServer(("127.0.0.1", 0), Says) for _ in range(2)]
    for server in servers:
        threading.Thread(target=server.serve_forever, daemon=True).start()
    ports = [str(server.server_address[1]) for server in servers]

    def write(key: str, value: str) -> None:
        until("a key is written", lambda: any(ask(f"{url}/v1/kv/{key}", "PUT", value.encode())[0] == 200 for url in URLS))

    write("traefik/http/routers/all/rule", "PathPrefix(`/`)")
    write("traefik/http/routers/all/service", "one")
    write("traefik/http/services/one/loadbalancer/servers/0/url", f"http://127.0.0.1:{ports[0]}")
    programs.start(
        "traefik",
        "--entrypoints.web.address=127.0.0.1:8081",
        f"--providers.etcd.endpoints={','.join(NODES)}",
        "--providers.etcd.rootkey=traefik",
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
    )
    until("it routes to the first server", lambda: ask("http://127.0.0.1:8081/")[1] == ports[0])
    kill_first_node()
    write("traefik/http/services/one/loadbalancer/servers/0/url", f"http://127.0.0.1:{ports[1]}")
    until("it routes to the second server", lambda: ask("http://127.0.0.1:8081/")[1] == ports[1])
    return "follows a change that was made after the node was killed"


def seaweedfs(programs: Programs) -> str:
    start_dev(programs)
    (programs.folder / "filer.toml").write_text(f"""
[leveldb2]
enabled = false
[etcd]
enabled = true
servers = "{",".join(NODES)}"
key_prefix = "seaweedfs."
timeout = "3s"
""")
    files = programs.folder / "weed"
    files.mkdir()
    ports = ["-master.port=9333", "-volume.port=8082", "-filer.port=8888"]
    programs.start("weed", "server", f"-dir={files}", "-ip=127.0.0.1", "-filer", *ports)
    plain = {"content-type": "text/plain"}
    put = lambda name: ask(f"http://127.0.0.1:8888/docs/{name}", "PUT", b"hello", plain)[0] in (200, 201)
    until("it takes a file", lambda: put("one"))
    kill_first_node()
    until("it takes another one", lambda: put("two"))
    listed = ask("http://127.0.0.1:8888/docs/", headers={"accept": "application/json"})[1]
    assert "/docs/one" in listed and "/docs/two" in listed, listed
    assert ask("http://127.0.0.1:8888/docs/one")[1] == "hello"
    return "files are listed and read"


PRODUCTS = {"kubernetes": kubernetes, "vault": vault, "traefik": traefik, "seaweedfs": seaweedfs}


def main() -> int:
    binary, programs, *wanted = sys.argv[1:]
    failed = 0
    for name in wanted or PRODUCTS:
        with tempfile.TemporaryDirectory(prefix=f"{name}-") as folder:
            running = Programs(binary, programs, Path(folder))
            try:
                print(f"ok     {name}: {PRODUCTS[name](running)}", flush=True)
            except (AssertionError, OSError, LookupError, ValueError) as error:
                failed += 1
                logs = "".join(log.read_text()[-1500:] for log in Path(folder).glob("*.log"))
                print(f"FAILED {name}: {type(error).__name__}: {error}\n{logs}", flush=True)
            finally:
                running.stop()
    count = len(wanted or PRODUCTS)
    print(f"products: {count - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
