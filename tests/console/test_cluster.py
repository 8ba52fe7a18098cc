"""The overview and the cluster, while nodes die and an operator changes things."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect
from proxy.test_services import Operator
from rig import HOST, Cluster, free_port, until
from workflows.states import StepFunctions, sequence, task
from workflows.test_stops import FOR_EVER, claim, finish, undoable

#: While a chain loses a member, a check of health or a list may time out.
UNAVAILABLE = "status of 50[34]"
#: The milliseconds of some requests, with their wait for one of the browser's connections.
TIME_REQUESTS = """async () => {
    const times = [];
    while (times.length < 40) {
        const began = performance.now();
        await (await fetch("../v1/time")).text();
        times.push(Math.round(performance.now() - began));
        await new Promise((done) => setTimeout(done, 200));
    }
    return times;
}"""


def test_the_overview_shows_the_chain_change_while_its_head_is_killed(cluster, visit):
    def members():
        return [member["node"] for member in cluster[0].do("GET /v1/chains").json()["chains"][0]["members"]]

    until("the chain is whole", lambda: len(members()) == 3)
    head, _, tail = (cluster[number - 1] for number in members())
    tab = visit(tail.url)
    tab.excuse(UNAVAILABLE)
    chain = tab.page.get_by_role("list", name="Chain of default")
    expect(tab.card("Health")).to_contain_text("All is well")
    expect(chain).to_contain_text(f"node {head.number} head")

    head.kill()
    expect(chain).not_to_contain_text(f"node {head.number}")
    expect(chain.get_by_role("listitem")).to_have_text([re.compile("head"), re.compile("tail"), "vacant"])
    expect(tab.card("Health")).to_contain_text(f"Node {head.number} is dead")
    expect(tab.card("Health")).to_contain_text("The chain of default has 2 of 3 members")
    expect(tab.card("Recent events")).to_contain_text("warning")
    events = visit(f"{tail.url}/console/#/events?kind=member.left")
    events.shows(f"node {head.number} left the chain of default: ")
    events.page.close()
    tail.insist("put", "a", 1)
    for title in ("Writes", "Write latency", "Disk sync"):
        expect(tab.card(title)).to_contain_text("peak")
    expect(tab.card("Figures")).to_contain_text(f"node {head.number}")
    tab.card("Memory").locator("svg").hover()
    expect(tab.card("Figures").get_by_role("heading", level=2)).to_contain_text("At ")
    tab.page.get_by_label("Percentile").select_option("p50")
    tab.audit()

    head.start()
    expect(tab.card("Health")).to_contain_text("All is well")
    expect(chain).to_contain_text(f"node {head.number}")

    tab.excuse("net::ERR_")
    tail.kill()
    expect(tab.card("Health")).to_contain_text("The state of the cluster is unknown")
    expect(tab.page.get_by_role("alert").get_by_role("link", name=f"node {head.number}")).to_have_attribute("href", f"{head.url}/console/")
    tail.start()
    expect(tab.card("Health")).to_contain_text("All is well")
    expect(tab.page.get_by_role("alert")).to_have_count(0)


def test_the_overview_folds_the_events_of_many_chains_and_explains_a_slow_disk(dev, visit):
    for name in ("orders", "prices"):
        dev[0].insist("keyspace", "create", name, "--prefix", f"{name}/", "--on", "1,2,3")
    tab = visit(dev[0].url)
    tab.excuse(UNAVAILABLE)
    health = tab.card("Health")
    expect(health).to_contain_text("All is well")
    dev[0].quorate("fault", "slow-disk", 3, "--by", "600ms")  # far slower also than the disks of a busy machine

    def stays_out():
        with ThreadPoolExecutor() as pool:  # only events that are close in time are folded
            list(pool.map(lambda prefix: dev[0].insist("put", f"{prefix}a", 1), ("", "orders/", "prices/")))
        return "Node 3 has a slow disk" in health.inner_text() and "likewise" in tab.card("Recent events").inner_text()

    until("the slow node has left its chains", stays_out)
    expect(health).to_contain_text("Node 3 follows the members")
    expect(health).not_to_contain_text("is copying")


def test_the_charts_are_full_at_once_and_an_alarm_is_disarmed(node, visit):
    node.quorate("put", "a", 1)
    until("the write is in the past", lambda: any(one["writes_per_s"] for one in node.do("GET /v1/figures").json()["nodes"][0]["samples"]))
    node.call("maintenance/alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
    tab = visit(node.url)
    tab.excuse("status of 503 .*/health")
    expect(tab.card("Writes")).to_contain_text("peak")
    expect(tab.card("Health")).to_contain_text("The keyspace default has reached its quota")
    tab.audit()
    tab.do("Disarm")
    expect(tab.card("Health")).to_contain_text("All is well")
    node.quorate("put", "a", 2)


def test_the_overview_leads_to_a_service_a_compensation_and_a_backup_that_need_help(binary, folder, visit):
    (folder / "disk").mkdir()
    (folder / "backups").symlink_to(folder / "disk")
    cluster = Cluster(binary, folder, 1, settings=f'backup.to = "{folder}/backups"\nbackup.interval_ms = "2s"').up()
    (folder / "link").symlink_to(cluster[0].config)
    (folder / "link").replace(folder / "backups")
    api = StepFunctions(cluster)
    execution = api.begin(api.create("saga", sequence(undoable("a"), FOR_EVER), "a", "undo-a"), "first")
    finish(api, claim(api, "a"))
    api.call("StopExecution", executionArn=execution)
    cluster.quorate("workflow", "park", "saga:first")
    with Operator(cluster) as operator:
        operator.web(flags="--health tcp")
        operator.do(f"target add web {HOST}:{free_port()}")
        operator.proxy()
        tab = visit(cluster[0].url)
        expect(tab.link("1 execution is parked")).to_have_attribute("href", "#/workflows?view=parked")
        expect(tab.link("The last backup of node 1 has failed")).to_have_attribute("href", "#/backups")
        tab.link("The service web has no healthy target").click()
        tab.shows("its health check fails")


def test_the_overview_leads_to_a_workflow_that_fails_and_to_a_queue_without_workers(binary, folder, visit):
    cluster = Cluster(binary, folder, 1, settings="[workflows]\nstuck_after_ms = 1000").up()
    api = StepFunctions(cluster)
    api.begin(api.create("payments", sequence({"Type": "Fail"})), "refused")
    api.begin(api.create("parcels", sequence(task("pack")), "pack"), "first")
    tab = visit(cluster[0].url)
    expect(tab.link("No worker asks for tasks of pack")).to_have_attribute("href", "#/workflows?view=queues")
    expect(tab.card("Health")).to_contain_text("1 of 1 executions failed or timed out")
    tab.link("The workflow payments fails").click()
    tab.shows("refused")


def test_the_overview_vouches_only_for_what_it_knows(node, visit):
    tab = visit(node.url)
    tab.excuse(UNAVAILABLE)
    health = tab.card("Health")
    expect(health).to_contain_text("All is well")

    def changed(path, **fields):
        tab.page.unroute_all(behavior="ignoreErrors")
        tab.page.route(f"**/v1/{path}", lambda route: route.fulfill(json={**route.fetch().json(), **fields}))
        tab.page.reload()

    changed("status", branches_in_doubt=2)  # tests/workflows/test_doubts.py checks this field with real databases
    expect(tab.link("2 branches of commits are in doubt")).to_have_attribute("href", "#/workflows?view=commits")
    changed("status", nodes=[])
    expect(health).to_contain_text("Node 1 does not tell its status")
    known = node.do("GET /v1/status/keyspaces").json()["keyspaces"][0]
    changed("status/keyspaces", keyspaces=[{**known, "keys": 7}, {**known, "keyspace": 9, "name": "far", "keys": None, "bytes": None}])
    expect(health).to_contain_text("Keysat least 7")
    changed("live-services?*", total=1, pending=True)
    expect(health).to_contain_text("The proxies have yet to answer")
    expect(health.get_by_role("heading")).to_have_text("The store is well")

    tab.page.unroute_all(behavior="ignoreErrors")
    tab.page.route(re.compile("/v1/(backups/schedules|status/keyspaces)"), lambda route: route.fulfill(status=503, json={"error": "not today"}))
    tab.page.reload()
    expect(health).to_contain_text("The state of the backups is unknown. Not today.")
    expect(health.get_by_role("heading")).to_have_text("The store is well")
    tab.audit()
    tab.go("Cluster")
    expect(tab.card("Keyspaces")).to_contain_text("may be missing or outdated: not today")


def test_the_overview_finds_an_unavailable_service_behind_a_page_of_others_with_trouble(node, visit):
    with Operator(node.cluster) as operator:
        operator.web(flags="--health tcp")
        operator.do(f"target add web {HOST}:{free_port()}")
        tab = visit(node.url)
        expect(tab.card("Health")).to_contain_text("The state of the services is unknown. No proxy runs.")
        for number in range(100):
            node.do(f"PUT /v1/kv/quorate/services/a{number}/settings", "no JSON")
        operator.proxy()
        expect(tab.link("The service web has no healthy target")).to_be_visible()
        expect(tab.link("100 services have trouble")).to_have_attribute("href", "#/services?troubled=1")


def test_the_cluster_shows_zones_round_trips_leases_and_sizes(binary, folder, visit):
    cluster = Cluster(binary, folder)
    for node, zone in zip(cluster, ("east", "east", "west")):
        node.configure(f'zone = "{zone}"')
    cluster.up().quorate("keyspace", "create", "orders", "--prefix", "/orders/", "--on", "1,2")
    cluster[0].insist("put", "/orders/1", "paid")
    tab = visit(f"{cluster[0].url}/console/#/cluster")
    tab.excuse(UNAVAILABLE)
    expect(tab.card("Zones")).to_contain_text("All copies of orders are in one zone")
    tab.shows("The cluster can lose any one node. The loss of zone east would stop default.")
    expect(tab.card("Rebalancing")).to_contain_text("Pinned: orders")
    tab.do("Switch off")
    assert not cluster[0].do("GET /v1/rebalance").json()["on"]
    expect(tab.row("from 1").get_by_role("cell")).to_have_text(["–", re.compile(r"\d"), re.compile(r"\d")])
    expect(tab.page.get_by_role("list", name="Chain of default").get_by_role("listitem")).to_have_text([re.compile(r"lag 0 · lease \d")] * 3)
    expect(tab.row("orders").get_by_role("cell").nth(3)).to_have_text("1")
    cluster[2].kill()
    expect(tab.row("from 1")).to_contain_text("no answer")
    tab.shows("The cluster can lose nothing: default has no copy to spare.")
    tab.audit()


def test_a_limit_is_set_and_shown(node, visit):
    tab = visit(f"{node.url}/console/#/cluster")
    tab.shows("No keyspace or user has a limit.")
    with tab.asked("Set a limit") as dialog:
        dialog.get_by_label("Name").fill("default")
        dialog.get_by_label("Value").fill("500")
    expect(tab.card("Rates and quotas")).to_contain_text("500 requests a second at each node")
    tab.audit()


@pytest.mark.long
@pytest.mark.quiet
def test_ten_tabs_leave_connections_free_while_a_node_is_paused(cluster, visit):
    tabs = [visit(f"{cluster[0].url}/console/#/{page}") for page in ("cluster", "overview") * 5]
    cluster[2].pause()
    for tab in tabs:
        tab.excuse(UNAVAILABLE)
        expect(tab.page.get_by_role("list", name="Chain of default")).to_contain_text("vacant")
    times_ms = sorted(tabs[0].page.evaluate(TIME_REQUESTS))
    assert times_ms[len(times_ms) // 2] < 100 and times_ms[-1] < 1000, times_ms


def test_a_node_without_a_majority_says_so(cluster, visit):
    cluster[1].kill()
    cluster[2].kill()
    tab = visit(cluster[0].url)
    tab.excuse(UNAVAILABLE)
    expect(tab.card("Health")).to_contain_text("The cluster needs help")
    expect(tab.card("Health")).to_contain_text("This node reaches no majority")
    expect(tab.card("Recent events")).to_contain_text("may be missing")


def test_an_operator_resizes_moves_drains_and_restores(cluster, visit):
    cluster.quorate("keyspace", "create", "orders", "--prefix", "/orders/", "--on", "1,2")
    tab = visit(f"{cluster[0].url}/console/#/cluster")
    tab.excuse(UNAVAILABLE)
    default, orders = (tab.page.get_by_role("list", name=f"Chain of {name}") for name in ("default", "orders"))
    expect(default.get_by_role("listitem")).to_have_count(3)

    with tab.asked("Move", tab.row("orders")) as dialog:
        dialog.get_by_label("node 2").uncheck()
        dialog.get_by_label("node 3").check()
        tab.audit()
    expect(orders).to_contain_text("node 3")
    expect(orders).not_to_contain_text("node 2")
    expect(tab.row("orders")).not_to_contain_text("moving")

    resized = tab.page.get_by_role("listitem").filter(has=default)
    tab.excuse("status of 400 .*/length")
    with tab.asked("Resize", resized, refusal="1 to 16 nodes") as dialog:
        dialog.get_by_label("Members").fill("1000")
    with tab.asked("Resize", resized) as dialog:
        dialog.get_by_label("Members").fill("2")
    expect(resized).to_contain_text("2 of 2 members")

    tab.row("node 3").get_by_role("button", name="Drain").press("Enter")
    expect(tab.button("Cancel")).to_be_focused()
    tab.page.keyboard.press("Enter")
    expect(tab.row("node 3").get_by_role("button", name="Drain")).to_be_focused()
    assert "draining" not in cluster.quorate("node", "list")

    tab.do("Drain", tab.row("node 3"))
    expect(tab.row("node 3")).to_contain_text("draining")
    expect(orders).not_to_contain_text("node 3")
    tab.audit()
    tab.do("Restore", tab.row("node 3"))
    expect(tab.row("node 3")).not_to_contain_text("draining")
