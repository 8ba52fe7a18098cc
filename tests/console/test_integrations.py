"""Tasks on AWS's services in the page of workflows."""

from __future__ import annotations

import json
import re

from playwright.sync_api import expect
from rig import Cluster
from workflows.scripted import Scripted
from workflows.states import sequence, task

RENDER = task("batch:submitJob.sync", Parameters={"JobName": "<b>render</b>", "JobQueue": "gpu", "JobDefinition": "blender"})
NOTIFY = task("sns:publish", Parameters={"TopicArn": "arn:aws:sns:us-east-1:000000000000:done", "Message.$": "$"})


def test_a_machine_warns_of_a_task_that_cannot_run_and_a_state_shows_its_job(binary, folder, visit):
    with Scripted() as aws:
        aws.play({"/v1/submitjob": [{"jobId": "job-17"}], "/v1/describejobs": [{"jobs": [{"status": "RUNNING"}]}]})
        node = Cluster(binary, folder, 1, settings=f'[workflows.aws.services.batch]\nendpoint = "{aws.url}"\n').up()[0]
        node.do("PUT /v1/workflows/film", {"definition": sequence(RENDER, NOTIFY)})
        tab = visit(f"{node.url}/console/#/workflows?machine=film")
        expect(tab.page.locator(".notice.warning")).to_contain_text("S1: sns:publish will fail")
        expect(tab.card("Graph")).to_contain_text("batch:submitJob.sync")
        tab.audit()

        tab.do("Start")
        tab.button("S0: active").click()
        state = tab.card("State S0")
        expect(state).to_contain_text("batch:submitJob.sync")
        expect(state).to_contain_text("<b>render</b>")
        expect(state).to_contain_text('"JobId": "job-17"')
        expect(state).not_to_contain_text("SdkHttpMetadata")
        tab.audit()

        aws.answers["/v1/describejobs"] = [{"jobs": [{"status": "SUCCEEDED"}]}]
        tab.button("S1: failed").click()
        expect(tab.card("State S1")).to_contain_text("Quorate.Unsupported")


def test_a_reader_is_warned_about_the_settings_but_not_about_the_readers_own_roles(binary, folder, visit):
    with Scripted() as aws:
        cluster = Cluster(binary, folder, 1, settings=f'auth.bcrypt_cost = 4\n[workflows.aws.services.batch]\nendpoint = "{aws.url}"\n').up()
        cluster.enable_auth()
        [node] = cluster
        for command in ("role create readers", "role grant readers see workflow film", "user create ada:secret", "user grant-role ada readers"):
            node.quorate(*command.split())
        node.quorate("workflow", "create", "film", "-", input=json.dumps(sequence(RENDER, NOTIFY)))
        tab = visit(f"{node.url}/console/#/workflows?machine=film")
        with tab.page.expect_response("**/definitions/validate") as review:
            tab.log_in("ada", "secret")
        assert [found["code"] for found in review.value.json()["diagnostics"]] == ["TASK_NOT_PERMITTED", "TASK_NOT_CONFIGURED"]
        expect(tab.page.locator(".notice.warning p")).to_have_text([re.compile("^S1: sns:publish will fail")])


def test_a_mocked_execution_is_marked(binary, folder, visit):
    cases = {"StateMachines": {"film": {"TestCases": {"Sunny": {"S0": "Sent"}}}}, "MockedResponses": {"Sent": {"0": {"Return": {}}}}}
    (folder / "mocks.json").write_text(json.dumps(cases))
    [node] = Cluster(binary, folder, 1, settings=f'[workflows]\nmock_file = "{folder / "mocks.json"}"\n').up()
    node.do("PUT /v1/workflows/film", {"definition": sequence(NOTIFY)})
    for name, target in (("mocked", "film#Sunny"), ("real", "film")):
        node.quorate("workflow", "start", target, "--name", name)
    assert re.search(r"mocked by\W+Sunny", node.quorate("workflow", "show", "film:mocked"))
    tab = visit(f"{node.url}/console/#/workflows?execution=film:mocked")
    expect(tab.page.locator(".notice.warning")).to_contain_text("This execution is mocked. The tasks that the test case Sunny")
    tab.audit()
    tab.page.goto(f"{node.url}/console/#/workflows?execution=film:real")
    expect(tab.card("Execution")).to_contain_text("Quorate.Unsupported")
    expect(tab.page.locator(".notice.warning")).to_have_count(0)
