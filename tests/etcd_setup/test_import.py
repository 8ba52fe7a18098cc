"""The shortest way over: the members of a real etcd stop, and start as ours with `--import`."""

import hashlib
import os
import shutil
from pathlib import Path

import pytest
from rig import Cluster, Etcd, attempt, b64
from rig.programs import from_debian

READY = "ready to serve client requests"


def digests(folder):
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in Path(folder).rglob("*") if path.is_file()}


def real_etcd(folder, count=3, flags=()):
    return Cluster(from_debian("etcd", "etcd-server"), folder, count, flags=flags, node_type=Etcd).up()


def replace(cluster, etcd):
    """Stops all members, and does the rest of the manual's first two steps."""
    for node in cluster:
        if node.pid:
            node.stop()
        node.binary = str(etcd)
        os.rename(node.data, f"{node.data}.old")


def test_the_data_of_etcd_stay_untouched_and_come_over_as_the_refusal_says(etcd, folder):
    cluster = real_etcd(folder)
    revision = cluster[0].call("kv/put", key=b64("kept"), value=b64("yes"))["header"]["revision"]
    for node in cluster:
        node.stop()
        node.binary, before = str(etcd), digests(node.data)
        refusal = attempt(*node.command())
        assert refusal.returncode != 0
        assert f"--import {node.data}.old" in refusal.stderr
        assert digests(node.data) == before
    for node in reversed(cluster):
        os.rename(node.data, f"{node.data}.old")
        node.start("--import", f"{node.data}.old")
    for node in cluster:
        node.says(READY)
    assert sorted(member["name"] for member in cluster[2].call("cluster/member/list")["members"]) == ["n1", "n2", "n3"]
    cluster[0].kill()
    cluster[1].wait()
    [kept] = cluster[1].call("kv/range", key=b64("kept"))["kvs"]
    assert (kept["value"], kept["mod_revision"]) == (b64("yes"), revision)


@pytest.mark.parametrize("has_tls", [False, True])
def test_the_newest_file_is_imported_and_only_once(etcd, folder, ca, has_tls):
    files = {"cert-file": ca.cert("server"), "key-file": ca.key("server"), "trusted-ca-file": ca.cert()}
    first, second, _ = cluster = real_etcd(folder, flags=[f"--peer-{name}={path}" for name, path in files.items() if has_tls])
    first.stop()
    second.wait()
    second.etcdctl("put", "late", "yes")
    replace(cluster, etcd)
    for node in cluster:
        node.start("--import", f"{node.data}.old/member/snap/db")
    for node in cluster:
        node.says(READY)
    assert first.etcdctl("get", "late", "--print-value-only") == "yes"
    [importer] = [node for node in cluster if "imported revision" in node.said()]

    cluster.kill()
    shutil.rmtree(importer.data)
    importer.start("--import", f"{importer.data}.old")
    importer.says("is not started with --import yet")
    assert "imported revision" not in importer.said()


def test_members_without_the_flag_wait_for_it_or_are_told_apart(etcd, folder):
    first, *others = cluster = real_etcd(folder)
    replace(cluster, etcd)
    first.start("--import", f"{first.data}.old")
    first.says("is not started with --import yet")
    for node in others:
        node.start()
    for node in others:
        node.says("this one needs --import too")
    first.stop()
    for node in others:
        node.says(READY)
    first.start("--import", f"{first.data}.old")
    assert first.exit_status() != 0
    assert "have begun an empty cluster" in first.said()


def test_a_single_member_whose_cluster_has_grown_does_not_import_again(etcd, folder):
    cluster = Cluster(from_debian("etcd", "etcd-server"), folder, 2, founders=1, node_type=Etcd)
    first, second = cluster
    first.start()
    first.wait()
    replace([first], etcd)
    first.start("--import", f"{first.data}.old")
    first.says(READY)
    first.etcdctl("member", "add", "n2", f"--peer-urls={second.peer_url}")
    second.binary = str(etcd)
    second.start(f"--initial-cluster=n1={first.peer_url},n2={second.peer_url}", "--initial-cluster-state=existing")
    second.says(READY)
    first.kill()
    shutil.rmtree(first.data)
    first.start("--import", f"{first.data}.old")
    assert first.exit_status() != 0
    assert "would begin a second cluster" in first.said()


def test_the_file_of_an_etcd_that_was_killed_is_refused(etcd, folder):
    [node] = cluster = real_etcd(folder, 1)
    node.etcdctl("put", "last", "yes")
    node.kill()
    replace(cluster, etcd)
    refusal = attempt(*node.command(), "--import", f"{node.data}.old")
    assert refusal.returncode != 0
    assert "may lack its last writes" in refusal.stderr
