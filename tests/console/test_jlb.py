"""The page of JLB, on a real fleet. The browser runs in the network of the fleet's router."""

from __future__ import annotations

import pytest
from jlb.conftest import lab_or_skip
from jlb.network import CLIENT, SERVICE
from jlb.small import SmallFleet
from playwright.sync_api import expect

from .tab import Tab


@pytest.fixture(scope="module", autouse=True)  # before the browser starts
def lab(binary):
    with lab_or_skip(binary) as lab:
        yield lab


def test_a_machine_with_all_roles_is_drawn_once(lab, visit):
    roles = ["ingress", "tracker", "host-agent"]
    machines = [
        machine("fd00::1", roles, held=["2001:db8::80"], silent=["fd00::2"]),
        machine("fd00::2", roles, unfit={"[2001:db8::80]:80/tcp": "probe"}, detours={"fd00::1": "fd00::3"}),
        machine("fd00::3", []),
    ]
    service = {"service": "[2001:db8::80]:80/tcp", "name": "web", "held_by": ["fd00::1"], "hosts": 2, "traffic": {"packets": 0, "bytes": 0}}
    tab = show(lab, visit, machines, [service])
    picture = tab.card("Fleet")
    drawn = picture.get_by_role("list", name="Machines").get_by_role("listitem")
    expect(drawn).to_contain_text(["fd00::1", "probe fails", "no role"])
    expect(drawn.first.locator(".role")).to_have_text(["ingress", "tracker", "host"])
    expect(picture.get_by_role("list", name="Addresses")).to_contain_text("held by fd00::1")
    links = picture.get_by_role("list", name="Broken links").get_by_role("listitem")
    expect(links).to_contain_text(["fd00::1 cannot reach fd00::2", "fd00::2 can reach fd00::1 only through fd00::3"])
    expect(tab.row(service["service"]).get_by_role("cell")).to_contain_text(["web", "fd00::1"])
    tab.audit()


def test_a_large_fleet_is_folded_around_its_troubles(lab, visit):
    machines = [machine(f"10.0.0.{number}", ["host-agent"]) for number in range(1, 101)]
    machines[76].update(state="no answer", report=None)
    tab = show(lab, visit, machines, [])
    drawn = tab.card("Fleet").get_by_role("list", name="Machines").get_by_role("listitem")
    expect(drawn).to_contain_text(["10.0.0.77", "95 more"])
    tab.button("Show all").click()
    expect(drawn).to_have_count(100)


def test_a_fleet_is_shown_and_changed_by_those_who_may(lab, visit):
    [node] = lab.cluster
    tab = visit(f"{node.url}/console/#/jlb")
    tab.shows("This cluster has no JLB yet")
    fleet = SmallFleet(lab)
    connection, host = fleet.connect()
    expect(tab.row(host.address)).to_contain_text("1 of 5,000")
    expect(tab.row(f"{SERVICE}:80/tcp").get_by_role("cell").nth(2)).to_have_text("2")
    expect(tab.row(f"{SERVICE}:80/tcp")).to_contain_text(" ms")  # the probe
    picture = tab.card("Fleet")
    drawn = picture.get_by_role("list", name="Machines").get_by_role("listitem")
    expect(drawn).to_have_count(5)
    expect(picture.get_by_role("list", name="Addresses")).to_contain_text(SERVICE)
    lab.quorate(f"jlb set {host.address} --serve {SERVICE}:80,{SERVICE}:82")
    expect(tab.row(host.address)).to_contain_text("not listening")
    expect(drawn.filter(has_text=host.address)).to_contain_text("not listening")
    expect(tab.row(f"{SERVICE}:82/tcp")).to_contain_text("it was refused")
    lab.quorate(f"jlb set {host.address} --reset")
    with lab.client.socket() as stray:
        stray.setblocking(False)
        stray.connect_ex((SERVICE, 81))
        expect(tab.row("no_service")).to_contain_text(fleet.ingress.address)

    tab.page.get_by_label("Client", exact=True).fill(f"{CLIENT}:1")
    tab.shows("No machine knows a flow")
    expect(picture.locator(".lit")).to_have_count(0)
    tab.page.get_by_label("Client", exact=True).fill(f"{CLIENT}:{connection.getsockname()[1]}")
    way = tab.page.get_by_role("list", name=f"Way to {SERVICE}:80/tcp").get_by_role("listitem")
    expect(way).to_contain_text([CLIENT, fleet.ingress.address, "primary tracker 10.90.", "secondary tracker 10.90.", host.address])
    for step in ("1 ingress", "2 primary", "3 secondary"):
        expect(drawn.filter(has_text=step)).to_have_count(1)
    expect(drawn.filter(has_text="4 host")).to_contain_text(host.address)

    tab.do("Drain", tab.row(host.address))
    expect(tab.row(host.address)).to_contain_text("draining")
    assert fleet.connect()[1] != host
    tab.audit()
    tab.do("Undrain")
    expect(tab.button("Drain")).to_have_count(2)

    fleet.ingress.kill()
    tab.shows(f"cannot ask {fleet.ingress.address}")
    expect(drawn.filter(has_text=fleet.ingress.address)).to_contain_text("no answer")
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


def machine(address: str, roles: list[str], **report) -> dict:
    """A machine that is up, as `GET /v1/jlb` has it."""
    report = {"dropped": {}, "detours": {}, "silent": [], "xdp_packets": 0, "user_space_packets": 0, **report}
    return {"address": address, "roles": roles, "state": "up", "draining": False, "report": report}


def show(lab, visit, machines: list[dict], services: list[dict]) -> Tab:
    """Opens the page, and answers its question for the fleet in the node's place."""
    [node] = lab.cluster
    fleet = {"revision": 1, "machines": machines, "services": services, "away": [], "missing": [], "problems": []}
    tab = visit("about:blank")
    tab.page.route("**/v1/jlb", lambda route: route.fulfill(json=fleet))
    tab.page.goto(f"{node.url}/console/#/jlb")
    return tab
