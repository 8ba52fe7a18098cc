"""Distributed Map states that read their items from S3 and write their results there."""

from __future__ import annotations

import gzip
import json
import pathlib
import re
import threading
import uuid

import pytest
from rig import Cluster, RefusedError, until

from .aws import Reply, Service
from .datasets import BATCHES, CSV, Maps, check_streams
from .states import StepFunctions, sequence, task

TABLE = [{"a": "1", "b": "é€"}, {"a": "2", "b": "x\r\ny"}]
TEXT = 'a,b\r\n1,é€\r\n2,"x\r\ny"\r\n\r\n'


@pytest.fixture(scope="module")
def cluster(binary, module_folder, moto):
    return Cluster(binary, module_folder, 1, settings=moto.toml).up()


def maps_of(api: StepFunctions, moto) -> Maps:
    maps = Maps(api, moto.client("s3"), f"b{uuid.uuid4().hex}")
    maps.s3.create_bucket(Bucket=maps.bucket)
    return maps


@pytest.fixture
def maps(api, moto) -> Maps:
    return maps_of(api, moto)


def numbers(count: int, padding: int = 0) -> str:
    return "".join(json.dumps({"n": at, "pad": "x" * padding}) + "\n" for at in range(count))


def test_large_objects_are_streamed(maps):
    check_streams(maps)


def test_csv_is_read_as_people_save_it(cluster, maps):
    for encoding in ["utf-8-sig", "utf-16", "utf-16-be", "cp1252"]:
        assert maps.items(maps.put("t.csv", TEXT.encode(encoding)), CSV) == TABLE, encoding
    assert maps.items(maps.put("t.csv", f"sep=;\r\n{TEXT.replace(',', ';')}".encode("utf-16")), CSV) == TABLE
    given = {"InputType": "CSV", "CSVHeaderLocation": "GIVEN", "CSVHeaders": ["a", "b"], "CSVDelimiter": "PIPE"}
    assert maps.items(maps.put("t.csv", TEXT[5:].replace(",", "|")), given) == TABLE

    assert maps.items(maps.put("t.csv", 'a,b\n{""k"":""v""},"[1,2]"'), CSV) == [{"a": '{"k":"v"}', "b": "[1,2]"}]

    ragged = maps.begin(maps.put("t.csv", "a,b\n1,2\n3,4,5\n6,7,8\n"), CSV)
    assert json.loads(maps.api.ended(ragged)["output"])[1] == {"a": "3", "b": "4"}
    shown = cluster[0].quorate("workflow", "map-run", ragged)
    assert "100 %" in shown and "t.csv, line 3, and 1 more: a row has more fields" in shown, shown


def test_a_flaw_fails_the_state_before_any_child_starts(maps):
    late = maps.begin(maps.put("t.csv", "a,b\n" + "1,2\n" * 5000 + '"3,4\n'), CSV)
    ended = maps.api.ended(late)
    assert ended["error"] == "States.ItemReaderFailed" and f"s3://{maps.bucket}/t.csv: line 5002: a quote" in ended["cause"]
    assert maps.run_of(late)["executionCounts"]["total"] == 0
    for body, words in [(gzip.compress(TEXT.encode())[:-3], "cut off"), (b"\x28\xb5\x2f\xfd....", "zstd"), (b"PK\x03\x04....", "workbook")]:
        assert words in maps.items(maps.put("t.csv", body), CSV)
    assert "NoSuchKey" in maps.items("none", CSV)
    assert maps.items("t.csv", {"InputType": "PARQUET"}).startswith("Quorate.Unsupported")


