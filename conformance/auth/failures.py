"""No node uses an old permission, or takes authentication for off: not after a pause, a restart, a lost folder or a recovery.

The fourth node joins later, so it is in no chain. Reads are serializable, which a node could answer without any other.
"""

from __future__ import annotations

import shutil
import signal

from rig import DENIED, LOGIN, OK, Nodes, b64, check, main, password, run, until

READ = ("POST /v3/kv/range", {"key": b64("own/a"), "serializable": True})


def listening(nodes: Nodes, node: int) -> None:
    nodes.start(node)
    until("the node listens", lambda: nodes.once("GET /version", node=node) == OK)


def leave_alone(nodes: Nodes) -> None:
    """Restarts the first node without any other."""
    for node in range(4):
        nodes.kill(node)
    listening(nodes, 0)


def without_authentication_a_node_needs_no_other(nodes: Nodes) -> None:
    nodes.join(3)
    listening(nodes, 3)
    nodes.do("POST /v1/keyspaces", {"name": "own", "prefix": "own/", "replication": "local", "on": [1]})
    nodes.do("PUT /v1/kv/own/a", "1")
    nodes.add_users("root", "app")
    until("all nodes know that it is off", lambda: all((nodes.data(node) / "auth-off").exists() for node in range(4)))
    leave_alone(nodes)
    check("a lone node serves", nodes.ask(*READ, "anybody"), OK)


def enabling_needs_every_node(nodes: Nodes) -> None:
    nodes.up()
    check("enabling without the fourth node", nodes.ask("POST /v3/auth/enable"), "does not answer")
    check("it stays off", nodes.ask(*READ, "anybody"), OK)
    listening(nodes, 3)
    nodes.enable()
    for node in range(4):
        check(f"node {node} checks", nodes.ask(*READ, "anybody", node), LOGIN)


def an_answered_change_holds_everywhere(nodes: Nodes) -> None:
    for node in [1, 2, 3] * 5:
        nodes.permit("app", "own/a")
        check(f"node {node} has the permission", nodes.ask(*READ, "app", node), OK)
        nodes.revoke("app", "own/a")
        check(f"node {node} has the revocation", nodes.ask(*READ, "app", node), DENIED)


def a_node_that_missed_a_change_refuses(nodes: Nodes) -> None:
    nodes.permit("app", "own/a")
    nodes.signal(0, signal.SIGSTOP)
    nodes.ask("POST /v3/auth/role/revoke", {"role": "app", "key": b64("own/a")}, node=1)
    check("the others have the revocation", nodes.ask(*READ, "app", 1), DENIED)
    for node in (1, 2, 3):
        nodes.kill(node)
    nodes.signal(0, signal.SIGCONT)
    check("a node that wakes up cut off", nodes.once(*READ, "app")[:3] in ("503", "403"), True)
    leave_alone(nodes)
    check("a node that restarts alone", nodes.once(*READ, "anybody"), "no leader")
    nodes.up()
    check("the token works after all nodes restarted", nodes.ask(*READ, "root"), OK)


def an_operator_sees_the_nodes_without_a_majority(nodes: Nodes) -> None:
    def look(command: str, *user: str) -> str:
        return run(nodes.binary, *command.split(), "--endpoints", nodes.endpoint(0), *user)

    check("members without a login", nodes.ask("POST /v3/cluster/member/list", {}, "anybody"), "user name is empty")
    check("the log names the flag", nodes.log(0).read_text(), "--public-member-list")
    root = f"--user=root:{password('root')}"
    for node in (1, 2, 3):
        nodes.kill(node)
    until("the lease on the users has ended", lambda: "no leader" in nodes.once(*READ, "root"))
    for when in ("cut off", "restarted alone"):
        check(f"status, {when}", look("status --output=json", root), '"status":')
        check(f"nodes, {when}", look("node list", root), "node2")
        check(f"nodes without a user, {when}", look("node list"), "user name is empty")
        if when == "cut off":
            leave_alone(nodes)
    check("nodes without the grant", nodes.once("GET /v1/nodes", None, "app"), "no leader")
    check("a wrong password", nodes.once("POST /v3/auth/authenticate", {"name": "root", "password": "guess"}), "no leader")
    check("keys", nodes.once(*READ, "root"), "no leader")
    nodes.up()


def a_new_folder_is_not_taken_for_off(nodes: Nodes) -> None:
    nodes.kill(2)
    shutil.rmtree(nodes.data(2))
    command = nodes.command
    nodes.command = lambda node: [word for word in command(node) if word != "--found"]
    listening(nodes, 2)
    check("the first answer of a node that lost its folder", nodes.ask("GET /v1/time", None, "anybody", 2), LOGIN)
    check("it takes old tokens", nodes.ask("GET /v1/time", None, "app", 2), OK)


def recovery_keeps_users(nodes: Nodes) -> None:
    nodes.down(keep=True)
    said = run(nodes.binary, "recover", "--config", nodes.home / "node-0.toml", "--new-cluster", "again")
    assert (nodes.data(0) / "quorate.toml").exists(), said
    listening(nodes, 0)
    nodes.log_in("app")
    for user, verdict in (("anybody", LOGIN), ("app", DENIED), ("root", OK)):
        check(f"{user} after the recovery", nodes.ask(*READ, user), verdict)


main("auth-failures", 12010, 4, [
    without_authentication_a_node_needs_no_other, enabling_needs_every_node, an_answered_change_holds_everywhere,
    a_node_that_missed_a_change_refuses, an_operator_sees_the_nodes_without_a_majority, a_new_folder_is_not_taken_for_off,
    recovery_keeps_users,
], founded=3)
