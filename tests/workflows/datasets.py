"""Distributed Map states on a bucket, and what they must do on any S3 server."""

from __future__ import annotations

import gzip
import json
import uuid
from typing import Any

from .states import StepFunctions, sequence

CSV = {"InputType": "CSV", "CSVHeaderLocation": "FIRST_ROW"}
#: So few children take any number of items.
BATCHES = {"MaxItemsPerBatch": 100_000}


class Maps:
    """Runs maps whose dataset and results are in one bucket."""

    def __init__(self, api: StepFunctions, s3: Any, bucket: str) -> None:
        self.api, self.s3, self.bucket = api, s3, bucket

    def put(self, key: str, body: bytes | str) -> str:
        self.s3.put_object(Bucket=self.bucket, Key=key, Body=body)
        return key

    def get(self, key: str) -> bytes:
        return self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()

    def writer(self, **config: str) -> dict[str, Any]:
        writer = {"Resource": "arn:aws:states:::s3:putObject", "Parameters": {"Bucket": self.bucket, "Prefix": "out"}}
        return {**writer, "WriterConfig": config} if config else writer

    def begin(self, key: str, config: dict[str, Any], *states: dict[str, Any], kind: str = "STANDARD", **fields: Any) -> str:
        """A key that ends with a slash is listed."""
        action, name = ("listObjectsV2", "Prefix") if key.endswith("/") else ("getObject", "Key")
        reader = {"Resource": f"arn:aws:states:::s3:{action}", "ReaderConfig": config, "Parameters": {"Bucket": self.bucket, name: key}}
        processor = sequence(*states or [{"Type": "Succeed"}], ProcessorConfig={"Mode": "DISTRIBUTED", "ExecutionType": kind})
        processor = json.loads(json.dumps(processor).replace('"S0"', '"Each"'))
        state = {"Type": "Map", "ItemReader": reader, "ItemProcessor": processor, **fields}
        return self.api.begin(self.api.create(uuid.uuid4().hex, sequence(state)), "run")

    def items(self, key: str, config: dict[str, Any], **fields: Any) -> Any:
        """The items that the children get, or the error and its cause."""
        each = {"Type": "Pass", "OutputPath": "$.Items"}
        ended = self.api.ended(self.begin(key, config, each, ItemBatcher=BATCHES, ResultWriter=self.writer(Transformation="FLATTEN"), **fields))
        if ended["status"] != "SUCCEEDED":
            return f"{ended['error']}: {ended['cause']}"
        return self.results(json.loads(ended["output"])["ResultWriterDetails"]["Key"])["SUCCEEDED"]

    def results(self, manifest: str) -> dict[str, list[Any]]:
        found: dict[str, list[Any]] = {}
        for status, files in json.loads(self.get(manifest))["ResultFiles"].items():
            found[status] = []
            for file in files:
                body = self.get(file["Key"])
                assert len(body) == file["Size"]
                found[status] += map(json.loads, body.splitlines()) if file["Key"].endswith(".jsonl") else json.loads(body)
        return found

    def run_of(self, execution: str) -> dict[str, Any]:
        (run,) = self.api.call("ListMapRuns", executionArn=execution)["mapRuns"]
        return self.api.call("DescribeMapRun", mapRunArn=run["mapRunArn"])

    def manifest_of(self, execution: str, folder: str = "") -> str:
        return f"out/{self.run_of(execution)['mapRunArn'].rsplit(':')[-1]}/{folder}manifest.json"


def check_streams(maps: Maps) -> None:
    """Objects of many ranges are read, and results of several parts are written."""
    rows = [{"n": str(at), "text": f"é😀\r\n{uuid.uuid4().hex * 30}"} for at in range(7000)]
    text = "n,text\r\n" + "".join(f'{row["n"]},"{row["text"]}"\r\n' for row in rows)
    assert maps.items(maps.put("big.csv", text.encode()), CSV) == rows
    members = gzip.compress(text[:100_001].encode("utf-16")) + gzip.compress(text[100_001:].encode("utf-16-le"), 0)
    assert maps.items(maps.put("big.csv.gz", members), {**CSV, "MaxItems": 600}) == rows[:600]
    assert maps.items(maps.put("empty.csv", b""), CSV) == []