def test_json_listings_and_manifests_give_items_with_their_source(maps):
    selector = {"at.$": "$$.Map.Item.Index", "is.$": "$$.Map.Item.Value", "from.$": "$$.Map.Item.Source"}

    def read(key, config):
        items = maps.items(key, config, ItemSelector=selector)
        assert [item["at"] for item in items] == list(range(len(items))), items
        return [(item["is"], item["from"].removeprefix(f"s3://{maps.bucket}")) for item in items]

    document = maps.put("d.json", json.dumps({"other": [0], "a/b": {"items": [1, [2]]}}, indent=1))
    assert read(document, {"InputType": "JSON", "ItemsPointer": "/a~1b/items"}) == [(1, "/d.json"), ([2], "/d.json")]
    parts = [maps.put("p/", ""), maps.put("p/a b+.jsonl", "1\r\n\r\n2"), maps.put("p/c.gz", gzip.compress(b"3\n"))]
    lines = [(1, "/p/a b+.jsonl"), (2, "/p/a b+.jsonl"), (3, "/p/c.gz")]
    assert read("p/", {"InputType": "JSONL", "Transformation": "LOAD_AND_FLATTEN"}) == lines
    assert [(item["Key"], source) for item, source in read("p/", {"MaxItems": 2})] == [(key, "") for key in parts[:2]]
    athena = maps.put("q-manifest.csv", "".join(f"s3://{maps.bucket}/{key}\n" for key in parts))
    assert read(athena, {"InputType": "JSONL", "ManifestType": "ATHENA_DATA"}) == lines
    files = [{"key": maps.put(f"i/{at}.csv.gz", gzip.compress(f'"b","k{at}"\n'.encode()))} for at in range(2)]
    inventory = {"destinationBucket": f"arn:aws:s3:::{maps.bucket}", "fileFormat": "CSV", "fileSchema": "Bucket, Key", "files": files}
    for config in [{"InputType": "MANIFEST"}, {"ManifestType": "S3_INVENTORY"}]:
        assert read(maps.put("manifest.json", json.dumps(inventory)), config) == [({"Bucket": "b", "Key": f"k{at}"}, f"/i/{at}.csv.gz") for at in range(2)]


def test_a_failed_run_writes_its_results_and_a_redrive_runs_only_the_rest(api, maps):
    activity, done, is_mended = uuid.uuid4().hex, [], threading.Event()
    api.call("CreateActivity", name=activity)

    def do(_, item):
        if item["n"] % 2 and not is_mended.is_set():
            raise LookupError("Odd")
        done.append(item["n"])
        return item["n"]

    api.work(activity, do)
    writer = maps.writer(Transformation="COMPACT", OutputType="JSONL")
    key = maps.put("n.jsonl", numbers(20, 10_000))
    execution = maps.begin(key, {"InputType": "JSONL"}, task(activity), MaxConcurrency=1, ToleratedFailurePercentage=10, ResultWriter=writer)
    assert api.ended(execution)["error"] == "States.ExceedToleratedFailureThreshold"
    counts = maps.run_of(execution)["itemCounts"]
    assert [counts[name] for name in ("succeeded", "failed", "pending", "total")] == [3, 3, 14, 20]
    results = maps.results(maps.manifest_of(execution))
    assert results["SUCCEEDED"] == [0, 2, 4] and {child["Error"] for child in results["FAILED"]} == {"Odd"}
    assert [json.loads(child["Input"])["n"] for child in results["FAILED"] + results["PENDING"]] == [1, 3, *range(5, 20)]

    is_mended.set()
    api.call("RedriveExecution", executionArn=execution)
    manifest = json.loads(api.ended(execution)["output"])["ResultWriterDetails"]["Key"]
    assert manifest == maps.manifest_of(execution, "Redrive-1/")
    assert maps.results(manifest) == {"FAILED": [], "PENDING": [], "SUCCEEDED": list(range(20))}
    assert sorted(done) == list(range(20))


def test_a_failed_run_tells_how_each_child_has_ended(cluster, api, maps):
    check = {"Type": "Choice", "Choices": [{"Variable": "$.n", "NumericEquals": 25, "Next": "Bad"}], "Default": "Good"}
    states = {"Check": check, "Bad": {"Type": "Fail", "Error": "BadRow", "Cause": "it is 25"}, "Good": {"Type": "Succeed"}}
    processor = {"ProcessorConfig": {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}, "StartAt": "Check", "States": states}
    key = maps.put("n.jsonl", numbers(101))
    execution = maps.begin(key, {"InputType": "JSONL"}, ItemProcessor=processor, MaxConcurrency=10, ResultWriter=maps.writer())
    assert api.ended(execution)["error"] == "States.ExceedToleratedFailureThreshold"
    run, results = maps.run_of(execution), maps.results(maps.manifest_of(execution))
    children = {child["name"]: child["status"] for child in api.call("ListExecutions", mapRunArn=run["mapRunArn"], maxResults=200)["executions"]}
    assert {child["Name"]: child["Status"] for child in results["SUCCEEDED"] + results["FAILED"]} == children
    assert "SUCCEEDED" not in [child["Status"] for child in results["FAILED"]] and len(children) + len(results["PENDING"]) == 101
    for status in ("succeeded", "failed", "aborted"):
        assert run["itemCounts"][status] == run["executionCounts"][status] == list(children.values()).count(status.upper())

    (failed,) = [name for name, status in children.items() if status == "FAILED"]
    assert f"{failed}: BadRow: it is 25" in cluster[0].quorate("workflow", "map-run", execution)
    listed = cluster[0].quorate("workflow", "list", run["mapRunArn"], "--status", "failed")
    assert [name for name in children if name in listed] == [failed]


