"""Nodes that know each other by names which resolve late, or change their addresses."""

import time

import pytest
from rig import Cluster, run, until
from rig.namespaces import own_namespaces

#: Well below the ten seconds after which a name that has resolved is looked up again.
COMPLETE_WITHIN_S = 5


@pytest.mark.root
@pytest.mark.quiet
def test_a_cluster_is_complete_soon_after_its_names_resolve(binary, folder):
    with own_namespaces():
        hosts = folder / "hosts"
        hosts.write_text("")
        run("mount", "--bind", hosts, "/etc/hosts")
        cluster = Cluster(binary, folder, flags=["--insecure"])
        for node in cluster:
            node.peer = f"node-{node.number}.test:{node.port + 1}"

        def listen(node, subnet):
            node.configure(f'listen_peer = "{subnet}.{node.number}:{node.port + 1}"')

        def publish(*subnets):
            hosts.write_text("".join(f"{subnet}.{node.number} node-{node.number}.test\n" for node, subnet in zip(cluster, subnets)))
            began = time.monotonic()
            for node in cluster:
                until("all are alive", lambda: node.metric('quorate_gossip_members{standing="alive"}') == 3 and node.serves())  # noqa: B023
            print(f"complete after {time.monotonic() - began:.1f} s")
            assert time.monotonic() - began < COMPLETE_WITHIN_S

        for node in cluster:
            listen(node, "127.0.1")
            node.found()
        for node in cluster:
            node.says("serves clients")
        time.sleep(1)
        publish(*["127.0.1"] * 3)

        cluster[2].stop()
        listen(cluster[2], "127.0.2")
        cluster[2].start()
        cluster[2].says("serves clients")
        publish("127.0.1", "127.0.1", "127.0.2")
