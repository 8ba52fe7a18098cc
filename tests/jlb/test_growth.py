"""A pair that runs from a file grows to six machines with a cluster and BGP, under load."""

import socket

from .echo import serve_tcp
from .load import Traffic, serve
from .network import CLUSTER
from .routing import announce_by_bird, learn_routes, routes_to
from .switch import LOCAL, WEB, FileFleet, hosts_of, plug

IN_CLUSTER = f'cluster = ["{CLUSTER}:2379"]'
FLAGS = "--path generic-xdp"
#: Each step adds so many lasting connections, which ask so often, and so many new ones a second.
CONNECTIONS, INTERVAL_S, NEW_PER_SECOND = 100, 0.5, 25


class Growing:
    """The fleet and its clients."""

    def __init__(self, lab):
        self.lab = lab
        self.fleet = FileFleet(lab, flags=FLAGS)
        self.hosts = []
        self.clients = []
        for machine, listener in self.fleet.listeners.items():
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
            self.serve(machine)

    def serve(self, host):
        serve(self.lab, host)
        self.hosts.append(host)

    def plug(self):
        machine = plug(self.lab)
        self.fleet.machines.append(machine)
        return machine

    def add_role(self, role, flags):
        machine = self.plug()
        machine.role = role
        machine.flags = f"{FLAGS} --flows-max 10000 {flags}"
        return self.lab.start(machine)

    def has_broken_nothing(self, step):
        """Waits until all machines are up and each host has answered each kind of connection. Then adds clients, which reach the new hosts too."""
        self.fleet.wait("all machines are up and all hosts fit", self.is_whole)
        self.clients.append(Traffic(self.lab, CONNECTIONS, INTERVAL_S, NEW_PER_SECOND, LOCAL))
        unseen = {(kind, host.number) for kind in ("new", "lasting") for host in self.hosts}

        def has_seen_all():
            for client in self.clients:
                for kind, tally in client.tally().items():
                    assert tally["broken"] == 0, f"{tally['broken']} {kind} connections broke with {step}"
                    unseen.difference_update((kind, number) for number, answers in enumerate(tally["hosts"]) if answers)
            return not unseen

        self.fleet.wait(f"each host answers after {step}", has_seen_all)

    def is_whole(self):
        status = self.fleet.status()
        states = [row["state"] for row in status["machines"]]
        fit = [row["fit_hosts"] for row in status["services"] if row["service"] == f"{LOCAL}:80/tcp"]
        return states == ["up"] * len(self.fleet.machines) and fit == [len(self.hosts)]

    def has_no_stalled_connection(self):
        """A request counts as broken only after 5 s, so the last step has to be watched for that long."""
        answers = dict.fromkeys(self.clients, 0)

        def has_waited():
            for client in self.clients:
                tallies = client.tally()
                assert [tally["broken"] for tally in tallies.values()] == [0, 0]
                answers[client] += tallies["new"]["answers"]
            return min(answers.values()) > 6 * NEW_PER_SECOND

        self.fleet.wait("the clients have gone on for 6 s", has_waited)


def test_a_pair_grows_to_six_machines_with_a_cluster_and_bgp_and_no_connection_breaks(bird, lab):
    growing = Growing(lab)
    fleet = growing.fleet
    pair = list(fleet.machines)
    growing.has_broken_nothing("the pair")

    third = growing.plug()
    growing.serve(third)
    fleet.write()
    for machine in pair:
        machine.says("follows the new")
    fleet.start(third)
    growing.has_broken_nothing("a third machine")

    fleet.write(head=IN_CLUSTER)
    for machine in fleet.machines:
        machine.says("has moved into the cluster")
    growing.has_broken_nothing("the move into the cluster")

    fourth = growing.plug()
    growing.serve(fourth)
    fleet.start(fourth)
    growing.serve(growing.add_role("host-agent", f"--serve {LOCAL}:80 --slow-start 0s"))
    ingresses = [*pair, third, fourth, growing.add_role("ingress", "--also tracker")]
    growing.has_broken_nothing("three more machines")

    learn_routes(lab, ingresses, has_bfd=True)
    for ingress in ingresses:
        announce_by_bird(lab, ingress)
    routes_to(*ingresses, service=LOCAL)
    growing.has_broken_nothing("BGP")

    serve_tcp(fourth, 81)
    fleet.write(f'{WEB}[services.next]\nserve = ["{LOCAL}:81"]\nhosts = ["{fourth.address}"]', head=IN_CLUSTER)
    assert fleet.jlb("apply") == "added next"
    fleet.wait("the new service has its host", lambda: [row["fit_hosts"] for row in fleet.status()["services"] if row["name"] == "next"] == [1])
    assert hosts_of(lab.client, port=81) == {fourth.number}
    growing.has_broken_nothing("a new service")

    growing.has_no_stalled_connection()
    routes_to(*ingresses, service=LOCAL)
    assert len(lab.reports()) == 6
