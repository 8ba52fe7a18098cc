"""An ingress's route exists only while it can serve. The router learns it by BGP, from the configurations that we ship."""

from __future__ import annotations

import os
import signal
import socket

import pytest
from rig.programs import from_debian

from .conftest import lab_or_skip
from .echo import connect, echoes, hosts_of, losing, serve_tcp
from .network import SERVICE, SERVICE6, shell, until
from .routing import FRR, announce_by_bird, announce_by_frr, learn_routes, routes_to, seconds_until_rerouted


class Routed:
    """Two ingresses. The second one runs BIRD."""

    def __init__(self, lab, announce):
        self.lab = lab
        self.first, self.second = (lab.add("ingress", "--path generic-xdp --flows-max 10000") for _ in range(2))
        self.trackers = [lab.add("tracker") for _ in range(2)]
        self.host = lab.add("host-agent", f"--path user-space --serve {SERVICE}:80,[{SERVICE6}]:80")
        self.listener = serve_tcp(self.host)
        learn_routes(lab, [self.first, self.second], has_bfd=True)
        announce(lab, self.first)
        announce_by_bird(lab, self.second)
        lab.settle()

    def has_both(self):
        for service in (SERVICE, SERVICE6):
            routes_to(self.first, self.second, service=service)


@pytest.fixture(scope="module", params=[announce_by_bird, pytest.param(announce_by_frr, marks=pytest.mark.long)], ids=["bird", "frr"])
def routed(request, binary, module_folder, bird):
    if request.param is announce_by_frr:
        assert os.path.exists(FRR), "install the package frr"
    with lab_or_skip(binary) as lab:
        yield Routed(lab, request.param)


@pytest.fixture
def connections(routed):
    """None of them may break."""
    routed.has_both()
    own = [connect(routed.lab, family)[0] for family in (socket.AF_INET, socket.AF_INET6) for _ in range(8)]
    yield own
    for connection in own:
        echoes(connection)
        connection.close()


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM], ids=lambda how: how.name)
def test_the_route_goes_with_a_process_that_ends_or_hangs(routed, connections, how):
    routed.first.signal(how)
    routes_to(routed.second)
    routes_to(routed.second, service=SERVICE6)
    for connection in connections:
        echoes(connection)
    hosts_of(routed.lab, 20)
    if how == signal.SIGSTOP:
        routed.first.resume()
    else:
        routed.first.exit_status()
        routed.lab.start(routed.first)
    routed.has_both()


def test_the_route_of_a_killed_process_goes_sooner_than_that_of_one_that_hangs(routed, connections):
    def is_quick():
        routed.has_both()
        seconds = seconds_until_rerouted(routed.first.kill)
        routed.lab.start(routed.first)
        return seconds < 0.5

    until("it goes before the watchdog's second", is_quick)  # a busy machine may need a further try
    routed.has_both()


def test_bfd_withdraws_a_machine_that_has_lost_its_power(routed, connections):
    sessions = f"{from_debian('birdc', 'bird2')} -s {routed.lab.home}/bird-router.socket show bfd sessions"
    until("BFD is up", lambda: shell(sessions).count(" Up ") == 4)
    silence = "nft 'add table inet power; add chain inet power off { type filter hook postrouting priority 0; policy drop; }'"
    assert seconds_until_rerouted(lambda: routed.first.shell(silence)) < 5  # BGP alone takes 9 s or more
    routes_to(routed.second)
    routed.first.shell("nft delete table inet power")
    routed.has_both()


def test_an_ingress_that_reaches_nobody_withdraws_its_route(routed, connections):
    first, (one, other) = routed.first, routed.trackers
    with losing(first, one), losing(first, other), losing(first, routed.host), losing(first, routed.second):
        routes_to(routed.second)
    routed.has_both()


def test_a_host_with_hundreds_of_addresses_takes_no_route_away(routed, connections):
    lab, said = routed.lab, routed.first.said()
    many = lab.add("host-agent", "--path user-space --serve " + ",".join(f"198.18.{at // 250}.{at % 250 + 1}:80" for at in range(500)))
    lab.settle()
    assert "holds them has ended" not in routed.first.said()[len(said) :]
    assert many.stop() == 0


def test_routes_stay_for_open_connections_when_all_trackers_and_servers_have_ended(routed):
    routed.has_both()
    lab, (connection, _) = routed.lab, connect(routed.lab)
    for tracker in routed.trackers:
        tracker.pause()
    until("no tracker is reached", lambda: all(it.address in lab.reports()[routed.first.address]["silent"] or it.address not in lab.reports() for it in routed.trackers))
    routed.has_both()
    for tracker in routed.trackers:
        tracker.resume()
    lab.settle()

    routed.listener.shutdown(socket.SHUT_RDWR)
    until("the host is unfit", lambda: lab.reports()[routed.host.address]["unfit"])
    echoes(connection)
    routed.has_both()
    connection.close()
    routes_to()
    routed.listener = serve_tcp(routed.host)
    routed.has_both()
