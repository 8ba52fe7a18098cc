"""Saves keyspaces of every kind through a node that has none of them, and restores them. Also restores the first release's format."""

import json
import shutil
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from rig import Cluster, RefusedError, b64, run, until

from .restoring import backups, first_of_three, grow, keyspaces, restore, wait_for_backup, wait_for_nodes

KEYSPACES = {
    "chain": "--on 2,3",
    "chain/local": "--replication local --on 3",
    "consensus": "--replication consensus --on 2",
    "quorum": "--replication quorum --on 2,3",
    "gossip": "--replication gossip --on 2",
    "hashed": "--layout hashed --shards 2 --on 2,3",
}
BUMP = 1_000_000


def pairs(kvs):
    return [(kv["key"], kv["value"]) for kv in kvs]


def contents(node):
    found = {name: json.loads(node.insist("get", f"/{name}/k", "--prefix", "--output=json")).get("kvs", []) for name in ["default", *KEYSPACES]}
    found["gossip"] = pairs(found["gossip"])  # each replica counts revisions of its own
    return found


def schedule(node):
    [row] = node.do("GET /v1/backups/schedules").json()["schedules"]
    return row


def fill(node):
    for name, flags in KEYSPACES.items():
        node.insist("keyspace", "create", Path(name).name, "--prefix", f"/{name}/", *flags.split())
    node.call("lease/grant", ID=7, TTL=3600)
    for name in ["default", *KEYSPACES]:
        for number in range(12):
            lease = 7 if number == 8 and name in ("default", "chain") else 0
            put = {"key": b64(f"/{name}/k{number % 9}"), "value": b64(str(number)), "lease": lease}
            until("a put succeeds", lambda put=put: node.call("kv/put", **put), despite=(RefusedError,))
        node.insist("del", f"/{name}/k1")
    node.insist("keyspace", "reshard", "hashed", "--shards", 3)


@pytest.fixture(scope="module")
def saved(binary, module_folder):
    """A cluster, its contents, and a snapshot of them that was taken while keyspaces slept."""
    cluster = Cluster(binary, module_folder, name="saved").up()
    asked, file = cluster[0], module_folder / "whole.db"
    fill(asked)
    wanted = contents(asked)
    until("keyspaces sleep", lambda: all(keyspaces(asked)[name].get("sleeps") for name in ("local", "quorum", "hashed:0")), despite=(RefusedError,))
    status = json.loads(asked.insist("snapshot", "save", file, "--output=json"))
    return SimpleNamespace(cluster=cluster, contents=wanted, file=file, status=status)


@pytest.fixture
def new(binary, folder):
    return first_of_three(binary, folder)


def test_a_snapshot_has_the_sleeping_keyspaces_of_other_nodes(saved):
    assert {len(kvs) for kvs in saved.contents.values()} == {8}
    assert sum(row["keys"] for row in saved.status["keyspaces"]) == 8 * len(saved.contents)


def test_a_snapshot_comes_over_http_too(saved, folder):
    with saved.cluster[1].open("POST /v1/snapshot?without=local,gossip") as response:
        (folder / "http.db").write_bytes(response.read())
    shown = json.loads(saved.cluster[1].quorate("snapshot", "show", folder / "http.db", "--output=json"))
    assert shown["keys"] == saved.status["keys"]
    assert {row["name"] for row in shown["keyspaces"] if row["left_out"]} == {"local", "gossip"}


def test_etcdctl_accepts_a_snapshot(saved):
    assert run("etcdctl", "snapshot", "status", saved.file)


def test_all_keyspaces_are_restored_with_their_history(saved, new):
    restore(new, saved.file)
    assert contents(new) == saved.contents
    assert new.insist("get", "/chain/k0", "--rev", 2, "--print-value-only") == "0"


