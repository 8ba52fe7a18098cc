"""Nodes for one test. `rig/plugin.py` has the fixtures `binary`, `folder` and `module_folder`, which conformance/ uses too."""

from __future__ import annotations

from pathlib import Path

import pytest
from rig import Authority, Cluster, Dev, Node, until


@pytest.fixture
def cluster(binary: str, folder: Path) -> Cluster:
    """Three nodes that serve."""
    return Cluster(binary, folder).up()


@pytest.fixture
def node(binary: str, folder: Path) -> Node:
    """The only node of a cluster that serves."""
    return Cluster(binary, folder, 1).up()[0]


@pytest.fixture
def dev(binary: str, folder: Path) -> Dev:
    """`quorate dev` with three nodes."""
    return Dev(binary, folder).up()


@pytest.fixture
def ca(folder: Path) -> Authority:
    """A CA that has issued the certificates `server` and `client`."""
    authority = Authority(folder / "ca", "our CA")
    authority.issue("server")
    authority.issue("client")
    return authority


@pytest.fixture
def tls_node(binary: str, folder: Path, ca: Authority) -> Node:
    """Like `node`, with TLS for clients. Its certificate has its address and no host name. It is ready to take users."""
    cluster = Cluster(binary, folder, 1, settings="auth.bcrypt_cost = 4")
    ca.issue("server", hosts="IP:127.0.0.1")
    cluster.use_tls(ca)
    [node] = cluster.up()
    until("it has a feature level", lambda: node.metric("quorate_feature_level"))
    return node
