"""A state machine is written, tested, published, limited and connected in the console."""

from __future__ import annotations

import json

from playwright.sync_api import expect
from rig import Cluster
from workflows.states import ARN, sequence, task

NAP = sequence({"Type": "Wait", "Seconds": 600})
CHARGE = sequence(task("charge", Compensate={"Resource": f"{ARN}:activity:refund"}), {"Type": "Succeed"})


def greeting(text):
    return sequence({"Type": "Pass", "Result": text})


def stored(node, machine):
    return json.loads(node.do(f"GET /v1/workflows/{machine}").json()["definition"])


def test_a_definition_is_checked_drawn_tested_and_created(node, visit):
    tab = visit(f"{node.url}/console/#/workflows")
    tab.link("New machine").click()
    source = tab.page.get_by_label("Definition, as JSON")
    expect(tab.card("Graph")).to_contain_text("Greet")
    for wrong in ("{", "", json.dumps({**CHARGE, "StartAt": "<b>Nowhere</b>"})):
        source.fill(wrong)
        expect(tab.card("Definition").get_by_text("not valid")).to_be_visible()
    expect(tab.card("Definition").get_by_role("alert").first).to_contain_text("<b>Nowhere</b>")
    expect(tab.card("Graph")).to_contain_text("of the last valid text")
    source.fill(json.dumps(CHARGE, indent=2))
    expect(tab.page.get_by_label("Mocks")).to_have_value('{\n  "S0": {"Return": {}}\n}')

    tab.excuse("status of 400 .*definitions/test")
    for mocks, outcome in (
        ("[]", "The mocks are an object"),
        ("{}", "'S0' has no mock"),
        ('{"S0": {"Return": {"paid": true}}}', 'Output{ "paid": true }'),
        ('{"S0": {"Throw": {"Error": "Bank.Down"}}}', "ErrorBank.Down"),
    ):
        tab.page.get_by_label("Mocks").fill(mocks)
        tab.button("Test").click()
        expect(tab.card("Test run")).to_contain_text(outcome)
    expect(tab.card("Graph").locator(".state.error")).to_contain_text("S0")
    tab.audit()

    expect(tab.button("Create")).to_be_disabled()
    tab.page.get_by_label("Name").fill("pay")
    tab.do("Create")
    expect(tab.card("Schedules")).to_be_visible()
    assert stored(node, "pay") == CHARGE
    assert [one["name"] for one in node.do("GET /v1/activities").json()["activities"]] == ["charge", "refund"]


def test_a_save_shows_the_change_that_it_would_replace(node, visit):
    node.do("PUT /v1/workflows/greet", {"definition": greeting("hello")})
    tab = visit(f"{node.url}/console/#/workflows?machine=greet")
    tab.button("Edit").click()
    source = tab.page.get_by_label("Definition, as JSON")
    source.fill(source.input_value().replace("hello", "mine"))
    with tab.asked("Save", refusal="has changed meanwhile"):
        node.do("PATCH /v1/workflows/greet", {"definition": greeting("theirs")})
    tab.shows("Somebody has changed the definition")
    with tab.asked("Save") as dialog:
        expect(dialog.locator("del")).to_contain_text("theirs")
        expect(dialog.locator("ins")).to_contain_text("mine")
    assert stored(node, "greet") == greeting("mine")


def test_versions_are_published_and_an_alias_is_pointed_at_them(node, visit):
    node.do("PUT /v1/workflows/greet", {"definition": greeting("hello")})
    tab = visit(f"{node.url}/console/#/workflows?machine=greet")
    tab.do("Publish")
    with tab.asked("Add alias") as dialog:
        dialog.get_by_label("Name").fill("live")
        dialog.get_by_label("Version", exact=True).fill("1")
    expect(tab.card("Aliases")).to_contain_text("live leads to version 1")
    node.do("PATCH /v1/workflows/greet", {"definition": greeting("bye")})
    expect(tab.card("Graph")).to_contain_text("bye")
    tab.do("Publish")
    with tab.asked("Start") as dialog:
        dialog.get_by_label("Version or alias").fill("live")
    expect(tab.card("Execution")).to_contain_text("Version1Aliaslive")
    expect(tab.card("Execution")).to_contain_text("hello")

    tab.link("greet").click()
    with tab.asked("Point") as dialog:
        dialog.get_by_label("Second version").fill("2")
        dialog.get_by_label("Its share").fill("25")
    expect(tab.card("Aliases")).to_contain_text("version 1 (75 %) and version 2 (25 %)")
    tab.audit()
    tab.do("Delete", tab.card("Aliases"))
    expect(tab.card("Aliases")).to_contain_text("None.")
    tab.link("Version 1").click()
    tab.do("Save")
    assert stored(node, "greet") == greeting("hello")


