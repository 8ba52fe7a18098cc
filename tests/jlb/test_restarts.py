"""Hosts that stop, restart or die where the cluster cannot help."""

from __future__ import annotations

import re
import signal

import pytest

from .conftest import lab_or_skip
from .echo import EchoFleet, hosts_of
from .network import CLUSTER, SERVICE, until


@pytest.fixture
def fleet(binary, folder):
    with lab_or_skip(binary) as lab:
        yield EchoFleet(lab)


def test_a_host_that_restarts_out_of_the_clusters_reach_is_removed_when_the_fleet_changes(fleet):
    lab, (other, host) = fleet.lab, fleet.hosts
    host.shell(f"ip route add prohibit {CLUSTER}")
    host.kill()
    lab.start(host).says("the deputy has")
    fleet.spreads_over(other, host)
    lab.quorate(f"jlb set {other.address} --weight 90")
    removal = until("it is removed", lambda: re.search(r"has not reached the cluster in ([\d.]+)s", lab.attempt("events --kind jlb").stdout))
    assert float(removal[1]) < 10, "new flows wait for it, so it gets no grace"
    fleet.spreads_over(other)
    host.shell(f"ip route delete prohibit {CLUSTER}")
    fleet.spreads_over(other, host)


def test_a_host_that_has_missed_a_change_and_restarts_out_of_the_clusters_reach_is_removed(fleet):
    lab, (other, host) = fleet.lab, fleet.hosts
    host.shell(f"ip route add prohibit {CLUSTER}")
    host.kill()
    until("it is away", lambda: lab.cluster[0].do("GET /v1/kv/quorate/jlb/fleet").json()["machines"].get(host.address, {"away": True}).get("away"))
    lab.start(host).says("last known fleet")
    until("it is removed", lambda: host.address not in lab.reports())
    fleet.spreads_over(other)


def test_without_the_cluster_a_stopped_host_returns_a_changed_one_is_left_out_and_dead_ones_lose_the_route(fleet):
    lab, (other, host) = fleet.lab, fleet.hosts
    host.signal(signal.SIGQUIT)
    assert host.exit_status() == 0
    until("all know that", lambda: len({report["revision"] for report in lab.reports().values() if report}) == 1)
    lab.cluster.kill()
    lab.start(host).says("the deputy has")
    fleet.spreads_over(other, host)

    host.kill()
    host.flags = host.flags.replace(":80", ":81")
    lab.start(host).says("the deputy has")
    fleet.spreads_over(other)
    assert set(hosts_of(lab, 40)) == {other.number}

    assert SERVICE in fleet.ingress.shell("ip route show dev quorate-up")
    other.kill()
    host.kill()
    until("the route goes", lambda: SERVICE not in fleet.ingress.shell("ip route show dev quorate-up"))
