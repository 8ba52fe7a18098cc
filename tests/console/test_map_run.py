"""The progress of a map run."""

from __future__ import annotations

import uuid

from rig import Cluster, until
from workflows.datasets import CSV, Maps
from workflows.states import StepFunctions


def test_a_map_run_shows_its_items_and_the_warnings_of_its_reader(binary, folder, moto, visit):
    cluster = Cluster(binary, folder, 1, settings=moto.toml).up()
    maps = Maps(StepFunctions(cluster), moto.client("s3"), f"b{uuid.uuid4().hex}")
    maps.s3.create_bucket(Bucket=maps.bucket)
    key = maps.put("<b>.csv", "a,b\n1,0\n2,0,3\n3,600\n4,600\n")
    selector = {"seconds.$": "States.StringToJson($$.Map.Item.Value.b)"}
    execution = maps.begin(key, CSV, {"Type": "Wait", "SecondsPath": "$.seconds"}, ItemSelector=selector, MaxConcurrency=1)
    until("two items have ended", lambda: maps.run_of(execution)["itemCounts"]["succeeded"] == 2)
    tab = visit(f"{cluster[0].url}/console/#/workflows?map_run={maps.run_of(execution)['mapRunArn']}")
    tab.shows("50 % of 4")
    tab.shows("<b>.csv, line 3: a row has more fields")
    tab.audit()