def test_restored_keyspaces_spread_to_new_nodes_and_work_there(saved, new):
    restore(new, saved.file)
    third = grow(new)[2]
    for name in ("consensus", "gossip"):
        new.insist("keyspace", "move", name, "--on", "1,2,3")
        wait_for_nodes(new, name, 3)
    for name in ("chain", "hashed:2"):
        wait_for_nodes(new, name, 2)
    assert contents(third) == saved.contents

    new.insist("keyspace", "reshard", "hashed", "--shards", 2)
    assert pairs(contents(third)["hashed"]) == pairs(saved.contents["hashed"])

    for name in KEYSPACES:
        third.insist("put", f"/{name}/k0", "new")
    assert {name for name, kvs in contents(third).items() if b64("new") in str(kvs)} == set(KEYSPACES)

    new.call("lease/revoke", ID=7)
    until("the keys of the lease are gone", lambda: not new.insist("get", "/chain/k8") + new.insist("get", "/default/k8"))


def test_registers_are_loaded_onto_three_nodes(saved, new):
    restore(new, saved.file)
    grow(new)
    new.quorate("keyspace", "delete", "quorum", "--yes")
    new.insist("keyspace", "create", "quorum", "--prefix", "/quorum/", "--replication", "quorum")
    new.insist("snapshot", "load", saved.file, "--keyspace", "quorum")
    assert pairs(contents(new)["quorum"]) == pairs(saved.contents["quorum"])


def test_a_keyspace_that_is_down_fails_a_snapshot_unless_it_is_left_out(saved, new, folder):
    asked, partial = saved.cluster[0], folder / "partial.db"
    saved.cluster[2].kill()
    for name in ("default", "chain"):
        asked.insist("put", f"/{name}/after", 1)
    save = ["snapshot", "save", partial, "--without", "quorum,hashed"]
    until("the snapshot fails for that reason", lambda: (done := asked.attempt(*save)).returncode and "--without local" in done.stderr)
    assert list(folder.glob("partial*")) == []
    assert "keyspace local (local): LEFT OUT" in asked.insist(*save, "--without", "local")
    revision = int(asked.call("kv/range", key=b64("any"))["header"]["revision"])

    restore(new, partial, "--bump-revision", BUMP, "--mark-compacted")
    assert contents(new) == {**saved.contents, "chain/local": [], "quorum": [], "hashed": []}
    revisions = [int(new.call("kv/put", key=b64(f"/{name}/k"))["header"]["revision"]) for name in ("default", "consensus", "chain/local")]
    assert revisions[0] == revision + BUMP + 1 and min(revisions) > BUMP
    with pytest.raises(RefusedError, match="compacted"):
        new.quorate("get", "/default/k0", "--rev", revision)


def test_a_cluster_that_began_empty_displaces_no_backup(new, folder):
    new.configure(f'[backup]\nto = "{folder}/backups"\ninterval_ms = "1s"\nkeep = 1')
    new.found()
    new.insist("put", "a", 1)
    wait_for_backup(new)
    saved = until("the backup is an event", lambda: new.events("backup.saved"))[-1]
    assert saved["severity"] == "info" and saved["message"].startswith("saved the backup saved-")
    new.kill()
    kept = backups(new)
    shutil.rmtree(new.data)
    until("the second of the backup is over", lambda: time.time() > kept[-1]["time_s"] + 1.1)
    new.found()
    new.says("restore that backup")
    assert kept and backups(new) == kept
    failed = until("the failure is an event", lambda: new.events("backup.failed"))[-1]
    assert failed["severity"] == "error" and f"{folder}/backups" in failed["message"] and "restore that backup" in failed["reason"]
    assert "restore that backup" in until("the schedule shows the failure", lambda: schedule(new).get("failure"))["reason"]
    assert "failed: the newest backup has revision" in new.quorate("snapshot", "schedule")
    assert json.loads(new.quorate("snapshot", "list", "--output=json"))["backups"] == kept

    for value in range(3):  # now its revision is higher than that of the backup
        new.insist("put", "a", value)
    seen = set()
    until("three more backups are saved", lambda: seen.update(backup["name"] for backup in backups(new)) or len(seen) >= len(kept) + 3)
    assert all(backup in backups(new) for backup in kept)
    until("the schedule shows no failure", lambda: "failure" not in schedule(new))
    assert schedule(new)["successes"] >= 2


