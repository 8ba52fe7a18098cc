"""`quorate-chaos` puts load on three nodes, has them killed and restarted at random, and judges every answer."""

import os
import select
import shlex

import pytest
from rig import TARGET, Cluster, Etcd, Process
from rig.programs import beside, from_debian


def survives(binary, cluster, kills):
    """The judge's commands for a kill and a start send their words here through a named pipe, and wait for a line from another one."""
    orders, done = cluster.folder / "orders", cluster.folder / "done"
    for pipe in (orders, done):
        os.mkfifo(pipe)
    order = f"{{node}} >{shlex.quote(str(orders))}; read -r _ <{shlex.quote(str(done))}"
    command = ["kill", "--endpoints", cluster.up().endpoints, "--kill", f"echo kill {order}", "--start", f"echo start {order}", "--kills", kills]
    history = TARGET / f"chaos-{cluster.kind}-{kills}.jsonl"
    # Opened for both directions, a pipe neither blocks nor ends while nobody is at its other side.
    with open(orders, "r+b", buffering=0) as incoming, open(done, "r+b", buffering=0) as outgoing:
        judge = Process(cluster.folder / "chaos.log").spawn(beside(binary, "quorate-chaos"), *command, "--history", history)
        while judge.pid:
            if select.select([incoming], [], [], 0.1)[0]:
                verb, at = incoming.readline().split()
                node = cluster[int(at)]
                {b"kill": node.kill, b"start": node.start}[verb]()
                outgoing.write(b"\n")
    print(judge.said())
    return judge.exit_status() == 0


@pytest.mark.parametrize("kills", [20, pytest.param(200, marks=pytest.mark.long)])
def test_nothing_is_lost_and_the_history_is_linearizable(binary, folder, kills):
    assert survives(binary, Cluster(binary, folder), kills)


@pytest.mark.long
def test_the_judge_accepts_the_history_of_etcd(binary, folder):
    assert survives(binary, Cluster(from_debian("etcd", "etcd-server"), folder, node_type=Etcd), kills=10)
