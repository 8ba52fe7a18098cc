"""The fault buttons and the tour, which only `quorate dev` has."""

from __future__ import annotations

import os
import signal
import time

import pytest
from dev.processes import command_of, states_in_session
from events.test_events import settled
from playwright.sync_api import expect
from rig import Dev, until

#: While a node is cut off or a chain loses a member, a list may time out.
UNAVAILABLE = "status of 50[34]"


def second_holder(dev):
    """The process of the tour's second holder of the lock, once it has written. The step does not end before this process does."""
    until("it has written", lambda: "It stays like this" in str(dev[0].do("GET /v1/dev/tour").json()["steps"][2]))
    [pid] = [pid for pid in states_in_session(dev.process.pid) if "dev-holder biller-2" in command_of(pid)]
    return pid


def test_serve_shows_no_faults_and_no_tour(node, visit):
    tab = visit(f"{node.url}/console/#/tour")
    tab.shows("There is no such page")
    tab.go("Cluster")
    expect(tab.card("Nodes")).to_be_visible()
    expect(tab.card("Faults")).to_have_count(0)


def test_each_fault_has_a_button(dev, visit):
    def in_force():
        return [shown["fault"] for shown in dev[0].do("GET /v1/dev/faults").json()["faults"]]

    tab = visit(f"{dev[0].url}/console/#/cluster")
    tab.excuse(UNAVAILABLE)
    third = tab.card("Faults").get_by_role("row").nth(3)
    with tab.asked("Slow down", third) as dialog:
        dialog.get_by_label("What is slow").select_option("slow-network")
        dialog.get_by_label("Delay").fill("7")
        tab.audit()
    with tab.asked("Cut off", third) as dialog:
        dialog.get_by_label("From").select_option("2")
        dialog.get_by_label("What is lost").select_option("incoming")
    tab.do("Pause", third)
    expect(third).to_contain_text("node 3 is paused")
    slow, cut = {"kind": "slow-network", "node": 3, "delay_ms": 7}, {"kind": "cut", "node": 3, "peer": 2, "only": "incoming"}
    assert in_force() == [slow, cut, {"kind": "pause", "node": 3}]
    expect(tab.link("Tour")).to_have_count(0)
    tab.audit()
    tab.do("Kill", third)
    assert dev[2].pid is None
    tab.do("Pause", third, refusal="heal it first")
    tab.excuse("status of 409")
    third.get_by_role("button", name="Heal").click()
    expect(third).to_contain_text("none")
    until("it runs again", dev[2].serves)

    dev[0].insist("user", "create", "viewer:secret")
    dev[0].quorate("role", "create", "viewers")
    dev[0].quorate("role", "grant", "viewers", "see", "node", "*")
    dev[0].quorate("user", "grant-role", "viewer", "viewers")
    tab.excuse("status of 401")
    dev.enable_auth()
    tab.log_in("viewer", "secret")
    expect(third.get_by_role("button", name="Kill")).to_have_attribute("title", "You need the role root.")


def test_the_overview_names_a_slow_network_until_it_is_healed(binary, folder, visit):
    dev = settled(Dev(binary, folder, 2).up())  # nodes time nothing before they have a feature level
    tab = visit(dev[0].url)
    tab.excuse(UNAVAILABLE)
    expect(tab.card("Health")).to_contain_text("is well")
    time.sleep(3)  # nothing shows that the nodes have timed their usual round trip, which they do each second
    dev[0].quorate("fault", "slow-network", 2, "--by", "100ms")
    until("the overview says so", lambda: "The network between nodes" in tab.card("Health").inner_text())
    dev[0].quorate("fault", "heal")
    until("all is well again", lambda: "is well" in tab.card("Health").inner_text())


@pytest.mark.quiet  # the demo and a browser need most of two cores, and the steps of the tour wait for healthy nodes
def test_the_tour_outlasts_the_node_that_serves_it(binary, folder, visit):
    dev = Dev(binary, folder, flags=["--demo"]).up()
    tab = visit(f"{dev[0].url}/console/#/tour")
    tab.excuse(UNAVAILABLE)
    head = tab.card("1. Kill the head of a chain")
    head.get_by_role("button", name="Run").click()
    expect(tab.card("The chain of orders")).to_contain_text("is killed")
    expect(tab.card("The chain of orders")).to_contain_text("vacant")
    expect(head).to_contain_text("its process has ended")
    tab.audit()
    expect(head).to_contain_text("all claims hold")

    tab.excuse("net::ERR_")
    lock = tab.card("3. Pause the holder of a lock")
    lock.get_by_role("button", name="Run").click()
    holder = second_holder(dev)
    os.kill(holder, signal.SIGSTOP)  # the end of the step heals all faults, so it must wait until the browser has seen ours
    expect(lock).to_contain_text("It stays like this")
    expect(lock.get_by_role("list", name="Evidence")).to_be_visible()
    expect(head.get_by_role("list", name="Evidence")).to_be_hidden()
    tab.go("Cluster")
    tab.do("Kill", tab.card("Faults").get_by_role("row").nth(1))
    tab.shows("This node does not answer")
    tab.link("Tour").click()
    os.kill(holder, signal.SIGCONT)
    expect(lock).to_contain_text("Its late write is refused")
    expect(lock).to_contain_text("all claims hold")

    saga = tab.card("4. Fail a saga")
    saga.get_by_role("button", name="Run").click()
    expect(saga).to_contain_text("all claims hold")
    saga.get_by_role("link").click()
    expect(tab.page.get_by_role("button", name="Charge: compensated")).to_be_visible()
