"""What a person on call does with an execution: find it, read it, answer it, run it again, and delete it."""

from __future__ import annotations

import json

from playwright.sync_api import expect
from rig import until
from workflows.states import ARN, FICKLE, sequence, task

NAP = sequence({"Type": "Wait", "Seconds": 600})
APPROVAL = task("quorate:waitForSignal", Parameters={"Name": "approved"})
#: Hands its token to an execution that never answers.
CALLBACK = task(
    "states:startExecution.waitForTaskToken",
    Parameters={"StateMachineArn": f"{ARN}:stateMachine:nap", "Input": {"token.$": "$$.Task.Token"}},
)


def create(node, machine, definition):
    node.do(f"PUT /v1/workflows/{machine}", {"definition": definition})


def start(node, machine, name, **members):
    node.do(f"POST /v1/workflows/{machine}/executions", {"name": name, **members})


def ended(node, execution):
    return node.do(f"GET /v1/executions/{execution}?wait=20").json()


def test_the_timeline_has_a_bar_for_each_visit_and_the_rows_of_the_history_open(node, visit):
    retry = [{"ErrorEquals": ["States.ALL"], "IntervalSeconds": 1, "MaxAttempts": 1}]
    items = {"Type": "Map", "ItemProcessor": {"StartAt": "Pack", "States": {"Pack": {"Type": "Wait", "Seconds": 1, "End": True}}}}
    definition = sequence(task("charge", Retry=retry), items, {"Type": "Fail", "Error": "Out.Of.Stock"})
    node.quorate("workflow", "create", "order", "-", input=json.dumps(definition))
    start(node, "order", "first", input=["<b>tea</b>", 9007199254740993])
    tab = visit(f"{node.url}/console/#/workflows?execution=order:first")
    bars = tab.card("Timeline").get_by_role("listitem")
    expect(bars).to_contain_text(["active"])
    for command in ("false", "cat"):
        node.attempt("worker", "charge", "--count", 1, "--", command)
    expect(bars).to_contain_text(["2 attempts", "S1", "Pack #0", "Pack #1", "Out.Of.Stock"])
    expect(bars.first.get_by_title("Quorate.Worker.Failed")).to_be_visible()
    charge, packing = (bars.nth(at).locator(".bar").bounding_box() for at in (0, 2))
    assert charge["width"] > 20 and charge["x"] + charge["width"] <= packing["x"] + 1
    bars.first.get_by_role("button").click()
    expect(tab.card("State S0")).to_contain_text("<b>tea</b>")

    history = tab.card("History")
    tab.button("ExecutionStarted").click()
    expect(history.locator("pre")).to_have_text('[ "<b>tea</b>", 9007199254740993 ]')
    tab.button("ActivityFailed").press("Enter")
    expect(history.get_by_role("definition").filter(has_text="Quorate.Worker.Failed")).to_be_visible()
    tab.audit()
    tab.button("ExecutionStarted").click()
    expect(history).not_to_contain_text("tea")


def test_a_row_opens_on_a_later_page_of_the_history(node, visit):
    create(node, "long", sequence(*[{"Type": "Pass"}] * 45))
    start(node, "long", "first", input={"sku": 7})
    ended(node, "long:first")
    tab = visit(f"{node.url}/console/#/workflows?execution=long:first")
    expect(tab.card("Timeline")).to_contain_text("at most 40 states")
    tab.button("Next").click()
    tab.button("ExecutionSucceeded").click()
    expect(tab.card("History").locator("pre")).to_have_text('{ "sku": 7 }')


def test_an_execution_is_run_again_with_another_input_and_deleted(node, visit):
    create(node, "echo", sequence({"Type": "Pass"}))
    start(node, "echo", "first", input='{"b":9007199254740993,"1":"a, \\"b\\": {c}"}', labels={"customer": "<i>7</i>"}, priority=5)
    tab = visit(f"{node.url}/console/#/workflows?execution=echo:first")
    expect(tab.card("Execution")).to_contain_text("Priority5")
    expect(tab.link("customer=<i>7</i>")).to_be_visible()
    with tab.asked("Run again", refusal="NAME=VALUE") as dialog:
        dialog.get_by_label("Labels").fill("customer")
    with tab.asked("Run again") as dialog:
        proposed = '{\n  "b": 9007199254740993,\n  "1": "a, \\"b\\": {c}"\n}'
        expect(dialog.get_by_label("Input")).to_have_value(proposed)
        dialog.get_by_label("Input").fill(proposed.replace("993", "995"))
        dialog.get_by_label("Name").fill("second")
        tab.audit()
    tab.shows("echo / second succeeded")
    second = ended(node, "echo:second")
    assert (json.loads(second["output"])["b"], second["labels"], second["priority"]) == (9007199254740995, {"customer": "<i>7</i>"}, 5)

    tab.excuse("status of 404 .*second")
    tab.do("Delete")
    expect(tab.card("Executions").get_by_role("rowheader")).to_contain_text(["first"])
    assert [one["name"] for one in node.do("GET /v1/executions").json()["executions"]] == ["first"]


