"""Kubernetes' API server from conda-forge, by default on loopback."""

from __future__ import annotations

import ssl
from pathlib import Path

from .client import Client
from .ports import HOST, free_port
from .process import Process, run
from .programs import from_conda
from .waiting import until

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def start_api_server(folder: Path, *store_flags: str, host: str = HOST) -> Client:
    """Returns a client with all rights. Paths in the flags count from `folder`. The certificate names loopback and 192.0.2.1, which `host` may be."""
    port = free_port()
    run("openssl", "genrsa", "-out", folder / "sa.key", 2048)
    (folder / "tokens.csv").write_text("secret,admin,1,system:masters\n")
    server = Process(folder / "kube-apiserver.log").spawn(
        from_conda("kube-apiserver", "kubernetes-server"),
        *store_flags,
        f"--bind-address={host}",
        f"--secure-port={port}",
        "--advertise-address=192.0.2.1",
        "--endpoint-reconciler-type=none",
        f"--cert-dir={folder}/certificates",
        "--service-cluster-ip-range=10.0.0.0/24",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=sa.key",
        "--service-account-signing-key-file=sa.key",
        "--token-auth-file=tokens.csv",
        "--authorization-mode=RBAC",
        cwd=folder,
    )
    api = Client("", f"{host}:{port}")
    api.context, api.token = ssl._create_unverified_context(), "Bearer secret"  # its certificate is self-signed
    server.wait_until("the API server is ready", lambda: api.request("GET /readyz").status == 200)
    until("the namespace is there", lambda: api.request("GET /api/v1/namespaces/default").status == 200)
    return api
