"""`quorate-chaos` puts load on three nodes, has them killed and restarted at random, and judges every answer."""

import os
import select
import shlex
import signal

import pytest
from rig import TARGET, Cluster, Etcd, Process
from rig.programs import beside, from_debian


def survives(binary, cluster, kills, *flags, victims=lambda chosen: [chosen]):
    """The judge's commands for a kill and a start send their words here through a named pipe, and wait for a line from another one."""
    orders, done = cluster.folder / "orders", cluster.folder / "done"
    for pipe in (orders, done):
        os.mkfifo(pipe)
    order = f"{{node}} >{shlex.quote(str(orders))}; read -r _ <{shlex.quote(str(done))}"
    command = ["kill", "--endpoints", cluster.up().endpoints, "--kill", f"echo kill {order}", "--start", f"echo start {order}", "--kills", kills]
    history = TARGET / f"chaos-{cluster.kind}-{kills}.jsonl"
    # Opened for both directions, a pipe neither blocks nor ends while nobody is at its other side.
    with open(orders, "r+b", buffering=0) as incoming, open(done, "r+b", buffering=0) as outgoing:
        judge = Process(cluster.folder / "chaos.log").spawn(beside(binary, "quorate-chaos"), *command, *flags, "--history", history)
        while judge.pid:
            if select.select([incoming], [], [], 0.1)[0]:
                verb, at = incoming.readline().split()
                nodes = victims(cluster[int(at)])
                if verb == b"kill":
                    for node in nodes:
                        node.signal(signal.SIGKILL)  # all die before any is waited for
                for node in nodes:
                    {b"kill": node.kill, b"start": node.start}[verb]()
                outgoing.write(b"\n")
    print(judge.said())
    return judge.exit_status() == 0


@pytest.mark.parametrize(("kills", "etcdctl_clients"), [(20, 0), pytest.param(200, 2, marks=pytest.mark.long)], ids=["20", "200"])
def test_nothing_is_lost_and_the_history_is_linearizable(binary, folder, kills, etcdctl_clients):
    assert survives(binary, Cluster(binary, folder), kills, "--etcdctl-clients", etcdctl_clients)


def test_nothing_is_lost_when_all_nodes_are_killed_at_once(binary, folder):
    assert survives(binary, Cluster(binary, folder), 3, victims=lambda chosen: chosen.cluster.nodes)


@pytest.mark.long
def test_the_judge_accepts_the_history_of_etcd(binary, folder):
    assert survives(binary, Cluster(from_debian("etcd", "etcd-server"), folder, node_type=Etcd), kills=10)