def test_warnings_and_errors_say_what_to_do(cluster, api, maps):
    titled = maps.begin(maps.put("t.csv", "Orders\nid;name\n1;a"), CSV)
    api.ended(titled)
    assert "if the header is a title" in cluster[0].quorate("workflow", "show", titled)
    assert "if the header is a title" in cluster[0].attempt("workflow", "start", titled.split(":")[-2], "{}", "--follow").stderr
    no_array = maps.begin(maps.put("o.json", '{"rows": []}'), {"InputType": "JSON"})
    api.ended(no_array)
    assert "set ItemsPointer" in cluster[0].quorate("workflow", "show", no_array)
    nowhere = Maps(api, None, "nowhere").writer()
    for key, config, fields, words in [
        ("t.csv", {}, {}, "set InputType to CSV"),
        ("t.csv", CSV, {"ItemBatcher": {"MaxInputBytesPerBatch": 10}}, "Raise MaxInputBytesPerBatch"),
        ("t.csv", CSV, {"ResultWriter": nowhere}, "s3://nowhere/out/"),
        (maps.put("n.jsonl", numbers(3, 100_000)), {"InputType": "JSONL"}, {}, "Let a ResultWriter"),
    ]:
        assert words in api.ended(maps.begin(key, config, **fields))["cause"]


def test_a_stopped_run_writes_what_it_has(api, maps):
    nap = {"Type": "Wait", "Seconds": 600}
    execution = maps.begin(maps.put("n.jsonl", numbers(1500)), {"InputType": "JSONL"}, nap, MaxConcurrency=2, ResultWriter=maps.writer())
    until("children run", lambda: maps.run_of(execution)["itemCounts"]["running"] == 2)
    api.call("StopExecution", executionArn=execution)
    results = until("the manifest is there", lambda: maps.results(maps.manifest_of(execution)), despite=(maps.s3.exceptions.NoSuchKey,))
    assert [child["Status"] for child in results["FAILED"]] == ["ABORTED"] * 2
    assert [json.loads(child["Input"])["n"] for child in results["FAILED"] + results["PENDING"]] == list(range(1500))


def test_a_run_goes_on_after_a_kill_unless_its_object_has_changed(binary, folder, moto):
    cluster = Cluster(binary, folder, 1, settings=moto.toml).up()
    with StepFunctions(cluster) as api:
        maps, text = maps_of(api, moto), numbers(120, 4000).encode()
        api.call("CreateActivity", name="each")
        fields = {"MaxConcurrency": 1, "ItemSelector": {"n.$": "$$.Map.Item.Value.n"}, "ItemBatcher": {"MaxItemsPerBatch": 10}}
        bodies = {"plain": text, "packed": gzip.compress(text), "changed": text}
        runs = {key: maps.begin(maps.put(key, body), {"InputType": "JSONL"}, task("each"), **fields) for key, body in bodies.items()}
        runs["written"] = maps.begin("changed", {"InputType": "JSONL"}, task("each"), ResultWriter=maps.writer(), **fields)
        until("each has a child", lambda: all(maps.run_of(run)["itemCounts"]["running"] for run in runs.values()))
        cluster.kill()
        maps.put("changed", text.replace(b"x", b"y"))
        cluster.up()
        api.work("each", lambda _, batch: [item["n"] for item in batch["Items"]], 2)
        for key in ("plain", "packed"):
            assert json.loads(api.ended(runs[key])["output"]) == [list(range(at, at + 10)) for at in range(0, 120, 10)]
        for key in ("changed", "written"):
            assert "changed: it has changed" in api.ended(runs[key])["cause"]
        manifest = maps.manifest_of(runs["written"])
        assert "it has changed" in json.loads(maps.get(manifest))["UnreadCause"]
        assert maps.results(manifest)["SUCCEEDED"][0]["Output"].replace(" ", "") == "[0,1,2,3,4,5,6,7,8,9]"


