"""The page of JLB, on a real fleet. The browser runs in the network of the fleet's router."""

from __future__ import annotations

import pytest
from jlb.conftest import lab_or_skip
from jlb.network import CLIENT, SERVICE
from jlb.small import SmallFleet
from playwright.sync_api import expect


@pytest.fixture(scope="module", autouse=True)  # before the browser starts
def lab(binary):
    with lab_or_skip(binary) as lab:
        yield lab


def test_a_fleet_is_shown_and_changed_by_those_who_may(lab, visit):
    [node] = lab.cluster
    tab = visit(f"{node.url}/console/#/jlb")
    tab.shows("This cluster has no JLB yet")
    fleet = SmallFleet(lab)
    connection, host = fleet.connect()
    expect(tab.row(host.address)).to_contain_text("1 of 5,000")
    expect(tab.row(f"{SERVICE}:80/tcp").get_by_role("cell").first).to_have_text("2")
    expect(tab.row(f"{SERVICE}:80/tcp")).to_contain_text(" ms")  # the probe
    lab.quorate(f"jlb set {host.address} --serve {SERVICE}:80,{SERVICE}:82")
    expect(tab.row(host.address)).to_contain_text("not listening")
    expect(tab.row(f"{SERVICE}:82/tcp")).to_contain_text("it was refused")
    lab.quorate(f"jlb set {host.address} --reset")
    with lab.client.socket() as stray:
        stray.setblocking(False)
        stray.connect_ex((SERVICE, 81))
        expect(tab.row("no_service")).to_contain_text(fleet.ingress.address)

    tab.page.get_by_label("Client", exact=True).fill(f"{CLIENT}:1")
    tab.shows("No machine knows a flow")
    tab.page.get_by_label("Client", exact=True).fill(f"{CLIENT}:{connection.getsockname()[1]}")
    way = tab.page.get_by_role("list", name=f"Way to {SERVICE}:80/tcp").get_by_role("listitem")
    expect(way).to_contain_text([CLIENT, fleet.ingress.address, "primary tracker 10.90.", "secondary tracker 10.90.", host.address])

    tab.do("Drain", tab.row(host.address))
    expect(tab.row(host.address)).to_contain_text("draining")
    assert fleet.connect()[1] != host
    tab.audit()
    tab.do("Undrain")
    expect(tab.button("Drain")).to_have_count(2)

    fleet.ingress.kill()
    tab.shows(f"cannot ask {fleet.ingress.address}")
    tab.page.get_by_label("Filter").fill("no answer")
    expect(tab.card("Machines").get_by_role("rowheader")).to_have_text([fleet.ingress.address])
    tab.do("Remove")
    tab.shows("no flow can open")

    tab.excuse("status of 401")
    for command in ("role create viewers", "user create ann:swordfish", "user grant-role ann viewers"):
        node.quorate(*command.split())
    lab.cluster.enable_auth()
    tab.log_in("ann", "swordfish")
    tab.shows("You may not see JLB")
    node.quorate("role", "grant-permission", "viewers", "read", "quorate/jlb/fleet")
    tab.go("JLB")
    tab.row(host.address).get_by_role("button", name="Drain").press("Enter")
    tab.shows("You need the permission to write quorate/jlb/fleet")
    node.log_in("ann", "swordfish")
    assert node.request(f"POST /v1/jlb/machines/{host.address}/drain").status == 403
