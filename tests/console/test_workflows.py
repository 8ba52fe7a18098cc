"""The page of workflows."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg2
import pytest
from playwright.sync_api import expect
from rig import Cluster, until
from workflows.databases import Database, settings
from workflows.states import ARN, sequence, task

UNDO = {"Resource": f"{ARN}:activity:refund", "Retry": [{"ErrorEquals": ["Other"]}]}
PACK = {"StartAt": "Pack", "States": {"Pack": task("pack", End=True)}}
ORDER = {
    "StartAt": "Charge",
    "States": {
        "Charge": task("charge", Next="Items", Compensate=UNDO),
        "Items": {"Type": "Map", "ItemProcessor": PACK, "End": True},
    },
}
NAP = sequence({"Type": "Wait", "Seconds": 600})


def work(node, activity, *commands):
    for command in commands:
        node.attempt("worker", activity, "--count", 1, "--", command)


def statuses(node):
    return {one["name"]: one["status"] for one in node.do("GET /v1/executions").json()["executions"]}


def test_a_saga_is_followed_in_its_graph_until_a_person_has_ended_its_compensation(node, visit):
    tab = visit(f"{node.url}/console/#/workflows")
    tab.shows("There is no execution")
    tab.link("Machines").click()
    tab.shows("There is no state machine")
    assert "@" not in node.quorate("keyspace", "list")
    node.quorate("workflow", "create", "order", "-", input=json.dumps(ORDER))
    tab.link("order").click()
    with tab.asked("Start") as dialog:
        dialog.get_by_label("Name").fill("first")
        dialog.get_by_label("Input").fill('[9007199254740993, "<b>tea</b>", 3]')
    expect(tab.button("Charge: active")).to_be_visible()
    tab.shows("No worker has polled for charge")
    expect(tab.page.locator(".edge.info")).to_have_count(1)

    work(node, "charge", "cat")
    work(node, "pack", "cat", "false")
    tab.button("Items: failed").press("Enter")
    expect(tab.card("State Items")).to_contain_text("Quorate.Worker.Failed")
    tab.button("Pack: failed").click()
    expect(tab.page.locator(".edge.info")).to_have_count(2)
    expect(tab.card("State Pack").locator("details[open]")).to_contain_text("<b>tea</b>")
    expect(tab.card("State Pack").locator("details[open]")).to_contain_text("Quorate.Worker.Failed")
    tab.page.get_by_label("Iteration of Items").select_option("0")
    expect(tab.button("Pack: succeeded")).to_be_visible()
    expect(tab.card("State Pack").locator("pre")).to_have_text(["9007199254740993"] * 2)
    tab.button("Show newest first").click()
    expect(tab.card("History").get_by_role("row").nth(1)).to_contain_text("refund")
    tab.audit()

    with tab.asked("Park") as dialog:
        dialog.get_by_label("Reason").fill("it pays twice")
    expect(tab.button("Charge: parked")).to_be_visible()
    tab.do("Redrive")
    work(node, "refund", "false")
    tab.link("Parked 1").click()
    expect(tab.row("first")).to_contain_text("'Charge (compensation)' failed")
    tab.page.get_by_label("Select first").check()
    tab.do("Skip")
    tab.shows("No execution is parked")
    tab.page.goto(f"{node.url}/console/#/workflows?execution=order:first")
    expect(tab.button("Charge: compensated")).to_be_visible()
    tab.link("Queues").click()
    expect(tab.row("pack")).to_contain_text("ago")


def test_many_executions_are_started_found_stopped_and_redriven(node, visit):
    node.do("PUT /v1/workflows/nap", {"definition": NAP})
    tab = visit(f"{node.url}/console/#/workflows?machine=nap")
    with tab.asked("Start") as dialog:
        dialog.get_by_label("Name").fill("job")
        dialog.get_by_label("How many").fill("12")
    expect(tab.button("12 running")).to_be_visible()
    with tab.asked("Schedule") as dialog:
        dialog.get_by_label("Name").fill("yearly")
        dialog.get_by_label("Cron").fill("0 0 1 1 *")
    expect(tab.card("Schedules")).to_contain_text("yearly")
    tab.audit()
    tab.do("Delete", tab.card("Schedules"))
    assert node.do("GET /v1/workflows/nap/schedules").json() == {"schedules": []}

    tab.link("Executions").click()
    expect(tab.row("job-2").get_by_role("link", name="nap")).to_be_visible()
    tab.page.get_by_label("Name").fill("ob-1")
    tab.shows("No execution matches")
    tab.page.get_by_label("Match").select_option("Name contains")
    expect(tab.card("Executions").get_by_role("checkbox")).to_have_count(4)
    tab.page.get_by_label("Match").select_option("Name is")
    tab.shows("No execution matches")
    tab.page.get_by_label("Name").fill("job-1")
    expect(tab.card("Executions").get_by_role("checkbox")).to_have_count(1)
    tab.page.get_by_label("Match").select_option("Name begins with")
    expect(tab.card("Executions").get_by_role("checkbox")).to_have_count(4)
    tab.button("Select page").click()
    tab.do("Stop")
    tab.button("4 aborted").click()
    for name in ("job-10", "job-11"):
        tab.page.get_by_label(f"Select {name}").check()
    tab.do("Redrive")
    assert sorted(name for name, status in statuses(node).items() if status != "RUNNING") == ["job-1", "job-12"]
    tab.page.get_by_label("until").fill("2001-01-01T00:00")
    tab.shows("No execution matches")

    tab.link("Machines").click()
    expect(tab.row("nap").get_by_role("link")).to_have_text(["nap", "10", "2"])
    tab.link("nap").click()
    tab.excuse("status of 40[49] .*nap")  # the page may still ask while the machine is deleted
    tab.do("Delete")
    tab.shows("There is no state machine")


def test_a_user_sees_one_machine_and_is_told_what_is_missing(binary, folder, visit):
    cluster = Cluster(binary, folder, 1, settings="auth.bcrypt_cost = 4").up()
    cluster.enable_auth()
    [node] = cluster
    for command in ("role create shop", "role grant shop see workflow nap", "user create shop:swordfish", "user grant-role shop shop"):
        node.quorate(*command.split())
    node.do("PUT /v1/workflows/nap", {"definition": NAP})
    node.do("POST /v1/workflows/nap/executions", {"name": "first"})
    tab = visit(f"{node.url}/console/#/workflows")
    tab.log_in("shop", "swordfish")
    tab.shows("quorate role grant ROLE see workflow '*'")
    tab.link("Queues").click()
    tab.shows("quorate role grant ROLE see activity '*'")
    tab.link("Commits in doubt").click()
    tab.shows("You need the role root")
    tab.link("Shards").click()
    tab.shows("quorate role grant ROLE see keyspace '*'")
    node.quorate("role", "grant", "shop", "see", "keyspace", "*")
    expect(tab.button("Add shards")).to_be_disabled()
    tab.page.get_by_label("State machine").fill("nap")
    expect(tab.button("Start")).to_be_disabled()
    tab.link("first").click()
    tab.button("Stop").press("Enter")
    tab.shows("You need the grant “run workflow nap”")
    node.quorate("role", "grant", "shop", "run", "workflow", "nap")
    expect(tab.button("Stop")).to_be_enabled()
    tab.do("Stop")
    assert statuses(node) == {"first": "ABORTED"}


def test_shards_are_shown_with_their_heads_and_added(node, visit):
    tab = visit(f"{node.url}/console/#/workflows?view=shards")
    tab.shows("There are no shards")
    assert "@" not in node.quorate("keyspace", "list")
    tab.excuse("status of 503")  # the page keeps reading while shards begin
    node.do("PUT /v1/workflows/nap", {"definition": NAP})
    with tab.asked("Add shards") as dialog:
        dialog.get_by_label("Shards in all").fill("3")
    expect(tab.row("@workflows-2")).to_contain_text("Node 1")
    tab.audit()


def test_names_are_those_of_the_account_that_is_set(binary, folder, visit):
    [node] = Cluster(binary, folder, 1, settings='workflows.account_id = "123456789012"').up()
    node.do("PUT /v1/workflows/nap", {"definition": NAP})
    node.do("POST /v1/workflows/nap/executions", {"name": "first"})
    tab = visit(f"{node.url}/console/#/workflows")
    tab.link("first").click()
    tab.do("Stop")
    assert statuses(node) == {"first": "ABORTED"} and "123456789012" not in tab.page.url


def test_a_person_decides_commits_in_doubt(binary, folder, visit):
    database = Database(folder / "database")
    for run, account in (("kept", 1), ("dropped", 2)):
        with closing(psycopg2.connect(database.address)) as connection:
            connection.autocommit = True
            gid = f"quorate/0123456789abcdef/{run}/0/execution/operation/0"
            connection.cursor().execute(f"BEGIN; UPDATE account SET balance = balance + {account} WHERE id = {account}; PREPARE TRANSACTION '{gid}'")
    [node] = Cluster(binary, folder, 1, settings=settings(bank=database.address)).up()
    tab = visit(f"{node.url}/console/#/workflows")
    tab.excuse("status of 404 .*/v1/commits/")
    tab.link("Commits in doubt 2").click()
    expect(tab.button("Abort")).to_have_count(2)
    tab.audit()
    for verb, run in (("Commit", "kept"), ("Abort", "dropped")):
        tab.do(verb, tab.page.get_by_role("region").filter(has_text=f"/{run}/"))
    tab.shows("No commit is in doubt")
    assert (database.prepared(), database.change()) == (0, 1)

    # A branch that has ended against its decision takes a relay and a cut: see tests/workflows/test_doubts.py.
    mixed = {"id": "run:0", "state": "mixed", "reason": "it was rolled back", "since": 1, "operations": []}
    tab.page.route("**/v1/commits?", lambda route: route.fulfill(json={"branches": [mixed]}))
    tab.page.route("**/v1/commits/*?", lambda route: route.fulfill(json={"decision": "commit"}))
    tab.page.route("**/v1/commits/*/resolve", lambda route: route.fulfill(json={}))
    tab.page.reload()  # the page asks again only when the real count changes
    with tab.page.expect_request("**/v1/commits/run%3A0/resolve") as sent:
        tab.do("Mark repaired")
    assert sent.value.post_data_json == {"as": "repaired"}

    lost = {**mixed, "id": "lost:0", "state": "undecided", "keyspace": "default", "operations": ["put a", "put b"]}
    tab.page.route("**/v1/commits?", lambda route: route.fulfill(json={"branches": [lost]}))
    tab.page.route("**/v1/commits/*?", lambda route: route.fulfill(json={}))
    tab.page.reload()
    with tab.page.expect_request("**/v1/commits/lost%3A0/resolve") as sent, tab.asked("Commit") as dialog:
        dialog.get_by_role("button", name="Commit").click()
        expect(dialog).to_contain_text("Choose either")
        dialog.get_by_label("put b").check()
    assert sent.value.post_data_json == {"as": "commit", "operations": [1]}


def test_the_page_says_what_a_broken_batch_has_done_and_blames_no_worker_at_a_silent_node(node, visit):
    node.quorate("workflow", "create", "order", "-", input=json.dumps(PACK))
    tab = visit(f"{node.url}/console/#/workflows?machine=order")
    tab.excuse("status of 503")

    def refuse_the_rest(route):
        if len(route.request.post_data_json["executions"]) == 1:
            route.fulfill(status=503, json={"error": "no leader"})
        else:
            route.continue_()

    tab.page.route("**/v1/executions/start", refuse_the_rest)
    with tab.asked("Start", refusal="Done for 100 of 101. no leader") as dialog:
        dialog.get_by_label("How many").fill("101")
    tab.link("Queues").click()
    expect(tab.row("pack")).to_contain_text("No worker has polled")
    partial = {**node.do("GET /v1/activities").json(), "unanswered": [{"node": 2, "reason": "it does not answer"}]}
    tab.page.route("**/v1/activities?", lambda route: route.fulfill(json=partial))
    expect(tab.row("pack")).to_contain_text("Not known")


@pytest.mark.long
@pytest.mark.quiet
def test_with_100000_executions_each_view_is_usable_within_a_second(cluster, visit):
    count, node = 100_000, cluster[0]
    machines = [f"m{at}" for at in range(20)]
    for machine in machines:
        node.do(f"PUT /v1/workflows/{machine}", {"definition": sequence({"Type": "Succeed"})})
    node.do("PUT /v1/workflows/rare", {"definition": sequence({"Type": "Fail"})})
    node.do("POST /v1/workflows/rare/executions", {"name": "oldest"})

    def start(batch):
        machine = machines[batch // 2 % 20 if batch % 2 else 0]  # one has more than half of them
        entries = [{"name": f"job-{batch}-{at}"} for at in range(100)]
        results = cluster[batch % 3].do("POST /v1/executions/start", {"machine": machine, "executions": entries}).json()["results"]
        assert {result["status"] for result in results} == {200}, results

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(start, range(count // 100)))

    seconds = {}
    tab = visit("about:blank")
    for query, is_there in (
        ("", "tbody >> text=job-"),
        ("machine=m0", "tbody >> text=job-"),
        ("view=machines", "tbody >> text=m19"),
        ("execution=m0:job-0-0", "[aria-label='S0: succeeded']"),
        ("status=failed", "tbody >> text=oldest"),
        ("name_prefix=old", "tbody >> text=oldest"),
        ("name_exact=job-1-1", "tbody >> text=job-1-1"),
        ("name=oldest", "tbody >> text=oldest"),
        ("counts", f"text='{count + 1:,}'"),
    ):
        tab.page.goto("about:blank")
        begun = time.monotonic()
        tab.page.goto(f"{node.url}/console/#/workflows?{query}")
        until(f"{query} is shown", tab.page.locator(is_there).first.is_visible)
        seconds[query or "all"] = round(time.monotonic() - begun, 2)
    print(seconds)
    # Only a text anywhere in a name has no index.
    scan = seconds.pop("name=oldest")
    assert max(seconds.values()) < 1 and scan < 3, (seconds, scan)