def test_a_waiting_task_is_given_a_result_or_a_failure(node, visit):
    create(node, "nap", NAP)
    create(node, "ask", sequence(CALLBACK))
    for name in ("yes", "no"):
        start(node, "ask", name)
    tab = visit(f"{node.url}/console/#/workflows?execution=ask:yes")
    expect(tab.card("Waiting tasks")).to_contain_text("S0 waits")
    tab.audit()
    tab.excuse("status of 400 .*succeed")
    with tab.asked("Succeed", refusal="Invalid") as dialog:
        dialog.get_by_label("Output").fill("{")
    with tab.asked("Succeed") as dialog:
        dialog.get_by_label("Output").fill('{"approved": true}')
    assert json.loads(ended(node, "ask:yes")["output"]) == {"approved": True}

    tab.page.goto(f"{node.url}/console/#/workflows?execution=ask:no")
    with tab.asked("Fail") as dialog:
        dialog.get_by_label("Error").fill("Rejected")
        dialog.get_by_label("Cause").fill("too dear")
    refused = ended(node, "ask:no")
    assert (refused["error"], refused["cause"]) == ("Rejected", "too dear")


def test_a_signal_is_sent_once_although_its_answer_was_lost(node, visit):
    create(node, "order", sequence(APPROVAL))
    start(node, "order", "first")
    tab = visit(f"{node.url}/console/#/workflows?execution=order:first")

    def lose_the_answer(route):
        route.fetch()
        route.fulfill(status=504, json={"error": "no answer"})

    tab.excuse("status of 504")
    tab.page.route("**/signals", lose_the_answer, times=1)
    with tab.asked("Signal") as dialog:
        dialog.get_by_label("Name").fill("shipped")
        dialog.get_by_role("button", name="Signal").click()
        expect(dialog).to_contain_text("It is not known")
    expect(tab.card("Execution")).to_contain_text("Unread signalsshipped")
    assert node.do("GET /v1/executions/order:first").json()["unreadSignals"] == ["shipped"]

    with tab.asked("Send", tab.card("Waiting tasks")) as dialog:
        expect(dialog.get_by_label("Name")).to_have_value("approved")
        dialog.get_by_label("Payload").fill('{"limit": 500}')
    assert json.loads(ended(node, "order:first")["output"]) == {"limit": 500}


def test_a_failed_execution_is_redriven_under_the_mended_definition(node, visit):
    create(node, "order", sequence({"Type": "Pass"}, {"Type": "Pass", "InputPath": "$.missing"}))
    start(node, "order", "first")
    assert ended(node, "order:first")["status"] == "FAILED"
    node.do("PATCH /v1/workflows/order", {"definition": sequence({"Type": "Pass"}, {"Type": "Pass", "Result": "mended"})})
    node.do("POST /v1/workflows/order/versions", {})
    tab = visit(f"{node.url}/console/#/workflows?execution=order:first")
    with tab.asked("Redrive") as dialog:
        dialog.get_by_label("Under the version").fill("1")
    tab.shows("order / first succeeded")
    expect(tab.button("S1: succeeded")).to_be_visible()
    assert ended(node, "order:first")["output"] == '"mended"'


def test_executions_are_found_by_error_and_by_label_and_counted_in_charts(node, visit):
    create(node, "pay", {**FICKLE, "States": {**FICKLE["States"], "No": {"Type": "Fail", "Error": "Bank.Down"}}})
    for name, fails, customer in (("one", "true", "7"), ("two", "false", "7"), ("three", "true", "8")):
        start(node, "pay", name, input=fails, labels={"customer": customer})
    until("all have ended", lambda: not node.do("GET /v1/executions?status=running").json()["executions"])
    tab = visit(f"{node.url}/console/#/workflows?machine=pay")
    for chart, amount in (("Started", "3"), ("Succeeded", "1"), ("Failed or timed out", "2")):
        expect(tab.card(chart).locator("b")).to_have_text(amount)
    tab.page.get_by_label("Period of the charts").select_option("Last 7 days")
    expect(tab.card("Started").locator("b")).to_have_text("3")
    tab.audit()

    names = tab.card("Executions").get_by_role("rowheader")
    tab.link("Bank.Down").click()
    expect(names).to_contain_text(["three", "one"])
    expect(names).to_have_count(2)
    tab.page.get_by_label("Label", exact=True).fill("customer")
    tab.shows("once it has the form")
    tab.page.get_by_label("Label", exact=True).fill("customer=7")
    expect(tab.button("1 all")).to_be_visible()
    expect(names).to_contain_text(["one"])
    tab.page.get_by_label("Error", exact=True).fill("Other")
    tab.shows("No execution matches")
