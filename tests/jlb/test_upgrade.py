"""A fleet of an earlier release is upgraded machine by machine, under load."""

import signal
import time

import pytest
from rig.programs import release

from .conftest import lab_or_skip
from .load import Traffic, serve
from .network import SERVICE, until


@pytest.fixture(scope="session", params=["dbda395", "943fda6"])
def old(request):
    """Built before the lab is open, in which cargo could fetch nothing."""
    return release(request.param)


@pytest.fixture
def lab(binary, folder):
    """One for each release, so that the second is neither built in the lab of the first, nor joins its fleet."""
    with lab_or_skip(binary) as lab:
        yield lab


@pytest.mark.long
def test_no_connection_breaks_while_a_fleet_of_an_earlier_release_is_upgraded(old, lab):
    paths = ("generic-xdp", "native-xdp", "user-space")
    hosts = [lab.prepare("host-agent", f"--path {path} --serve {SERVICE}:80") for path in paths]
    trackers = [lab.prepare("tracker") for _ in range(3)]
    ingresses, egresses = ([lab.prepare(role, f"--path {path}") for path in paths[:2]] for role in ("ingress", "egress"))
    machines = [hosts[0], trackers[0], ingresses[0], egresses[0], *hosts[1:], *trackers[1:], ingresses[1], egresses[1]]
    for machine in machines:
        lab.start(machine, old)
    for host in hosts:
        serve(lab, host)
    lab.route(*ingresses)
    lab.settle()
    traffic = Traffic(lab, 300, 0.5, 30)
    for machine in machines:
        machine.signal(signal.SIGTERM)
        machine.exit_status()
        lab.start(machine).says(f"{machine.role} at {machine.address}")
        lab.settle()
        time.sleep(1)
    time.sleep(6)  # traffic.c calls a request broken after 5.5 s
    tally = traffic.tally()
    assert (tally["lasting"]["broken"], tally["new"]["broken"]) == (0, 0) and tally["new"]["answers"] > 300, tally
    until("both ingresses announce", lambda: all(lab.reports()[ingress.address]["announced"] for ingress in ingresses))
    assert all("quorate0" not in ingress.shell(f"ip route show {SERVICE}") for ingress in ingresses)
    assert all("scope host" in host.shell("ip -4 address show dev quorate0") for host in hosts)
    print(f"\n{tally['lasting']['answers']} answers on lasting connections and {tally['new']['answers']} new ones, none broken")
