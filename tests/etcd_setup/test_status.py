"""What `Status` and the metrics tell the scripts, dashboards and alerts that were written for etcd."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig import Cluster, RefusedError, b64, until

#: What etcd's own dashboard and alerts ask for, beyond the metrics of Go.
ASKED_FOR = """etcd_server_has_leader etcd_server_is_leader etcd_server_is_learner etcd_server_leader_changes_seen_total etcd_server_slow_apply_total
    etcd_server_proposals_failed_total etcd_server_proposals_pending etcd_server_proposals_committed_total etcd_server_proposals_applied_total
    etcd_server_quota_backend_bytes etcd_server_slow_read_indexes_total etcd_server_read_indexes_failed_total etcd_server_health_failures
    etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes etcd_disk_wal_fsync_duration_seconds_bucket
    etcd_disk_backend_commit_duration_seconds_bucket etcd_network_peer_round_trip_time_seconds_bucket etcd_network_peer_sent_failures_total
    etcd_network_peer_sent_bytes_total etcd_network_peer_received_bytes_total etcd_network_client_grpc_sent_bytes_total
    etcd_network_client_grpc_received_bytes_total grpc_server_started_total grpc_server_handled_total grpc_server_handling_seconds_bucket
    process_resident_memory_bytes"""


def status(node):
    return node.call("maintenance/status")


def test_one_member_leads_and_the_metrics_of_dashboards_are_there(binary, folder):
    cluster = Cluster(binary, folder, settings="bounds.quota_bytes = 1_000_000_000").up()
    cluster[0].etcdctl("put", "a", 1)

    def agree():
        leaders = [str(node.number) for node in cluster if node.metric("etcd_server_is_leader") == 1]
        return leaders == list({status(node).get("leader") for node in cluster})

    until("all name the node that says it leads", agree)
    until("all metrics are there", lambda: not set(ASKED_FOR.split()) - set(re.findall(r"^\w+", cluster[0].do("GET /metrics").text, re.MULTILINE)))


@pytest.mark.parametrize("level", ["", "feature_level_max = 14"], ids=["newest level", "during an upgrade"])
def test_without_a_majority_no_node_names_a_leader_or_an_older_revision(binary, folder, level):
    # No member may leave because the machine is slow, or the spare would take its place and the chain survive.
    cluster = Cluster(binary, folder, 4, settings=f"chain = [1, 2, 3]\nsystem = [1, 2, 3]\n{level}\nbounds.failover_min_ms = 2000")
    head, spare = cluster[0], cluster[3]
    for node in cluster:
        node.found()
    revision = until("a put", lambda: spare.call("kv/put", key=b64("a")), despite=(RefusedError,))["header"]["revision"]
    assert [status(node)["header"]["revision"] for node in (head, spare)] == [revision, revision]
    until("both name a leader", lambda: all("leader" in status(node) for node in (head, spare)))
    cluster[1].kill()
    cluster[2].kill()
    until("the head's lease is over", lambda: head.request("POST /v3/kv/range", {"key": b64("a")}, timeout=3).status != 200)
    for node in (head, spare):
        until(f"node {node.number} knows no leader", lambda node=node: "leader" not in status(node))
        assert "etcdserver: no leader" in status(node)["errors"]
        assert status(node)["header"]["revision"] == revision
        assert node.metric("etcd_server_is_leader") == 0
    for node in (head, spare):
        node.kill()
        node.start()
        answer = until("it answers", lambda node=node: (it := node.request("POST /v3/maintenance/status", {})).status and it)
        assert answer.json()["header"]["revision"] == revision if answer.status == 200 else "no leader" in answer.text


@pytest.mark.quiet
@pytest.mark.parametrize("call", ["maintenance/status", "kv/range", "kv/put"])
def test_a_call_that_comes_while_the_cluster_is_founded_waits_for_it(binary, folder, call):
    first, *others = Cluster(binary, folder)
    first.found()
    until("it listens", lambda: first.request("GET /version").status == 200)
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(first.call, call, **({"key": b64("a")} if call.startswith("kv") else {}))
        for node in others:
            node.found()
        assert int(answer.result()["header"]["revision"]) >= 1