def test_a_reader_outlasts_throttling_and_fetches_a_packed_object_twice_in_all(binary, folder):
    with Service() as service:
        packed = Reply(body=gzip.compress(numbers(3500).encode()), headers={"ETag": '"1"'})
        service.replies += [Reply(503, b"<Error><Code>SlowDown</Code></Error>"), packed, Reply(0), packed]
        cluster = Cluster(binary, folder, 1, settings=f'[workflows.aws]\nendpoint = "{service.url}"').up()
        until("the cluster streams", lambda: (cluster[0].metric("quorate_feature_level") or 0) >= 10)
        maps = Maps(StepFunctions(cluster), None, "b")
        execution = maps.begin("n.gz", {"InputType": "JSONL"}, ItemBatcher=BATCHES, ResultPath=None)
        assert maps.api.ended(execution)["status"] == "SUCCEEDED"
        assert maps.run_of(execution)["itemCounts"]["succeeded"] == 3500
        assert [request.headers["If-Match"] for request in service.requests] == [None, None, '"1"', '"1"']


def test_a_machine_is_deleted_only_with_the_execution_that_still_writes_its_results(binary, folder):
    with Service() as service:
        service.replies += [Reply(503, b"<Error><Code>SlowDown</Code></Error>")] * 9
        cluster = Cluster(binary, folder, 1, settings=f'[workflows.aws]\nendpoint = "{service.url}"').up()
        until("the cluster streams", lambda: (cluster[0].metric("quorate_feature_level") or 0) >= 10)
        api, config = StepFunctions(cluster), {"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"}
        naps = {"ProcessorConfig": config, "StartAt": "Nap", "States": {"Nap": {"Type": "Wait", "Seconds": 600, "End": True}}}
        machine = api.create("naps", sequence({"Type": "Map", "ItemProcessor": naps, "ResultWriter": Maps(api, None, "b").writer()}))
        execution = api.begin(machine, "run", [1])
        api.call("StopExecution", executionArn=execution)
        assert api.ended(execution)["status"] == "ABORTED"
        api.call("DeleteStateMachine", stateMachineArn=machine)
        assert api.call("DescribeStateMachine", stateMachineArn=machine)["status"] == "DELETING"
        service.replies[:] = [Reply()] * 9
        until("the machine is gone", lambda: not api.call("ListStateMachines")["stateMachines"])
        assert service.requests[-1].target.endswith("/manifest.json")
        with pytest.raises(RefusedError, match="ExecutionDoesNotExist"):
            api.call("DescribeExecution", executionArn=execution)


def peak_mib(binary, folder, moto, rows: int, **fields) -> int:
    """The most memory of a node that has done nothing but this map."""
    folder.mkdir()
    cluster = Cluster(binary, folder, 1, settings=moto.toml).up()
    maps = maps_of(StepFunctions(cluster), moto)
    key = maps.put("rows.csv", "id,name,city\n" + "".join(f'{at},"Name, {at}",Zürich\n' for at in range(rows)))
    execution = maps.begin(key, CSV, kind="EXPRESS", ResultWriter=maps.writer(Transformation="COMPACT", OutputType="JSONL"), **fields)
    until("the map ends", lambda: maps.api.call("DescribeExecution", executionArn=execution)["status"] != "RUNNING", 3000)
    maps.api.ended(maps.begin(key, {**CSV, "MaxItems": 1}))  # so the node has also seen the spool go
    peak = int(re.findall(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{cluster[0].pid}/status").read_text())[0]) >> 10
    ended, outputs = maps.api.ended(execution), maps.results(maps.manifest_of(execution))["SUCCEEDED"]
    assert [int(row["id"]) for output in outputs for row in output.get("Items", [output])] == list(range(rows))
    print(f"{rows:,} rows with {fields}: {ended['stopDate'] - ended['startDate']:.1f} s, {peak} MiB")
    cluster.down()
    return peak


@pytest.mark.long
@pytest.mark.parametrize(("rows", "fields"), [(1_000_000, {"ItemBatcher": {"MaxItemsPerBatch": 500}}), (100_000, {})], ids=["batched", "single"])
def test_ten_times_the_rows_take_little_more_memory(binary, folder, moto, rows, fields):
    few, many = (peak_mib(binary, folder / str(count), moto, count, MaxConcurrency=40, **fields) for count in (rows // 10, rows))
    assert many < few + 256  # the caches of the store fill up