def test_any_node_lists_the_backups_of_the_node_that_saves_them(binary, folder):
    cluster = Cluster(binary, folder, name="saved")
    old = [f"saved-2020010{day}T000000Z-r1.db" for day in (3, 2, 1)]
    (folder / "backups").mkdir()
    for name in old:
        (folder / "backups" / name).touch()
    cluster[1].configure(f'backup.to = "{folder}/backups"')
    asked = cluster.up()[0]
    page = until("a fourth is saved", lambda: (page := asked.do("GET /v1/backups?limit=3").json())["count"] == 4 and page, despite=(RefusedError,))
    last = cluster[2].do(f"GET {page['next']}").json()
    assert [backup["name"] for backup in page["backups"][1:] + last["backups"]] == old and "next" not in last
    assert (page["node"], schedule(asked)["node"]) == (2, 2)
    assert "no `to`" in asked.request("GET /v1/backups?node=3").text
    cluster[1].kill()
    assert "not known whether node 2 schedules backups" in asked.request("GET /v1/backups").text


def test_scheduled_backups_go_on_without_a_dead_local_keyspace_and_keep_its_last_copy(binary, folder):
    first, _, last = cluster = Cluster(binary, folder, name="saved")
    first.configure(f'[backup]\nto = "{folder}/backups"\ninterval_ms = "1s"\nkeep = 1')
    cluster.up()
    first.insist("keyspace", "create", "mine", "--prefix", "mine/", "--replication", "local", "--on", 3)
    first.insist("put", "mine/a", 1)
    wait_for_backup(first)
    last.kill()
    until("three backups lack it", lambda: len(first.events("backup.incomplete")) >= 3, 60)
    assert first.events("backup.incomplete")[0]["message"].endswith("-lacks1.db lacks keyspace mine")
    assert first.metric("quorate_backup_last_lacking_keyspaces") == 1
    assert "lacks 1 of the keyspaces" in first.quorate("snapshot", "schedule")
    whole, _ = until("older ones are removed", lambda: len(kept := backups(first)) == 2 and kept)
    fetch = ["snapshot", "fetch", "--config", first.config]
    assert "keyspace mine (local): LEFT OUT" in first.insist(*fetch, folder / "newest.db")
    assert "keyspace mine (local): revision 2, 1 keys" in first.quorate(*fetch, folder / "whole.db", "--name", whole["name"])
    last.start()
    until("a whole backup replaces both", lambda: [backup["lacking_keyspaces"] for backup in backups(first)] == [0])


def test_one_of_three_nodes_saves_the_first_backup(binary, folder):
    cluster = Cluster(binary, folder, name="saved", settings=f'backup.to = "{folder}/backups"').up()
    until("all know a backup", lambda: all(node.metric("quorate_backup_last_bytes") for node in cluster))
    assert sum(node.metric("quorate_backup_successes_total") for node in cluster) == 1


def test_restored_keyspaces_get_their_copies_back_or_say_what_to_do(cluster, binary, folder):
    kinds, file = ("consensus", "gossip", "quorum"), folder / "three.db"
    for kind in kinds:
        cluster[0].insist("keyspace", "create", kind, "--prefix", f"/{kind}/", "--replication", kind)
        cluster[0].insist("put", f"/{kind}/a", kind)
    until("gossip has spread", lambda: all(node.insist("get", "/gossip/a") for node in cluster))
    cluster[0].insist("snapshot", "save", file)
    cluster.kill()
    new = first_of_three(binary, folder / "new")
    restore(new, file)

    def missing():
        return [new.metric(f'quorate_keyspace_copies_missing{{keyspace="{kind}"}}') for kind in kinds]

    assert missing() == [2, 2, 2]
    assert "add more with `quorate node join`" in new.quorate("status")
    third = grow(new)[2]
    until("only the registers lack copies", lambda: missing() == [0, 0, 2])
    assert [third.insist("get", f"/{kind}/a", "--print-value-only") for kind in kinds] == list(kinds)
    until("the status says why", lambda: "keyspace quorum has no copy to spare. A restore has left it on one node" in new.quorate("status"))


def test_the_format_of_the_first_release_is_restored(new):
    # A node at feature level 0 wrote the file after `put a 1`, `put a 2` and `put b 3`.
    restore(new, Path(__file__).with_name("first-format.snapshot"))
    assert new.quorate("get", "", "--prefix").split() == ["a", "2", "b", "3"]
    assert new.quorate("get", "a", "--rev", 2).split() == ["a", "1"]
