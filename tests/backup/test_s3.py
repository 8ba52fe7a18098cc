"""Scheduled backups to SeaweedFS, an S3 server that checks signatures, over TLS, and a restore from there."""

import json
import secrets
import shutil

import pytest
from rig import HOST, Client, Process, RefusedError, b64, free_port, run, until
from rig.programs import from_conda

from .restoring import backups, first_of_three, restore_newest_backup, wait_for_backup

pytestmark = pytest.mark.long

#: More than one page of a listing.
OTHER_OBJECTS = 10_001
SECRET = secrets.token_hex(16)


class Bucket:
    """S3 is at `port` with TLS, and the filer, which shows the same files, at the next port."""

    def __init__(self, folder, ca):
        self.folder, self.ca, self.port = folder, ca, free_port(range(8))
        self.filer = Client("", f"{HOST}:{self.port + 1}")

    def start(self):
        identity = {"name": "backups", "credentials": [{"accessKey": "backups", "secretKey": SECRET}], "actions": ["Read", "Write", "List"]}
        (self.folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
        (self.folder / "weed").mkdir()
        names = [f"{part}.port{kind}" for kind in ("", ".grpc") for part in ("s3", "filer", "master", "volume")]
        Process(self.folder / "weed.log").spawn(
            from_conda("weed", "seaweedfs=4.18"), "server", "-dir=weed", f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false",
            "-volume.max=40", "-master.volumeSizeLimitMB=256", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock",
            "-filer.localSocket=filer.sock", f"-s3.cert.file={self.ca.cert('server')}", f"-s3.key.file={self.ca.key('server')}",
            *(f"-{name}={self.port + at}" for at, name in enumerate(names)), cwd=self.folder,
        )
        until("the bucket exists", lambda: self.accepts("PUT", "000/first"))

    def accepts(self, method, key):
        return 200 <= self.filer.request(f"{method} /buckets/vault/prod/{key}").status < 300


@pytest.fixture
def bucket(folder, ca):
    """It is not started."""
    return Bucket(folder, ca)


@pytest.fixture
def node(binary, folder, ca, bucket, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    schedule = '[backup]\nto = "s3://vault/prod"\ninterval_ms = "2s"\nkeep = 2\n'
    server = f'[backup.s3]\nendpoint = "https://{HOST}:{bucket.port}"\naccess_key_id = "backups"\nca_file = "{ca.cert()}"'
    node = first_of_three(binary, folder, schedule + server)
    node.cluster.up()
    return node


def test_failures_are_counted_while_s3_is_down_and_then_a_backup_gets_a_hashed_key(binary, bucket, node):
    until("a failure is counted", lambda: node.metric("quorate_backup_failures_total"))
    bucket.start()
    wait_for_backup(node)
    assert bucket.accepts("HEAD", run(binary, "key", "hash", backups(node)[-1]["name"]))


def test_retention_removes_only_backups_and_one_of_several_parts_is_restored(bucket, node):
    bucket.start()
    wait_for_backup(node)
    oldest = backups(node)[-1]
    assert all(bucket.accepts("PUT", f"000/{number}") for number in range(OTHER_OBJECTS))
    values = {f"k{number}": secrets.token_hex(500_000) for number in range(10)}
    for key, value in values.items():
        node.call("kv/put", key=b64(key), value=b64(value))
    wait_for_backup(node)
    until("old backups are removed", lambda: len(kept := backups(node)) == 2 and oldest not in kept)
    assert bucket.accepts("HEAD", "000/first")

    node.kill()
    shutil.rmtree(node.data)
    restore_newest_backup(node)
    assert [key for key, value in values.items() if node.do(f"GET /v1/kv/{key}").text != value] == []


def test_a_wrong_or_missing_secret_is_named(bucket, node, monkeypatch):
    bucket.start()
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(RefusedError, match="SignatureDoesNotMatch"):
        backups(node)
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    with pytest.raises(RefusedError, match="AWS_SECRET_ACCESS_KEY"):
        backups(node)
