"""The progress of a map run."""

from __future__ import annotations

import uuid

from playwright.sync_api import expect
from rig import Cluster, until
from workflows.datasets import CSV, Maps
from workflows.states import StepFunctions


def test_a_map_run_shows_its_items_and_the_warnings_of_its_reader(binary, folder, moto, visit):
    cluster = Cluster(binary, folder, 1, settings=f"auth.bcrypt_cost = 4\n{moto.toml}").up()
    maps = Maps(StepFunctions(cluster), moto.client("s3"), f"b{uuid.uuid4().hex}")
    maps.s3.create_bucket(Bucket=maps.bucket)
    key = maps.put("<b>.csv", "a,b\n1,0\n2,0,3\n3,600\n4,600\n")
    selector = {"seconds.$": "States.StringToJson($$.Map.Item.Value.b)"}
    execution = maps.begin(key, CSV, {"Type": "Wait", "SecondsPath": "$.seconds"}, ItemSelector=selector, MaxConcurrency=1)
    until("two items have ended", lambda: maps.run_of(execution)["itemCounts"]["succeeded"] == 2)
    run, machine = maps.run_of(execution)["mapRunArn"], execution.split(":")[-2]
    cluster.enable_auth()
    for command in ("role create readers", "role grant readers see workflow other", "user create ada:secret", "user grant-role ada readers"):
        cluster[0].quorate(*command.split())
    tab = visit(f"{cluster[0].url}/console/#/workflows?map_run={run}")
    tab.log_in("ada", "secret")
    tab.shows(f"quorate role grant ROLE see workflow {machine}")
    cluster[0].quorate("role", "grant", "readers", "see", "workflow", machine)
    tab.page.reload()
    tab.shows("50 % of 4")
    expect(tab.card("Children of the map run").get_by_role("checkbox")).to_have_count(3)
    tab.shows("<b>.csv, line 3: a row has more fields")
    tab.audit()
