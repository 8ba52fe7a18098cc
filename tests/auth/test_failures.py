"""No node uses an old permission, or takes authentication for off: not after a pause, a restart, a lost folder or a recovery.

The fourth node joins later, so it is in no chain. Reads are serializable, which a node could answer without any other.
"""

import shutil

import pytest
from rig import Cluster, b64, run, until

from .users import DENIED, LOGIN, OK, Users, password

READ = ("POST /v3/kv/range", {"key": b64("own/a"), "serializable": True})


@pytest.fixture
def cluster(binary, folder):
    cluster = Cluster(binary, folder, 4, founders=3).up()
    cluster[3].join()
    listen(cluster[3])
    return cluster


@pytest.fixture
def before_enabling(cluster):
    users = Users(cluster)
    users.do("POST /v1/keyspaces", {"name": "own", "prefix": "own/", "replication": "local", "on": [1]})
    users.do("PUT /v1/kv/own/a", "1")
    users.add("root", "app")
    until("all nodes know that it is off", lambda: all((node.data / "auth-off").exists() for node in cluster))
    return users


@pytest.fixture
def users(before_enabling):
    before_enabling.enable()
    return before_enabling


def listen(node):
    node.start()
    node.wait_until("the node listens", lambda: node.request("GET /version").status == 200)


def restart_first_alone(cluster):
    cluster.kill()
    listen(cluster[0])


def test_without_authentication_a_node_needs_no_other(cluster, before_enabling):
    restart_first_alone(cluster)
    assert before_enabling.ask(*READ, "anybody") == OK


def test_enabling_needs_every_node(cluster, before_enabling):
    users = before_enabling
    cluster.kill()
    cluster.up()
    assert "does not answer" in users.ask("POST /v3/auth/enable")
    assert users.ask(*READ, "anybody") == OK
    listen(cluster[3])
    users.enable()
    for node in range(4):
        assert LOGIN in users.ask(*READ, "anybody", node), node


def test_an_answered_change_holds_everywhere(users):
    for node in [1, 2, 3] * 5:
        users.permit("app", "own/a")
        assert users.ask(*READ, "app", node) == OK, node
        users.revoke("app", "own/a")
        assert DENIED in users.ask(*READ, "app", node), node


def test_a_node_that_missed_a_change_refuses(cluster, users):
    users.permit("app", "own/a")
    cluster[0].pause()
    users.ask("POST /v3/auth/role/revoke", {"role": "app", "key": b64("own/a")}, node=1)
    assert DENIED in users.ask(*READ, "app", 1)
    for node in cluster[1:]:
        node.kill()
    cluster[0].resume()
    assert users.once(*READ, "app")[:3] in ("503", "403"), "a node that wakes up cut off"
    restart_first_alone(cluster)
    assert "no leader" in users.once(*READ, "anybody")
    cluster.up()
    assert users.ask(*READ, "root") == OK, "the token works after all nodes restarted"


def test_the_log_says_how_to_list_members_without_a_login(cluster, users):
    assert LOGIN in users.ask("POST /v3/cluster/member/list", {}, "anybody")
    cluster[0].says("--public-member-list")


def test_an_operator_sees_the_nodes_without_a_majority(cluster, users):
    def look(*words):
        done = cluster[0].attempt(*words)
        return done.stdout + done.stderr

    def only_root_sees_them():
        root = f"--user=root:{password('root')}"
        assert '"status":' in look("status", "--output=json", root)
        assert "node2" in look("node", "list", root)
        assert LOGIN in look("node", "list")

    for node in cluster[1:]:
        node.kill()
    until("the lease on the users has ended", lambda: "no leader" in users.once(*READ, "root"))
    only_root_sees_them()
    restart_first_alone(cluster)
    only_root_sees_them()
    assert "no leader" in users.once("GET /v1/nodes", None, "app")
    assert "no leader" in users.once("POST /v3/auth/authenticate", {"name": "root", "password": "guess"})
    assert "no leader" in users.once(*READ, "root")


def test_a_new_folder_is_not_taken_for_off(cluster, users):
    cluster[2].kill()
    shutil.rmtree(cluster[2].data)
    listen(cluster[2])
    assert LOGIN in users.ask("GET /v1/time", None, "anybody", 2)
    assert users.ask("GET /v1/time", None, "app", 2) == OK, "it takes old tokens"


def test_a_recovery_keeps_the_users(binary, cluster, users):
    assert LOGIN in users.ask(*READ, "anybody")
    cluster.kill()
    run(binary, "recover", "--config", cluster[0].config, "--new-cluster", "again")
    assert cluster[0].config == cluster[0].data / "quorate.toml"
    listen(cluster[0])
    users.log_in("app")
    for user, verdict in (("anybody", LOGIN), ("app", DENIED), ("root", OK)):
        assert verdict in users.ask(*READ, user), user