def test_limits_and_retention_are_set_and_a_held_execution_says_so(node, visit):
    node.quorate("workflow", "create", "pay", "-", input=json.dumps(CHARGE))
    tab = visit(f"{node.url}/console/#/workflows?machine=pay")
    with tab.asked("Set limit") as dialog:
        dialog.get_by_label("At once", exact=True).fill("0")
        dialog.get_by_label("Key: a path").fill("$.customer")
        dialog.get_by_label("At once, for each key").fill("2")
        tab.audit()
    with tab.asked("Set retention") as dialog:
        dialog.get_by_label("Succeeded").fill("36h")
    expect(tab.card("Retention")).to_contain_text("Succeeded36hFaileddefault")
    policy = node.do("GET /v1/workflows/pay/policy").json()
    assert (policy["limit"]["concurrency"], policy["limit"]["keyConcurrency"], policy["retention"]) == (0, 2, {"succeededSeconds": 129_600})
    tab.do("Start")
    tab.shows("It waits for its turn")
    tab.link("pay").click()
    expect(tab.card("Limit")).to_contain_text("Waiting1")
    with tab.asked("Set limit") as dialog:
        for label in ("Key: a path into the input", "At once", "At once, for each key", "Period, in seconds"):
            dialog.get_by_label(label, exact=True).fill("")
    expect(tab.card("Limit")).to_contain_text("None.")

    tab.link("Queues").click()
    tab.link("charge").click()
    with tab.asked("Set limit") as dialog:
        dialog.get_by_label("Starts in a period").fill("600")
        dialog.get_by_label("Period, in seconds").fill("60")
    expect(tab.card("Limit of charge")).to_contain_text("600 in 60 s")
    assert node.do("GET /v1/activities/charge/policy").json()["limit"] == {"rate": 600, "periodSeconds": 60}


def test_schedules_and_triggers_are_added_paused_and_resumed(node, visit):
    node.do("PUT /v1/workflows/nap", {"definition": NAP})
    tab = visit(f"{node.url}/console/#/workflows?machine=nap")
    with tab.asked("Schedule") as dialog:
        dialog.get_by_label("Name").fill("yearly")
        dialog.get_by_label("Cron").fill("0 0 1 1 *")
        dialog.get_by_label("Time zone").fill("Europe/Berlin")
        dialog.get_by_label("still runs").select_option("SKIP")
    expect(tab.card("Schedules")).to_contain_text("Europe/Berlin · skips its turn")
    with tab.asked("Add trigger") as dialog:
        dialog.get_by_label("Name").fill("uploads")
        dialog.get_by_label("The prefix").fill("uploads/")
    for kind in ("schedules", "triggers"):
        tab.do("Pause", tab.card(kind.title()))
        expect(tab.card(kind.title())).to_contain_text("paused")
        assert node.do(f"GET /v1/workflows/nap/{kind}").json()[kind][0]["paused"]
    tab.audit()
    node.quorate("put", "uploads/tea", "green")
    for card in ("Schedules", "Triggers"):
        tab.do("Resume", tab.card(card))
        expect(tab.card(card)).not_to_contain_text("paused")
    expect(tab.button("1 running")).to_be_visible()
    tab.do("Delete", tab.card("Triggers"))
    assert node.do("GET /v1/workflows/nap/triggers").json() == {"triggers": []}


def test_each_button_needs_the_grant_that_its_request_needs(binary, folder, visit):
    cluster = Cluster(binary, folder, 1, settings="auth.bcrypt_cost = 4").up()
    cluster.enable_auth()
    [node] = cluster
    for command in ("role create shop", "role grant shop see workflow order", "user create shop:swordfish", "user grant-role shop shop"):
        node.quorate(*command.split())
    node.do("PUT /v1/workflows/order", {"definition": sequence(task("quorate:waitForSignal", Parameters={"Name": "approved"}))})
    node.do("POST /v1/workflows/order/executions", {"name": "first"})
    tab = visit(f"{node.url}/console/#/workflows?machine=order")
    tab.log_in("shop", "swordfish")
    for verb in ("Schedule", "Add trigger", "Publish", "Add alias", "Set limit", "Set retention"):
        expect(tab.button(verb)).to_be_disabled()
    tab.button("Edit").click()
    expect(tab.button("Save")).to_be_disabled()
    expect(tab.card("Graph")).to_contain_text("S0")
    tab.button("Test").click()
    expect(tab.card("Test run")).to_contain_text("succeeded")

    tab.link("order").click()
    tab.link("first").click()
    for verb in ("Signal", "Send", "Run again"):
        expect(tab.button(verb)).to_be_disabled()
    node.quorate("role", "grant", "shop", "run", "workflow", "order")
    expect(tab.button("Send")).to_be_enabled()
    tab.do("Send")
    expect(tab.button("Delete")).to_be_disabled()
